"""Attacks on every registered route, with a run and a live book. None may send a command or read what it shouldn't.

Each attack spoils one part of a request that would otherwise succeed. The last tests show that it would.
"""

import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

import pytest
from fastapi.routing import iter_route_contexts
from msgspec.structs import replace
from starlette.routing import Mount, WebSocketRoute

from quorum.api.app import UPLOAD
from quorum.api.reference.openapi import document
from quorum.api.security.credentials import READ_ONLY, SCOPES, Scope
from quorum.api.security.guard import PROOF
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.agents.builders import BTC
from tests.support.api.fixtures import run  # noqa: F401 - a fixture
from tests.support.api.serving import Server
from tests.support.cli.commands import ROOT
from tests.support.integration.served import serving_live
from tests.support.manual import section
from tests.support.patience import PATIENCE_S

PUBLIC = {"/login", "/login.js", "/login.css"}
COMMANDS = "/api/v1/books/{book}/commands"
EVENTS = "/api/v1/events"
WRITES: dict[str, tuple[Scope, dict[str, Any]]] = {
    COMMANDS: ("operate", {"command": "resume", "reason": "attack", "wait_s": 0}),
    "/api/v1/books/{book}/what-if": ("replay", {"settings": {"risk.order_pct": 5}}),
    "/api/v1/books/{book}/frictions": ("replay", {}),
    "/api/v1/predictions/analyze": ("replay", {"symbol": "BTC"}),
    "/api/v1/books/{book}/orders": ("propose", {"instrument": BTC, "target": "long", "reason": "attack"}),
    "/api/v1/books/{book}/orders/{order}": ("propose", {}),
    "/api/v1/books/{book}/leverage": ("propose", {"max_leverage": 0.4, "reason": "attack"}),
    "/api/v1/books/{book}/targets": ("strategy", {"bar_end": 10**18, "targets": [{"instrument": BTC, "legs": []}]}),
    "/api/v1/drafts": ("replay", {"base": "run:demo"}),
    "/api/v1/jobs": ("work", {"base": "run:demo", "action": "replay"}),
    **{path: ("work", {}) for path in (UPLOAD, "/api/v1/jobs/{job}", "/api/v1/jobs/{job}/link")},
    "/api/v1/tickers": ("work", {"ticker": "NVDA"}),
    "/api/v1/studies/{study}/rows/{rank}": ("work", {}),
    **{path: ("work", {}) for path in ("/api/v1/results/{result}", "/api/v1/results/{result}/label")},
    EVENTS: ("publish", {"type": "TradeTicked", "id": "attack", "key": BTC, "price": 1.0, "size": 1.0}),
}
"""The scope and a valid body of each route that changes something. A test fails if one is missing."""
VALID = {"book": "live:btc", "symbol": BTC, "wait_s": "0", "reason": "attack"}
UPGRADE = {
    "connection": "upgrade",
    "upgrade": "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": "AAAAAAAAAAAAAAAAAAAAAA==",
}
BROWSER = {"cookie": "quorum-{port}={session}; quorum={session}", PROOF: "{proof}"}
PROGRAM = {"authorization": "Bearer {token}"}
HOSTS = "evil.example:{port} localhost.evil.example 127.0.0.1.evil.example:{port} localhost@evil.example 0.0.0.0:{port}"
ORIGINS = "https://evil.example null http://127.0.0.1:1 http://127.0.0.1 http://127.0.0.1:{port}.evil.example"
FOREIGN = {
    **{f"rebinding to {host}": BROWSER | {"host": host} for host in HOSTS.split()},
    **{f"origin {origin}": BROWSER | {"origin": origin} for origin in ORIGINS.split()},
    "forwarded host": PROGRAM | {"host": "evil.example", "x-forwarded-host": "localhost"},
    "token from a foreign page": PROGRAM | {"origin": "https://evil.example"},
    "script tag on another port": BROWSER | {"sec-fetch-site": "same-site", "sec-fetch-dest": "script"},
    "frame": BROWSER | {"sec-fetch-site": "cross-site", "sec-fetch-dest": "iframe"},
}
IMPOSTORS = {
    "nothing": {},
    "forwarded for localhost": {"x-forwarded-for": "127.0.0.1", "x-original-url": "/login"},
    "token as cookie": {"cookie": "quorum-{port}={token}", PROOF: "{proof}"},
    "link as cookie": {"cookie": "quorum-{port}={link}", PROOF: "{proof}"},
    "proof without cookie": {PROOF: "{proof}"},
    **{
        f"bearer {secret}": {"authorization": f"Bearer {secret}"}
        for secret in ("", "{token}x", "{expired}", "{revoked}", "{session}", "{link}", "../../etc/passwd", "\xff")
    },
}
STOLEN = {"no proof": BROWSER | {PROOF: ""}, "another login's proof": BROWSER | {PROOF: "{other_proof}"}}
PAYLOADS = (
    *(f"{up * 12}etc/passwd" for up in ("../", "..%2f", "%2e%2e/", "..%252f", "..%5c")),
    *("/etc/passwd", "%2fetc%2fpasswd", "run:..%2f..", "../__init__.py", "..%2f__init__.py", "..", "%00", "%ff"),
    *(quote(text, safe="") for text in ("<img src=x onerror=alert(1)>", "a\r\nset-cookie: a=b", "a" * 5_000)),
)
BODIES = {
    "deep": b"[" * 60_000,
    "not UTF-8": b'{"reason": "\xff"}',
    "lone surrogate": rb'{"\ud800": "\ud800"}',
    "huge number": b'{"wait_s": ' + b"9" * 9_000 + b"}",
}
FIELDS: tuple[dict[str, Any], ...] = (
    {"operator": "ann"},
    {"signature": "AAAA"},
    {"needs_confirmation": False},
    {"reason": "\x1b[2J"},
    {"reason": "\ud800"},
    {"texts": ["\ud800"]},
    {"wait_s": float("nan")},
    {"command": "confirm", "target": "any"},
    {"rule": "/etc/passwd"},
    {"rule": "__import__('os').system('id')"},
    {"settings": {"archive": "/etc"}},
    {"settings": {"strategy.rule": "examples/voter.py"}},
)


