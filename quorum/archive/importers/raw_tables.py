"""Reads a file as tables with their original columns, plus each row's position in the file.

Compression, file type, encoding, separator and header are told from the content. Rows that cannot be parsed (wrong
number of fields, invalid JSON) are counted in the report, never silently skipped.
"""

from __future__ import annotations

import bz2
import csv
import gzip
import io
import lzma
import re
import zipfile
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from operator import methodcaller
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as pa_csv
import pyarrow.parquet as pq

from quorum.archive.importers.column_names import KNOWN, SYNONYMS, plain
from quorum.archive.importers.encodings import as_utf8
from quorum.archive.importers.report import PLACEHOLDER, ImportReport
from quorum.archive.importers.text_layouts import csv_layout, has_stray_quotes, json_texts, names_texts
from quorum.connectors.external_data import printable, try_decode
from quorum.connectors.extras import not_installed
from quorum.connectors.files.parquet import read_parquet
from quorum.connectors.files.size_limits import check_unpacked, lines, unzipped
from quorum.schemas.errors import ArchiveError

ROW = "#row"
"""Column with a row's position in its file, counted from 1 without the header."""
UNREADABLE = (OSError, EOFError, zlib.error, lzma.LZMAError, zipfile.BadZipFile, csv.Error, UnicodeError)
"""Errors of reading a file that is missing, truncated or damaged."""
NO_ROWS = pa.table({ROW: pa.array([], pa.int64())})
"""Table of an empty file."""
Progress = Callable[[int], None]
"""Called with the number of bytes read since the last call."""
SAMPLE_BYTES = 1 << 16
SAMPLE_LINES = 30
_BLOCK_BYTES = 1 << 22
_ROWLESS = b"lines without a row"
_PACKED: dict[bytes, Callable[[io.BytesIO], Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ": lzma.open,
    b"\x28\xb5\x2f\xfd": lambda file: pa.CompressedInputStream(file, "zstd"),
}
_PLACEHOLDERS = r"(?i)^\W*((null|none|nil|na[nt]|n/?a|undefined)\b\W*)+$"
_TIME = re.compile(r"\d:\d\d|\d[-/.年]\w{1,3}[-/.月]\d|^\d{8}")
_QUOTED = re.compile(r'"[^"]*"')
_VALUE = re.compile(r"\W{0,2}\d[\d\W]*([TZKMBe][\d\W]*)*$")


def members(path: Path, data: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the unpacked content of a file, or of each file in a zip. Raises ArchiveError."""
    if path.suffix == ".gz" and not data.startswith(b"\x1f\x8b"):
        raise OSError("it is not gzipped")
    if not data.startswith(b"PK"):
        yield path.name, _unpacked(data, path)
        return
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        check_unpacked(path, sum(member.file_size for member in archive.infolist()), len(data))
        if "[Content_Types].xml" in archive.namelist():
            raise ArchiveError("is a workbook; save its sheet as CSV")
        for name in sorted(archive.namelist()):
            if not re.search(r"/$|(^|/)(\.|__|readme|licen[cs]e)|\.(pdf|html|md)$", name, re.IGNORECASE):
                try:
                    yield name, unzipped(archive, name, path)
                except RuntimeError as error:  # encrypted
                    raise zipfile.BadZipFile(error) from None


def _unpacked(data: bytes, path: Path) -> bytes:
    for magic, opened in _PACKED.items():
        if data.startswith(magic):
            stream = opened(io.BytesIO(data))
            content = io.BytesIO()
            while content.write(stream.read(_BLOCK_BYTES)):
                check_unpacked(path, content.tell(), len(data))
            return content.getvalue()
    return data


def read_table(data: bytes, path: Path, report: ImportReport, encoding: str = "") -> pa.Table:
    """Read a file's content, and state its type in the report. Columns without names are called 1, 2, 3 and so on.

    Raises ArchiveError, ArrowException and `UNREADABLE`.
    """
    if data.startswith(b"PAR1") or path.suffix == ".parquet":
        report.format = "Parquet"
        return _decoded(_parquet(data, path))
    if data.startswith(b"ARROW1"):
        report.format = "Feather"
        return _decoded(_feather(data, path))
    if data.startswith(b"DBN") and not data[3:4].isalpha():
        report.format = "DBN"
        return _csv(_from_dbn(data), report)
    data = as_utf8(data, encoding, report)
    is_json = re.match(rb"\s*(\{|\[\s*[\[\]{\d\"])", data)
    report.format = "JSON" if is_json else "CSV"
    if is_json:
        return _json(data, path, report)
    return _csv(data, report) if data and not data.isspace() else NO_ROWS


def with_positions(table: pa.Table) -> pa.Table:
    """Append the column `ROW`, which numbers a table's rows from 1."""
    return table.append_column(ROW, pa.array(np.arange(1, table.num_rows + 1)))


def _parquet(data: bytes, path: Path) -> pa.Table:
    """Read the flat columns, and lists of symbols. These stay dictionaries until their size is checked."""
    metadata = pq.read_metadata(pa.BufferReader(data))
    fields = metadata.schema.to_arrow_schema()
    table = read_parquet(data, path, [field.name for field in fields if not pa.types.is_nested(field.type)])
    for place, leaf in enumerate(metadata.schema):
        name, *inner = leaf.path.split(".")
        if inner[:-1] == ["list"] and leaf.physical_type == "BYTE_ARRAY" and plain(name) in SYNONYMS["news"]["key"]:
            count = sum(metadata.row_group(n).column(place).num_values for n in range(metadata.num_row_groups))
            check_unpacked(path, 8 * count, len(data))
            lists = read_parquet(data, path, [name], [leaf.path])[name]
            lengths = (pc.max(pc.binary_length(chunk.values.dictionary)).as_py() or 0 for chunk in lists.chunks)
            check_unpacked(path, count * max(lengths, default=0), len(data))
            table = table.append_column(name, lists)
    return table


def _feather(data: bytes, path: Path) -> pa.Table:
    file = pa.ipc.open_file(data)
    batches = []
    size = 0
    for place in range(file.num_record_batches):
        batches.append(file.get_batch(place))
        size = size + batches[-1].nbytes
        check_unpacked(path, size, len(data))
    return pa.Table.from_batches(batches, file.schema)


def _decoded(table: pa.Table) -> pa.Table:
    for place, field in enumerate(table.schema):
        if pa.types.is_dictionary(field.type):
            table = table.set_column(place, field.name, table[place].cast(field.type.value_type))
        elif pa.types.is_string_view(field.type):
            table = table.set_column(place, field.name, table[place].cast(pa.string()))
    return with_positions(table.rename_columns(_distinct(table.column_names)))


def _from_dbn(data: bytes) -> bytes:
    """Convert Databento's binary encoding to its CSV."""
    try:
        import databento_dbn as dbn  # noqa: PLC0415 - an extra
    except ImportError:
        raise ArchiveError(not_installed("databento_dbn")) from None
    text = io.BytesIO()
    try:
        transcoder = dbn.Transcoder(text, dbn.Encoding("csv"), dbn.Compression("none"), map_symbols=True)
        transcoder.write(data)
        transcoder.flush()
    except (dbn.DBNError, ValueError) as error:
        raise OSError(error) from None
    if transcoder.buffer():
        raise EOFError("it ends within a record, so it may be truncated")
    return text.getvalue()


def _known(cells: Sequence[str]) -> int:
    return sum(plain(cell) in KNOWN for cell in cells if not cell[-1:].isdigit() or "_" in cell)


def _is_data(cells: Sequence[str]) -> bool:
    if plain(cells[0]) in ("date", "datetime", "trade_date", "ticker", "日期", "日付"):  # Asia's tickers are numbers
        return False
    return 3 * sum(bool(_VALUE.match(cell.strip())) for cell in cells) > sum(map(bool, cells))


def _layout(sample: list[str]) -> tuple[str, int, list[str]]:
    """Return the separator, the number of lines before the data, and the names of the columns.

    The header is the line with most known names. Lines before it are titles, and those around it may name symbols.
    """
    bare = [_QUOTED.sub("", line) for line in sample if line.strip()]
    counts = {each: sorted(map(methodcaller("count", each), bare))[len(bare) // 2] for each in ";\t|,"}
    separator = next((each for each, count in counts.items() if count > 1), max(counts, key=counts.__getitem__))
    in_header = max(counts, key=bare[0].count)
    if _known(bare[0].split(in_header)) > 1 or not any(counts.values()):  # texts may contain any separator
        fallback = " " if len(bare[-1].split()) > 2 else ","  # noqa: PLR2004
        separator = in_header if in_header in bare[0] else fallback
    if separator == " " and all("  " in line.strip() for line in bare[len(bare) // 2 :]):
        raise ArchiveError("its columns are aligned with spaces, as in a printed table; save it as CSV")
    rows = [[*map(str.strip, next(csv.reader([line], delimiter=separator), []))] for line in sample]
    start = next((n for n, row in enumerate(rows) if len(row) > 1 and _is_data(row)), len(rows))
    width = Counter(map(len, filter(None, rows[start:]))).most_common(1)[0][0] if start < len(rows) else 0
    if not width and rows[0]:  # texts, or a header alone
        return separator, 1, rows[0]
    split = [row if len(row) > 1 else re.split(r"[\s,;]+", "".join(row)) for row in rows[:start]]
    place = max(range(start), key=lambda n: (_known(split[n]), len(split[n]) == width), default=None)
    if place is None or (width and _known(split[place]) < 2 and len(split[place]) != width):  # noqa: PLR2004
        return separator, start, [""] * width
    names = split[place]
    end = place + 1
    for n in range(max(place - 1, 0), min(place + 3, start)):  # pandas writes a line for each level of its columns
        row = rows[n]
        if n != place and len(row) == len(names) and plain(row[0]) in ("ticker", "symbols", "symbol", ""):
            names = ["", *map(" ".join, zip(names[1:], row[1:], strict=True))]
            end = max(end, n + 1)
        elif n == end and len(row) == len(names) and not any(row[1:]):
            names = [row[0], *names[1:]]
            end = n + 1
    if width == len(names) + 1 and all(len(row) != len(names) for row in rows[start:]):
        names = _with_unnamed(names, rows[start])
    return separator, end, names[:width] if width and not any(names[width:]) else names


def _with_unnamed(names: list[str], row: list[str]) -> list[str]:
    """Add the column that a header lacks, if it comes from a separator at the end or from R's row names."""
    if not row[-1]:
        return [*names, ""]
    is_time_in_place = any(
        plain(name) in SYNONYMS["bars"]["ts"] and _TIME.search(cell) and not _TIME.search(following)
        for name, cell, following in zip(names, row, row[1:], strict=False)
    )
    return names if is_time_in_place else ["", *names]


def _csv(data: bytes, report: ImportReport) -> pa.Table:
    """Read every column as text. The mapping decides later which are numbers and times."""
    if layout := csv_layout(data[:SAMPLE_BYTES]):
        separator, offset, names = layout
    else:
        sample = [
            line[0] for line in islice(re.finditer(rb"[^\r\n]*(?:\r\n?|\n)|.+", data[:SAMPLE_BYTES]), SAMPLE_LINES)
        ]
        separator, start, names = _layout([line.decode(errors="replace").rstrip("\r\n") for line in sample])
        offset = sum(map(len, sample[:start]))
    quote = False if layout and has_stray_quotes(data, separator, len(names)) else '"'
    names = _distinct(names)
    body = pa.py_buffer(data)[offset:]
    skipped: list[pa_csv.InvalidRow] = []

    def skip(row: pa_csv.InvalidRow) -> str:
        skipped.append(row)
        return "skip"

    if not body.size:
        return NO_ROWS
    table = pa_csv.read_csv(
        body,
        read_options=pa_csv.ReadOptions(column_names=names, use_threads=False),
        parse_options=pa_csv.ParseOptions(
            delimiter=separator, quote_char=quote, newlines_in_values=b'"' in data, invalid_row_handler=skip
        ),
        convert_options=pa_csv.ConvertOptions(
            column_types=dict.fromkeys(names, pa.string()), null_values=[""], strings_can_be_null=True
        ),
    )
    short = {row.text.encode() for row in skipped if row.actual_columns == len(names) - 1}
    if len(short) > 1 and plain(names[-1]) in SYNONYMS["bars"]["volume"]:  # Stooq ends a row early if it has no volume
        padded = re.sub(
            rb"(?m)^[^\r\n]+(?=[\r\n])", lambda line: line[0] + separator.encode() * (line[0] in short), data
        )
        if padded != data:
            return _csv(padded, report)
    _report_skipped(skipped, table, report)
    count = table.num_rows + len(skipped)
    places = np.delete(np.arange(1, count + 1), np.array([row.number - 1 for row in skipped], np.int64))
    table = table.append_column(ROW, pa.array(places))
    return table.replace_schema_metadata({_ROWLESS: _rowless_lines(data, offset).tobytes()})


def _rowless_lines(data: bytes, offset: int) -> np.ndarray:
    """Return the numbers of the lines that are no rows: those of the header, which ends at `offset`, and empty ones."""
    header = len(data[:offset].splitlines())
    has_empty_lines = any(pair in data for pair in (b"\n\n", b"\n\r", b"\r\r"))
    lines_ = data.splitlines() if has_empty_lines else [b""] * header
    return np.array([n for n, line in enumerate(lines_, 1) if n <= header or not line], np.int64)


def rowless_lines(table: pa.Table, report: ImportReport) -> np.ndarray | None:
    """Return the numbers of the lines that are no rows, if `read_table` has read this table from a CSV file."""
    if not report.format.startswith("CSV"):
        return None
    return np.frombuffer((table.schema.metadata or {}).get(_ROWLESS, b""), np.int64)


def _report_skipped(skipped: list[pa_csv.InvalidRow], table: pa.Table, report: ImportReport) -> None:
    """Count the rows with another number of fields than the header. Raises ArchiveError if there are no others."""
    for row in skipped:
        if row.number == len(table) + len(skipped) and row.actual_columns == 1 and not re.match(r"\W*\d", row.text):
            report.notes.append(f"the last line is no data: {printable(row.text)}")
        elif re.match(_PLACEHOLDERS, row.text):
            report.drop(PLACEHOLDER, 1, f"row {row.number}")
        elif table.num_rows:
            report.drop(f"expected {table.num_columns} fields, as in the header", 1, f"row {row.number}: {row.text}")
        else:
            raise ArchiveError(
                f"the header has {table.num_columns} fields, but row {row.number} has {row.actual_columns}"
                f" ({printable(row.text)}), and no other row fits; give the header one name for each field"
            )


def without_placeholders(table: pa.Table, report: ImportReport) -> pa.Table:
    """Drop and count rows such as `Null,Null,Null`, which scrapers write for a page that they could not read."""
    if {field.type for field in table.schema if field.name != ROW} != {pa.string()}:
        return table
    if all(cell and cell[0].isdigit() for cell in pc.min_max(table[0]).as_py().values()):  # faster than the pattern
        return table
    is_void = table[0].is_valid()
    for column in table.drop_columns(ROW).columns:
        is_void = pc.and_(is_void, pc.match_substring_regex(column, _PLACEHOLDERS).fill_null(fill_value=True))
    rows = table[ROW].filter(is_void)
    if len(rows):
        report.drop(PLACEHOLDER, len(rows), f"row {rows[0]}")
    return table.filter(pc.invert(is_void))


def _distinct(names: Sequence[str]) -> list[str]:
    """Call a column without a name by its position, and add the position to a name that is taken."""
    found = {ROW: None}
    for place, name in enumerate(names, 1):
        own = name or str(place)
        while own in found:
            own += f"#{place}"
        found[own] = None
    return list(found)[1:]


def _json(data: bytes, path: Path, report: ImportReport) -> pa.Table:
    """Read JSON lines, or the rows in one JSON value."""
    value = _decode(data)
    has_texts = names_texts(data[:SAMPLE_BYTES])
    whole = _rows_in(value)
    if has_texts and isinstance(value, dict):
        texts = json_texts(value)
        enough = min(2, len(whole)) if whole else 1
        if len(texts) >= enough:
            whole = texts
    records: dict[int, dict[str, Any]] = {}
    for row, each in enumerate(lines(io.BytesIO(data), path) if whole is None else whole, 1):
        record = _decode(each) if whole is None else each
        if isinstance(record, dict | list):
            records[row] = record if isinstance(record, dict) else {str(n): cell for n, cell in enumerate(record, 1)}
        elif record is not None:
            report.drop("not a JSON object", 1, f"row {row}: {record}")
        elif each and each.strip():
            report.drop("not valid JSON", 1, f"row {row}: {each.decode('utf-8', 'replace')}")
    if not records and report.dropped:
        raise ArchiveError("is neither JSON lines nor one JSON array")
    if has_texts:  # a row may be a page of texts
        found = [(row, text) for row, record in records.items() for text in json_texts(record) or [record]]
        return record_table([text for _, text in found], [row for row, _ in found])
    return record_table(list(records.values()), list(records))


def _decode(data: bytes) -> object:
    """Return a JSON value, or None. Python writes NaN for a missing field, which JSON does not allow."""
    value = try_decode(data)
    return try_decode(re.sub(rb'(?<!\\)": NaN\b', b'": null', data)) if value is None and b"NaN" in data else value


def _rows_in(value: object, depth: int = 3) -> list[Any] | None:
    """Return the rows of a JSON array, or the longest array of rows in an answer such as `{"results": [...]}`."""
    if isinstance(value, list):
        return value if all(isinstance(each, dict | list) for each in value[:1]) else None
    if not isinstance(value, dict) or not depth or {"text", "full_text", "title", "headline"} & value.keys():
        return None
    return max(filter(None, (_rows_in(each, depth - 1) for each in value.values())), key=len, default=None)


def record_table(records: Sequence[dict[str, Any]], rows: Sequence[int]) -> pa.Table:
    """Build a table from dicts, one per row, with their positions in the file, `rows`, as the column `ROW`."""
    names = list(dict.fromkeys(name for record in records for name in record if name != ROW))
    arrays = [_array([record.get(name) for record in records]) for name in names]
    return pa.table([*arrays, pa.array(rows, pa.int64())], names=[*names, ROW])


def _array(values: list[Any]) -> pa.Array:
    try:
        return pa.array(values)
    except (pa.ArrowInvalid, pa.ArrowTypeError, OverflowError):  # mixed types: keep each value as text
        return pa.array([None if value is None else str(value) for value in values])
