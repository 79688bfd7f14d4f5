"""Converts the records of a segment to Parquet files and back, exactly: offset, timestamp, key, headers, value.

Nothing is stored twice. Key, headers and value are stored beside an event's columns only if they differ from what the
event itself would give. Records that are not valid events are stored unchanged, in files that replays skip.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, reduce
from itertools import compress, pairwise
from operator import and_, or_
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import EVENTS, joined
from quorum.connectors.store.protocol import Store, get_all
from quorum.lake.format import journal, ticks
from quorum.lake.format.chain_elements import SegmentManifest
from quorum.lake.format.chains import Partition, segment_of
from quorum.lake.format.columns import envelope, form_of, kind_of, of_whole_events
from quorum.lake.format.kafka_record import KafkaRecord, packed, table_sha256s
from quorum.lake.format.layout import (
    NULL_KEY,
    RECORD_COLUMNS,
    REFUSED,
    DataFile,
    by_hour,
    by_timestamp,
    foreign,
    kind_of_file,
    name_of,
    raw_records,
    raw_table,
    read_file,
    table_of,
    values_of,
)
from quorum.schemas.base import Event
from quorum.schemas.checks import check_read
from quorum.schemas.codec import decode, encode, encode_lines, version_of
from quorum.schemas.errors import RefusedError, StoreError
from quorum.schemas.topics import EVENT_TYPES, TOPICS
from quorum.schemas.wire import headers_of, key_of

_AT_ONCE = 2_048
"""Number of records converted together, so that they stay in the CPU cache. If one of them is irregular, all of them
are decoded one by one."""
BATCH_ROWS = 32_768
BATCH_BYTES = 2 << 20
"""Segments are read together until their records or the size of their files reach either limit."""
_OF_TOPIC = {topic.name: topic.events for topic in TOPICS}
_VERSIONS = {kind: version_of(kind) for kind in EVENT_TYPES}
_UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError, RefusedError, TypeError)


class _Read(NamedTuple):
    """Decoded values: each event, or None if invalid, and whether the value is the event's canonical encoding."""

    events: list[Event | None]
    canonical: list[bool]


def files_of(topic: str, partition: int, first: int, records: pa.Table) -> list[DataFile]:
    """Encode a segment, the Kafka records of one partition from the offset `first` on, as Parquet files sorted by key.

    `records` is the segment's `raw_table`, in the order of the offsets. The files depend only on the arguments. Each
    hour has one file per kind of event. Records that are not events of the topic are assigned to the hour of their own
    timestamp.
    """
    if topic == journal.TOPIC:
        found = journal.files(partition, first, raw_records(records))
    else:
        found = _event_files(topic, partition, first, records)
    return sorted(found)


def segments_of(
    store: Store, manifests: Iterable[SegmentManifest], moved: Mapping[str, str]
) -> Iterator[list[tuple[SegmentManifest, list[KafkaRecord]]]]:
    """Read the Kafka records that consecutive manifests describe, and yield lists of (manifest, records).

    Small segments come several at a time, so that a merged file is read once for all of them. `moved` maps each file
    that was merged away to its replacement. Raises StoreError if a file is missing or damaged, or if records do not
    have the digest in their manifest.
    """
    for batch in _batches(manifests):
        table = read_table(store, batch, moved)
        ends = np.searchsorted(table["offset"].to_numpy(), [manifest.next for manifest in batch]).tolist()
        for manifest, digest in zip(batch, table_sha256s(table, ends), strict=True):
            if digest != manifest.content_sha256:
                raise StoreError(
                    f"{store.where}: {segment_of(manifest)}: its records differ from those that were archived"
                )
        records = raw_records(table)
        yield [(manifest, records[lo:hi]) for manifest, (lo, hi) in zip(batch, pairwise([0, *ends]), strict=True)]


def records_in(store: Store, chain: Partition, start: int = 0, end: int | None = None) -> Iterator[list[KafkaRecord]]:
    """Yield a partition's archived Kafka records in batches, from the offset `start` on.

    Reading stops after the segment that reaches the offset `end`, so later records may be included. Raises StoreError
    if the records do not match their manifests.
    """
    later = (link.manifest for link in chain.links if link.manifest.next > start)
    for segments in segments_of(store, (each for each in later if end is None or each.first < end), chain.moved):
        yield [record for _, records in segments for record in records if record.offset >= start]


def _batches(manifests: Iterable[SegmentManifest]) -> Iterator[list[SegmentManifest]]:
    batch: list[SegmentManifest] = []
    rows = size = 0
    for manifest in manifests:
        batch.append(manifest)
        rows = rows + manifest.rows
        size = size + sum(file.bytes for file in manifest.files)
        if rows >= BATCH_ROWS or size >= BATCH_BYTES:
            yield batch
            batch = []
            rows = 0
            size = 0
    if batch:
        yield batch


