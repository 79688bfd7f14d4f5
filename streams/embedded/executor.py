"""The executor of a real account on an embedded log. The folder's lock makes it the only one, and a seal fences it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from quorum.agents.executor.messages import Halt
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.operations import ExecutorReported
from quorum.schemas.topics import CONTROL, EXECUTORS, FILLS, ORDERS, PROGRESS
from quorum.streams.embedded.log import EmbeddedLog, EmbeddedTail
from quorum.streams.embedded.store import Cursor, Store
from quorum.streams.executor.live_executor import Executing, halt_of
from quorum.streams.journal.clock import SteadyClock
from quorum.streams.monitoring import metrics
from quorum.streams.monitoring.health import Health


class VenueExecutor(Executing):
    """Executes the book's orders at one venue."""

    def __init__(
        self, event_log: EmbeddedLog, book: Book, name: str, venue: Venue, health: Health, clock: SteadyClock
    ) -> None:
        super().__init__(event_log, book, name, venue, health, clock)
        self._store = event_log.store

    def _take_over(self) -> DriverLog:
        return DriverLog(self._store, self._clock)

    def _halts(self) -> Halts:
        return Halts(self._store, self._event_log.deployment())


class DriverLog:
    """The driver's log: a placement is on the disk before it is sent."""

    def __init__(self, store: Store, clock: Callable[[], int]) -> None:
        self._store, self._clock = store, clock
        self._cursor = Cursor(store, {ORDERS: 0, FILLS: 0})

    def read(self) -> list[Event]:
        rows = sorted(chain.from_iterable(self._cursor.catch_up()), key=lambda row: row.topic == FILLS)
        return list(map(self._store.event, rows))

    def new_orders(self) -> EmbeddedTail:
        return EmbeddedTail(self._store, {ORDERS: self._cursor.after[ORDERS]})

    def append(self, events: Sequence[Event]) -> None:
        self._store.append([(FILLS, event) for event in events], self._clock())
        metrics.executed(events)

    def report(self, report: ExecutorReported) -> None:
        self._store.append([(EXECUTORS, report)], self._clock())


class Halts:
    """Follows the halts that the desk may not have processed. A repeated one closes only what was decided before it."""

    def __init__(self, store: Store, deployment: str) -> None:
        progress = store.last(PROGRESS)
        start = store.position_before(CONTROL, store.event(progress).observed_at - MAX_CLOCK_SKEW_NS) if progress else 0
        self._store, self._deployment, self._cursor = store, deployment, Cursor(store, {CONTROL: start})

    def poll(self, book: Book, now: int) -> Iterator[Halt]:
        for row in self._cursor.read():
            if halt := halt_of(self._store.event(row), book, self._deployment, row.written_at, now):
                yield halt

    def close(self) -> None:
        """Nothing is open."""
