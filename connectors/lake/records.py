"""Converts the records of a segment to Parquet files and back, exactly: offset, timestamp, key, headers, value.

Nothing is stored twice. Key, headers and value are stored beside an event's columns only if they differ from what the
event itself would give. Records that are not valid events are stored unchanged, in files that replays skip.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, reduce
from itertools import compress
from operator import and_, attrgetter, or_
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from quorum.connectors.archive.folders import EVENTS
from quorum.connectors.lake import compact, journal
from quorum.connectors.lake.columns import decode_events, envelope, form_of, kind_of
from quorum.connectors.lake.kept import KafkaRecord, content_sha256, packed
from quorum.connectors.lake.layout import (
    NULL_KEY,
    RECORD_COLUMNS,
    REFUSED,
    DataFile,
    by_hour,
    by_timestamp,
    kind_of_file,
    name_of,
    raw_records,
    table_of,
    values_of,
)
from quorum.connectors.lake.links import Manifest
from quorum.connectors.store.protocol import Store
from quorum.schemas.base import Event
from quorum.schemas.checks import check_read
from quorum.schemas.codec import decode, encode, encode_lines, version_of
from quorum.schemas.errors import RefusedError, StoreError
from quorum.schemas.topics import EVENT_TYPES, TOPICS
from quorum.schemas.wire import headers_of, key_of

__all__ = ["KafkaRecord", "content_sha256", "files_of", "records_of", "segments_of"]

_AT_ONCE = 2_048
"""Number of records converted together, so that they stay in the CPU cache. If one of them is irregular, all of them
are decoded one by one."""
BATCH_ROWS, BATCH_BYTES = 32_768, 2 << 20
"""Segments are read together until their records or the size of their files reach either limit."""
READERS = 8
"""Number of files fetched at once."""
_OF_TOPIC = {topic.name: topic.events for topic in TOPICS}
_VERSIONS = {kind: version_of(kind) for kind in EVENT_TYPES}
_UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError, RefusedError, TypeError)


class _Read(NamedTuple):
    """Decoded values: each event, or None if invalid, and whether the value is the event's canonical encoding."""

    events: list[Event | None]
    canonical: list[bool]


def files_of(topic: str, partition: int, first: int, records: pa.Table) -> list[DataFile]:
    """Return the files of a segment, sorted by key.

    `records` is the segment's `raw_table`, in the order of the offsets. The files depend only on the arguments. Each
    hour has one file per kind of event. Records that are not events of the topic are assigned to the hour of their own
    timestamp.
    """
    if topic == journal.TOPIC:
        found = journal.files(partition, first, raw_records(records))
    else:
        found = _event_files(topic, partition, first, records)
    return sorted(found)


def records_of(store: Store, manifest: Manifest, moved: Mapping[str, str] | None = None) -> Iterator[KafkaRecord]:
    """Return a segment's records in the order of their offsets.

    `moved` contains, for each merged file, the file with its rows now; by default it is looked up. Raises StoreError if
    a file is missing or damaged.
    """
    if moved is None:
        moved = compact.moved(store, manifest.topic, manifest.partition)
    return iter(_records(store, [manifest], moved))


def segments_of(
    store: Store, manifests: Iterable[Manifest], moved: Mapping[str, str]
) -> Iterator[list[tuple[Manifest, list[KafkaRecord]]]]:
    """Yield a partition's consecutive segments with their records, several small ones at a time. See `records_of`.

    A file that merges many segments is then read once for all of them.
    """
    for batch in _batches(manifests):
        records = _records(store, batch, moved)
        yield [(each, records[before(records, each.first) : before(records, each.next)]) for each in batch]


def before(records: Sequence[KafkaRecord], offset: int) -> int:
    """Return the number of records before an offset."""
    return bisect_left(records, offset, key=attrgetter("offset"))


