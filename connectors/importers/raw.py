"""Reads CSV, JSON lines and Parquet files as tables with their original columns, plus each row's position in the file.

Rows that cannot be parsed (wrong number of fields, invalid JSON) are counted in the report, never silently skipped.
"""

from __future__ import annotations

import csv
import io
import re
from codecs import BOM_UTF8, getincrementaldecoder
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.csv as pa_csv
import pyarrow.parquet as pq

from quorum.connectors.files.parquet import read_parquet
from quorum.connectors.files.unpacking import MAX_LINE_BYTES, lines, unpacked
from quorum.connectors.importers.report import Report, printable
from quorum.schemas import codec
from quorum.schemas.errors import ArchiveError

ROW = "#row"
"""Column with a row's position in its file, counted from 1 without the header."""
UNREADABLE = (OSError, EOFError)
"""Errors of reading a file that is missing, truncated, damaged or not gzipped."""
NO_ROWS = pa.table({ROW: pa.array([], pa.int64())})
"""Table of an empty file."""
Progress = Callable[[int], None]
"""Called with the number of bytes read since the last call."""
SEPARATORS = ",;\t|"
_MAX_HEADER_BYTES = 1 << 20
_LINE_END = re.compile(r"[\r\n]")
_QUOTED = re.compile(r'"[^"]*"')


def read_raw(path: Path, columns: tuple[str, ...], report: Report, progress: Progress) -> pa.Table:
    """Read a whole file; an empty one has no rows. Raises ArchiveError.

    `columns` names the columns of a CSV without a header, or the elements of JSON arrays.
    """
    form = path.name.lower().removesuffix(".gz").rpartition(".")[2]
    try:
        if form == "parquet":
            return _parquet(path, progress)
        if form in ("csv", "tsv", "txt"):
            return _csv(path, columns, report, progress)
        if form in ("jsonl", "ndjson", "json"):
            return _json(path, columns, report, progress)
    except (*UNREADABLE, pa.ArrowException, csv.Error) as error:
        raise ArchiveError(f"{path}: cannot be read: {printable(str(error))}") from None
    raise ArchiveError(f"{path}: its name is not that of a CSV, JSON lines or Parquet file; convert it to one of these")


@contextmanager
def open_bytes(path: Path, progress: Progress) -> Iterator[BinaryIO]:
    """Open a file, decompressed if it is gzipped, and report how many of its bytes on disk have been read."""
    with _Counting(path, progress) as raw:
        yield unpacked(raw, path, path.stat().st_size) if path.name.lower().endswith(".gz") else raw


class _Counting(io.BufferedReader):
    """A file that reports how much of it has been read."""

    def __init__(self, path: Path, progress: Progress) -> None:
        super().__init__(path.open("rb", buffering=0), 1 << 20)
        self._progress = progress

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        self._progress(len(data))
        return data

    def readline(self, size: int | None = -1, /) -> bytes:
        data = super().readline(size)
        self._progress(len(data))
        return data


def _parquet(path: Path, progress: Progress) -> pa.Table:
    with open_bytes(path, progress) as file:
        data = file.read()
    flat = [field.name for field in pq.read_schema(pa.BufferReader(data)) if not pa.types.is_nested(field.type)]
    table = read_parquet(data, path, flat)
    _require_distinct(path, [*table.column_names, ROW])
    for place, field in enumerate(table.schema):
        if pa.types.is_dictionary(field.type):
            table = table.set_column(place, field.name, table[place].cast(field.type.value_type))
        elif pa.types.is_string_view(field.type):
            table = table.set_column(place, field.name, table[place].cast(pa.string()))
    return with_positions(table)


def with_positions(table: pa.Table) -> pa.Table:
    """Return a table with the column `ROW`."""
    return table.append_column(ROW, pa.array(np.arange(1, table.num_rows + 1)))


