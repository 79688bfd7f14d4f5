"""Joins the journal's small Kafka records into batches, because feeding a book costs more than a few prices do."""

from collections.abc import Iterable, Iterator
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from quorum.schemas.base import Event
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.workers.desk.book_runner import PRICES_AND_CLOCK

MAX_JOINED = 8_192
"""Batch size, in journal records of one book, at which the desk stops joining Kafka records. More is no faster."""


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
    is_routine_batch = False

    for frame in frames:
        journal_records = frame.records()  # None for a foreign record, which no sequencer wrote
        frame_by_book = group_by_book(journal_records or ())

        is_routine_frame = bool(frame_by_book) and PRICES_AND_CLOCK.issuperset(map(type, journal_records or ()))
        if is_routine_batch and is_routine_frame and _continues(batch_by_book, frame_by_book):
            for book, records in frame_by_book.items():
                batch_by_book[book] += records
        else:
            # The batch so far is complete, and this record begins the next.
            if first_frame:
                yield RecordBatch(first_frame, last_offset, batch_by_book, is_not_from_sequencer)
            first_frame = frame
            batch_by_book = frame_by_book
            is_not_from_sequencer = journal_records is None
            is_routine_batch = is_routine_frame
        last_offset = frame.offset

    if first_frame:
        yield RecordBatch(first_frame, last_offset, batch_by_book, is_not_from_sequencer)


def _continues(earlier: dict[str, list[Event]], later: dict[str, list[Event]]) -> bool:
    """Return whether journal records continue those of the same books without a gap, and there is room for them."""
    return earlier.keys() == later.keys() and all(
        len(records) < MAX_JOINED and later[book][0].seq == records[-1].seq + 1 for book, records in earlier.items()
    )


def group_by_book(records: Iterable[Event]) -> dict[str, list[Event]]:
    """Return journal records by the name of their book, in their order."""
    by_book: dict[str, list[Event]] = {}
    for book, consecutive_records in groupby(records, attrgetter("book")):
        by_book.setdefault(book, []).extend(consecutive_records)
    return by_book
