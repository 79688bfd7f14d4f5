"""Reads the row groups of Parquet files that may contain wanted rows, according to their statistics.

The minimum and maximum of `observed_at` and `key` are a group's zone map. A group outside the requested time span, or
without any of the instruments, is never decoded. A file without statistics is read whole.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby, pairwise
from operator import itemgetter
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive.reader.rows import constant
from quorum.connectors.store.cache import CachedFile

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


class RowRange(NamedTuple):
    """Consecutive rows of a file."""

    row: int
    """Position of the first row in the file, from 0."""
    table: pa.Table


class RowGroup(NamedTuple):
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


def groups(metadata: pq.FileMetaData, row_filter: RowFilter) -> list[RowGroup]:
    """Return the row groups that may contain wanted rows, in file order."""
    counts = [metadata.row_group(i).num_rows for i in range(metadata.num_row_groups)]
    bounds = zip(counts, zones(metadata, "key"), zones(metadata, "observed_at"), strict=True)
    found = []
    after = 0
    for place, (rows, keys, times) in enumerate(bounds):
        row = after
        after = after + rows
        wanted = row_filter.keys
        if keys and wanted and keys[0] not in wanted and not any(keys[0] <= key <= keys[1] for key in wanted):
            continue
        if times and (times[1] < row_filter.start_ns or times[0] >= row_filter.end_ns):
            continue
        found.append(RowGroup(place, row, rows, str(keys[0]) if keys and keys[0] == keys[1] else None))
    return found


def footer(opened: CachedFile, size: int) -> pq.FileMetaData:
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
    return [group_spans(metadata, group.place, names) for group in groups(metadata, row_filter)]


def group_spans(metadata: pq.FileMetaData, group: int, names: Sequence[str]) -> list[tuple[int, int]]:
    """Return the byte ranges of the columns `names` in one row group."""
    row_group = metadata.row_group(group)
    columns = [row_group.column(place) for place in range(row_group.num_columns)]
    return [_range(column) for column in columns if column.path_in_schema.partition(".")[0] in names]


def _range(column: pq.ColumnChunkMetaData) -> tuple[int, int]:
    start = column.data_page_offset
    if column.has_dictionary_page and column.dictionary_page_offset:
        start = min(start, column.dictionary_page_offset)
    return start, start + column.total_compressed_size


def read(
    source: pq.ParquetFile, names: Sequence[str], row_filter: RowFilter, rows: int, opened: CachedFile | None = None
) -> Iterator[RowRange]:
    """Yield the columns `names` of the row groups that may contain wanted rows, at most `rows` rows at a time.

    If `opened` is given, the bytes of each step are fetched when it begins, and those of the next step in the
    background.
    """
    found = groups(source.metadata, row_filter)
    ranges = dict(zip(found, spans(source.metadata, names, row_filter), strict=True)) if opened else {}
    runs = (run for _, run in groupby(enumerate(found), lambda each: (each[1].place - each[0], each[1].key)))
    steps = [  # adjacent groups with the same key
        step
        for run in runs
        for step in in_batches(map(itemgetter(1), run), lambda x: sum(b - a for a, b in ranges.get(x, ())), SPAN_BYTES)
    ]
    for step, after in pairwise([*steps, []]):
        if opened:
            opened.prefetch([piece for group in after for piece in ranges[group]])
            opened.fetch([piece for group in step for piece in ranges[group]])
        key = step[0].key
        row = step[0].row
        places = [group.place for group in step]
        options = {"columns": [name for name in names if key is None or name != "key"], "use_threads": False}
        if sum(group.rows for group in step) <= rows:
            tables: Iterable[pa.Table] = [source.read_row_groups(places, **options)]
        else:
            tables = as_tables(source.iter_batches(rows, row_groups=places, **options))
        for table in tables:
            yield RowRange(row, table if key is None else table.add_column(0, "key", _repeated(key, table.num_rows)))
            row += table.num_rows


def as_tables(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.Table]:
    """Return each batch as a table. `pa.table` would make its buffers read-only, and so cost a copy later."""
    return (pa.Table.from_batches([batch]) for batch in batches)


def in_batches[T](items: Iterable[T], size_of: Callable[[T], int], size: int) -> Iterator[list[T]]:
    """Split items into lists, each of which ends with the item that brings it to `size`."""
    batch = []
    filled = 0
    for item in items:
        batch.append(item)
        filled += size_of(item)
        if filled >= size:
            yield batch
            batch = []
            filled = 0
    if batch:
        yield batch


def _repeated(key: str, rows: int) -> pa.DictionaryArray:
    """Return a column that repeats one key. Building it is faster than reading it."""
    return pa.DictionaryArray.from_arrays(constant(0, rows).view("int32")[:rows], [key], safe=False)
