"""HTTP proxy that injects network faults: errors, slow or truncated bodies, resets and lost responses.

It records every request, so that tests can count them.
"""

import http.client
import socket
import struct
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any, Literal, NamedTuple, Self
from urllib.parse import urlsplit

Fault = Literal["", "503", "slow", "cut", "reset", "lost"]
"""Kinds of faults.

- `""`: none.
- `503`: respond with 503 without forwarding the request.
- `slow`: send the body in small pieces.
- `cut`: send half of the body, then reset the connection.
- `reset`: reset the connection at once.
- `lost`: forward the request, then reset the connection instead of responding.
"""
CHUNK_PAUSE_S = 0.02
TRICKLE = 20
_HOP_BY_HOP = frozenset({"connection", "transfer-encoding", "keep-alive"})


class Request(NamedTuple):
    method: str
    path: str
    """Path with its query string."""
    ranged: str
    """Value of the Range header; empty without one."""
    fault: Fault


class FaultProxy:
    """Context manager that runs a proxy in front of the service at `upstream`, an `http://HOST:PORT`."""

    def __init__(self, upstream: str, fault: Callable[[str, str], Fault] = lambda _method, _path: "") -> None:
        """`fault` chooses the fault for each method and path; tests may replace it while the proxy runs."""
        self.fault = fault
        self.requests: list[Request] = []
        self._host = urlsplit(upstream).netloc
        self._server = _Server(("127.0.0.1", 0), type("Handler", (_Handler,), {"proxy": self}))
        self._thread = Thread(target=self._server.serve_forever, args=(0.05,), daemon=True)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    def ask(self, method: str, path: str, body: bytes, headers: dict[str, str]) -> tuple[int, list[Any], bytes]:
        upstream = http.client.HTTPConnection(self._host, timeout=30)
        try:
            upstream.request(method, path, body, headers)
            answer = upstream.getresponse()
            return answer.status, answer.getheaders(), answer.read()
        finally:
            upstream.close()


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    block_on_close = False

    def handle_error(self, *_: object) -> None:
        """Ignore clients that disconnect."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    proxy: FaultProxy

    def setup(self) -> None:
        super().setup()
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def log_message(self, format: str, *_: object) -> None:  # noqa: A002 - the name in the base class
        """Log nothing: the proxy records requests itself."""

    def handle_any(self) -> None:
        fault = self.proxy.fault(self.command, self.path)
        self.proxy.requests.append(Request(self.command, self.path, self.headers.get("Range", ""), fault))
        if fault == "reset":
            self._reset()
            return
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        if fault == "503":
            self._answer(503, [], b"<Error><Code>ServiceUnavailable</Code><Message>no</Message></Error>")
            return
        headers = {name: value for name, value in self.headers.items() if name.lower() not in {*_HOP_BY_HOP, "expect"}}
        status, headers_sent, data = self.proxy.ask(self.command, self.path, body, headers)
        if fault == "lost":
            self._reset()
        else:
            self._answer(status, headers_sent, data, fault)

    do_GET = do_PUT = do_POST = do_DELETE = do_HEAD = handle_any  # noqa: N815 - names that the base class looks up

    def _answer(self, status: int, headers: list[Any], data: bytes, fault: Fault = "") -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in _HOP_BY_HOP | {"content-length"}:
                self.send_header(name, value)
        length = dict(headers).get("Content-Length", "0") if self.command == "HEAD" else str(len(data))
        self.send_header("Content-Length", length)
        self.end_headers()
        if fault == "cut":
            self.wfile.write(data[: len(data) // 2])
            self._reset()
        elif fault == "slow":
            for start in range(0, len(data), len(data) // TRICKLE + 1):
                self.wfile.write(data[start : start + len(data) // TRICKLE + 1])
                time.sleep(CHUNK_PAUSE_S)
        else:
            self.wfile.write(data)

    def _reset(self) -> None:
        self.wfile.flush()
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.connection.shutdown(socket.SHUT_RD)
        self.close_connection = True
        self.rfile.close()
        self.connection.close()
