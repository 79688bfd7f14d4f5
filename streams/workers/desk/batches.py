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
    is_foreign: bool
    """Whether the batch is a single Kafka record that no sequencer wrote."""


def join_into_batches(frames: Iterable[JournalFrame]) -> Iterator[RecordBatch]:
    """Yield the Kafka records of the journal in batches.

    Records are joined if they continue the same books with nothing but prices and clock events. Any other record is a
    batch by itself.
    """
    first = None
    last_offset = 0
    joined: dict[str, list[Event]] = {}
    is_foreign = False
    for frame in frames:
        journal_records = frame.records()
        by_book = group_by_book(journal_records or ())

        has_same_books = bool(joined) and joined.keys() == by_book.keys()
        if has_same_books and all(_may_join(joined[book], by_book[book]) for book in joined):
            for book, records in by_book.items():
                joined[book] += records
        else:
            if first:
                yield RecordBatch(first, last_offset, joined, is_foreign)
            first = frame
            joined = by_book
            is_foreign = journal_records is None
        last_offset = frame.offset

    if first:
        yield RecordBatch(first, last_offset, joined, is_foreign)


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
