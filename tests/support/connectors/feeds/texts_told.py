"""Helpers that run a text feed with a sink that records its events."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from quorum.connectors.feeds.protocol import Feed, Newest, Since
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.errors import FeedError
from tests.support.patience import PATIENCE_S


class RecordingSink:
    """Sink that records all events, including duplicates."""

    def __init__(self, now: Callable[[], int] = time.time_ns) -> None:
        """`now` returns the time in ns."""
        self._now = now
        self.events: list[Any] = []
        self.skipped: Counter[str] = Counter()
        self.refused: list[tuple[str, str]] = []
        self.alerts: list[tuple[str, Alert]] = []
        self.heartbeats = 0

    def now(self) -> int:
        return self._now()

    def put(self, event: Event) -> None:
        check(event)
        self.events.append(event)

    def heartbeat(self) -> None:
        self.heartbeats += 1

    def check_split(self, key: str, at: int) -> None:
        pass

    def alert(self, key: str, alert: Alert) -> None:
        self.alerts.append((key, alert))

    def skip(self, why: str) -> None:
        self.skipped[why] += 1

    def refuse(self, reason: str, message: str = "") -> None:
        self.refused.append((reason, message))

    @property
    def ids(self) -> list[str]:
        return [event.id for event in self.events]

    @property
    def logged(self) -> str:
        """All messages of the feed that a log would contain."""
        return repr((self.skipped, self.refused))


@asynccontextmanager
async def running(feed: Feed, sink: RecordingSink, since: Since | None = None) -> AsyncIterator[asyncio.Task[None]]:
    """Run a feed in a task, and cancel it at the end."""
    task = asyncio.create_task(feed.run(sink, since or {}))
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])


async def until(is_so: Callable[[], Any], task: asyncio.Task[None] | None = None) -> None:
    """Wait until `is_so()` is true. Raises the feed's error if the feed fails first."""
    async with asyncio.timeout(PATIENCE_S):
        while not is_so():
            if task is not None and task.done():
                task.result()
            await asyncio.sleep(0.005)


async def failure(feed: Feed, sink: RecordingSink | None = None, since: Since | None = None) -> FeedError:
    """Run a feed until it fails, and return its error."""
    try:
        await asyncio.wait_for(feed.run(sink or RecordingSink(), since or {}), PATIENCE_S)
    except FeedError as error:
        return error
    raise AssertionError("the feed has ended")


def since_of(kind: type[Event], key: str, at_ns: int) -> dict[tuple[type[Event], str], Newest]:
    """Return the newest event of one stream, from which a feed resumes."""
    return {(kind, key): Newest(at_ns, "an id")}
