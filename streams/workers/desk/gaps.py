"""Checks that a book gets each journal record once and in order."""

from collections.abc import Iterable

from quorum.schemas.base import Event


def split_at_gap(records: Iterable[Event], last_seq: int) -> tuple[list[Event], Event | None]:
    """Return the records that follow `last_seq` one by one, and the first record after a gap. Repeats are dropped."""
    new_records: list[Event] = []
    for record in records:
        if record.seq == last_seq + 1:
            new_records.append(record)
            last_seq = record.seq
        elif record.seq > last_seq:
            return new_records, record
    return new_records, None
