"""Work that is done once for all callers: results that are derived from a timeline, and the messages of streams."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Concatenate
from weakref import WeakKeyDictionary

from quorum.schemas.base import Event

if TYPE_CHECKING:
    from quorum.projection.timeline.timeline import Timeline


class Derived[**P, T]:
    """Caches a result that is computed from a book's events, in a thread and once for all requests."""

    def __init__(self, build: Callable[Concatenate[Sequence[Event], P], T], *types: type[Event]) -> None:
        """`build` receives the events of these types: type by type, and each type in log order."""
        self._build = build
        self._types = types
        self._built: WeakKeyDictionary[Timeline, tuple[int, asyncio.Future[T]]] = WeakKeyDictionary()

    async def of(self, timeline: Timeline, *args: P.args, **kwargs: P.kwargs) -> T:
        """Return the result for the events that the timeline has now. `build` gets the other arguments after them."""
        built_at, result = self._built.get(timeline, (0, None))
        changes = sum(timeline.changes[kind] for kind in self._types)
        if result is None or changes != built_at or (result.done() and result.exception()):
            events = list(chain.from_iterable(map(timeline.of, self._types)))
            result = asyncio.ensure_future(asyncio.to_thread(self._build, events, *args, **kwargs))
            self._built[timeline] = changes, result
        return await asyncio.shield(result)


class Broadcast:
    """Sends every client of a channel the same messages. Nothing is queued, so a slow one delays nobody."""

    def __init__(self) -> None:
        self._rounds: dict[Hashable, tuple[asyncio.Future[str], asyncio.Future[None]]] = {}
        """Each channel's current message, and the end of its round. A channel without clients ends with its round."""

    async def messages(
        self, channel: Hashable, build: Callable[[], Awaitable[str]], pause: Callable[[str], Awaitable[object]]
    ) -> AsyncIterator[str]:
        """Yield a channel's current message, then each later one that the client is fast enough for.

        `build` makes a message, once for all clients. `pause` gets that message, and returns when it is out of date.
        """
        while True:
            if channel not in self._rounds:
                building = asyncio.ensure_future(build())
                self._rounds[channel] = building, asyncio.ensure_future(self._end_round(channel, building, pause))
            message, over = self._rounds[channel]
            yield await asyncio.shield(message)
            await asyncio.shield(over)

    async def _end_round(
        self, channel: Hashable, message: asyncio.Future[str], pause: Callable[[str], Awaitable[object]]
    ) -> None:
        await asyncio.wait([message])
        try:
            if not message.exception():  # which the clients get
                await pause(message.result())
        finally:
            del self._rounds[channel]
