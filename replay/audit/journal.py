"""Reads the journal of an exported live session, and validates each record."""

from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path

from quorum.files.size_limits import file_line_batches
from quorum.schemas.base import Event
from quorum.schemas.codec import decode, decode_canonical_lines
from quorum.schemas.errors import ArchiveError, DivergedError, RefusedError

BATCH_RECORDS = 4_096
"""Number of records that a desk gets at once, so that it can apply the quiet ticks among them in bulk."""


def read_journal(path: Path) -> Iterator[Event]:
    """Yield the records of a journal's file. Raises ArchiveError, with the line, at an invalid one."""
    number = 1
    for lines in file_line_batches(path):
        yield from decode_canonical_lines(b"".join(lines)) or _decode_each(lines, path, number)
        number += len(lines)


def _decode_each(lines: Iterable[bytes], path: Path, first_number: int) -> Iterator[Event]:
    """Yield the records of a file's lines, which begin with line `first_number`. Raises as `read_journal` does."""
    for number, line in enumerate(lines, first_number):
        try:
            yield decode(line.removesuffix(b"\n"))
        except RefusedError as error:
            raise ArchiveError(f"{path}:{number}: {error}") from None


def in_batches(records: Iterable[Event]) -> Iterator[list[Event]]:
    """Yield journal records in batches that are not empty.

    If a record is invalid or missing, the error follows the records before it, because those may already differ.
    """
    batch: list[Event] = []
    try:
        for record in records:
            batch.append(record)
            if len(batch) == BATCH_RECORDS:
                yield batch
                batch = []
    except ArchiveError, DivergedError:
        if batch:
            yield batch
        raise
    if batch:
        yield batch


class JournalReader:
    """Reads consecutive ranges of a journal in one pass over its file."""

    def __init__(self, path: Path) -> None:
        self._name = path.name
        self._records = read_journal(path)
        self._read_ahead: list[Event] = []
        """The record that has ended the last range, if any."""

    def batches(self, first: int, last: int | None) -> Iterator[list[Event]]:
        """Yield the records with a `seq` from `first` to `last`, or to the journal's end, in batches without a gap.

        Raises DivergedError at a gap, and ArchiveError at an invalid record.
        """
        return in_batches(self._range(first, last))

    def _range(self, first: int, last: int | None) -> Iterator[Event]:
        seq = first - 1
        read_ahead = self._read_ahead
        self._read_ahead = []
        for record in chain(read_ahead, self._records):
            if record.seq < first:
                continue
            is_beyond = last is not None and record.seq > last
            if is_beyond:
                self._read_ahead = [record]
                return
            if record.seq != seq + 1:
                raise DivergedError(
                    f"{self._name}: journal record {record.seq} follows {seq}; if the missing entries are market"
                    " data from an archive, name it with --archive"
                )
            seq += 1
            yield record
