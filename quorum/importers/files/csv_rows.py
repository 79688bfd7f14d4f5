"""Reads the rows of a CSV file as text, and accounts for each of its lines in the report."""

import re

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as pa_csv

from quorum.archive.column_checks import Ints
from quorum.archive.import_report import PLACEHOLDER, ImportReport
from quorum.connectors.external_data import printable
from quorum.display.csv_writer import FORMULA_START
from quorum.files.size_limits import MAX_LINE_BYTES
from quorum.importers.files.column_names import CONTENT, SYNONYMS, plain
from quorum.importers.files.csv_layout import TOTAL, Layout
from quorum.importers.files.csv_quotes import Mended, mended
from quorum.schemas.errors import ArchiveError

PLACEHOLDERS = r"(?i)^\W*((null|none|nil|na[nt]|n/?a|undefined)\b\W*)+$"
REMARKS = b"remarks"
"""Key of a table's metadata, with the lines above and below its rows."""
STRAY_QUOTE = "a quotation mark is not closed"
MAX_TITLES = 100
_NOTHING = re.compile(r'[\s,;|"\x00\x1a]*')
"""A line without a value. DOS ends a file with the last of these characters."""


def read_rows(data: bytes, layout: Layout, report: ImportReport) -> tuple[pa.Table, Ints]:
    """Return a file's rows, and the number of the line at which each begins. Raises ArchiveError if no row fits."""
    head = data[: layout.offset].splitlines()
    body = data[layout.offset :]
    if b'"' in body or body.startswith((b"\n", b"\r")) or any(pair in body for pair in (b"\n\n", b"\n\r", b"\r\r")):
        found = mended(body, layout.separator, len(layout.names))
        lengths = np.fromiter(map(len, found.lines), np.int64)
        indices = np.flatnonzero(lengths)
        _check_lengths(lengths, len(head), report)
        table, skipped = _parsed(b"\n".join(found.lines) + b"\n", layout)
    else:
        found = Mended([], 0, {})
        if len(body) > MAX_LINE_BYTES:
            ends = np.flatnonzero(np.frombuffer(body, np.uint8) == ord("\n" if b"\n" in body else "\r"))
            _check_lengths(np.diff(ends, prepend=-1, append=len(body)) - 1, len(head), report)
        table, skipped = _parsed(body, layout)
        indices = np.arange(len(table) + len(skipped))

    # Rows of the right width, without those that have only separators.
    numbers = indices + len(head) + 1
    kept = np.delete(numbers, np.array([row.number - 1 for row in skipped], np.int64))
    if b" " in body or b"'" in body:
        table = pa.table([_as_typed(column, report) for column in table.columns], table.column_names)
    if all(column.null_count for column in table.columns):
        has_value = np.logical_or.reduce([column.is_valid().to_numpy() for column in table.columns])
        table = table.filter(has_value)
        kept = kept[has_value]

    # Rows of another width.
    unfit = {int(numbers[row.number - 1]): row for row in skipped if not _NOTHING.fullmatch(row.text)}
    footer_lines = [number for number, row in unfit.items() if len(kept) and number > kept[-1] and _is_footer(row)]
    footer = [unfit.pop(number).text for number in footer_lines]
    if footer:
        report.notes.append(f"the lines below the table are no data: {printable(footer[0])}")
    _refuse_second_table(table, kept, list(unfit), layout)
    stray = {index + len(head) + 1: line.decode() for index, line in found.stray.items()}
    _drop(unfit, stray, table, report)
    if quoted := [number for number in stray if number not in unfit]:
        example = f"{report.place_of(quoted[0])}: {printable(stray[quoted[0]])}"
        report.notes.append(f"{len(quoted):,} rows have a stray quotation mark, which is taken as text ({example})")

    above = [line.decode() for line in head if not _NOTHING.fullmatch(line.decode())]
    if len(above) > layout.header_lines:
        report.notes.append(f"the lines above the table are no data: {printable(above[0])}")
    counts = {
        "rows": len(kept) + len(unfit),
        "header": min(layout.header_lines, len(above)),
        "titles or footers": max(len(above) - layout.header_lines, 0) + len(footer),
        "within quoted texts": found.continued,
    }
    counts["empty"] = len(head) + (len(found.lines) or len(indices)) - sum(counts.values())
    report.lines = {what: int(count) for what, count in counts.items() if count}
    remarks = [*above[: len(above) - counts["header"]], *footer]
    return table.replace_schema_metadata({REMARKS: "\n".join(remarks)}), kept


