"""Rows of an embedded log, and the Parquet files to which the old ones move.

A segment is a range of positions. It has a file for each topic, and a manifest with their digests and that of the
manifest before, as in the lake of a cluster. `event` has an event's exact bytes, and the other columns serve queries.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

import msgspec

from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import FolderStore
from quorum.files.atomic_writes import sync
from quorum.lake.format.chain_elements import File, digest_of
from quorum.runtime.thread_priority import give_way
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import LogError, StoreError
from quorum.streams.transports.raw_records import RawRecord

LAKE = "lake"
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


def record_of(row: StoredEvent) -> RawRecord:
    """Return a stored input as the record that a sequencer reads."""
    return RawRecord(row.topic, 0, row.position, row.written_at // NS_PER_MS, row.value)


class PartFile(NamedTuple):
    """A SQLite log's record of one archived file: a topic's old events as Parquet, or a manifest of such files."""

    name: str
    sha256: str
    topic: str
    """The topic whose events the file holds, or `MANIFESTS` if the file is a manifest."""
    stream: str
    """For journal records other than market data and texts, the input topic that they came from; otherwise empty."""
    segment: int
    """Position at which its segment begins."""
    last: int
    """Position of its last row. For a manifest, that of the segment's last row."""
    place: str = ""
    """Address of the store that has it; empty for the book's own folder."""


class PartManifest(msgspec.Struct, frozen=True, kw_only=True):
    """Lists the files that archive the log positions [first, next), so that they can be checked without the log."""

    v: int = 1
    book: str
    first: int
    next: int
    files: list[File]
    previous: str
    """SHA-256 of the previous manifest; empty in the first."""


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
        give_way()
        found = zip(*batch.to_pydict().values(), strict=True)
        rows += (StoredEvent(position, topic, at, event.encode()) for position, at, event in found)
    return rows


class Lake:
    """The archived files of one book, in its own folder or uploaded elsewhere. Any thread may use it."""

    def __init__(self, folder: Path) -> None:
        self.local = FolderStore(folder / LAKE)
        self.store_at = cache(open_store)

    def read(self, file: PartFile) -> bytes:
        """Return a file's bytes. Raises LogError, naming it, if it is missing, changed or out of reach."""
        try:
            store = self.store_at(file.place) if file.place else self.local
            data = store.get(file.name)
        except StoreError as error:
            raise LogError(f"an old part of the log cannot be read: {error}") from None
        if data is None or digest_of(data) != file.sha256:
            fault = "is missing" if data is None else "has been changed"
            raise LogError(f"{store.where}/{file.name}: this part of the log {fault}; copy it back from a backup")
        return data

    def has(self, file: PartFile) -> bool:
        """Return whether the book's folder has an intact copy of a file."""
        with suppress(LogError):
            return bool(self.read(file._replace(place="")))
        return False

    def write(self, name: str, data: bytes, place: str = "") -> None:
        """Write a file durably, to the store at the address `place` or, by default, to the book's own folder.

        Raises StoreError or OSError.
        """
        store = self.store_at(place) if place else self.local
        store.put(name, data)
        if isinstance(store, FolderStore):
            for folder in Path(store.where, name).parents[: name.count("/") + 3]:  # each may be new
                sync(folder)
