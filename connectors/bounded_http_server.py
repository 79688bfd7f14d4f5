"""An HTTP server that clients cannot exhaust: each connection carries one request and is closed after `CUT_S`.

If too many connections are open, the server closes the oldest one of the address that has the most. A client that
connects and stays silent, or floods the server, therefore gets only in its own way.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from logging import LogRecord, getLogger
from typing import NamedTuple

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

CONNECTIONS = 64
"""Maximum number of open connections."""
REQUEST_S = 10.0
"""Time limit for receiving a request's body, in seconds."""
CUT_S = 15.0
_HEADERS = 64
_CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
_BROKEN = (ConnectionError, HttpProcessingError, web.RequestPayloadError)
Page = Callable[[web.BaseRequest], Awaitable[web.Response]]


def _is_ours(record: LogRecord) -> bool:
    """Return whether a log record is about a bug of ours. Malformed HTTP is answered with 400 and not logged."""
    return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError))


_log = getLogger("aiohttp.server.bounded")
_log.addFilter(_is_ours)


class _Peer(NamedTuple):
    address: str
    transport: asyncio.Transport
    timer: asyncio.TimerHandle


class _Server(web.Server):
    def __init__(self, methods: tuple[str, ...], pages: Mapping[str, Page], refuse: Callable[[str], None]) -> None:
        super().__init__(
            self._answer,
            logger=_log,
            access_log=None,
            auto_decompress=False,
            max_headers=_HEADERS,
            lingering_time=0.0,  # otherwise it waits even for a client that has gone
        )
        self._methods = methods
        self._pages = pages
        self._refuse = refuse
        self._peers: dict[web.RequestHandler, _Peer] = {}
        """Open connections, oldest first."""

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        address = str((transport.get_extra_info("peername") or [""])[0])
        timer = asyncio.get_running_loop().call_later(
            CUT_S, self._cut, handler, f"no complete request within {CUT_S:g} s"
        )
        self._peers[handler] = _Peer(address, transport, timer)
        if len(self._peers) > CONNECTIONS:
            ((most, _),) = Counter(peer.address for peer in self._peers.values()).most_common(1)
            oldest = next(each for each, peer in self._peers.items() if peer.address == most)
            self._cut(oldest, f"more than {CONNECTIONS} connections at once")

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        if peer := self._peers.pop(handler, None):
            peer.timer.cancel()

    def _cut(self, handler: web.RequestHandler, why: str) -> None:
        peer = self._peers.pop(handler)
        peer.timer.cancel()
        peer.transport.abort()
        self._refuse(f"closed a connection: {why}")

    async def _answer(self, request: web.BaseRequest) -> web.Response:
        page = self._pages.get(request.path)
        if page is None:
            response = web.Response(status=404, text="not found\n")
        elif request.method not in self._methods:
            response = web.Response(status=405, text="method not allowed\n", headers={"Allow": self._methods[0]})
        else:
            response = await page(request)
        response.force_close()
        return response


@asynccontextmanager
async def serving(
    host: str, port: int, methods: tuple[str, ...], pages: Mapping[str, Page], refuse: Callable[[str], None]
) -> AsyncIterator[int]:
    """Serve `pages` by path until the block ends, and yield the port. Raises OSError if the port is taken.

    `refuse` is called with the reason each time a connection is closed early.
    """
    runner = web.ServerRunner(_Server(methods, pages, refuse), shutdown_timeout=1.0)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, port).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()


async def body_of(request: web.BaseRequest, limit: int) -> bytes | None:
    """Return the request's body, or None if it is longer than `limit`. An oversized body is still read to its end, so
    that the client receives the response.

    Raises TimeoutError if the body does not arrive within `REQUEST_S`, and ConnectionError if the connection breaks.
    """
    parts = []
    size = 0
    try:
        async with asyncio.timeout(REQUEST_S):
            if request.headers.get("Expect", "").lower() == "100-continue":
                await request.writer.write(_CONTINUE)
                request.writer.output_size = 0  # the response has not started yet
            async for part in request.content.iter_chunked(1 << 16):
                size += len(part)
                if size <= limit:
                    parts.append(part)
    except _BROKEN:
        raise ConnectionError("the connection closed before the body was complete") from None
    return b"".join(parts) if size <= limit else None
