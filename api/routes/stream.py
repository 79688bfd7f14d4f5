"""`GET /stream`: server-sent events that tell pages when a live book has changed.

Each event has the position of every live book, so a client that reconnects or falls behind needs only the newest.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
from fastapi import APIRouter, FastAPI, Request
from starlette.responses import StreamingResponse

from quorum.api.sources import Sources

COALESCE_S = 0.05
HEARTBEAT_S = 15.0
"""Proxies close a connection that is silent for a minute."""


class Head(msgspec.Struct, frozen=True):
    """The end of a live book's log."""

    id: str
    last_seq: int
    now: int
    revision: int


class Broadcast:
    """Encodes each change once, for all clients. Nothing is queued for a slow one."""

    def __init__(self, sources: Sources) -> None:
        self._sources, self._message, self._next = sources, b"", asyncio.Event()

    async def run(self) -> None:
        """Publish changes until canceled."""
        while True:
            if (message := await self._current()) != self._message:
                self._message = message
                self._wake()
                await asyncio.sleep(COALESCE_S)
                continue  # `changed` would miss what happened during the pause
            try:
                async with asyncio.timeout(HEARTBEAT_S):
                    await self._sources.changed()
            except TimeoutError:
                self._wake()

    async def messages(self) -> AsyncIterator[bytes]:
        """Yield the newest message, then each later one that the client is fast enough for."""
        yield b"retry: 1000\n\n"
        while True:
            published = self._next
            yield self._message
            await published.wait()

    def _wake(self) -> None:
        self._next.set()
        self._next = asyncio.Event()

    async def _current(self) -> bytes:
        live = {each.id: await self._sources.open(each.id) for each in self._sources.all() if each.kind == "live"}
        heads = [Head(id, log.last_seq, log.now, log.revision) for id, log in live.items()]
        return b"data: %b\n\n" % msgspec.json.encode({"books": heads})


class EventStream(StreamingResponse):
    """A response of server-sent events."""

    media_type = "text/event-stream"


@asynccontextmanager
async def _broadcasting(app: FastAPI) -> AsyncIterator[None]:
    app.state.broadcast = Broadcast(app.state.sources)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(app.state.broadcast.run())
        yield
        running.cancel()


router = APIRouter(prefix="/api/v1", tags=["books"], lifespan=_broadcasting)


@router.get("/stream", response_class=EventStream)
async def stream(request: Request) -> EventStream:
    """Send `{"books": [{"id", "last_seq", "now", "revision"}]}` for the live books, as server-sent events.

    One event comes at once, then one after each change: at most every 50 ms, and at least every 15 s.
    """
    return EventStream(request.app.state.broadcast.messages(), headers={"x-accel-buffering": "no"})
