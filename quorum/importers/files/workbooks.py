"""Reads the sheets of a workbook of Excel or LibreOffice, with dates and numbers in one plain form."""

import csv
import io
import re
from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from quorum.connectors.external_data import printable
from quorum.files.size_limits import check_unpacked
from quorum.importers.files.file_names import ENDINGS, symbol_in
from quorum.importers.files.sheet_extents import refuse_far_cells
from quorum.schemas.errors import ArchiveError

LINE_BREAK = "\v"
"""What stands for a line break within a cell, so that the lines of the text are the rows of the sheet."""
_OLD_EXCEL = b"\xd0\xcf\x11\xe0"
_DATED_ROW = re.compile(r"(?m)^.*?(\d[-/.年 ]\w{1,9}[-/.月 ]\d|\d{5}|\d, (19|20)\d\d).*")


class Sheet(NamedTuple):
    """A sheet of a workbook."""

    text: bytes
    """Its cells as CSV, in which the header is found as in any other file."""
    notes: list[str]


def is_workbook(data: bytes, names: Sequence[str] = ()) -> bool:
    """Return whether a file is a workbook. `names` are those of its members, if it is a zip."""
    return data.startswith(_OLD_EXCEL) or "[Content_Types].xml" in names or "META-INF/manifest.xml" in names


def sheets(data: bytes, name: str, path: Path) -> Iterator[tuple[str, Sheet]]:
    """Yield each visible sheet with a table, under a name that shows its symbol. Raises ArchiveError and OSError."""
    refuse_far_cells(data)
    texts = dict(_texts(data, path))
    tables = [title for title, text in texts.items() if text and len(_DATED_ROW.findall(text[:100_000])) > 1]
    tables = tables or [title for title, text in texts.items() if text][:1]
    others = [title for title, text in texts.items() if title not in tables and text != ""]
    notes = [f"hidden sheets and those without dated rows are left out: {printable(', '.join(others))}"] * bool(others)
    stem = ENDINGS.sub("", name)
    for title in tables:
        # A sheet called `2024` or `Dividends` is about the file's symbol.
        both = f"{stem} {title}"
        own = both if symbol_in(both) == symbol_in(stem) else title
        yield own if tables[1:] else name, Sheet((texts[title] or "").encode(), notes)


def _texts(data: bytes, path: Path) -> Iterator[tuple[str, str | None]]:
    """Yield the title of each sheet, and its cells as CSV or None if it is hidden."""
    import python_calamine as calamine  # noqa: PLC0415 - few files need it

    size = 0
    title = ""
    try:
        workbook = calamine.CalamineWorkbook.from_filelike(io.BytesIO(data))
        for sheet in workbook.sheets_metadata:
            if sheet.visible != calamine.SheetVisibleEnum.Visible or sheet.typ != calamine.SheetTypeEnum.WorkSheet:
                yield sheet.name, None
                continue
            title = printable(sheet.name)
            cells = workbook.get_sheet_by_name(sheet.name, load_merged_cells=False)
            text = io.StringIO()
            writer = csv.writer(text, lineterminator="\n")
            for row in cells.iter_rows(preserve_errors=True) if cells.height else ():
                written = [each.value if isinstance(each, calamine.CellError) else _written(each) for each in row]
                size += writer.writerow(written)
                check_unpacked(path, size, len(data), f"sheet {title}")
            yield sheet.name, text.getvalue()
    except calamine.PasswordError:
        raise ArchiveError("is a workbook with a password; save it without one") from None
    except calamine.CalamineError as error:
        if limit := re.search(r"Cell limit exceeded \((\d+) cells requested, max (\d+)", str(error)):
            raise ArchiveError(
                f"the sheet {title} spans {int(limit[1]):,} cells, but at most {int(limit[2]):,} are read; delete the"
                " cells far below or beside its table"
            ) from None
        raise OSError(f"it is no intact workbook: {error}") from None


def _written(cell: object) -> str:
    if isinstance(cell, str):
        return re.sub(r"\r\n?|\n", LINE_BREAK, cell)
    if isinstance(cell, float) and cell.is_integer() and abs(cell) < 10**15:  # longer numbers have lost digits
        return str(int(cell))
    if isinstance(cell, timedelta):
        return str(cell).zfill(len("09:30:00"))
    return cell.isoformat() if isinstance(cell, date) and not isinstance(cell, datetime) else str(cell)