def body_of(path: str, fields: dict[str, Any]) -> bytes:
    """Return a route's valid body, with further fields."""
    valid = WRITES[path][1] | fields
    now = time.time_ns()
    return json.dumps([valid | {"occurred_at": now, "observed_at": now}] if path == EVENTS else valid).encode()


class Route(NamedTuple):
    method: str
    path: str
    query: tuple[str, ...] = ()


@dataclass
class Target:
    """A server under attack, and the secrets that the attacks' headers name."""

    server: Server
    secrets: dict[str, str]
    folder: Path
    attacks: int = 0

    @cached_property
    def routes(self) -> list[Route]:
        return list(self._registered())

    def _registered(self) -> Iterator[Route]:
        described = document(self.server.app)["paths"]
        for route in iter_route_contexts(self.server.app.routes):
            path = (route.path or "").replace(":path}", "}") + "/{file}" * isinstance(route.original_route, Mount)
            for method in ["WS"] if isinstance(route.original_route, WebSocketRoute) else route.methods or ["GET"]:
                parameters = described.get(path, {}).get(method.lower(), {}).get("parameters", ())
                yield Route(method, path, tuple(each["name"] for each in parameters if each["in"] == "query"))

    @property
    def writes(self) -> list[Route]:
        return [each for each in self.routes if each.method not in ("GET", "HEAD", "WS") and "/api/" in each.path]

    def commands(self) -> int:
        event_log = self.server.sources.event_log
        assert isinstance(event_log, KafkaLog)
        return bounds_of(event_log.kafka, [("control", 0)])["control", 0][1]

    def send(self, route: Route, headers: dict[str, str], body: bytes | None = None, **values: str) -> int:
        """Send a request without normalizing it, check that the answer leaks nothing, and return its status."""
        self.attacks += 1
        port = urlsplit(self.server.url).port
        values = VALID | values
        path = re.sub(r"\{(\w+)\}", lambda name: values.get(name[1], "any"), route.path)
        query = "&".join(f"{name}={values[name]}" for name in route.query if name in values)
        sent = {name: value.format(port=port, **self.secrets) for name, value in headers.items()}
        if body is None and route.method == "POST" and route.path in WRITES:
            body = body_of(route.path, {})
        method, usual = (
            ("GET", UPGRADE) if route.method == "WS" else (route.method, {"content-type": "application/json"})
        )
        with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
            connection.request(method, f"{path}?{query}", body, usual | sent)
            with connection.getresponse() as response:
                kind = response.headers.get_content_type()
                text = "" if kind == "text/event-stream" else response.read().decode(errors="replace")
        private = (*self.secrets.values(), str(self.folder), str(ROOT), "root:x:0", "Traceback (most")
        assert [each for each in private if each in text] == [], route
        assert not text.startswith('"""'), f"{route} returned source code"
        assert kind == "application/json" or "onerror=alert" not in text, route
        assert not {"access-control-allow-origin", "set-cookie"} & set(response.headers), route
        policy = response.headers.get("content-security-policy", "")
        assert route.method == "WS" or (policy.startswith("default-src") and "unsafe" not in policy), route
        if response.status in (401, 403) and kind == "application/json" and text:
            refusal = json.loads(text)
            assert (list(refusal), refusal["facts"]) == (["detail", "code", "facts"], {}), route
        return response.status


@pytest.fixture(scope="module")
def served(broker: Kafka, run: Path) -> Iterator[Target]:  # noqa: F811
    kafka = replace(broker, namespace=f"test-{secrets.token_hex(4)}.")
    create_topics(kafka)
    with serving_live(kafka) as server:
        server.sources.add_run(run)
        ann = server.person()
        credentials = server.access.credentials
        known = {
            "session": next(iter(ann.cookies.values())),
            "proof": ann.headers[PROOF],
            "other_proof": server.person().headers[PROOF],
            "link": credentials.issue("link", "ann", SCOPES, 86_400),
            "token": server.token(*SCOPES),
            "revoked": server.token(*SCOPES, name="revoked"),
        }
        credentials.revoke("revoked")
        target = Target(server, known | {"expired": credentials.issue("token", "old", SCOPES, -1)}, run.parents[1])
        yield target
        print(f"\n{target.attacks:,} requests to {len(target.routes)} routes")  # noqa: T201 - shown by -s
    delete_topics(kafka)


