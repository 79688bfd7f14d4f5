"""A server with OpenAI's protocol that calls every tool it is offered, and then answers. It keeps its own bill."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import orjson

Json = dict[str, Any]
VOTE = orjson.dumps({"action": "BUY", "confidence": 0.9, "reasoning": "The candles rise."}).decode()
_VALUES = {"indicator": "rsi,macd,macds,macdh,boll_ub,boll_lb,atr,vwma,close_10_ema", "name": "rsi(14)"}


class Scripted(ThreadingHTTPServer):
    """A million tokens cost $1. A prompt has one for every four bytes, and a reply has all that it may."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.requests: list[Json] = []
        self.tokens: list[int] = []
        self.thinking_tokens = 0
        """Billed on top of a reply's limit."""
        self.before_reply: Callable[[], object] = lambda: None
        self.answer = VOTE
        self.answer_to: Callable[[Json], str] = lambda _request: self.answer
        self.status = 200
        self.reports_usage = True
        self.ending = "stop"
        self.settings = {
            "kind": "openai",
            "model_id": "scripted",
            "endpoint": f"http://127.0.0.1:{self.server_port}/v1",
            **{f"usd_per_million_{part}_tokens": 1 for part in ("prompt", "reply")},
        }

    @property
    def bill(self) -> Decimal:
        """What the calls have cost, in USD."""
        return Decimal(sum(self.tokens)) / 1_000_000


class _Handler(BaseHTTPRequestHandler):
    server: Scripted

    def log_message(self, *_: object) -> None:
        pass

    def do_POST(self) -> None:
        server = self.server
        sent = self.rfile.read(int(self.headers["Content-Length"]))
        request = orjson.loads(sent)
        server.requests.append(request)
        limit = max(request.get(name) or 0 for name in ("max_tokens", "max_completion_tokens")) or 1_000_000
        usage = {
            "prompt_tokens": len(sent) // 4,
            "completion_tokens": limit * request.get("n", 1) + server.thinking_tokens,
        }
        server.tokens.append(sum(usage.values()))
        server.before_reply()
        last = request["messages"][-1]
        message = Json(role="assistant", content=server.answer_to(request))
        if request.get("tools") and last["role"] != "tool" and "Result of" not in str(last["content"]):
            message = {"role": "assistant", "tool_calls": [_call(each["function"]) for each in request["tools"]]}
        reply = {
            "choices": [{"message": message, "finish_reason": server.ending}],
            "usage": server.reports_usage and usage,
        }
        self.send_response(server.status)
        self.end_headers()
        self.wfile.write(orjson.dumps(reply))


def _call(function: Json) -> Json:
    """Call a function with the first choice for each required argument, and with dates far ahead."""
    schema = function.get("parameters", {})
    arguments = {
        name: schema["properties"][name].get("enum", ["2099-01-01" if "date" in name else _VALUES.get(name, "AAPL")])[0]
        for name in schema.get("required", ())
    }
    call = {"name": function["name"], "arguments": orjson.dumps(arguments).decode()}
    return {"id": "1", "type": "function", "function": call}


@contextmanager
def scripted() -> Iterator[Scripted]:
    """Run the server."""
    with Scripted() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
