"""A book's share of the journal, on its way to the book's strategy.

A built-in rule needs events, and a child process needs their bytes. A batch keeps the form in which it came, and is
converted only by the reader that needs the other one.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

import msgspec

from quorum.schemas.base import Event
from quorum.schemas.codec import UNREADABLE, decode_trusted_lines, encode_lines
from quorum.streams.transports.raw_records import RecordHead

MAX_JOINED_RECORDS = 20_000
"""Batches are joined up to about this many records, which limits the memory that their events take."""


class BookBatch:
    """One or more consecutive journal records of a book, as events or as encoded lines."""

    def __init__(
        self, content: Sequence[Event] | bytes, first: Event | RecordHead, last: Event | RecordHead, next_offset: int
    ) -> None:
        """`first` and `last` are those records of `content`. The log continues at `next_offset`."""
        self._content = content
        self.book = first.book
        self.first_seq = first.seq
        self.last_seq = last.seq
        self.last_observed_at = last.observed_at
        self.next_offset = next_offset

    def records(self) -> Sequence[Event]:
        """Return the records as events; none if no sequencer wrote them, or this version cannot read one."""
        if isinstance(self._content, bytes):
            return self.encoded.decode()
        return self._content

    @cached_property
    def encoded(self) -> EncodedRecords:
        """The records in the form in which a child process gets them."""
        lines = self._content if isinstance(self._content, bytes) else encode_lines(self._content)
        return EncodedRecords(self.book, self.first_seq, self.last_seq, lines)


class EncodedRecords(msgspec.Struct, frozen=True):
    """Journal records, one a line, which claim to be those of a book from `first_seq` to `last_seq`."""

    book: str
    first_seq: int
    last_seq: int
    lines: bytes

    def decode(self) -> list[Event]:
        """Return the records; none unless all are readable and as claimed, since a frame counts only as a whole."""
        try:
            records = decode_trusted_lines(self.lines)
        except UNREADABLE:
            return []

        seqs = [record.seq for record in records]
        is_consecutive = seqs == [*range(self.first_seq, self.first_seq + len(seqs))]
        is_of_book = {record.book for record in records} == {self.book}
        return records if is_of_book and is_consecutive and seqs[-1] == self.last_seq else []


def split_by_book(records: Iterable[Event], next_offset: int) -> list[BookBatch]:
    """Return a batch for each book that has some of these journal records."""
    records_by_book: dict[str, list[Event]] = {}
    for record in records:
        records_by_book.setdefault(record.book, []).append(record)
    return [BookBatch(events, events[0], events[-1], next_offset) for events in records_by_book.values()]


def join_by_book(batches: Iterable[BookBatch]) -> Iterator[tuple[str, list[BookBatch]]]:
    """Yield a book's name with its next batches, in order, until all are yielded.

    A strategy takes many records at once faster than a few at a time.
    """
    batches_by_book: dict[str, list[BookBatch]] = {}
    record_count = 0
    for batch in batches:
        batches_by_book.setdefault(batch.book, []).append(batch)
        record_count += batch.last_seq - batch.first_seq + 1
        if record_count >= MAX_JOINED_RECORDS:
            yield from batches_by_book.items()
            batches_by_book = {}
            record_count = 0
    yield from batches_by_book.items()
