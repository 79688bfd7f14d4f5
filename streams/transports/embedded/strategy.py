"""The strategy's access to an embedded log. Its answers are stored only in the journal, since it repeats lost ones."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import cast

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import JOURNAL, STRATEGY_STATES, TARGETS
from quorum.streams.transports.embedded.log import MAX_SKEW_NS, EmbeddedLog
from quorum.streams.workers.strategy.attached import AttachedStrategies
from quorum.streams.workers.strategy.batches import BookBatch, split_by_book
from quorum.streams.workers.strategy.worker import BookStrategy


def strategy_on(event_log: EmbeddedLog, clock: Callable[[], int]) -> AttachedStrategies:
    """Return the service that runs the strategy of a book whose SQLite log this process owns."""
    return AttachedStrategies(partial(_SqliteStrategyLog, event_log, clock), clock)


class _SqliteStrategyLog:
    """The `StrategyLog` of a book whose log is in SQLite."""

    def __init__(self, event_log: EmbeddedLog, clock: Callable[[], int]) -> None:
        self._log = event_log
        self._store = event_log.store
        self._clock = clock

    def restore(self, books: Mapping[str, BookStrategy]) -> Mapping[str, int]:
        """Restore the book's strategy from its snapshot, if it can, and return the journal position to read on from."""
        store = self._store
        name = self._log.book
        snapshot_row = store.last(STRATEGY_STATES)
        if snapshot_row and books[name].restore(cast("StateSaved", store.event(snapshot_row))):
            # A row's time of writing may differ from its event's time, so reading starts a little earlier.
            return {name: store.position_before(JOURNAL, books[name].now - MAX_SKEW_NS)}
        return {name: 0}

    def read(self, start: int) -> Iterator[BookBatch]:
        for rows in self._store.pages({JOURNAL: start}):
            yield from split_by_book(map(self._store.event, rows), rows[-1].position)

    def publish(self, answers: Sequence[Event]) -> None:
        """Queue the strategy's answers for the journal. If the inbox is full they are dropped, and repeated later."""
        if inbox := self._log.inbox:
            with suppress(BufferError):
                for answer in answers:
                    inbox.put(TARGETS, encode(answer), self._clock())

    def publish_journaled_answers(self, answers: Sequence[Event]) -> None:
        """Do nothing, because an embedded log stores a strategy's answers only in the journal."""

    def save(self, saved: StateSaved, position: int) -> None:
        self._store.append([(STRATEGY_STATES, saved)], self._clock())

    def close(self) -> None:
        """Do nothing, because the store belongs to the process."""
