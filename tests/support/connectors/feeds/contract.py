"""The contract of every feed, checked against a local server that speaks the source's wire format.

Each kind of feed provides its own `Source` and runs `every_check` on it; see tests/connectors/feeds/test_contract.py.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from typing import Protocol

import pytest

from quorum.connectors.feeds.protocol import Feed
from quorum.schemas.base import Event
from quorum.schemas.errors import FeedError
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.workers.feeds.feed_runner import FeedRunnerSink
from tests.support.patience import PATIENCE_S
from tests.support.tiers import sized

QUIET_S = 0.3
"""How long a check waits to see that no further event arrives."""
SETTLE_S = sized(0.06, nightly=QUIET_S)
"""The same after the expected events have arrived: the feed is running then, and polls every 0.05 s at most."""


class Source(Protocol):
    """A local server that speaks a source's wire format and has several recorded items."""

    @property
    def expected(self) -> Sequence[str]:
        """Ids of the events that the items produce, in order."""
        ...

    def feed(self) -> Feed:
        """Build a feed that connects to this server."""
        ...

    async def publish(self, first: int, end: int) -> None:
        """Send items [first, end) to connected clients, and include them in later answers."""
        ...

    async def miss(self, first: int, end: int) -> None:
        """Include items [first, end) in later answers without sending them."""
        ...

    async def repeat(self, first: int, end: int) -> None:
        """Send earlier items to connected clients again. A polled source repeats them anyway."""
        ...

    async def swap(self, first: int) -> None:
        """Send items `first` and `first` + 1 in the wrong order."""
        ...

    async def garble(self) -> None:
        """Send an invalid message, or make the next answer invalid."""
        ...

    async def cut(self) -> None:
        """Drop all connections."""
        ...

    async def stall(self) -> None:
        """Stop sending and answering, but keep connections open."""
        ...

    def refuse(self, status: int, retry_after_s: int) -> None:
        """Answer the next request or connection attempt with `status` and a Retry-After header."""
        ...


@dataclass(frozen=True)
class FeedCase:
    """A kind of feed, and the capabilities of its source."""

    name: str
    serve: Callable[[], AbstractAsyncContextManager[Source]]
    repairs: bool = True
    """Whether items missed during a disconnect can be fetched afterwards."""
    reorders: bool = True
    """Whether the source numbers its messages, so that their order can be restored."""
    refuses: bool = True
    """Whether the source is a server that may answer 429."""

    def __str__(self) -> str:
        return self.name


class Listener:
    """Runs a feed into the host's own sink, and collects its events in a list."""

    def __init__(self, feed: Feed) -> None:
        self.feed = feed
        self.events: list[Event] = []
        self.refused: list[str] = []
        self.failures: list[str] = []
        self.sink = FeedRunnerSink(self.events.append, FeedMeter("contract", feed.streams))
        report = self.sink.refuse

        def refuse(reason: str, message: str = "") -> None:
            self.refused.append(reason)
            report(reason, message)

        self.sink.refuse = refuse  # type: ignore[method-assign]

    @property
    def ids(self) -> list[str]:
        return [event.id for event in self.events]

    @asynccontextmanager
    async def running(self) -> AsyncIterator[asyncio.Task[None]]:
        """Run the feed, and restart it when its source fails, as the host does but without the host's delay."""
        task = asyncio.create_task(self._run())
        try:
            yield task
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def _run(self) -> None:
        while True:
            try:
                await self.feed.run(self.sink, dict(self.sink.since))
            except FeedError as error:
                self.failures.append(str(error))
                await asyncio.sleep(0.05)

    async def until(self, is_so: Callable[[], bool], task: asyncio.Task[None], what: str) -> None:
        """Wait until `is_so` returns true; fail if the feed ends or after `PATIENCE_S`."""
        loop = asyncio.get_running_loop()
        end = loop.time() + PATIENCE_S
        while not is_so():
            if task.done():
                task.result()
            assert loop.time() < end, (
                f"{what} has not come; received {self.ids}, refused {self.refused}, {self.failures[-2:]}"
            )
            await asyncio.sleep(0.01)

    async def wait_for_events(self, ids: Sequence[str], task: asyncio.Task[None], quiet_s: float = SETTLE_S) -> None:
        await self.until(lambda: len(self.events) >= len(ids), task, f"{len(ids)} events")
        await asyncio.sleep(quiet_s)
        assert self.ids == list(ids)