def _csv(path: Path, columns: tuple[str, ...], report: Report, progress: Progress) -> pa.Table:
    """Read every column as text. The mapping decides later which are numbers and times."""
    with open_bytes(path, lambda _: None) as file:
        header = file.readline(_MAX_HEADER_BYTES).decode("utf-8-sig", "replace")
        rest = file.read(_MAX_HEADER_BYTES)
    if not (header + rest.decode("utf-8", "replace")).strip():
        return NO_ROWS
    header = _LINE_END.split(header)[0]
    if not header:
        raise ArchiveError(f"{path}: its first line is empty; remove it, or name the columns with --columns")
    separator = max(SEPARATORS, key=_QUOTED.sub("", header).count)
    names = list(columns) or [name.strip() for name in next(csv.reader([header], delimiter=separator))]
    _require_distinct(path, [*names, ROW], "" if columns else ", or use --columns if the first line is no header")
    skipped: list[int] = []

    def skip(row: pa_csv.InvalidRow) -> str:
        number = (row.number or 0) - (0 if columns else 1)
        skipped.append(number)
        reason = f"expected {row.expected_columns} fields, as in the header"
        report.drop(reason, 1, f"row {number}: {row.text}")
        return "skip"

    with open_bytes(path, progress) as file:
        table = pa_csv.read_csv(
            pa.PythonFile(_Utf8(file, path), "r"),
            read_options=pa_csv.ReadOptions(column_names=names, skip_rows=0 if columns else 1, use_threads=False),
            parse_options=pa_csv.ParseOptions(delimiter=separator, newlines_in_values=True, invalid_row_handler=skip),
            convert_options=pa_csv.ConvertOptions(
                column_types=dict.fromkeys(names, pa.string()), null_values=[""], strings_can_be_null=True
            ),
        )
    places = np.delete(np.arange(1, table.num_rows + len(skipped) + 1), np.array(skipped, np.int64) - 1)
    return table.append_column(ROW, pa.array(places))


class _Utf8:
    """A file that raises ArchiveError if it is not UTF-8. Arrow would silently skip such a row."""

    closed = False

    def __init__(self, file: BinaryIO, path: Path) -> None:
        self._file, self._path = file, path
        self._decoder = getincrementaldecoder("utf-8")()

    def read(self, size: int) -> bytes:
        data = self._file.read(size)
        try:
            self._decoder.decode(data, final=not data)
        except UnicodeDecodeError as error:
            raise ArchiveError(f"{self._path}: cannot be read: it is not UTF-8 ({error.reason}); convert it") from None
        return data


def _require_distinct(path: Path, names: list[str], otherwise: str = "") -> None:
    for name, count in Counter(names).items():
        if count > 1:
            raise ArchiveError(f"{path}: has {count} columns named {name!r}; rename all but one{otherwise}")


def _json(path: Path, columns: tuple[str, ...], report: Report, progress: Progress) -> pa.Table:
    records: list[dict[str, Any]] = []
    rows: list[int] = []
    for row, record in _records(path, report, progress):
        named = dict(zip(columns, record, strict=False)) if columns and isinstance(record, list) else record
        if isinstance(named, dict):
            records.append(named)
            rows.append(row)
        else:
            report.drop("not a JSON object", 1, f"row {row}: {record}")
    if not records and report.dropped:
        raise ArchiveError(
            f"{path}: contains no JSON object; if it contains arrays, name their elements with --columns"
        )
    return record_table(records, rows)


def record_table(records: Sequence[dict[str, Any]], rows: Sequence[int]) -> pa.Table:
    """Return the table of records with their positions in the file."""
    names = list(dict.fromkeys(name for record in records for name in record if name != ROW))
    arrays = [_array([record.get(name) for record in records]) for name in names]
    return pa.table([*arrays, pa.array(rows, pa.int64())], names=[*names, ROW])


def _records(path: Path, report: Report, progress: Progress) -> Iterator[tuple[int, Any]]:
    """Yield the values of a file of lines or of a single JSON array."""
    with open_bytes(path, progress) as file:
        first = file.readline(MAX_LINE_BYTES).removeprefix(BOM_UTF8)
        if first.lstrip().startswith(b"[") and try_decode(first) is None:  # the array goes on
            try:
                yield from enumerate(msgspec.json.decode(first + file.read(), type=list), 1)
            except codec.UNREADABLE as error:
                raise ArchiveError(
                    f"{path}: is neither JSON lines nor one JSON array: {printable(str(error))}"
                ) from None
            return
        for row, line in enumerate(chain([first], lines(file, path)), 1):
            value = try_decode(line)
            if row == 1 and isinstance(value, list) and all(isinstance(each, dict | list) for each in value):
                yield from enumerate(value, 1)
            elif value is not None:
                yield row, value
            elif line.strip():
                report.drop("not valid JSON", 1, f"row {row}: {line.decode('utf-8', 'replace')}")


def try_decode(data: bytes | msgspec.Raw, shape: Any = Any) -> Any:  # noqa: ANN401 - a value of that shape
    """Decode JSON. Returns None if the data is not valid JSON or has another shape."""
    try:
        return msgspec.json.decode(data, type=shape)
    except codec.UNREADABLE:
        return None


def _array(values: list[Any]) -> pa.Array:
    try:
        return pa.array(values)
    except (pa.ArrowInvalid, pa.ArrowTypeError, OverflowError):  # mixed types: keep each value as text
        return pa.array([None if value is None else str(value) for value in values])
