"""Stores the journal in the lake: entries by book, and separately the records that contained them.

A record of the journal contains entries of several books, one per line. Each entry is stored in its book's folder with
its position in the record, from which the record's value is restored. A value with a line that is not a book's entry is
stored whole.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec
import pyarrow as pa
from msgspec.structs import replace

from quorum.connectors.archive.folders import EVENTS
from quorum.connectors.lake.columns import envelope
from quorum.connectors.lake.kept import KafkaRecord
from quorum.connectors.lake.layout import (
    RECORD_COLUMNS,
    DataFile,
    by_hour,
    by_timestamp,
    name_of,
    raw_records,
    raw_table,
    table_of,
    values_of,
)
from quorum.schemas.base import Event
from quorum.schemas.codec import decode_own

TOPIC = "journal"
RECORDS = "records"
_BOOK = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")
"""Valid names of books, which become folder names."""
_UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_RECORDS = RECORD_COLUMNS.append(pa.field("entries", pa.int32()))
_ENTRIES = pa.schema([*EVENTS, ("partition", pa.int32()), ("offset", pa.int64()), ("entry", pa.int32())])
"""`offset` is the record's, and `entry` is the position in it."""


class _Entry(NamedTuple):
    event: Event
    line: bytes
    offset: int
    position: int


def files(partition: int, first: int, records: Sequence[KafkaRecord]) -> Iterator[DataFile]:
    """Yield the files of a segment of the journal."""
    if not records:
        return
    books: dict[str, list[_Entry]] = {}
    counts: list[int] = []
    stripped: list[KafkaRecord] = []
    for record in records:
        entries = _entries(record)
        for entry in entries or ():
            books.setdefault(entry.event.book, []).append(entry)
        counts.append(len(entries or ()))
        stripped.append(record if entries is None else replace(record, value=b""))
    table = raw_table(partition, stripped).append_column("entries", pa.array(counts, pa.int32()))
    yield from by_timestamp(f"raw/{TOPIC}", name_of(RECORDS, partition, first), table)
    for book, found in books.items():
        rows = _table(partition, found)
        times = rows["observed_at"].to_numpy()
        yield from by_hour(f"{TOPIC}/{book}", name_of(TOPIC, partition, first), rows, times)


def records(tables: Sequence[tuple[str, pa.Table]]) -> list[KafkaRecord]:
    """Return the records from a segment's files, in any order. `tables` contains each file's kind and content."""
    lines: dict[int, list[tuple[int, bytes]]] = {}
    for kind, table in tables:
        if kind == TOPIC:
            columns = (values_of(table[name]) for name in ("offset", "entry", "event"))
            for offset, position, line in zip(*columns, strict=True):
                lines.setdefault(offset, []).append((position, line))
    found = []
    for kind, table in tables:
        if kind == RECORDS:
            for count, record in zip(values_of(table["entries"]), raw_records(table), strict=True):
                entries = sorted(lines.get(record.offset, []))
                found.append(replace(record, value=b"\n".join([line for _, line in entries])) if count else record)
    return found


def _entries(record: KafkaRecord) -> list[_Entry] | None:
    """Split a record's value into entries, or return None if it must be stored whole."""
    if not record.value:
        return None
    found = []
    for position, line in enumerate(record.value.split(b"\n")):
        try:
            event = decode_own(line)
        except _UNREADABLE:
            return None
        if not _BOOK.fullmatch(event.book):
            return None
        found.append(_Entry(event, line, record.offset, position))
    return found


def _table(partition: int, entries: Sequence[_Entry]) -> pa.Table:
    """Return a book's entries as a table, sorted by time and then by position in the journal."""
    columns = envelope([entry.event for entry in entries]) | {
        "event": [entry.line for entry in entries],
        "partition": [partition] * len(entries),
        "offset": [entry.offset for entry in entries],
        "entry": [entry.position for entry in entries],
    }
    return table_of(columns, _ENTRIES).sort_by([(name, "ascending") for name in ("observed_at", "offset", "entry")])