def read_table(store: Store, manifests: Sequence[SegmentManifest], moved: Mapping[str, str]) -> pa.Table:
    """Read the Kafka records of consecutive archived segments as a `raw_table`, sorted by offset.

    `moved` maps each file that was merged away to the file that replaced it. Raises StoreError if a file is missing or
    damaged.
    """
    names = list(dict.fromkeys(moved.get(file.name, file.name) for each in manifests for file in each.files))
    if not names:
        return raw_table(manifests[0].partition, [])
    by_kind: dict[str, list[pa.Table]] = {}
    for name, data in zip(names, get_all(store, names), strict=True):
        columns = journal.LINE_COLUMNS if kind_of_file(name) == journal.TOPIC else None
        by_kind.setdefault(kind_of_file(name), []).append(read_file(store, name, data, columns))
    try:
        if any(table["offset"].null_count for parts in by_kind.values() for table in parts):
            raise ValueError("an offset is missing")  # noqa: TRY301 - reported like the other faults of a file
        tables = {
            kind: between(joined(parts), manifests[0].first, manifests[-1].next) for kind, parts in by_kind.items()
        }
        if manifests[0].topic == journal.TOPIC:
            return journal.records(tables)
        return pa.concat_tables([_records_in(kind, table) for kind, table in tables.items()]).sort_by("offset")
    except (pa.ArrowException, KeyError, TypeError, ValueError, RefusedError) as error:
        raise foreign(store, " or ".join(names), error) from None


def between(table: pa.Table, first: int, next_: int) -> pa.Table:
    """Return the rows with offsets in [first, next_). A merged file also has those of other segments."""
    is_within = pc.and_(pc.greater_equal(table["offset"], first), pc.less(table["offset"], next_))
    return (table if pc.all(is_within).as_py() else table.filter(is_within)).combine_chunks()


def _records_in(kind: str, table: pa.Table) -> pa.Table:
    """Return the `raw_table` of the rows of one kind, in their order."""
    if kind == REFUSED:
        return table
    form = form_of(kind)
    rebuilt = of_whole_events(table) if form is None else form.to_records(table)
    columns = {name: table[name] for name in RECORD_COLUMNS.names}
    columns |= {name: pc.coalesce(table[name], own) for name, own in rebuilt._asdict().items()}
    columns["record_key"] = pc.if_else(table["nulls"].to_numpy() & NULL_KEY > 0, None, columns["record_key"])
    return pa.table(columns, RECORD_COLUMNS)


def _event_files(topic: str, partition: int, first: int, records: pa.Table) -> Iterator[DataFile]:
    tables: dict[str, list[pa.Table]] = {}
    for kind, table in _tables_by_kind(topic, records):
        tables.setdefault(kind, []).append(table)
    for kind, parts in tables.items():
        name = name_of(kind, partition, first)
        table = pa.concat_tables(parts).unify_dictionaries().combine_chunks()
        if kind == REFUSED:
            yield from by_timestamp(f"raw/{topic}", name, table)
            continue
        second = "number" if "number" in table.column_names else "id"
        table = table.sort_by([(column, "ascending") for column in ("observed_at", second, "offset")])
        yield from by_hour(f"raw/{topic}", name, table, table["observed_at"].to_numpy())


def _tables_by_kind(topic: str, records: pa.Table) -> Iterator[tuple[str, pa.Table]]:
    """Yield tables that together have a row for each record."""
    if topic == "ticks":
        regular, records = ticks.regular_ticks(records)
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
            events = list(compress(read.events, is_of_kind))
            canonical = list(compress(read.canonical, is_of_kind))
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
        lines = values if all(canonical) else [*map(encode, events)]  # SQL needs plain JSON, without a frame
        columns: Mapping[str, Sequence[Any]] = {**envelope(events), "event": lines}
        schema = EVENTS
        exact = list(canonical)
    else:
        columns, restorable = form.to_columns(events)
        schema = form.schema
        exact = list(map(and_, canonical, restorable))
    for row, event in compress(enumerate(events), exact):
        if keys[row] == key_of(event):
            keys[row] = None
        if headers[row] and headers[row] == packed(headers_of(event)):
            headers[row] = None
    underived = [None if is_exact else value for value, is_exact in zip(values, exact, strict=True)]
    stored = {name: records[name].combine_chunks() for name in RECORD_COLUMNS.names[:-3]}
    stored |= {"record_key": keys, "headers": headers, "value": underived}
    return table_of({**columns, **stored}, pa.schema([*schema, *RECORD_COLUMNS]))
