"""The strategy's host on an embedded log. Its answers are stored only in the journal, since it repeats lost ones.

The desk's thread hands it each commit from memory, because two threads that share the interpreter slow each other down
several times. That thread runs only the library's rules, and never waits for a user's code. Whatever must be read from
the file, as after a start, is left to this part's own thread.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from typing import cast

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import JOURNAL, STRATEGY_STATES, TARGETS
from quorum.streams.embedded.log import MAX_SKEW_NS, EmbeddedLog
from quorum.streams.embedded.store import Cursor, Row, Store
from quorum.streams.strategy.worker import Batch, HostedBook, Strategies
from quorum.streams.supervision import Part, Turns, until_stopped

WAIT_S = 0.5


class Strategy(Part):
    """Runs the strategy of a book whose SQLite log this process owns."""

    def __init__(self, event_log: EmbeddedLog, clock: Callable[[], int]) -> None:
        self._store = store = event_log.store
        self._strategies = Strategies(lambda: _Log(event_log, clock), clock)
        self._journal = Cursor(store, {JOURNAL: store.position_before(JOURNAL, 0, most=1)})
        self._log, self._working = event_log, threading.Lock()
        self._seq = -1
        """The last entry that was taken."""
        self._failure: Exception | None = None
        event_log.on_commit = self._take_commit

    def turns(self) -> Turns:
        """Run the strategy on new journal entries until stopped, then save it. Raises LogError if SQLite fails."""
        with closing(self):
            with until_stopped():
                while True:
                    yield 0
                    self.turn(WAIT_S)
            self._detach()
            if not self._failure:
                self._strategies.save()

    def turn(self, wait_s: float = 0.0) -> None:
        """Wait up to `wait_s` for journal entries that must be read from SQLite, and run the strategy on them.

        Such entries exist after a start, for example. Normally, the desk's thread passes new entries on from memory.
        """
        self._journal.wake.wait(wait_s)
        self._journal.wake.clear()
        with self._working:
            if self._failure:
                raise self._failure
            if rows := self._journal.read():
                self._take(_batch(self._store, rows))
                self._journal.wake.set()  # there may be more

    def _take_commit(self, entries: Sequence[Event], end: int) -> None:
        """Take entries in the desk's thread if they come next, or else wake our own."""
        if self._working.acquire(blocking=False):
            try:
                if entries[0].seq == self._seq + 1:
                    self._take(Batch(entries, end))
                    return
            except Exception as error:  # noqa: BLE001 - it must restart this part, and not the desk
                self._failure = error
            finally:
                self._working.release()
        self._journal.wake.set()

    def _take(self, batch: Batch) -> None:
        self._strategies.process([batch])
        self._seq, self._journal.after[JOURNAL] = batch.entries[-1].seq, batch.end

    def _detach(self) -> None:
        with self._working:
            self._log.on_commit, self._seq = None, -1

    def close(self) -> None:
        """Stop reading, and end the strategy's process."""
        self._detach()
        self._strategies.close()


class _Log:
    """A `StrategyLog` on the file."""

    def __init__(self, event_log: EmbeddedLog, clock: Callable[[], int]) -> None:
        self._log, self._store, self._clock = event_log, event_log.store, clock

    def restore(self, books: Mapping[str, HostedBook]) -> Mapping[str, int]:
        store, name = self._store, self._log.book
        if (row := store.last(STRATEGY_STATES)) and books[name].restore(cast("StateSaved", store.event(row))):
            return {name: store.position_before(JOURNAL, books[name].now - MAX_SKEW_NS)}
        return {name: 0}

    def read(self, start: int) -> Iterator[Batch]:
        return (_batch(self._store, rows) for rows in self._store.pages({JOURNAL: start}))

    def publish(self, answers: Sequence[Event]) -> None:
        if inbox := self._log.inbox:
            with suppress(BufferError):
                for answer in answers:
                    inbox.put(TARGETS, encode(answer), self._clock())

    def save(self, saved: StateSaved, position: int) -> None:
        self._store.append([(STRATEGY_STATES, saved)], self._clock())

    def close(self) -> None:
        pass


def _batch(store: Store, rows: Sequence[Row]) -> Batch:
    return Batch(list(map(store.event, rows)), rows[-1].position)