def _check_lengths(lengths: Ints, lines_before: int, report: ImportReport) -> None:
    """Raise ArchiveError if a row is too long. `lengths` has the bytes of the row that begins in each line."""
    if len(too_long := np.flatnonzero(lengths > MAX_LINE_BYTES)):
        raise ArchiveError(
            f"{report.place_of(lines_before + int(too_long[0]) + 1)} has more than the {MAX_LINE_BYTES:,} bytes that a"
            " row may have; check its line breaks and quotes"
        )


def _parsed(body: bytes, layout: Layout) -> tuple[pa.Table, list[pa_csv.InvalidRow]]:
    """Return the rows that have a cell for each column, and the other rows."""
    names = layout.names
    skipped: list[pa_csv.InvalidRow] = []

    def skip(row: pa_csv.InvalidRow) -> str:
        skipped.append(row)
        return "skip"

    table = pa_csv.read_csv(
        pa.py_buffer(body or b"\n"),
        read_options=pa_csv.ReadOptions(column_names=names, use_threads=False, block_size=MAX_LINE_BYTES + 2),
        parse_options=pa_csv.ParseOptions(
            delimiter=layout.separator, newlines_in_values=b'"' in body, invalid_row_handler=skip
        ),
        convert_options=pa_csv.ConvertOptions(
            column_types=dict.fromkeys(names, pa.string()), null_values=[""], strings_can_be_null=True
        ),
    )
    short = {row.text.encode() for row in skipped if row.actual_columns == len(names) - 1}
    if len(short) > 1 and plain(names[-1]) in SYNONYMS["bars"]["volume"]:  # Stooq ends a row early if it has no volume
        separator = layout.separator.encode()
        padded = re.sub(rb"(?m)^[^\r\n]+(?=[\r\n])", lambda line: line[0] + separator * (line[0] in short), body)
        if padded != body:
            return _parsed(padded, layout)
    return table, skipped


def _as_typed(column: pa.ChunkedArray, report: ImportReport) -> pa.ChunkedArray:
    """Remove the spaces around each cell, and the apostrophe that keeps a spreadsheet from running it as a formula."""
    if (pc.min(column).as_py() or "0") >= "0" and not pc.any(pc.ends_with(column, " ")).as_py():  # faster than trimming
        return column
    column = pc.utf8_trim(column, " ")
    if pc.min(pc.binary_length(column)).as_py() == 0:
        column = pc.if_else(pc.equal(column, ""), None, column)
    if pc.any(pc.starts_with(column, "'")).as_py():
        is_escaped = pc.match_substring_regex(column, f"^'{FORMULA_START}")
        if count := pc.sum(is_escaped).as_py():
            report.notes.append(f"{count:,} cells lose the apostrophe that marks them as no formula")
            return pc.if_else(is_escaped, pc.utf8_slice_codeunits(column, 1), column)
    return column


def _refuse_second_table(table: pa.Table, kept: Ints, unfit: list[int], layout: Layout) -> None:
    """Raise ArchiveError if a title and the header come again, as Kenneth French's years do below his months.

    Files that were joined repeat only the header.
    """
    for place in np.unique(kept.searchsorted(unfit[-MAX_TITLES:])).tolist():
        last_cell = table.columns[-1][place].as_py() if place < len(table) else None
        if last_cell == layout.names[-1] and plain(last_cell) not in CONTENT:
            raise ArchiveError(f"a second table begins at line {kept[place]}; save each table as a file of its own")


def _is_footer(row: pa_csv.InvalidRow) -> bool:
    """Return whether a last line of another width is a remark, such as Barchart's, or a sum, and no row cut short."""
    label = re.split(r"[,;\t|]", row.text)[0].strip('" ')
    is_remark = row.actual_columns == 1 or (len(label.split()) > 1 and not re.search(r"\d", label))
    return (is_remark and not re.match(r"\W*\d", row.text)) or bool(re.match(TOTAL, label))


def _drop(unfit: dict[int, pa_csv.InvalidRow], stray: dict[int, str], table: pa.Table, report: ImportReport) -> None:
    """Count the rows with another number of fields than the header. Raises ArchiveError if there are no others."""
    for number, row in unfit.items():
        if re.match(PLACEHOLDERS, row.text):
            report.drop(PLACEHOLDER, 1, report.place_of(number))
        elif number in stray:
            report.drop(STRAY_QUOTE, 1, f"{report.place_of(number)}: {stray[number]}")
        elif table.num_rows:
            report.drop(
                f"expected {table.num_columns} fields, as in the header", 1, f"{report.place_of(number)}: {row.text}"
            )
        else:
            raise ArchiveError(
                f"the header has {table.num_columns} fields, but line {number} has {row.actual_columns}"
                f" ({printable(row.text)}), and no other row fits; give the header one name for each field",
                code="no_row_fits",
                problem=f"expected {table.num_columns} fields, as in the header",
            )