@pytest.fixture
def target(served: Target) -> Iterator[Target]:
    """Fail the test if a command reaches Kafka."""
    commands = served.commands()
    attacks = served.attacks
    yield served
    assert served.attacks > attacks
    assert served.commands() == commands


@pytest.mark.parametrize("attack", FOREIGN)
def test_other_hosts_and_origins_are_refused(target: Target, attack: str) -> None:
    assert [route for route in target.routes if target.send(route, FOREIGN[attack]) != 403] == []


@pytest.mark.parametrize("attack", IMPOSTORS)
def test_only_the_login_page_is_public(target: Target, attack: str) -> None:
    assert {route.path for route in target.routes if target.send(route, IMPOSTORS[attack]) not in (401, 403)} == PUBLIC


@pytest.mark.parametrize("attack", STOLEN)
def test_a_stolen_cookie_changes_nothing(target: Target, attack: str) -> None:
    assert {target.send(route, STOLEN[attack]) for route in target.writes} == {403}


def test_each_change_needs_its_own_scope(target: Target) -> None:
    for route in target.writes:
        others = SCOPES - {WRITES[route.path][0]}
        if route.path == "/api/v1/drafts":  # accepts either `replay` or `work`
            others -= {"work"}
        for scopes in (READ_ONLY, others):
            assert target.send(route, {"authorization": f"Bearer {target.server.token(*scopes)}"}) == 403, route


@pytest.mark.parametrize("payload", PAYLOADS, ids=lambda payload: payload[:20])
def test_paths_and_scripts_in_parameters_reach_nothing(target: Target, payload: str) -> None:
    for route in target.routes:
        names = [*re.findall(r"\{(\w+)\}", route.path), *route.query]
        for name in names:
            values = {"book": "run:demo", "a": "run:demo", "b": "run:demo", name: payload}
            assert target.send(route, PROGRAM, None, **values) < 500, (route, name)


def test_oversized_requests_are_refused(target: Target) -> None:
    for route in target.routes:
        assert target.send(route._replace(query=("x",)), PROGRAM, x="a" * 9_000) in (403, 414), route
        assert route.method == "WS" or route.path == UPLOAD or target.send(route, PROGRAM, b" " * 65_537) == 413, route


def test_broken_bodies_and_smuggled_fields_are_refused(target: Target) -> None:
    for route in (each for each in target.writes if each.method == "POST"):
        scope, _ = WRITES[route.path]
        book = "run:demo" if scope == "replay" else "live:btc"
        for body in (*BODIES.values(), *(body_of(route.path, fields) for fields in FIELDS)):
            lowest = 200 if route.path == "/api/v1/drafts" else 400  # it changes nothing, and answers with the errors
            assert lowest <= target.send(route, PROGRAM, body, book=book) < 500, (route, body[:200])


@pytest.mark.parametrize("book", ["live:btc", "run:demo"])
def test_honest_reads_leak_no_path_or_secret(target: Target, book: str) -> None:
    for route in (each for each in target.routes if each.method in ("GET", "WS")):
        status = target.send(route, BROWSER, book=book, a=book, b=book)
        assert status in (101, 200, 400, 404, 422) or (route.method, book) == ("WS", "run:demo"), route


@pytest.mark.parametrize("headers", [BROWSER, PROGRAM])
def test_the_unspoiled_requests_send_commands(served: Target, headers: dict[str, str]) -> None:
    posts = (each for each in served.writes if each.method == "POST")
    for route in (each for each in posts if WRITES[each.path][0] in ("operate", "propose")):
        before = served.commands()
        served.send(route, headers)
        assert served.commands() == before + 1, route


@pytest.mark.parametrize(
    ("language", "tool", "command", "expected"),
    [
        ("sh", "curl", ["sh", "-e"], ["run:demo", "pause for btc"]),
        ("python", sys.executable, [sys.executable], ["OrderRequested", "equity: "]),
        ("js", "node", ["node", "--input-type=module"], ["live:btc is at record"]),
    ],
    ids=["curl", "python", "javascript"],
)
def test_the_examples_in_the_docs_run(
    served: Target, language: str, tool: str, command: list[str], expected: list[str]
) -> None:
    if shutil.which(tool) is None:
        pytest.skip(f"the API's example was NOT tested: {tool} not found")
    code = "".join(re.findall(rf"```{language}\n(.*?)```", section("integrate.md", "The API"), re.DOTALL))
    variables = {"QUORUM_URL": served.server.url, "QUORUM_TOKEN": served.server.token("operate"), "no_proxy": "*"}
    out = subprocess.check_output(command, input=code, env=os.environ | variables, text=True, timeout=PATIENCE_S)
    assert [each for each in expected if each not in out] == []
