"""Every example of the README and the tutorial works as written, in a new clone with only what `make demo` installs."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import urllib.request
from itertools import takewhile
from pathlib import Path

import pytest
import yaml

from deploy.kafka.broker import free_port
from tests.architecture.tree import ROOT, tracked_files
from tests.connectors.models.servers import VOTE, ChatWire, MessagesWire, serving
from tests.patience import wait_for

pytestmark = pytest.mark.slow

BLOCK = re.compile(r"(?:`([^`\n]+)`:\n\n)?```(\w+)\n(.*?)```", re.DOTALL)
"""A fenced block with its language, and the file name that precedes it, if any."""
SET_UP = ("make demo", "make live", "make test", ". .venv/bin/activate")
"""The fixture has run the first, the last test runs the second, this suite is the third, and shells run the fourth."""
DOWNLOADED = "nvda.yaml"
"""This book needs the internet. tests/cli/test_ticker.py runs its commands against local servers."""


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("clone")
    for path in [*tracked_files(), *filter(Path.is_symlink, (ROOT / "quorum").iterdir())]:
        copy = root / path.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy, follow_symlinks=False)
    pins = re.findall(r"^[\w.-]+==[^\s;]+", (ROOT / "requirements" / "dev.lock").read_text("utf-8"), re.MULTILINE)
    (root / "pins.txt").write_text("\n".join(pins), "utf-8")
    made = subprocess.run(
        ["make", "demo"], cwd=root, env=environment(root), capture_output=True, text=True, check=False
    )
    assert made.returncode == 0, made.stderr
    return root


def environment(clone: Path) -> dict[str, str]:
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "PYTHON", "NUMBA_"))}
    keys = dict.fromkeys(("ANTHROPIC_API_KEY", "OPENAI_API_KEY"), "not-a-key")
    return kept | keys | {"PYTHON": sys.executable, "PIP_CONSTRAINT": str(clone / "pins.txt")}


def shell(clone: Path, line: str) -> subprocess.Popen[str]:
    command = ["sh", "-c", f". .venv/bin/activate && exec {line}"]
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen(command, cwd=clone, env=environment(clone), text=True, **pipes)  # type: ignore[call-overload,no-any-return]


def follow(clone: Path, page: str) -> dict[str, str]:
    """Save a page's files, run its commands in order, and return the output of each."""
    text, printed = (ROOT / page).read_text("utf-8"), {}
    assert not re.search(r"\n\n {4}\S", BLOCK.sub("", text)), "an indented example would not be run; fence it"
    for name, language, code in BLOCK.findall(text):
        if language != "sh":
            (clone / name).write_text(code, "utf-8")
            continue
        for line in code.splitlines():
            if not line.startswith(SET_UP) and DOWNLOADED not in line:
                process = shell(clone, line)
                printed[line], _ = process.communicate()
                assert process.returncode == 0, f"{line}\n{printed[line]}"
    assert [path for path in re.findall(r"`(runs/[^`]+)`", text) if not (clone / path).exists()] == []
    return printed


def test_the_tutorial(clone: Path) -> None:
    assert len(follow(clone, "docs/tutorials/first-backtest.md")) > 5
    orders = clone / "runs" / "first" / "log" / "orders.jsonl"
    orders.write_text(orders.read_text().replace('"quantity":"', '"quantity":"1', 1))
    assert "orders.jsonl" in shell(clone, "quorum audit runs/first").communicate()[0]
    shutil.rmtree(clone / "runs")


def test_the_readme(clone: Path) -> None:
    book = yaml.safe_load((ROOT / "examples" / "vote.yaml").read_text("utf-8"))
    with serving() as claude, serving() as gpt:
        for name, server, wire in (("claude", claude, MessagesWire()), ("gpt", gpt, ChatWire())):
            server.plays([wire.votes(json.dumps(VOTE | {"stop_price": None, "target_price": None}))])
            book["models"][name]["endpoint"] = wire.endpoint(server)
        (clone / "examples" / "vote.yaml").write_text(yaml.safe_dump(book), "utf-8")
        printed = follow(clone, "README.md")
    assert len(claude.requests) == len(gpt.requests) > 0
    assert any("place " in output for line, output in printed.items() if "consume_orders" in line)
    for run in ("rsi", "vote"):
        assert "OrderRequested" in (clone / "runs" / run / "log" / "orders.jsonl").read_text()

    port = free_port()
    with shell(clone, f"quorum serve runs --port {port}") as server_process:
        try:
            wait_for(lambda: answers(port) or server_process.poll() is not None)
            assert answers(port)
        finally:
            server_process.terminate()


def test_make_live_trades(clone: Path) -> None:
    """It comes last, because it installs the extra `feeds`."""
    with shell(clone, "make live") as process:
        assert process.stdout is not None
        printed = list(takewhile(lambda line: " Bought " not in line and " Sold " not in line, process.stdout))
        is_running = process.poll() is None
        process.terminate()  # make passes it on
        process.communicate()
    assert is_running, "".join(printed)


def answers(port: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/login"):
            return True
    except OSError:
        return False