def _batches(manifests: Iterable[Manifest]) -> Iterator[list[Manifest]]:
    batch: list[Manifest] = []
    rows = size = 0
    for manifest in manifests:
        batch.append(manifest)
        rows, size = rows + manifest.rows, size + sum(file.bytes for file in manifest.files)
        if rows >= BATCH_ROWS or size >= BATCH_BYTES:
            yield batch
            batch, rows, size = [], 0, 0
    if batch:
        yield batch


def _records(store: Store, manifests: Sequence[Manifest], moved: Mapping[str, str]) -> list[KafkaRecord]:
    """Return the records of consecutive segments in the order of their offsets."""
    names = list(dict.fromkeys(moved.get(file.name, file.name) for each in manifests for file in each.files))
    by_kind: dict[str, list[pa.Table]] = {}
    with ThreadPoolExecutor(READERS) as pool:
        for name, table in zip(names, pool.map(lambda name: _table(store, name), names), strict=True):
            by_kind.setdefault(kind_of_file(name), []).append(table)
    try:
        tables = [
            (kind, _between(pa.concat_tables(parts), manifests[0].first, manifests[-1].next))
            for kind, parts in by_kind.items()
        ]
    except (pa.ArrowException, KeyError) as error:
        raise _foreign(store, " or ".join(names), error) from None
    if manifests[0].topic == journal.TOPIC:
        found = journal.records(tables)
    else:
        found = [
            record
            for kind, table in tables
            for lo in range(0, table.num_rows, _AT_ONCE)
            for record in _records_in(kind, table.slice(lo, _AT_ONCE))
        ]
    return sorted(found, key=attrgetter("offset"))


def _table(store: Store, name: str) -> pa.Table:
    data = store.get(name)
    if data is None:
        raise StoreError(f"{store.where}/{name}: is missing; run `quorum lake verify` to see what else is")
    try:
        return pq.ParquetFile(pa.BufferReader(data), pre_buffer=False).read(use_threads=False)
    except (pa.ArrowException, OSError) as error:
        raise _foreign(store, name, error) from None


def _foreign(store: Store, name: str, error: Exception) -> StoreError:
    return StoreError(f"{store.where}/{name}: is not a lake file: {' '.join(str(error).split())}")


def _between(table: pa.Table, first: int, next_: int) -> pa.Table:
    """Return the rows with offsets in [first, next_). A merged file also has those of other segments."""
    is_within = pc.and_(pc.greater_equal(table["offset"], first), pc.less(table["offset"], next_))
    return (table if pc.all(is_within).as_py() else table.filter(is_within)).combine_chunks()


def _records_in(kind: str, table: pa.Table) -> list[KafkaRecord]:
    """Return the records in a table, in its order."""
    if kind == REFUSED:
        return raw_records(table)
    form = form_of(kind)
    if form is None:
        events, values = decode_events(table), values_of(table["event"])
    else:
        events = form.to_events(table)
        values = list(map(encode, events))
    rows = zip(events, values, *(values_of(table[name]) for name in RECORD_COLUMNS.names[1:]), strict=True)
    return [
        KafkaRecord(
            offset,
            timestamp_ms,
            timestamp_type,
            None if nulls & NULL_KEY else key_of(event) if key is None else key,
            packed(headers_of(event)) if headers is None else headers,
            canonical if value is None else value,
        )
        for event, canonical, offset, timestamp_ms, timestamp_type, nulls, key, headers, value in rows
    ]


def _event_files(topic: str, partition: int, first: int, records: pa.Table) -> Iterator[DataFile]:
    tables: dict[str, list[pa.Table]] = {}
    for kind, table in _tables_by_kind(topic, records):
        tables.setdefault(kind, []).append(table)
    for kind, parts in tables.items():
        name, table = name_of(kind, partition, first), pa.concat_tables(parts).unify_dictionaries().combine_chunks()
        if kind == REFUSED:
            yield from by_timestamp(f"raw/{topic}", name, table)
            continue
        second = "number" if "number" in table.column_names else "id"
        table = table.sort_by([(column, "ascending") for column in ("observed_at", second, "offset")])
        yield from by_hour(f"raw/{topic}", name, table, table["observed_at"].to_numpy())


