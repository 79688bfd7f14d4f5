"""The test venue's HTTP server. A `ExchangeApi` is one exchange's wire format: routes, signatures and error bodies.

Clients keep the exchange's paths and replace only its scheme and host. The server listens on loopback only.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import socket
from socketserver import TCPServer
from threading import Thread
from typing import Any, ClassVar, NamedTuple
from urllib.parse import parse_qsl

import msgspec

from quorum.schemas.events.execution import Side
from quorum.schemas.venue import Market
from quorum.testkit.venue.engine import MatchingEngine, RejectedError, Why
from quorum.testkit.venue.faults import Call, FaultError, Faults, Symptom

Row = dict[str, Any]
MAX_BODY_BYTES = 1 << 16
SIDES: dict[str, Side] = {"BUY": "buy", "SELL": "sell"}


class HttpRequest(NamedTuple):
    """A request as it was sent. Header names are in lower case."""

    method: str
    path: str
    query: str
    headers: Mapping[str, str]
    body: str

    @property
    def params(self) -> Row:
        """The query's parameters and the body's, whether that is a form, a JSON object or a list of one."""
        body = self.body.strip("[]")
        posted = msgspec.json.Decoder(float_hook=Decimal).decode(body) if body[:1] == "{" else dict(parse_qsl(body))
        return {**dict(parse_qsl(self.query)), **posted}


class HttpResponse(NamedTuple):
    """A status and a body that is sent as JSON, or as XML if it is bytes."""

    status: int
    body: object
    retry_after_s: float = 0.0


class ResponseError(Exception):
    """Raised by a dialect to answer with an error. Its arguments are the status and the body."""

    def response(self, retry_after_s: float = 0.0) -> HttpResponse:
        return HttpResponse(self.args[0], self.args[1], retry_after_s)


Route = tuple[Call, Callable[[Row], object]]
"""The kind of request, and the function from its parameters to the response's body."""


class ExchangeApi(ABC):
    """The base class of a simulated exchange API, which translates HTTP requests into calls of the test matching
    engine.
    """

    key = "test-key"
    secret = "dGVzdC1zZWNyZXQ="  # noqa: S105 - public; in base64 because Kraken decodes it
    UNSIGNED: ClassVar[tuple[Call, ...]] = ("public",)
    ERRORS: ClassVar[Mapping[Why | Symptom, ResponseError]]
    """The exchange's answer to each refusal and each fault but `lost`."""

    def __init__(self, engine: MatchingEngine, faults: Faults) -> None:
        self.engine = engine
        self.faults = faults
        self._routes = self.routes()

    @abstractmethod
    def routes(self) -> dict[str, Route]:
        """Return the request handlers by method and path, such as `GET /orders`.

        A path that ends in `*` matches any last segment, which the handler receives as the parameter `*`.
        """

    @abstractmethod
    def authenticate(self, request: HttpRequest) -> None:
        """Raise ResponseError unless key, signature and time are valid. A delayed request is checked on arrival."""

    @abstractmethod
    def symbols(self, market: Market) -> tuple[str, ...]:
        """Return the exchange's names of a market, first the one that it uses in its answers."""

    def malformed(self, what: str) -> ResponseError:
        """Return the answer to a missing or unreadable parameter."""
        return ResponseError(400, {"error": f"missing or malformed parameter: {what}"})

    def market(self, symbol: str) -> Market:
        """Return the market that the exchange calls `symbol`. Raises RejectedError if there is none."""
        for market in self.engine.markets.values():
            if symbol in self.symbols(market):
                return market
        raise RejectedError("symbol")

    def symbol(self, instrument: str) -> str:
        return self.symbols(self.engine.markets[instrument])[0]

    def currencies(self) -> list[str]:
        return sorted({code for each in self.engine.markets.values() for code in (each.base, each.quote)})

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Return the response, or None if it is lost."""
        name = f"{request.method} {request.path}"
        route = self._routes.get(name) or self._routes.get(f"{name.rpartition('/')[0]}/*")
        if route is None:
            return HttpResponse(404, {"error": f"the test venue does not simulate {name}"})
        try:
            return self.faults.run(route[0], lambda: self._carry_out(route, request))
        except FaultError as error:
            return None if error.symptom == "lost" else self.ERRORS[error.symptom].response(error.retry_after_s)

    def _carry_out(self, route: Route, request: HttpRequest) -> HttpResponse:
        call, handle = route
        try:
            if call not in self.UNSIGNED:
                self.authenticate(request)
            return HttpResponse(200, handle(request.params | {"*": request.path.rpartition("/")[2]}))
        except ResponseError as error:
            return error.response()
        except RejectedError as error:
            return self.ERRORS[error.why].response()
        except (KeyError, ValueError, ArithmeticError, msgspec.DecodeError) as error:
            return self.malformed(str(error)).response()


@contextmanager
def serve(
    answer: Callable[[HttpRequest], HttpResponse | None], port: int = 0, talk: Callable[[socket], None] | None = None
) -> Iterator[str]:
    """Serve in a thread until the block ends, and yield the URL. Raises OSError if the port is taken.

    `talk` serves WebSockets.
    """

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle(self) -> None:
            with suppress(ConnectionError):
                super().handle()

        def do_GET(self) -> None:
            headers = {name.lower(): value for name, value in self.headers.items()}
            if talk and "sec-websocket-key" in headers:
                _upgrade(self, headers["sec-websocket-key"])
                talk(self.connection)
                return
            length = headers.get("content-length", "0")
            if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
                self.send_error(413)
                return
            path, _, query = self.path.partition("?")
            posted = self.rfile.read(int(length)).decode(errors="replace")
            response = answer(HttpRequest(self.command, path, query, headers, posted))
            if response is None:
                self.close_connection = True
                return
            body = response.body if isinstance(response.body, bytes) else msgspec.json.encode(response.body)
            self.send_response_only(response.status)
            self.send_header("Content-Type", "application/xml" if body is response.body else "application/json")
            self.send_header("Content-Length", str(len(body)))
            if response.retry_after_s:
                self.send_header("Retry-After", str(math.ceil(response.retry_after_s)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_PUT = do_DELETE = do_GET  # noqa: N815

    with running(ThreadingHTTPServer(("127.0.0.1", port), Handler)) as address:
        yield f"http://{address}"


def _upgrade(handler: BaseHTTPRequestHandler, key: str) -> None:
    from websockets.utils import accept_key  # noqa: PLC0415 - the rest of the server needs no extra

    handler.send_response_only(101)
    for header in (("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Accept", accept_key(key))):
        handler.send_header(*header)
    handler.end_headers()
    handler.close_connection = True


@contextmanager
def running(server: TCPServer) -> Iterator[str]:
    """Run a server in a thread until the block ends, and yield its host and port."""
    with server:
        Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.socket.getsockname()[1]}"
        finally:
            server.shutdown()
