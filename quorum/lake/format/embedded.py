"""The layout of an embedded log's lake: its rows, and the Parquet files to which the old ones move.

A segment is a range of positions. It has a file for each topic, and a manifest with their digests and that of the
manifest before, as in the lake of a cluster. `event` has an event's exact bytes, and the other columns serve queries.
"""

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from quorum.lake.format.chain_elements import File
from quorum.runtime.thread_priority import yield_to_urgent_threads

MANIFESTS = "manifests"
ZSTD_LEVEL = 9
BATCH_ROWS = 500
"""Rows converted to Python objects per batch. One batch blocks the desk's thread for about a millisecond."""
_NUMBERS = ("offset", "written_at", "seq", "observed_at")
_NAMES = ("topic", "type", "key")


class StoredEvent(NamedTuple):
    """A stored event. Positions grow across all topics, and `written_at` is in ns."""

    position: int
    topic: str
    written_at: int
    value: bytes


class PartManifest(msgspec.Struct, frozen=True, kw_only=True):
    """Lists the files that archive the log positions [first, next), so that they can be checked without the log."""

    v: int = 1
    book: str
    first: int
    next: int
    files: list[File]
    previous: str
    """SHA-256 of the previous manifest; empty in the first."""


def manifest_name(first: int) -> str:
    """Return the key of the manifest of the segment that begins at the position `first`."""
    return f"{MANIFESTS}/{first:020d}.json"


class _Columns(msgspec.Struct, gc=False):
    type: str
    key: str
    observed_at: int
    seq: int = 0


def parquet_of(rows: Iterable[StoredEvent]) -> bytes:
    """Return the bytes of a Parquet file with these stored events.

    Arrow gets them as lines of JSON, because it would import pandas to convert Python objects.
    """
    import pyarrow as pa  # noqa: PLC0415 - slow to import, and most commands read no old rows
    from pyarrow import json, parquet  # noqa: PLC0415

    lines = bytearray()
    decode = msgspec.json.Decoder(_Columns).decode
    for position, topic, written_at, value in rows:
        own = {"offset": position, "topic": topic, "written_at": written_at, "event": value.decode()}
        lines += msgspec.json.encode(msgspec.structs.asdict(decode(value)) | own) + b"\n"

    schema = pa.schema(dict.fromkeys(_NUMBERS, pa.int64()) | dict.fromkeys((*_NAMES, "event"), pa.string()))
    whole = json.ReadOptions(use_threads=False, block_size=len(lines))
    file = pa.BufferOutputStream()
    parquet.write_table(
        json.read_json(pa.BufferReader(lines), whole, json.ParseOptions(schema)),
        file,
        compression="zstd",
        compression_level=ZSTD_LEVEL,
        use_dictionary=_NAMES,
        column_encoding=dict.fromkeys(_NUMBERS, "DELTA_BINARY_PACKED"),
        write_statistics=_NUMBERS,
        store_schema=False,
    )
    pa.default_memory_pool().release_unused()
    return bytes(file.getvalue())


def rows_of(data: bytes, topic: str) -> list[StoredEvent]:
    """Decode the bytes of an archived Parquet file into a topic's stored events. The caller checks the digest."""
    import pyarrow as pa  # noqa: PLC0415 - as above
    from pyarrow import parquet  # noqa: PLC0415

    rows: list[StoredEvent] = []
    file = parquet.ParquetFile(pa.BufferReader(data))
    for batch in file.iter_batches(BATCH_ROWS, columns=["offset", "written_at", "event"], use_threads=False):
        yield_to_urgent_threads()
        found = zip(*batch.to_pydict().values(), strict=True)
        rows += (StoredEvent(position, topic, at, event.encode()) for position, at, event in found)
    return rows
