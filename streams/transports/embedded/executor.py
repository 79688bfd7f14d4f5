"""Runs the executor of a real account for a book whose log is in SQLite.

The lock on the book's folder prevents a second executor.
"""

from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from itertools import chain
from typing import NamedTuple

from quorum.agents.executor.core import replay_log
from quorum.agents.executor.messages import Halt
from quorum.agents.executor.state import ExecutorState
from quorum.agents.executor.trades import forget_old_event_ids
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.operations import ExecutorReported
from quorum.schemas.topics import CONTROL, EXECUTORS, FILLS, ORDERS, PROGRESS
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.embedded.cache import Cache
from quorum.streams.transports.embedded.log import EmbeddedLog, EmbeddedTail
from quorum.streams.transports.embedded.store import Cursor, SqliteStore
from quorum.streams.workers.executor.live_executor import Executing, halt_of
from quorum.streams.workers.sequencer.clock import SteadyClock

SAVE_EVERY_EVENTS = 1_000
REMEMBERED_EVENTS = 10_000
"""Number of events among which a saved state recognizes a repeat. Unlike Kafka, the file itself repeats none."""


class _CachedReplay(NamedTuple):
    """The result of applying the log's orders and fills to an executor's state, from which a later replay continues."""

    initial_state: ExecutorState
    final_state: ExecutorState
    applied_ids: list[tuple[type[Event], str]]
    """The type and id of the last events that were applied, by which a repeat is recognized."""
    last_read_rows: dict[str, int]
    """The number of the last row that was read in each topic."""


class EmbeddedVenueExecutor(Executing):
    """Executes the book's orders at one venue."""

    def __init__(
        self,
        event_log: EmbeddedLog,
        book: Book,
        name: str,
        venue: Venue,
        health: Health,
        clock: SteadyClock,
        check: Callable[[], None] = lambda: None,
    ) -> None:
        """Create the executor for the venue `name`. While `check` raises VenueError, it only reports that error."""
        super().__init__(event_log, book, name, venue, health, clock)
        self._store = event_log.store
        self._check = check

    def _check_account(self) -> None:
        """Raise VenueError unless the account is safe to trade. No other thread calls the venue meanwhile."""
        with self._standby.venue_lock:
            self._check()

    def _take_over(self) -> DriverLog:
        """Return the log to write to. The lock on the book's folder already keeps other executors out."""
        return DriverLog(self._store, self._clock, self._venue_name)

    def _halts(self) -> EmbeddedHalts:
        """Return a reader of the book's pause and kill commands."""
        return EmbeddedHalts(self._store, self._event_log.deployment())


class DriverLog:
    """The executor's log in SQLite. Each order is recorded on disk before it is sent to the venue."""

    def __init__(self, store: SqliteStore, clock: Callable[[], int], venue: str) -> None:
        self._store = store
        self._clock = clock
        self._cursor = Cursor(store, {ORDERS: 0, FILLS: 0})
        self._cache = Cache(store, f"executor-{venue}", (ORDERS, FILLS))
        self._start_of_last_replay: ExecutorState | None = None
        self._events_since_cached = 0

    def replayed(self, start: ExecutorState) -> ExecutorState:
        """Return the executor's state after applying the log's orders and fills to the initial state `start`."""
        return self._replay_and_update_cache(start)

    def _replay_and_update_cache(self, start: ExecutorState) -> ExecutorState:
        """Apply the log's orders and fills to the executor's initial state `start`, and return the resulting state.

        A cached replay from the same initial state is continued, and cached again. The cache has only what follows from
        the log, never the running executor's state.
        """
        replay: _CachedReplay | None = self._cache.load()
        if not replay or replay.initial_state != start:
            replay = _CachedReplay(start, deepcopy(start), [], {ORDERS: 0, FILLS: 0})
        self._start_of_last_replay = replay.initial_state
        self._cursor.after = replay.last_read_rows
        state = replay.final_state

        events = self.read()
        applied_ids = dict.fromkeys(replay.applied_ids)
        self._events_since_cached = 0
        replay_log(state, events, applied_ids)

        # Only a long replay is worth caching. The ids of old trades and events are dropped, so it does not grow.
        if len(events) >= SAVE_EVERY_EVENTS:
            for instrument in state.instruments.values():
                forget_old_event_ids(instrument)
            recent_ids = list(applied_ids)[-REMEMBERED_EVENTS:]
            self._cache.save(_CachedReplay(start, state, recent_ids, self._cursor.after))
        return state

    def read(self) -> list[Event]:
        """Return the events that were stored since the last read, with all orders before all of the venue's answers.

        An answer can be applied to the executor's state only after the order that it concerns.
        """
        rows = sorted(chain.from_iterable(self._cursor.catch_up()), key=lambda row: row.topic == FILLS)
        return list(map(self._store.event, rows))

    def new_orders(self) -> EmbeddedTail:
        """Return a reader of the order and cancel requests after those that `read` has returned."""
        return EmbeddedTail(self._store, {ORDERS: self._cursor.after[ORDERS]})

    def append(self, events: Sequence[Event]) -> None:
        """Store the executor's events in the topic `fills`, and count them in the metrics."""
        self._store.append([(FILLS, event) for event in events], self._clock())
        self._events_since_cached += len(events)
        metrics.executed(events)

    def report(self, report: ExecutorReported) -> None:
        """Store the executor's heartbeat, and refresh the cached replay of the log if that has fallen behind."""
        self._store.append([(EXECUTORS, report)], self._clock())

        # This is a good time to bring the cache up to date, because no placement waits to be sent.
        # There is nothing to refresh before the executor's first replay, which it does at its start.
        if self._start_of_last_replay and self._events_since_cached >= SAVE_EVERY_EVENTS:
            self._replay_and_update_cache(self._start_of_last_replay)


class EmbeddedHalts:
    """Reads pause and kill commands that the desk may not have processed yet.

    Reading a command twice is harmless, because it affects only what was decided before it was given.
    """

    def __init__(self, store: SqliteStore, deployment: str) -> None:
        """Start with the commands written shortly before the desk's last progress report, since clocks may differ."""
        start = 0
        if progress := store.last(PROGRESS):
            start = store.position_before(CONTROL, store.event(progress).observed_at - MAX_CLOCK_SKEW_NS)
        self._store = store
        self._deployment = deployment
        self._cursor = Cursor(store, {CONTROL: start})

    def poll(self, book: Book, now: int) -> Iterator[Halt]:
        """Yield the new pauses and kills that the book's desk would obey. Never waits."""
        for row in self._cursor.read():
            if halt := halt_of(self._store.event(row), book, self._deployment, row.written_at, now):
                yield halt

    def close(self) -> None:
        """Do nothing, because this reader holds no connection."""
