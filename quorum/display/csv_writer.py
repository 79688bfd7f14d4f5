"""Writes every CSV file of Quorum, as in RFC 4180, and so that a spreadsheet runs no text as a formula.

Such a text gets a leading apostrophe. So does one that already has apostrophes there, so that a reader can restore each
text by removing one. Numbers stay as they are.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import IO

BATCH_ROWS = 256
"""Number of rows that are formatted at once. The module `csv` looks at each character, at several times the cost."""
FORMULA_START = r"'*\s*[=+\-@]"
"""Start of a text that gets an apostrophe. `parts/table.js` and `parts/trades.js` of the web UI have it too."""
_FORMULA = re.compile(FORMULA_START)
_FORMULA_IN_COLUMN = re.compile(rf"\0{FORMULA_START}")


class Number(str):
    """A number that the caller has formatted. Unlike a text, it may begin with a minus sign."""

    __slots__ = ()


def write_rows(file: IO[str], header: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Write a header and rows to a file that was opened with `newline=""`. None is an empty cell."""
    file.write(",".join(_cells(header)) + "\n")
    remaining = iter(rows)
    while batch := list(islice(remaining, BATCH_ROWS)):
        columns = map(_cells, zip(*batch, strict=True))
        lines = (",".join(row) or '""' for row in zip(*columns, strict=True))  # readers skip an empty line
        file.write("\n".join(lines) + "\n")


def _cells(values: Sequence[object]) -> list[str]:
    """Format a column. Most need neither apostrophes nor quotes, which one search of the whole column shows."""
    cells = ["" if value is None else str(value) for value in values]
    whole = "\0" + "\0".join(cells)
    if _FORMULA_IN_COLUMN.search(whole):
        cells = [f"'{cell}" if _is_formula(value) else cell for cell, value in zip(cells, values, strict=True)]
    if _needs_quotes(whole):
        cells = ['"' + cell.replace('"', '""') + '"' if _needs_quotes(cell) else cell for cell in cells]
    return cells


def _is_formula(value: object) -> bool:
    return isinstance(value, str) and not isinstance(value, Number) and bool(_FORMULA.match(value))


def _needs_quotes(text: str) -> bool:
    return "," in text or '"' in text or "\n" in text or "\r" in text
