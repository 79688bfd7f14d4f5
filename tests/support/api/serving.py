"""Runs the real server in a thread, and makes clients for it."""

import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import httpx2
from fastapi import FastAPI

from quorum.api.app import create_app
from quorum.api.security.access import RequestRate, ServerAccess
from quorum.api.security.credentials import SCOPES, CredentialFolder, Scope
from quorum.api.security.guard import PROOF
from quorum.api.served_books import ServedBooks
from quorum.api.server import listen, server_of
from quorum.streams.event_log import EventLog
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.patience import PATIENCE_S, wait_for

if TYPE_CHECKING:
    from playwright.sync_api import Page

UNTIMED: dict[str, Any] = {
    "reads": RequestRate(0, 10**9),
    "writes": RequestRate(0, 10**9),
    "request_timeout_s": int(PATIENCE_S),
}


@dataclass
class Server:
    """A running server. Its clients are closed when it stops."""

    url: str
    app: FastAPI
    sources: ServedBooks
    access: ServerAccess
    stack: ExitStack

    def token(self, *scopes: Scope, name: str = "bot", signs_as: str = "") -> str:
        return self.access.credentials.issue("token", name, frozenset(scopes), 86_400, signs_as)

    def link(self, scopes: frozenset[Scope] = SCOPES) -> str:
        return self.access.credentials.link(self.url, "ann", scopes)

    def stranger(self) -> httpx2.Client:
        """Return a client without credentials."""
        client = httpx2.Client(base_url=self.url, timeout=PATIENCE_S, trust_env=False, verify=False)
        return self.stack.enter_context(client)

    def client(self, *scopes: Scope, name: str = "bot", signs_as: str = "") -> httpx2.Client:
        """Return a program with a bearer token for `read` and these scopes."""
        client = self.stranger()
        client.headers["authorization"] = f"Bearer {self.token(*scopes, name=name, signs_as=signs_as)}"
        return client

    def person(self, scopes: frozenset[Scope] = SCOPES) -> httpx2.Client:
        """Return a client that has logged in like a browser."""
        client = self.stranger()
        answer = client.post("/login", json={"secret": self.link(scopes).partition("#")[2]})
        client.headers.update({PROOF: answer.json()["proof"], "origin": self.url})
        return client

    def log_in(self, page: Page, scopes: frozenset[Scope] = SCOPES) -> None:
        """Log a real browser in."""
        page.goto(self.link(scopes), wait_until="commit", timeout=PATIENCE_S * 1_000)
        page.wait_for_url(lambda url: "/login" not in url, timeout=PATIENCE_S * 1_000)


@contextmanager
def serving(
    *runs: Path,
    kafka: Kafka | None = None,
    event_log: EventLog | None = None,
    workspace: Path | None = None,
    **rules: Any,
) -> Iterator[Server]:
    """Serve runs and live books on a free port. `rules` are fields of `ServerAccess`; by default nothing is timed."""
    with TemporaryDirectory() as tokens, listen("127.0.0.1", 0) as listener:
        sources = ServedBooks(runs, KafkaLog(kafka) if kafka else event_log, 86_400, workspace)
        access = ServerAccess(CredentialFolder(Path(tokens)), **(UNTIMED | rules))
        app = create_app(sources, access)
        server = server_of(app, access)
        thread = threading.Thread(target=server.run, args=([listener],), daemon=True)
        thread.start()
        try:
            wait_for(lambda: server.started or not thread.is_alive())
            assert server.started
            with ExitStack() as stack:
                yield Server(f"http://127.0.0.1:{listener.getsockname()[1]}", app, sources, access, stack)
        finally:
            server.should_exit = True
            thread.join(PATIENCE_S)
            assert not thread.is_alive()