def _tables_by_kind(topic: str, records: pa.Table) -> Iterator[tuple[str, pa.Table]]:
    """Yield tables that together have a row for each record."""
    if topic == "ticks":
        from quorum.connectors.lake.ticks import regular_ticks  # noqa: PLC0415 - numba is slow to import, and readers do not need it

        regular, records = regular_ticks(records)
        yield from regular.items()
    for lo in range(0, len(records), _AT_ONCE):
        yield from _decoded(topic, records.slice(lo, _AT_ONCE))


def _decoded(topic: str, records: pa.Table) -> Iterator[tuple[str, pa.Table]]:
    """Decode records, and yield a table for each kind among them."""
    values = values_of(records["value"])
    read = _read_canonical(topic, values) or _read_each(topic, values)
    kinds = [REFUSED if event is None else kind_of(type(event), topic) for event in read.events]
    for kind in dict.fromkeys(kinds):
        is_of_kind = [each == kind for each in kinds]
        selected = records.filter(pa.array(is_of_kind, pa.bool_()))
        if kind == REFUSED:
            yield kind, selected
        else:
            events, canonical = list(compress(read.events, is_of_kind)), list(compress(read.canonical, is_of_kind))
            yield kind, _events(kind, selected, events, canonical)


def _read_canonical(topic: str, values: Sequence[bytes | None]) -> _Read | None:
    """Decode values that are all canonical events of the topic, or return None if one is not. Takes a third of the time
    of `_read_each`.

    Canonical JSON contains no line breaks, so comparing all lines at once is equivalent to comparing each.
    """
    decoder = _decoder(topic)
    try:
        events = [decoder.decode(value) for value in values]  # type: ignore[arg-type]  # null raises TypeError
    except _UNREADABLE:
        return None
    lines = encode_lines(events)
    if lines != b"\n".join([*values, b""]):  # type: ignore[list-item]  # as above
        return None
    printable = lines.isascii() and b"\\" not in lines and b"\x7f" not in lines
    try:
        for event in events:
            check_read(event, printable=printable)
            if event.v != _VERSIONS[type(event)]:
                return None
    except RefusedError:
        return None
    return _Read([*events], [True] * len(events))


def _read_each(topic: str, values: Sequence[bytes | None]) -> _Read:
    found = _Read([], [])
    for value in values:
        try:
            event: Event | None = decode(value or b"")
        except RefusedError:
            event = None
        if type(event) not in _OF_TOPIC[topic]:
            event = None
        found.events.append(event)
        found.canonical.append(event is not None and encode(event) == value)
    return found


@cache
def _decoder(topic: str) -> msgspec.json.Decoder[Event]:
    union: Any = reduce(or_, _OF_TOPIC[topic])
    return msgspec.json.Decoder(union)


def _events(kind: str, records: pa.Table, events: Sequence[Any], canonical: Sequence[bool]) -> pa.Table:
    """Return a table of events of one kind. Key, headers and value are null if they can be derived from the event."""
    form = form_of(kind)
    keys, headers, values = (values_of(records[name]) for name in ("record_key", "headers", "value"))
    if form is None:
        columns: Mapping[str, Sequence[Any]] = {**envelope(events), "event": values}
        schema, exact = EVENTS, [True] * len(events)
    else:
        columns, restorable = form.to_columns(events)
        schema, exact = form.schema, list(map(and_, canonical, restorable))
    for row, event in compress(enumerate(events), exact):
        if keys[row] == key_of(event):
            keys[row] = None
        if headers[row] and headers[row] == packed(headers_of(event)):
            headers[row] = None
    underived = [None if is_exact else value for value, is_exact in zip(values, exact, strict=True)]
    stored = {name: records[name].combine_chunks() for name in RECORD_COLUMNS.names[:-3]}
    stored |= {"record_key": keys, "headers": headers, "value": underived}
    return table_of({**columns, **stored}, pa.schema([*schema, *RECORD_COLUMNS]))
