"""Refuses a workbook with a stray cell far from its table, before it is loaded.

The library that reads a sheet takes 32 bytes for each cell of the rectangle around the filled ones, empty or not.
"""

import io
import re
import zipfile
from collections.abc import Iterator

from quorum.schemas.errors import ArchiveError

ALWAYS_READ_CELLS = 5_000_000
"""A larger rectangle is read if it has fewer cells than its XML has bytes, so if about a twentieth is filled."""
_EXCEL_SHEET = re.compile(r"xl/worksheets/[^/]+\.xml")
_EXCEL_CELL = re.compile(rb' r="([A-Z]{1,3})(\d{1,9})"[^>]*+(?<!/)>(?!</)')
_ANY_ADDRESS = re.compile(rb' r="[A-Z]*(\d{1,9})"')
_BEYOND_Z = re.compile(rb' r="[A-Z][A-Z]')
_OPEN_DOCUMENT_TAG = re.compile(rb"<table:(?:covered-)?table(-row|-cell|)([ /][^>]*)?>")
_REPEATS = re.compile(rb'-repeated="(\d{1,9})"')


def refuse_far_cells(workbook: bytes) -> None:
    """Raise ArchiveError if a sheet of an .xlsx or .ods file spans far more cells than it has filled."""
    if not zipfile.is_zipfile(io.BytesIO(workbook)):
        return
    with zipfile.ZipFile(io.BytesIO(workbook)) as archive:
        for name in archive.namelist():
            if name != "content.xml" and not _EXCEL_SHEET.fullmatch(name):
                continue
            xml = archive.read(name)
            if name != "content.xml" and _is_surely_small(xml):
                continue
            for rows, columns in _open_document_extents(xml) if name == "content.xml" else [_excel_extent(xml)]:
                if rows * columns > max(ALWAYS_READ_CELLS, len(xml)):
                    raise ArchiveError(
                        f"a sheet is nearly empty, but reaches to row {rows:,} and column {columns:,}; delete the cells"
                        " far below or beside its table",
                        code="far_cells",
                        rows=rows,
                        columns=columns,
                    )


def _is_surely_small(xml: bytes) -> bool:
    """Return whether a sheet ends at column Z and within few rows, which is far faster to find than its extent."""
    last = _ANY_ADDRESS.match(xml, max(xml.rfind(b' r="'), 0))  # cells are written row by row
    return last is not None and 26 * int(last[1]) <= max(ALWAYS_READ_CELLS, len(xml)) and not _BEYOND_Z.search(xml)


def _excel_extent(xml: bytes) -> tuple[int, int]:
    """Return the last row and the last column that have a value. A cell that only has a format is not loaded."""
    rows = set[bytes]()
    columns = set[bytes]()
    for cell in _EXCEL_CELL.finditer(xml):
        columns.add(cell[1])
        rows.add(cell[2])
    return max(map(int, rows), default=0), max(map(_column_number, columns), default=0)


def _column_number(letters: bytes) -> int:
    return sum((letter - ord("A") + 1) * 26**power for power, letter in enumerate(reversed(letters)))


def _open_document_extents(xml: bytes) -> Iterator[tuple[int, int]]:
    """Yield the last row and column with a value of each sheet. This format counts repeats, and has no addresses."""
    row = column = last_row = last_column = 0
    for tag in _OPEN_DOCUMENT_TAG.finditer(xml):
        element, attributes = tag.groups(b"")
        count = int(repeats[1]) if (repeats := _REPEATS.search(attributes)) else 1
        if element == b"-cell":
            column += count
            if b"value-type" in attributes:
                last_row = row
                last_column = max(last_column, column)
        elif element == b"-row":
            row += count
            column = 0
        else:
            yield last_row, last_column
            row = last_row = last_column = 0
    yield last_row, last_column
