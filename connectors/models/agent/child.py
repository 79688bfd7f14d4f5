"""The process of an agent: runs `vote(question)` once. It needs only the standard library, so any Python can run it.

It starts in a folder with `question.json`, and leaves `answer` or `error` there.
"""

import asyncio
import json  # the voter's environment may have only the standard library
import os
import signal
import sys
import threading
import traceback
from functools import partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from urllib.request import Request, urlopen


def _tool(url: str, key: str, tool: str, /, **arguments: object) -> list[object]:
    """Return a tool's rows. Raises ValueError if it refuses the arguments."""
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": tool, "arguments": arguments}}
    request = Request(url, json.dumps(call, default=str).encode(), {"Authorization": f"Bearer {key}"})  # noqa: S310
    with urlopen(request) as response:  # noqa: S310 - the session's own address
        result = json.load(response)["result"]
    rows = [json.loads(line) for line in result["content"][0]["text"].split("\n") if line.startswith("{")]
    if result["isError"]:
        raise ValueError(rows[0]["error"])
    return rows


def _vote(folder: Path) -> None:
    file, source, tools, fields = json.loads((folder / "question.json").read_bytes())
    key, url, mcp_url = (os.environ[name] for name in ("OPENAI_API_KEY", "OPENAI_BASE_URL", "QUORUM_MCP_URL"))
    functions = SimpleNamespace(**{name: partial(_tool, mcp_url, key, name) for name in tools})
    module = sys.modules["quorum_voter"] = ModuleType("quorum_voter")  # dataclasses look their module up
    try:
        exec(compile(source, file, "exec", dont_inherit=True), vars(module))  # noqa: S102 - see may_run
        said = module.vote(SimpleNamespace(**fields, tools=functions, key=key, url=url, mcp_url=mcp_url))
        said = asyncio.run(said) if asyncio.iscoroutine(said) else said
        text = said if isinstance(said, str) else json.dumps(said, default=lambda value: value.tolist())  # for numpy
        (folder / "answer").write_bytes(text.encode())
    except BaseException as error:  # noqa: BLE001 - the user's code may raise anything
        lines = [f", line {each.lineno}" for each in traceback.extract_tb(error.__traceback__) if each.filename == file]
        (folder / "error").write_bytes(f"{file}{''.join(lines[-1:])}: {type(error).__name__}: {error}".encode())
        if isinstance(error, ModuleNotFoundError):
            (folder / "lacks-module").touch()


def _end_with_parent() -> None:
    """Kill this process group once standard input closes, which it does even if the parent is killed."""
    os.read(sys.stdin.fileno(), 1)
    os.killpg(0, signal.SIGKILL)


if __name__ == "__main__":
    threading.Thread(target=_end_with_parent, daemon=True).start()
    _vote(Path.cwd())
    os._exit(0)  # without waiting for the agent's threads
