"""The HTTP server keeps answering while other clients hold idle, slow or broken connections."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
from aiohttp import web

from quorum.connectors import bounded_http_server as module
from quorum.connectors.bounded_http_server import CONNECTIONS, body_of, serving
from tests.support.connectors.feeds.texts_told import until
from tests.support.patience import PATIENCE_S

HOST = "127.0.0.1"
ASK = b"GET /page HTTP/1.1\r\nHost: x\r\n\r\n"
Peer = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Server:
    """A running server with one page, its clients and the messages about the connections that it cut."""

    def __init__(self) -> None:
        self.port = 0
        self.cuts: list[str] = []
        self.peers: list[Peer] = []

    async def connect(self, data: bytes = b"", source: str = HOST) -> Peer:
        peer = await asyncio.open_connection(HOST, self.port, local_addr=(source, 0))
        self.peers.append(peer)
        peer[1].write(data)
        return peer

    async def ask(self, data: bytes = ASK, source: str = HOST) -> bytes:
        async with asyncio.timeout(PATIENCE_S):
            return await (await self.connect(data, source))[0].read()


@asynccontextmanager
async def served(size: int = 2) -> AsyncIterator[Server]:
    """Serve a page of `size` bytes that answers a posted body with its length."""

    async def page(request: web.BaseRequest) -> web.Response:
        body = await body_of(request, 1_000)
        return web.Response(text=f"{len(body)} bytes" if body else "x" * size)

    server = Server()
    async with serving(HOST, 0, ("GET", "POST"), {"/page": page}, server.cuts.append) as server.port:
        try:
            yield server
        finally:
            for _, writer in server.peers:
                writer.transport.abort()


async def ends(reader: asyncio.StreamReader) -> bool:
    """Return whether the server has closed a connection or closes it within 0.1 s."""
    try:
        async with asyncio.timeout(0.1):
            return not await reader.read(1)
    except ConnectionResetError:
        return True
    except TimeoutError:
        return False


def run(test: Callable[[], Any]) -> None:
    asyncio.run(test())


def test_idle_connections_are_limited_and_do_not_block_requests() -> None:
    async def test() -> None:
        async with served() as server:
            for _ in range(5 * CONNECTIONS):
                await server.connect()
            assert (await server.ask()).endswith(b"xx")
            open_ = [not each for each in await asyncio.gather(*(ends(reader) for reader, _ in server.peers[:-1]))]
            assert CONNECTIONS - 2 <= sum(open_) <= CONNECTIONS
            assert server.cuts[0] == f"closed a connection: more than {CONNECTIONS} connections at once"

    run(test)


def test_the_client_with_the_most_connections_loses_them_first() -> None:
    async def test() -> None:
        async with served() as server:
            slow, writer = await server.connect(ASK[:-2], "127.0.0.2")
            for _ in range(3 * CONNECTIONS):
                await server.connect()
            writer.write(ASK[-2:])
            assert (await slow.read()).endswith(b"xx")

    run(test)


@pytest.mark.slow
@pytest.mark.parametrize(
    "data",
    [b"", b"GET /page HT", ASK[:-2], b"POST /page HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nx", ASK],
    ids=["idle", "in the line", "in the headers", "in the body", "in the answer"],
)
def test_a_stalled_connection_is_cut_at_any_stage(data: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CUT_S", 0.1)

    async def test() -> None:
        async with served(size=50_000_000) as server:
            await server.connect(data)  # nobody reads the response
            await until(lambda: server.cuts)
            assert server.cuts == ["closed a connection: no complete request within 0.1 s"]

    run(test)


def test_a_connection_serves_only_one_request() -> None:
    async def test() -> None:
        async with served() as server:
            answer = await server.ask(ASK + ASK)
            assert answer.count(b"HTTP/1.1 200") == 1
            assert b"Connection: close" in answer

    run(test)


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"GET /other HTTP/1.1\r\nHost: x\r\n\r\n", 404),
        (b"PUT /page HTTP/1.1\r\nHost: x\r\n\r\n", 405),
        (b"nonsense\r\n\r\n", 400),
        (b"GET /page HTTP/1.1\r\nHost: x\r\n" + b"A: b\r\n" * 1_000 + b"\r\n", 400),
        (b"GET /page HTTP/1.1\r\nHost: x\r\nA: " + b"b" * 100_000 + b"\r\n\r\n", 400),
    ],
)
def test_invalid_requests_are_rejected_without_log_records(
    data: bytes, status: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def test() -> None:
        async with served() as server:
            assert int((await server.ask(data)).split()[1]) == status

    run(test)
    assert caplog.records == []


def test_answers_expect_100_continue_before_reading_the_body() -> None:
    async def test() -> None:
        async with served() as server:
            head = b"POST /page HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n"
            reader, writer = await server.connect(head)
            assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
            writer.write(b"ab")
            assert (await reader.read()).endswith(b"2 bytes")

    run(test)


def test_shutdown_does_not_wait_for_open_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    runner = web.AppRunner
    never_s = 2 * PATIENCE_S
    monkeypatch.setattr(module, "CUT_S", never_s)
    monkeypatch.setattr(web, "AppRunner", lambda app, **options: runner(app, **options | {"shutdown_timeout": never_s}))

    async def test() -> None:
        async with asyncio.timeout(PATIENCE_S), served() as server:
            for _ in range(10):
                await server.connect(ASK[:-2])
            await server.ask()

    run(test)
