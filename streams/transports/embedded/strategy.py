"""The strategy's access to an embedded log. Its answers are stored only in the journal, since it repeats lost ones."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import cast

from quorum.lake.format.embedded import StoredEvent
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import JOURNAL, STRATEGY_STATES, TARGETS
from quorum.streams.transports.embedded.log import MAX_SKEW_NS, EmbeddedLog
from quorum.streams.transports.embedded.store import SqliteStore
from quorum.streams.workers.strategy.attached import AttachedStrategies
from quorum.streams.workers.strategy.worker import BookStrategy, JournalBatch


def strategy_on(event_log: EmbeddedLog, clock: Callable[[], int]) -> AttachedStrategies:
    """Return the part that runs the strategy of a book whose SQLite log this process owns."""
    return AttachedStrategies(partial(_Log, event_log, clock), clock)


class _Log:
    """A `StrategyLog` on the file."""

    def __init__(self, event_log: EmbeddedLog, clock: Callable[[], int]) -> None:
        self._log = event_log
        self._store = event_log.store
        self._clock = clock

    def restore(self, books: Mapping[str, BookStrategy]) -> Mapping[str, int]:
        store = self._store
        name = self._log.book
        if (row := store.last(STRATEGY_STATES)) and books[name].restore(cast("StateSaved", store.event(row))):
            return {name: store.position_before(JOURNAL, books[name].now - MAX_SKEW_NS)}
        return {name: 0}

    def read(self, start: int) -> Iterator[JournalBatch]:
        return (_batch(self._store, rows) for rows in self._store.pages({JOURNAL: start}))

    def publish(self, answers: Sequence[Event]) -> None:
        if inbox := self._log.inbox:
            with suppress(BufferError):
                for answer in answers:
                    inbox.put(TARGETS, encode(answer), self._clock())

    def copy(self, answers: Sequence[Event]) -> None:
        pass

    def save(self, saved: StateSaved, position: int) -> None:
        self._store.append([(STRATEGY_STATES, saved)], self._clock())

    def close(self) -> None:
        pass


def _batch(store: SqliteStore, rows: Sequence[StoredEvent]) -> JournalBatch:
    return JournalBatch(list(map(store.event, rows)), rows[-1].position)
