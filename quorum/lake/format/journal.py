"""Stores the journal in the lake: entries by book, and separately the records that contained them.

A record of the journal contains entries of several books, one per line. Each entry is stored in its book's folder with
its position in the record, from which the record's value is restored. A value with a line that is not a book's entry is
stored whole.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from quorum.archive.layout import EVENTS
from quorum.lake.format.columns import envelope
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.layout import (
    RECORD_COLUMNS,
    DataFile,
    by_hour,
    by_timestamp,
    name_of,
    raw_table,
    table_of,
)
from quorum.schemas.base import Event
from quorum.schemas.codec import UNREADABLE, decode_trusted
from quorum.schemas.fields import BOOK_NAME

TOPIC = "journal"
RECORDS = "records"
FRAME_COLUMNS = RECORD_COLUMNS.append(pa.field("entries", pa.int32()))
ENTRY_COLUMNS = pa.schema([*EVENTS, ("partition", pa.int32()), ("offset", pa.int64()), ("entry", pa.int32())])
"""`offset` is the record's, and `entry` is the position in it."""
LINE_COLUMNS = ("offset", "entry", "event")
"""Columns of entries from which records are restored."""


class _Entry(NamedTuple):
    event: Event
    line: bytes
    offset: int
    position: int


def files(partition: int, first: int, records: Sequence[KafkaRecord]) -> Iterator[DataFile]:
    """Convert a range of Kafka records from the topic `journal` to the lake's files, with a folder for each book."""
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
    table = raw_table(partition, stripped).append_column(FRAME_COLUMNS[-1], pa.array(counts, pa.int32()))
    yield from by_timestamp(f"raw/{TOPIC}", name_of(RECORDS, partition, first), table)
    for book, found in books.items():
        rows = _table(partition, found)
        times = rows["observed_at"].to_numpy()
        yield from by_hour(f"{TOPIC}/{book}", name_of(TOPIC, partition, first), rows, times)


def records(tables: Mapping[str, pa.Table]) -> pa.Table:
    """Rebuild the Kafka records of the topic `journal` from the tables of their lake files, which are given by kind."""
    found = tables[RECORDS].sort_by("offset")
    values = found["value"]
    if TOPIC in tables:
        lines = tables[TOPIC].sort_by([("offset", "ascending"), ("entry", "ascending")])
        starts = np.append(np.searchsorted(lines["offset"].to_numpy(), found["offset"].to_numpy()), len(lines))
        joined = pc.binary_join(pa.ListArray.from_arrays(starts, lines["event"].combine_chunks()), b"\n")
        values = pc.if_else(pc.greater(found["entries"], 0), joined, values)
    return found.select(RECORD_COLUMNS.names[:-1]).append_column("value", values)


def _entries(record: KafkaRecord) -> list[_Entry] | None:
    """Split a record's value into entries, or return None if it must be stored whole."""
    if not record.value:
        return None
    found = []
    for position, line in enumerate(record.value.split(b"\n")):
        try:
            event = decode_trusted(line)
            line.decode()  # it is stored as text, and the decoder does not check the fields that it skips
        except UNREADABLE:
            return None
        if not BOOK_NAME.fullmatch(event.book):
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
    return table_of(columns, ENTRY_COLUMNS).sort_by(
        [(name, "ascending") for name in ("observed_at", "offset", "entry")]
    )
