"""Reads a file as tables with their original columns, plus each row's position in the file.

Compression, file type, encoding, separator and header are told from the content. Rows that cannot be parsed (wrong
number of fields, invalid JSON) are counted in the report, never silently skipped.
"""

import bz2
import gzip
import io
import lzma
import re
import zipfile
import zlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from quorum.archive.import_report import PLACEHOLDER, ImportReport
from quorum.archive.parquet import read_parquet
from quorum.connectors.external_data import try_decode
from quorum.connectors.extras import missing_package
from quorum.files.size_limits import check_unpacked, lines, unzipped
from quorum.importers.files.column_names import SYNONYMS, ZONES, plain
from quorum.importers.files.csv_layout import SAMPLE_BYTES, Layout, layout_of
from quorum.importers.files.csv_rows import PLACEHOLDERS, REMARKS, read_rows
from quorum.importers.files.encodings import as_utf8
from quorum.importers.files.text_layouts import json_texts, names_texts
from quorum.importers.files.workbooks import LINE_BREAK, Sheet, is_workbook, sheets
from quorum.schemas.errors import ArchiveError

ROW = "#row"
"""Column with a row's position in its file, counted from 1. In CSV it is the number of the row's first line."""
UNREADABLE = (OSError, EOFError, zlib.error, lzma.LZMAError, zipfile.BadZipFile, UnicodeError)
"""Errors of reading a file that is missing, truncated or damaged."""
NO_ROWS = pa.table({ROW: pa.array([], pa.int64())})
"""Table of an empty file."""
Progress = Callable[[int], None]
"""Called with the number of bytes read since the last call."""
MAX_JSON_DEPTH = 32
_TOO_DEEP = f"is nested deeper than {MAX_JSON_DEPTH} levels; flatten its rows"
_BLOCK_BYTES = 1 << 22
_ZIP = re.compile(rb"PK(?![A-Z,;\t|])")
"""Start of a zip, and not of a CSV file whose first symbol is PKG."""
_PACKED: dict[bytes, Callable[[io.BytesIO], Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ": lzma.open,
    b"\x28\xb5\x2f\xfd": lambda file: pa.CompressedInputStream(file, "zstd"),
}


def members(path: Path, data: bytes) -> Iterator[tuple[str, bytes | Sheet]]:
    """Yield the name and the unpacked content of a file, of each file in a zip, or of each sheet of a workbook.

    Raises ArchiveError.
    """
    if path.suffix == ".gz" and not data.startswith(b"\x1f\x8b"):
        raise OSError("it is not gzipped")
    is_zip = _ZIP.match(data) and not _is_workbook(data, path)
    for name, content in _zipped(data, path) if is_zip else [(path.name, _unpacked(data, path))]:
        if _is_workbook(content, path):
            yield from sheets(content, name, path)
        else:
            yield name, content


def _is_workbook(data: bytes, path: Path) -> bool:
    """Return whether a file is a workbook. Raises ArchiveError if it is a zip that unpacks to too much."""
    if not _ZIP.match(data):
        return is_workbook(data)
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        check_unpacked(path, sum(member.file_size for member in archive.infolist()), len(data))
        return is_workbook(data, archive.namelist())


def _zipped(data: bytes, path: Path) -> Iterator[tuple[str, bytes]]:
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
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


def read_table(data: bytes | Sheet, path: Path, report: ImportReport, encoding: str = "") -> pa.Table:
    """Read a file's content, and state its type in the report. Columns without names are called 1, 2, 3 and so on.

    Raises ArchiveError, ArrowException and `UNREADABLE`.
    """
    if isinstance(data, Sheet):
        return _sheet(data, report)
    if data.startswith(b"PAR1") or path.suffix == ".parquet":
        report.format = "Parquet"
        return decoded(_parquet(data, path))
    if data.startswith(b"ARROW1"):
        report.format = "Feather"
        return decoded(_feather(data, path))
    if data.startswith(b"DBN") and not data[3:4].isalpha():
        report.format = "DBN"
        return with_positions(_csv(_from_dbn(data), report.sibling("")).drop_columns(ROW))
    data = as_utf8(data, encoding, report)
    if is_json(data, path):
        report.format = "JSON"
        return _json(data, path, report)
    report.format = "CSV"
    return _csv(data, report)


def is_json(data: bytes, path: Path) -> bool:
    """Return whether a text file with this start is JSON or JSON lines, and not CSV."""
    return bool(re.match(rb"\s*(\{|\[\s*[\[\]{\d\"])", data)) or path.suffix in (".jsonl", ".ndjson")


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


def decoded(table: pa.Table) -> pa.Table:
    """Return a table of typed columns with plain texts, distinct names, and the column `ROW`."""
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
        raise missing_package(ArchiveError, "databento_dbn") from None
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


def _csv(data: bytes, report: ImportReport) -> pa.Table:
    return NO_ROWS if not data or data.isspace() else csv_table(data, layout_of(data), report)


def csv_table(data: bytes, layout: Layout, report: ImportReport) -> pa.Table:
    """Read every column as text. The mapping decides later which are numbers and times."""
    report.separator = layout.separator
    table, lines_ = read_rows(data, layout._replace(names=_distinct(layout.names)), report)
    return table.append_column(ROW, pa.array(lines_))


def _sheet(sheet: Sheet, report: ImportReport) -> pa.Table:
    report.format = "workbook"
    report.notes += sheet.notes
    table = _csv(sheet.text, report)
    report.separator = ""
    texts = [pc.replace_substring(column, LINE_BREAK, "\n") for column in table.columns[:-1]]
    return pa.table([*texts, table[ROW]], schema=table.schema)


def without_placeholders(table: pa.Table, report: ImportReport) -> pa.Table:
    """Drop and count rows such as `Null,Null,Null`, which scrapers write for a page that they could not read."""
    if {field.type for field in table.schema if field.name != ROW} != {pa.string()}:
        return table
    if all(cell and cell[0].isdigit() for cell in pc.min_max(table[0]).as_py().values()):  # faster than the pattern
        return table
    is_void = table[0].is_valid()
    for column in table.drop_columns(ROW).columns:
        is_void = pc.and_(is_void, pc.match_substring_regex(column, PLACEHOLDERS).fill_null(fill_value=True))
    rows = table[ROW].filter(is_void)
    if len(rows):
        report.drop(PLACEHOLDER, len(rows), report.place_of(rows[0].as_py()))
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
    data = data if b"\n" in data else data.replace(b"\r", b"\n")
    value = _decode(data)
    whole = _rows_in(value)
    if isinstance(value, dict) and names_texts(data[:SAMPLE_BYTES]):
        texts = json_texts(value)
        enough = min(2, len(whole)) if whole else 1
        if len(texts) >= enough:
            whole = texts
    table = _json_rows(data, whole, path, report)
    return table.replace_schema_metadata({REMARKS: "\n".join(_details(value)) if whole and whole != [value] else ""})


def json_lines_table(data: bytes, path: Path, report: ImportReport) -> pa.Table:
    """Read JSON lines, even if there is only one."""
    return _json_rows(data, None, path, report)


def _json_rows(data: bytes, whole: list[Any] | None, path: Path, report: ImportReport) -> pa.Table:
    """Read the rows that were found in the `whole` of a file's `data`, or else its lines."""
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
        raise ArchiveError("is neither JSON lines nor one JSON array", code="no_row_fits", problem=min(report.dropped))
    if data.count(b"{") + data.count(b"[") > len(records) + 1:  # most files are flat
        _check_depth(list(records.values()))
    if names_texts(data[:SAMPLE_BYTES]):  # a row may be a page of texts
        found = [(row, text) for row, record in records.items() for text in json_texts(record) or [record]]
        return record_table([text for _, text in found], [row for row, _ in found])
    return record_table(list(records.values()), list(records))


def _details(value: object, depth: int = 2) -> Iterator[str]:
    """Yield what the object around the rows says about their zone, as lines such as `timezone: UTC`."""
    for name, each in value.items() if isinstance(value, dict) and depth else ():
        if isinstance(each, str) and plain(name) in ZONES:
            yield f"timezone: {each}"
        yield from _details(each, depth - 1)


def remarks_of(table: pa.Table) -> list[str]:
    """Return the lines above and below the rows of a table from `read_table`."""
    return list((table.schema.metadata or {}).get(REMARKS, b"").decode(errors="replace").splitlines())


def _decode(data: bytes) -> object:
    """Return a JSON value, or None. Raises ArchiveError if it is nested too deeply to be decoded."""
    try:
        return msgspec.json.decode(data)
    except RecursionError:
        raise ArchiveError(_TOO_DEEP) from None
    except msgspec.DecodeError, UnicodeDecodeError:
        # Python writes NaN for a missing field, which JSON does not allow.
        return try_decode(re.sub(rb'(?<!\\)": NaN\b', b'": null', data)) if b"NaN" in data else None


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


def _check_depth(values: list[Any]) -> None:
    """Raise ArchiveError if a row is nested too deeply for Arrow, which descends by recursion."""
    for _ in range(MAX_JSON_DEPTH):
        inner = (each.values() if type(each) is dict else each for each in values)
        values = [each for cells in inner for each in cells if type(each) in (dict, list)]
    if values:
        raise ArchiveError(_TOO_DEEP)


def _array(values: list[Any]) -> pa.Array:
    try:
        return pa.array(values)
    except pa.ArrowInvalid, pa.ArrowTypeError, OverflowError:  # mixed types: keep each value as text
        return pa.array([None if value is None else str(value) for value in values])
