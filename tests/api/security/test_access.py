"""Logins, tokens and limits, against the real server."""

import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from starlette.websockets import WebSocket
from websockets.exceptions import ConnectionClosedError
from websockets.sync.client import connect

from quorum.api.errors import without_paths
from quorum.api.security.access import RequestRate
from quorum.api.security.credentials import LINK_S, READ_ONLY, SCOPES, CredentialFolder
from quorum.api.served_books import ServedBooks
from quorum.schemas.errors import QuorumError
from tests.support.api.serving import Server, serving
from tests.support.patience import PATIENCE_S, is_reached, wait_for

ME = "/api/v1/me"
STREAM = "/api/v1/stream"
COMMANDS = "/api/v1/books/live:none/commands"
KILL = {"command": "kill", "reason": "wrong prices"}


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with serving(origins=("https://quorum.example.com",)) as running:
        yield running


def test_a_link_logs_in_once_and_logging_out_ends_the_session(server: Server) -> None:
    browser = server.stranger()
    link = {"secret": server.link().partition("#")[2]}
    assert browser.get("/", headers={"sec-fetch-dest": "document"}).headers["location"] == "/login"
    answer = browser.post("/login", json=link)
    cookie, *attributes = answer.headers["set-cookie"].split("; ")
    assert cookie.startswith(f"quorum-{urlsplit(server.url).port}=")
    assert {"HttpOnly", "SameSite=strict"} <= set(attributes)
    assert server.stranger().post("/login", json=link).status_code == 401
    assert browser.get(ME, headers={"cookie": cookie}).json()["operator"] == "web:ann"
    browser.post("/logout", headers={"x-quorum-proof": answer.json()["proof"]})
    assert browser.get(ME, headers={"cookie": cookie}).status_code == 401


def test_a_token_cannot_become_a_session(server: Server) -> None:
    assert server.stranger().post("/login", json={"secret": server.token(*SCOPES)}).status_code == 401


@pytest.mark.parametrize("host", ["quorum.example.com", "127.0.0.1:8600"])
def test_login_behind_a_tls_proxy_sets_a_secure_cookie(server: Server, host: str) -> None:
    def log_in(origin: str) -> str:
        link = {"secret": server.link().partition("#")[2]}
        headers = {"host": host, "origin": origin}
        return str(server.stranger().post("/login", json=link, headers=headers).headers.get("set-cookie", ""))

    assert "Secure" in log_in("https://quorum.example.com").split("; ")
    assert log_in("http://quorum.example.com") == ""


def test_a_read_only_server_grants_nobody_more() -> None:
    with serving(scopes=READ_ONLY) as server:
        for caller in (server.client(*SCOPES), server.person()):
            assert caller.get(ME).json()["scopes"] == ["read"]
            assert caller.post(COMMANDS, json=KILL).status_code == 403


def test_secrets_are_not_stored_and_expire(tmp_path: Path) -> None:
    secret = CredentialFolder(tmp_path, lambda: 0).link("", "ann", SCOPES).partition("#")[2]
    [file] = tmp_path.iterdir()
    assert secret not in file.name + file.read_text()
    assert CredentialFolder(tmp_path, lambda: LINK_S - 1).find("link", secret) is not None
    assert CredentialFolder(tmp_path, lambda: LINK_S).find("link", secret) is None


def test_refuses_a_token_folder_that_others_can_write(tmp_path: Path) -> None:
    tmp_path.chmod(0o777)
    with pytest.raises(QuorumError, match="chmod 700"):
        CredentialFolder(tmp_path)


@pytest.mark.slow
def test_revoking_a_token_ends_its_open_streams(server: Server) -> None:
    @server.app.websocket("/ws/silent")
    async def silent(socket: WebSocket) -> None:
        await socket.accept()
        await socket.receive()

    program = server.client(name="leaked")
    url = f"{server.url.replace('http', 'ws')}/ws/silent"
    headers = {"authorization": program.headers["authorization"]}
    with (
        program.stream("GET", STREAM) as events,
        connect(url, additional_headers=headers, proxy=None, open_timeout=PATIENCE_S) as websocket,
    ):
        server.access.credentials.revoke("leaked")
        lines = events.iter_lines()
        wait_for(lambda: next(lines, None) is None)
        with pytest.raises(ConnectionClosedError, match="1008"):
            websocket.recv(PATIENCE_S)
    assert program.get(ME).status_code == 401


def test_rate_limits_count_per_credential_and_never_stop_a_kill() -> None:
    with serving(reads=RequestRate(0, 2), writes=RequestRate(0, 1)) as server:
        operator = server.client("operate")
        reader = server.client()
        for caller in (operator, reader):
            assert [caller.get(ME).status_code for _ in range(3)] == [200, 200, 429]
        assert [reader.post(COMMANDS, json=KILL).status_code for _ in range(3)] == [403, 429, 429]
        assert [operator.post(COMMANDS, json=KILL).status_code for _ in range(3)] == [404, 404, 404]


def test_open_streams_are_limited_and_never_stop_a_kill() -> None:
    with serving(max_open=1) as server:
        operator = server.client("operate")
        with operator.stream("GET", STREAM):
            assert operator.get(ME).status_code == 429
            assert operator.post(COMMANDS, json=KILL).status_code == 404
        wait_for(lambda: operator.get(ME).status_code == 200)


SLOW = {
    "headers": "GET /login HTTP/1.1\r\nHost: localhost\r\nX: ",
    "second request": "GET /login HTTP/1.1\r\nHost: localhost\r\n\r\nGET /",
    "body": "POST /login HTTP/1.1\r\nHost: localhost\r\nContent-Length: 60000\r\n\r\n",
    "body of a refused request": "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 60000\r\n\r\n",
}


@pytest.mark.parametrize("part", SLOW)
@pytest.mark.slow
def test_a_request_that_trickles_in_is_disconnected(part: str) -> None:
    with (
        serving(request_timeout_s=1) as server,
        socket.create_connection(("127.0.0.1", urlsplit(server.url).port)) as connection,
        suppress(ConnectionError),
    ):
        connection.sendall(SLOW[part].encode())
        is_reached(lambda: not connection.send(b"a"))
        pytest.fail("the connection is still open")


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ("/home/ann/archive/a.parquet: cannot be read", "a.parquet: cannot be read"),
        ("run `chmod 600 /home/ann/.config/ann.key`", "run `chmod 600 ann.key`"),
        ("no '../secret/archive'", "no 'archive'"),
        ("no BTC/USD@x; see /api/v1/books", "no BTC/USD@x; see /api/v1/books"),
    ],
)
def test_errors_name_no_folder(message: str, shown: str) -> None:
    assert without_paths(message, ServedBooks([], None, 1)) == shown
