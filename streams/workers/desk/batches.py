"""Joins the journal's small Kafka records into batches, because feeding a book costs more than a few prices do."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.streams.transports.kafka.records import JournalFrame

MAX_JOINED = 100
"""Batch size, in journal records of one book, at which the desk stops joining Kafka records. More is no faster."""
_PRICES_AND_CLOCK = frozenset((*MARKET_EVENTS, ClockTicked))


class RecordBatch(NamedTuple):
    """Consecutive Kafka records of the journal, which the desk processes at once."""

    first: JournalFrame
    """The first of the Kafka records."""
    last_offset: int
    by_book: dict[str, list[Event]]
    """The journal records that they contain, by the name of their book."""
    is_not_from_sequencer: bool
    """Whether the batch is a single Kafka record that no sequencer wrote."""


def join_into_batches(frames: Iterable[JournalFrame]) -> Iterator[RecordBatch]:
    """Yield the Kafka records of the journal in batches.

    Records are joined if they continue the same books with nothing but prices and clock events. Any other record is a
    batch by itself.
    """
    # These describe the batch that is being collected.
    first_frame = None
    last_offset = 0
    batch_by_book: dict[str, list[Event]] = {}
    is_not_from_sequencer = False

    for frame in frames:
        journal_records = frame.records()  # None for a foreign record, which no sequencer wrote
        frame_by_book = group_by_book(journal_records or ())

        has_same_books = bool(batch_by_book) and batch_by_book.keys() == frame_by_book.keys()
        if has_same_books and all(_may_join(batch_by_book[book], frame_by_book[book]) for book in batch_by_book):
            for book, records in frame_by_book.items():
                batch_by_book[book] += records
        else:
            # The batch so far is complete, and this record begins the next.
            if first_frame:
                yield RecordBatch(first_frame, last_offset, batch_by_book, is_not_from_sequencer)
            first_frame = frame
            batch_by_book = frame_by_book
            is_not_from_sequencer = journal_records is None
        last_offset = frame.offset

    if first_frame:
        yield RecordBatch(first_frame, last_offset, batch_by_book, is_not_from_sequencer)


def _may_join(earlier: list[Event], later: list[Event]) -> bool:
    """Return whether two lists of a book's journal records have no gap, and only prices and clock events."""
    if len(earlier) >= MAX_JOINED or later[0].seq != earlier[-1].seq + 1:
        return False
    return _PRICES_AND_CLOCK.issuperset(map(type, earlier + later))


def group_by_book(records: Iterable[Event]) -> dict[str, list[Event]]:
    """Return journal records by the name of their book, in their order."""
    by_book: dict[str, list[Event]] = {}
    for record in records:
        by_book.setdefault(record.book, []).append(record)
    return by_book
