"""Lists an archive's files by kind and source, and reads columns of them, from a folder or a bucket."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import SCHEMAS, TOPIC_FOLDERS, by_value
from quorum.connectors.files.parquet import read_parquet
from quorum.connectors.store.protocol import Store
from quorum.connectors.store.ranges import RangedFile
from quorum.schemas.errors import ArchiveError

WHOLE_BYTES = 1 << 20
"""Larger files are read by ranges, so that only the requested columns are fetched."""
LAKE = "raw/"
_NAME = re.compile(r"([a-z]+)-([0-9a-z]+(?:-\d+)?)\.parquet")


class ArchiveFile(NamedTuple):
    """A Parquet file of an archive or a lake."""

    key: str
    kind: str
    source: str
    """Digest of the source in the file's name; in a lake, its partition."""
    size: int


class Series(NamedTuple):
    """The rows of one kind for one instrument or subject."""

    key: str
    kind: str
    interval_ns: int
    """Length of bars; 0 for other kinds."""


def archive_files(store: Store) -> list[ArchiveFile]:
    """Return the Parquet files of an archive or a lake by kind, source and time. Raises ArchiveError for neither."""
    root = LAKE if any(store.level(LAKE)) else ""
    found = [file for topic in sorted(set(TOPIC_FOLDERS.values())) for file in topic_files(store, root, topic)]
    if not found:
        raise ArchiveError(
            f"{store.where}: contains no archive; create one with `quorum import` or `quorum data download`"
        )
    return sorted(found, key=lambda file: (file.kind, file.source, file.key))


def topic_files(store: Store, root: str, topic: str) -> Iterator[ArchiveFile]:
    """Yield the Parquet files of one topic. `root` is `LAKE` or empty."""
    for listed in store.list(f"{root}{topic}/"):
        match = _NAME.fullmatch(listed.key.rpartition("/")[2])
        if match and match[1] in SCHEMAS and TOPIC_FOLDERS[match[1]] == topic:
            source = match[2].partition("-")[0] if root else match[2]
            yield ArchiveFile(listed.key, match[1], source, listed.size)


def read_columns(store: Store, file: ArchiveFile, columns: Sequence[str]) -> pa.Table:
    """Read columns of a file, with keys as plain text. Raises ArchiveError, which names the file."""
    try:
        table = read_parquet(_open(store, file), f"{store.where}/{file.key}", list(columns))
        missing = [name for name in columns if name not in table.column_names]
        if missing:
            raise ArchiveError(f"{store.where}/{file.key}: column {', '.join(missing)} is missing")
        plain = [(n, pa.string() if n in ("key", "source") else SCHEMAS[file.kind].field(n).type) for n in columns]
        return table.select(list(columns)).cast(pa.schema(plain))
    except (pa.ArrowException, OSError) as error:
        raise ArchiveError(f"{store.where}/{file.key}: cannot be read: {error}") from None


def read_series(
    store: Store, file: ArchiveFile, columns: Sequence[str], key: str = ""
) -> Iterator[tuple[Series, pa.Table]]:
    """Yield columns of a file for each of its series, or for those of one key. Raises as `read_columns` does."""
    is_bars = file.kind == "bars"
    table = read_columns(store, file, list(dict.fromkeys(["key", *columns, *(["interval_ns"] if is_bars else [])])))
    for name, rows in by_value(table.filter(pc.equal(table["key"], key)) if key else table, "key"):
        for interval_ns, part in by_value(rows, "interval_ns") if is_bars else [(0, rows)]:
            yield Series(name, file.kind, interval_ns), part.drop_columns("key")


def _open(store: Store, file: ArchiveFile) -> pa.NativeFile:
    if file.size > WHOLE_BYTES:
        return pa.PythonFile(RangedFile(store, file.key, file.size), mode="r")
    data = store.get(file.key)
    if data is None:
        raise ArchiveError(f"{store.where}/{file.key}: was removed while it was read")
    return pa.BufferReader(data)