async def emits_recorded_events_once_and_in_order(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        async with listener.running() as task:
            await source.publish(0, len(source.expected))
            await listener.wait_for_events(source.expected, task)
            assert not listener.refused
        for event in listener.events:
            assert event.observed_at >= event.occurred_at
            assert (type(event), event.key) in listener.feed.streams or not listener.feed.streams


async def emits_no_duplicates_after_a_restart(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        for quiet_s in (SETTLE_S, QUIET_S):
            async with listener.running() as task:
                if not listener.events:
                    await source.publish(0, len(source.expected))
                else:
                    await source.repeat(0, len(source.expected))
                await listener.wait_for_events(source.expected, task, quiet_s)


async def recovers_from_a_disconnect_without_missing_events(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        half = len(source.expected) // 2
        end = len(source.expected)
        async with listener.running() as task:
            await source.publish(0, half)
            await listener.wait_for_events(source.expected[:half], task)
            await source.cut()
            if case.repairs:
                await source.miss(half, end - 1)
            await source.publish(end - 1 if case.repairs else half, end)
            await listener.wait_for_events(source.expected, task)


async def emits_repeated_messages_once(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        half = len(source.expected) // 2
        async with listener.running() as task:
            await source.publish(0, half)
            await listener.wait_for_events(source.expected[:half], task)
            await source.repeat(0, half)
            await source.publish(half, len(source.expected))
            await listener.wait_for_events(source.expected, task)


async def restores_the_order_of_messages(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        end = len(source.expected)
        async with listener.running() as task:
            await source.publish(0, end - 2)
            await listener.wait_for_events(source.expected[: end - 2], task)
            await source.swap(end - 2)
            await listener.wait_for_events(source.expected, task)


async def reports_the_retry_after_of_a_refusal(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        began = time.monotonic()
        source.refuse(429, 7)
        with pytest.raises(FeedError) as refused:
            await asyncio.wait_for(listener.feed.run(listener.sink, {}), PATIENCE_S)
        assert 6 - (time.monotonic() - began) < refused.value.retry_after_s <= 7
        async with listener.running() as task:
            await source.publish(0, len(source.expected))
            await listener.wait_for_events(source.expected, task)


async def reports_and_skips_invalid_messages(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        half = len(source.expected) // 2
        async with listener.running() as task:
            await source.publish(0, half)
            await listener.wait_for_events(source.expected[:half], task)
            await source.garble()
            await listener.until(lambda: bool(listener.refused or listener.failures), task, "the report of it")
            await source.publish(half, len(source.expected))
            await listener.wait_for_events(source.expected, task)


async def leaves_last_received_at_unchanged_while_the_source_is_silent(case: FeedCase) -> None:
    async with case.serve() as source:
        listener = Listener(source.feed())
        async with listener.running() as task:
            await source.publish(0, len(source.expected))
            await listener.wait_for_events(source.expected, task)
            await source.stall()
            for _ in range(5):  # an answer may still be on its way
                last = listener.sink.last_received_at
                await asyncio.sleep(QUIET_S)
                if listener.sink.last_received_at == last:
                    break
            assert listener.sink.last_received_at == last


Check = Callable[[FeedCase], Awaitable[None]]
CHECKS: tuple[Check, ...] = (
    emits_recorded_events_once_and_in_order,
    emits_no_duplicates_after_a_restart,
    recovers_from_a_disconnect_without_missing_events,
    emits_repeated_messages_once,
    restores_the_order_of_messages,
    reports_the_retry_after_of_a_refusal,
    reports_and_skips_invalid_messages,
    leaves_last_received_at_unchanged_while_the_source_is_silent,
)


def every_check(cases: Sequence[FeedCase]) -> pytest.MarkDecorator:
    """Parametrize a test with each `case`, and each `check` that its source is capable of."""
    pairs = [
        pytest.param(case, check, id=f"{case}-{check.__name__}")
        for case in cases
        for check in CHECKS
        if case.reorders or check is not restores_the_order_of_messages
        if case.refuses or check is not reports_the_retry_after_of_a_refusal
    ]
    return pytest.mark.parametrize(("case", "check"), pairs)
