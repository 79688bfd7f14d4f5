"""Reads the row groups of Parquet files that may contain wanted rows, according to their statistics.

The minimum and maximum of `observed_at` and `key` are a group's zone map. A group outside the requested time span, or
without any of the instruments, is never decoded. A file without statistics is read whole.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.connectors.store.cache import Opened

FOOTER_BYTES = 65_536
"""Bytes that Arrow reads from the end of a file to find its footer. A file up to this size is thereby read whole."""
SPAN_BYTES = 16 << 20
"""Approximate size of the row groups that are fetched at once, while the previous ones are read."""
_TAIL_BYTES = 8
"""A Parquet file ends with the length of its footer and four magic bytes."""
_TYPES = {"key": str, "observed_at": int}


class RowFilter(NamedTuple):
    """Rows that a reader asks for. It may receive more, and must filter them itself."""

    keys: frozenset[str]
    """Empty for all keys."""
    start_ns: int
    end_ns: int
    """Exclusive end of `observed_at`."""


class Part(NamedTuple):
    """Consecutive rows of a file."""

    row: int
    """Position of the first row in the file, from 0."""
    table: pa.Table


class Group(NamedTuple):
    """A row group of a Parquet file."""

    place: int
    row: int
    rows: int
    key: str | None
    """The key of all its rows; None if they have several or the statistics do not show it."""


def zones(metadata: pq.FileMetaData, column: str) -> list[tuple[Any, Any] | None]:
    """Return the minimum and maximum of a column in each row group.

    An entry is None if the group has no statistics, has nulls, or has values of another type than an archive's.
    """
    names = metadata.schema.names
    if column not in names:
        return [None] * metadata.num_row_groups
    place = names.index(column)
    found: list[tuple[Any, Any] | None] = []
    for group in range(metadata.num_row_groups):
        stats = metadata.row_group(group).column(place).statistics
        is_complete = stats is not None and stats.has_min_max and stats.has_null_count and not stats.null_count
        try:
            found.append((stats.min, stats.max) if is_complete and isinstance(stats.min, _TYPES[column]) else None)
        except UnicodeDecodeError:
            found.append(None)
    return found


def groups(metadata: pq.FileMetaData, row_filter: RowFilter) -> list[Group]:
    """Return the row groups that may contain wanted rows, in file order."""
    counts = [metadata.row_group(i).num_rows for i in range(metadata.num_row_groups)]
    bounds = zip(counts, zones(metadata, "key"), zones(metadata, "observed_at"), strict=True)
    found = []
    after = 0
    for place, (rows, keys, times) in enumerate(bounds):
        row, after = after, after + rows
        if keys and row_filter.keys and not any(keys[0] <= key <= keys[1] for key in row_filter.keys):
            continue
        if times and (times[1] < row_filter.start_ns or times[0] >= row_filter.end_ns):
            continue
        found.append(Group(place, row, rows, str(keys[0]) if keys and keys[0] == keys[1] else None))
    return found


def footer(opened: Opened, size: int) -> pq.FileMetaData:
    """Read a file's footer. Only the end of the file is fetched."""
    start = max(0, size - FOOTER_BYTES)
    opened.fetch([(start, size)])
    with opened.path.open("rb", buffering=0) as file:
        file.seek(start)
        tail = file.read()
        length = int.from_bytes(tail[-_TAIL_BYTES:-4], "little") + _TAIL_BYTES
        if len(tail) < length <= size:
            opened.fetch([(size - length, size)])
            file.seek(size - length)
            tail = file.read()
    return pq.read_metadata(pa.BufferReader(tail))


def spans(metadata: pq.FileMetaData, names: Sequence[str], row_filter: RowFilter) -> list[list[tuple[int, int]]]:
    """Return the byte ranges of the columns `names` in each row group that may contain wanted rows."""
    found = []
    for group in groups(metadata, row_filter):
        row_group = metadata.row_group(group.place)
        columns = [row_group.column(place) for place in range(row_group.num_columns)]
        found.append([_range(column) for column in columns if column.path_in_schema in names])
    return found


def _range(column: pq.ColumnChunkMetaData) -> tuple[int, int]:
    start = column.data_page_offset
    if column.has_dictionary_page and column.dictionary_page_offset:
        start = min(start, column.dictionary_page_offset)
    return start, start + column.total_compressed_size


def read(
    source: pq.ParquetFile, names: Sequence[str], row_filter: RowFilter, rows: int, opened: Opened | None = None
) -> Iterator[Part]:
    """Yield the columns `names` of the row groups that may contain wanted rows, at most `rows` rows at a time.

    If `opened` is given, the bytes of each step are fetched when it begins, and those of the next step in the
    background.
    """
    found = groups(source.metadata, row_filter)
    runs = list(_runs(found))
    if opened is not None:
        sizes = dict(zip(found, spans(source.metadata, names, row_filter), strict=True))
        runs = [part for run in runs for part in _parted(run, sizes)]
        fetched = [[piece for group in run for piece in sizes[group]] for run in runs]
        fetched.append([])
        for run, (now, after) in zip(runs, pairwise(fetched), strict=True):
            opened.prefetch(after)
            opened.fetch(now)
            yield from _run(source, run, names, rows)
        return
    for run in runs:
        yield from _run(source, run, names, rows)


def _parted(run: Sequence[Group], sizes: dict[Group, list[tuple[int, int]]]) -> Iterator[list[Group]]:
    """Split a run of row groups into parts of about SPAN_BYTES to fetch."""
    part: list[Group] = []
    size = 0
    for group in run:
        part.append(group)
        size += sum(hi - lo for lo, hi in sizes[group])
        if size >= SPAN_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part


def _run(source: pq.ParquetFile, run: Sequence[Group], names: Sequence[str], rows: int) -> Iterator[Part]:
    key, row = run[0].key, run[0].row
    columns = [name for name in names if key is None or name != "key"]
    for table in _tables(source, run, columns, rows):
        yield Part(row, table if key is None else _named(table, key, rows))
        row += table.num_rows


def _tables(source: pq.ParquetFile, run: Sequence[Group], columns: Sequence[str], rows: int) -> Iterator[pa.Table]:
    places = [group.place for group in run]
    if sum(group.rows for group in run) <= rows:
        yield source.read_row_groups(places, columns=columns, use_threads=False)
        return
    for batch in source.iter_batches(rows, row_groups=places, columns=columns, use_threads=False):
        yield pa.Table.from_batches([batch])


def _runs(found: Sequence[Group]) -> Iterator[list[Group]]:
    """Join adjacent row groups that have the same key."""
    run: list[Group] = []
    for group in found:
        if run and (group.place != run[-1].place + 1 or group.key != run[-1].key):
            yield run
            run = []
        run.append(group)
    if run:
        yield run


def _named(table: pa.Table, key: str, rows: int) -> pa.Table:
    return table.add_column(0, "key", _repeated(key, rows)[: table.num_rows])


@lru_cache
def _repeated(key: str, rows: int) -> pa.DictionaryArray:
    """Return a column that repeats one key, to be cut to length. Building it is faster than reading it."""
    return pa.DictionaryArray.from_arrays(np.zeros(rows, np.int32), [key])
