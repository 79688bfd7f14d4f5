"""An OAuth 2 server that grants signed tokens for client credentials."""

import json
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

from joserfc import jwt
from joserfc.jwk import RSAKey

SECRET = "hunter2-Zq9"


class TokenServer(ThreadingHTTPServer):
    """Knows the client `desk`. The scope becomes the token's audience."""

    def __init__(self, life_s: int) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/token"
        self.life_s = life_s
        self.key = RSAKey.generate_key(parameters={"kid": "1"})
        self.granted: list[str] = []
        self.answer: tuple[int, object] | None = None
        """Status and body to send instead of a token."""

    def reply(self, login: str, form: dict[str, str]) -> tuple[int, object]:
        if login != "Basic " + b64encode(f"desk:{SECRET}".encode()).decode():
            return 401, {"error": "invalid_client", "error_description": f"the secret is {SECRET}"}
        assert form["grant_type"] == "client_credentials"
        claims = {
            "sub": "desk",
            "aud": form["scope"],
            "iat": int(time.time()),
            "exp": int(time.time()) + 1 + self.life_s,
        }
        self.granted.append(jwt.encode({"alg": "RS256", "kid": "1"}, claims, self.key))
        return 200, {"access_token": self.granted[-1], "token_type": "Bearer", "expires_in": self.life_s}


class _Handler(BaseHTTPRequestHandler):
    server: TokenServer

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        status, body = self.server.answer or self.server.reply(self.headers["Authorization"], form)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: object, **__: object) -> None:
        pass


@contextmanager
def token_server(life_s: int = 3_600) -> Iterator[TokenServer]:
    with TokenServer(life_s) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
