"""Serves one session to its program: chat completions at `/v1`, and tools at `/mcp` (MCP's streamable HTTP).

The port and the key last for one question. The server is also the program's HTTP proxy, and refuses to forward, so that
a library cannot download later prices unnoticed.
"""

import secrets
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from urllib.parse import urlsplit

from msgspec import DecodeError, Raw, Struct, json

from quorum.connectors.models.agent.session import StepError, ToolSession
from quorum.connectors.models.agent.tools import function_of
from quorum.connectors.models.chat import MAX_REQUEST_BYTES, Chat, Json, Turn
from quorum.connectors.models.provider import Reply

MCP_VERSIONS = ("2025-03-26", "2025-06-18", "2025-11-25")
POLL_S = 0.02
_NO_METHOD = {"code": -32601, "message": "Method not found"}


class _Parameters(Struct, frozen=True, rename="camel"):
    name: str = ""
    arguments: Raw = Raw(b"{}")
    protocol_version: str = ""


class _Rpc(Struct):
    method: str
    id: int | str | None = None
    params: _Parameters | None = None


class _Server(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128
    session: ToolSession
    key: str

    def handle_error(self, *_: object) -> None:
        """Ignore a program that has hung up or speaks no HTTP. The session keeps the errors of its steps."""


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = 30

    def log_message(self, *_: object) -> None:
        """Print nothing: the session records the steps."""

    def do_POST(self) -> None:
        try:
            body = self._answer()
            status = HTTPStatus.OK if body else HTTPStatus.ACCEPTED
        except StepError as error:
            status = error.status
            body = json.encode({"error": {"message": str(error), "type": "quorum"}})
        self.send_response_only(status)
        self.send_header("Content-Type", "text/event-stream" if body.startswith(b"data:") else "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_CONNECT = do_DELETE = do_POST  # noqa: N815

    def _answer(self) -> bytes:
        session = self.server.session
        key = self.server.key
        length = self.headers.get("Content-Length", "0")
        fits = length.isdecimal() and int(length) <= MAX_REQUEST_BYTES
        body = self.rfile.read(int(length) if fits else 0)
        if self._has("Proxy-Authorization", f"Basic {b64encode(f'agent:{key}'.encode()).decode()}"):
            host = urlsplit(self.path if "//" in self.path else f"//{self.path}").hostname or ""
            raise session.refusal("network", host, HTTPStatus.FORBIDDEN, "an agent reads only through its tools")
        if not self._has("Authorization", f"Bearer {key}"):
            raise StepError(HTTPStatus.UNAUTHORIZED, "send this question's OPENAI_API_KEY as a bearer token")
        if not fits:
            reason = f"a request may have at most {MAX_REQUEST_BYTES:,} bytes"
            raise session.refusal("request", self.path, HTTPStatus.REQUEST_ENTITY_TOO_LARGE, reason)
        match self.command, self.path:
            case "POST", "/v1/chat/completions":
                chat = session.read_chat(body)
                return _completion(chat, session.chat(chat))
            case "GET", "/v1/models":
                models = [{"id": name, "object": "model"} for name in session.means.clients]
                return json.encode({"object": "list", "data": models})
            case "POST", "/mcp":
                return _mcp(session, body)
            case _, "/mcp":
                raise StepError(HTTPStatus.METHOD_NOT_ALLOWED, "this server has no streams and no sessions")
        raise session.refusal("request", self.path, HTTPStatus.NOT_FOUND, "the endpoint has only chat completions")

    def _has(self, header: str, value: str) -> bool:
        return secrets.compare_digest(self.headers.get(header, "").encode(), value.encode())


def _completion(chat: Chat, reply: Reply) -> bytes:
    """Return the response to a chat. A stream is sent once the whole reply is paid for and recorded."""
    turn = json.decode(reply.text, type=Turn)
    digest = chat.sha256
    calls = [  # the ids are derived, so that a replayed conversation goes on alike; Mistral wants nine characters
        {"index": n, "id": f"{digest[:7]}{n:02x}", "type": "function", "function": each}
        for n, each in enumerate(turn.calls)
    ]
    message: Json = {"role": "assistant", "content": turn.content, **({"tool_calls": calls} if calls else {})}
    usage = {"prompt_tokens": reply.prompt_tokens, "completion_tokens": reply.reply_tokens}
    usage["total_tokens"] = sum(usage.values())
    head: Json = {"id": f"chatcmpl-{secrets.token_hex(12)}", "created": 0, "model": chat.model}
    end: Json = {"index": 0, "finish_reason": turn.finish_reason}
    if not chat.stream:
        return json.encode(
            head | {"object": "chat.completion", "choices": [end | {"message": message}], "usage": usage}
        )
    chunks: list[Json] = [
        {"choices": [end | {"delta": message, "finish_reason": None}]},
        {"choices": [end | {"delta": {}}], "usage": usage},
    ]
    events = [*(json.encode(head | {"object": "chat.completion.chunk"} | each) for each in chunks), b"[DONE]"]
    return b"".join(b"data: %b\n\n" % each for each in events)


def _mcp(session: ToolSession, body: bytes) -> bytes:
    """Return the response to a message of MCP; nothing for a notification."""
    try:
        rpc = json.decode(body, type=_Rpc)
    except DecodeError, RecursionError, UnicodeError:
        raise StepError(HTTPStatus.BAD_REQUEST, "send one message of JSON-RPC") from None
    if rpc.id is None:
        return b""
    given = rpc.params or _Parameters()
    result = Json()
    if rpc.method == "initialize":
        version = given.protocol_version if given.protocol_version in MCP_VERSIONS else MCP_VERSIONS[-1]
        about = {"name": "quorum", "version": "1"}
        result = {"protocolVersion": version, "capabilities": {"tools": {}}, "serverInfo": about}
    elif rpc.method == "tools/list":
        tools = map(function_of, session.means.settings.tool_names)
        result = {"tools": [{"name": t.name, "description": t.description, "inputSchema": t.schema} for t in tools]}
    elif rpc.method == "tools/call":
        text, is_error = session.tool(given.name, bytes(given.arguments).decode(errors="replace").removeprefix("null"))
        result = {"content": [{"type": "text", "text": text}], "isError": is_error}
    elif rpc.method != "ping":
        return json.encode({"jsonrpc": "2.0", "id": rpc.id, "error": _NO_METHOD})
    return json.encode({"jsonrpc": "2.0", "id": rpc.id, "result": result})


@contextmanager
def serving(session: ToolSession) -> Iterator[dict[str, str]]:
    """Serve chat completions and MCP tools on localhost to an agent's program, for the one question of `session`.

    Yield the environment variables that point the program at this server.
    """
    with _Server(("127.0.0.1", 0), _Handler) as server:
        server.session = session
        server.key = secrets.token_hex(24)
        host = f"127.0.0.1:{server.server_address[1]}"
        proxy = dict.fromkeys(("http_proxy", "https_proxy"), f"http://agent:{server.key}@{host}")
        proxy["no_proxy"] = "127.0.0.1,localhost"
        threading.Thread(target=server.serve_forever, args=(POLL_S,), daemon=True).start()
        try:
            yield {
                "OPENAI_API_KEY": server.key,
                "OPENAI_BASE_URL": f"http://{host}/v1",
                "QUORUM_MCP_URL": f"http://{host}/mcp",
                **proxy,
                **{name.upper(): value for name, value in proxy.items()},
            }
        finally:
            server.shutdown()
