"""Serves an aiohttp application that clients cannot exhaust. Neither aiohttp nor uvicorn has settings for these limits.

Each connection carries one request and is closed after `CUT_S`. If too many are open, the oldest one of the address
that has the most is closed. A client that connects and stays silent, or floods the server, therefore gets only in its
own way.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, closing
from logging import LogRecord, getLogger
from typing import cast

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

CONNECTIONS = 64
"""Maximum number of open connections."""
REQUEST_S = 10.0
"""Time limit for receiving a request's body, in seconds."""
CUT_S = 15.0
_HEADERS = 64
_BROKEN = (ConnectionError, HttpProcessingError, web.RequestPayloadError)
Page = Callable[[web.BaseRequest], Awaitable[web.Response]]


def _is_ours(record: LogRecord) -> bool:
    """Return whether a log record is about a bug of ours. Malformed HTTP is answered with 400 and not logged."""
    return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError))


_log = getLogger("aiohttp.server.bounded")
_log.addFilter(_is_ours)


class _Connection(asyncio.Protocol):
    """Enforces the limits on one connection, and leaves HTTP to aiohttp's protocol."""

    def __init__(self, http: asyncio.Protocol, connections: list[_Connection], refuse: Callable[[str], None]) -> None:
        self._http = http
        self._connections = connections
        """The server's open connections, oldest first."""
        self._refuse = refuse

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._http.connection_made(transport)
        self._transport = cast("asyncio.Transport", transport)
        self.address = str((transport.get_extra_info("peername") or [""])[0])
        self._timer = asyncio.get_running_loop().call_later(CUT_S, self.cut, f"no complete request within {CUT_S:g} s")
        self._connections.append(self)

        if len(self._connections) > CONNECTIONS:
            ((busiest, _),) = Counter(each.address for each in self._connections).most_common(1)
            oldest = next(each for each in self._connections if each.address == busiest)
            oldest.cut(f"more than {CONNECTIONS} connections at once")

    def connection_lost(self, exc: Exception | None) -> None:
        self._http.connection_lost(exc)
        self._forget()

    def data_received(self, data: bytes) -> None:
        self._http.data_received(data)

    def eof_received(self) -> bool | None:
        return self._http.eof_received()

    def pause_writing(self) -> None:
        self._http.pause_writing()

    def resume_writing(self) -> None:
        self._http.resume_writing()

    def cut(self, why: str) -> None:
        self._forget()  # at once, because more connections may arrive before `connection_lost` is called
        self._transport.abort()
        self._refuse(f"closed a connection: {why}")

    def _forget(self) -> None:
        self._timer.cancel()
        if self in self._connections:
            self._connections.remove(self)


async def _close_afterwards(_: web.Request, response: web.StreamResponse) -> None:
    response.force_close()
    response.headers["Connection"] = "close"


@asynccontextmanager
async def serving(
    host: str, port: int, methods: tuple[str, ...], pages: Mapping[str, Page], refuse: Callable[[str], None]
) -> AsyncIterator[int]:
    """Serve `pages` by path until the block ends, and yield the port. Raises OSError if the port is taken.

    `refuse` is called with the reason each time a connection is closed early.
    """
    application = web.Application()
    application.on_response_prepare.append(_close_afterwards)
    for path, page in pages.items():
        for method in methods:
            application.router.add_route(method, path, page)

    runner = web.AppRunner(
        application,
        logger=_log,
        access_log=None,
        auto_decompress=False,
        max_headers=_HEADERS,
        lingering_time=0.0,  # otherwise it waits even for a client that has gone
        shutdown_timeout=1.0,
    )
    await runner.setup()
    new_protocol = cast("web.Server", runner.server)
    connections: list[_Connection] = []
    try:
        loop = asyncio.get_running_loop()
        listener = await loop.create_server(lambda: _Connection(new_protocol(), connections, refuse), host, port)
        with closing(listener):
            yield listener.sockets[0].getsockname()[1]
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
            async for part in request.content.iter_chunked(1 << 16):
                size += len(part)
                if size <= limit:
                    parts.append(part)
    except _BROKEN:
        raise ConnectionError("the connection closed before the body was complete") from None
    return b"".join(parts) if size <= limit else None
