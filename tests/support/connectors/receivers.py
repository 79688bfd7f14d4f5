"""Local servers that stand in for the services that receive alerts."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any, NamedTuple


class Received(NamedTuple):
    path: str
    headers: dict[str, str]
    raw: bytes

    @property
    def body(self) -> Any:
        return json.loads(self.raw)


class _Http(BaseHTTPRequestHandler):
    server: HttpReceiver

    def do_POST(self) -> None:
        raw = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status = self.server.statuses.get(self.path, 200)
        self.server.received.append(Received(self.path, dict(self.headers), raw))
        if hold := self.server.holds.get(self.path):
            hold.wait()
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Retry-After", "7" if status == 429 else "0")
            self.send_header("Location", "/elsewhere")
            self.end_headers()
            self.wfile.write(b"ok")  # as Slack does

    do_GET = do_POST  # noqa: N815

    def log_message(self, *_: Any) -> None:
        pass


class HttpReceiver(ThreadingHTTPServer):
    """Keeps every request. By path, it answers with a status in `statuses`, once an event in `holds` is set."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Http)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.received: list[Received] = []
        self.statuses: dict[str, int] = {}
        self.holds: dict[str, threading.Event] = {}

    def bodies(self, path: str) -> list[Any]:
        return [each.body for each in list(self.received) if each.path == path]


class _Smtp(StreamRequestHandler):
    server: SmtpReceiver

    def handle(self) -> None:
        self.wfile.write(b"220 hello\r\n")
        for line in self.rfile:
            self.server.commands.append(line.strip())
            verb = line[:4].upper()
            if verb == b"DATA":
                self.wfile.write(b"354 go on\r\n")
                self.server.mails.append(b"".join(iter(self.rfile.readline, b".\r\n")))
            replies = {b"EHLO": b"250-hello\r\n250 AUTH PLAIN", b"AUTH": b"235 ok", b"QUIT": b"221 bye"}
            self.wfile.write((b"550 no" if b"nobody@" in line else replies.get(verb, b"250 ok")) + b"\r\n")


class SmtpReceiver(ThreadingTCPServer):
    """Keeps every mail. It offers no TLS, and refuses the recipient `nobody`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Smtp)
        self.commands: list[bytes] = []
        self.mails: list[bytes] = []


@contextmanager
def running[S: ThreadingTCPServer | ThreadingHTTPServer](server: S) -> Iterator[S]:
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    with server:
        try:
            yield server
        finally:
            server.shutdown()
