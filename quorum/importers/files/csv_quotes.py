"""Rewrites the lines of a CSV file whose quotation marks are not as RFC 4180 has them.

A parser takes everything from an open quotation mark to the next one for a single cell, however many rows lie between.
Here a cell spans lines only if it ends properly, its row has the right number of cells, and those lines are no rows
themselves. Any other quotation mark is part of the text, so a damaged line never costs another.
"""

import re
from collections import Counter
from itertools import accumulate, islice
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

_OPENED = rb'"[^"]*+(?:""[^"]*+)*+'
_QUOTED = _OPENED + b'"'
_TIME = re.compile(r"\d:\d\d|\d\W\w{1,9}\W\d|\d{8}|\w,? (19|20)\d\d\b|\d年".encode())
_LONGEST_TIME = 45
SAMPLE_LINES = 10
Time = tuple[int, bytes]
"""The column of a time, and its form, such as `0-0-0`."""


class Mended(NamedTuple):
    """The lines of a file, with each row in one of them."""

    lines: list[bytes]
    """Without line ends. A line that continues a row has been moved into that row, and is empty."""
    continued: int
    """Number of those."""
    stray: dict[int, bytes]
    """The lines with a quotation mark that encloses no cell, as they were, by index."""


def mended(body: bytes, separator: str, width: int, *, is_growing: bool = False) -> Mended:
    """Split the data of a CSV file with `width` columns into lines that a strict parser reads correctly.

    If the file `is_growing`, the lines end before a last row whose quoted cell may yet be closed.
    """
    lines = body.splitlines()
    dialect = _Dialect(separator, width)
    irregular = dialect.irregular(lines) if b'"' in body else []
    starts = [0, *accumulate(map(len, body.splitlines(keepends=True)))] if irregular else []
    regular = (line for line in lines if line and dialect.row.fullmatch(line))
    usual = {time for line in islice(regular, SAMPLE_LINES if irregular else 0) for time in dialect.times(line)}
    stray: dict[int, bytes] = {}
    continued = 0
    for index in irregular:
        if not (line := lines[index]):  # it has continued a row
            continue
        is_open = is_growing and dialect.open_row.match(body, starts[index])
        if is_open and not dialect.are_rows(lines[index:], usual):
            return Mended(lines[:index], continued, stray)
        row = dialect.row.match(body, starts[index])
        if row and not dialect.are_rows(parts := row[0].splitlines(), usual):
            lines[index : index + len(parts)] = [dialect.joined(dialect.cells(row[0])), *[b""] * (len(parts) - 1)]
            continued += len(parts) - 1
        else:
            cells = dialect.cells(line)
            if any(map(_is_unclosed, cells)):
                stray[index] = line
            lines[index] = dialect.joined(dialect.with_text_rejoined(cells))
    return Mended(lines, continued, stray)


class _Dialect:
    """The patterns of a file's cells and rows."""

    def __init__(self, separator: str, width: int) -> None:
        self._separator = separator.encode()
        self._width = width
        end = re.escape(self._separator)
        padding = b"" if separator == " " else rb" *+"
        quoted = padding + _QUOTED + padding
        cell = rb'(?:%s|(?!%s")[^%s\r\n]*+)' % (quoted, padding, end)
        self.row = re.compile(rb"%s(?:%s%s){%d}(?![^\r\n])" % (cell, end, cell, width - 1))
        self.open_row = re.compile(rb"(?:%s%s){0,%d}%s%s\Z" % (cell, end, width - 1, padding, _OPENED))
        self._cell = re.compile(rb"(%s|[^%s]*+)%s" % (quoted, end, end))

    def irregular(self, lines: list[bytes]) -> list[int]:
        """Return the indices of the lines that are no whole row of plain or properly quoted cells."""
        end = rf"\x{self._separator.hex()}"
        padding = "" if self._separator == b" " else " *"
        cell = rf'("([^"]|"")*"|{padding}([^" {end}][^{end}]*)?)'
        is_regular = pc.match_substring_regex(pa.array(lines, pa.large_binary()), rf"^{cell}({end}{cell})*$")
        return list(np.flatnonzero(~is_regular.to_numpy(zero_copy_only=False)).tolist())

    def cells(self, row: bytes) -> list[bytes]:
        """Split a row. The cells keep their quotation marks."""
        return self._cell.findall(row + self._separator)

    def are_rows(self, lines: list[bytes], usual: set[Time]) -> bool:
        """Return whether half of a row's lines, and at least two, have a time where the file's other rows have it."""
        filled = [line for line in lines if line.strip()]
        enough = max(2, len(filled) / 2)
        wide = [line for line in filled if line.count(self._separator) >= self._width - 1]
        if len(wide) < enough:
            return False
        counts = Counter(time for line in wide for time in self.times(line))
        return any(counts[time] >= enough for time in usual | self.times(lines[0]))

    def times(self, line: bytes) -> set[Time]:
        """Return the times in a line. Their columns count from both ends, because a text may add separators."""
        cells = self.cells(line)
        return {
            (column, re.sub(rb"\w+", b"0", cell.strip(b' "')))
            for place, cell in enumerate(cells)
            if len(cell) < _LONGEST_TIME and _TIME.search(cell)
            for column in (place, place - len(cells))
        }

    def with_text_rejoined(self, cells: list[bytes]) -> list[bytes]:
        """Undo the split of a text at its separators, if that makes a whole row.

        The text begins with a quotation mark, and either ends with one or is the last cell.
        """
        surplus = len(cells) - self._width
        first = next((place for place, cell in enumerate(cells[: self._width]) if _is_unclosed(cell)), None)
        if surplus <= 0 or first is None:
            return cells
        end = first + surplus + 1
        text = self._separator.join(cells[first:end])
        return [*cells[:first], text, *cells[end:]] if end == len(cells) or text.rstrip().endswith(b'"') else cells

    def joined(self, cells: list[bytes]) -> bytes:
        """Return a row in which every quotation mark that encloses no cell is escaped."""
        return self._separator.join(
            b'"' + cell.replace(b'"', b'""') + b'"' if _is_unclosed(cell) else cell.strip(b" ") for cell in cells
        )


def _is_unclosed(cell: bytes) -> bool:
    text = cell.strip(b" ")
    return text.startswith(b'"') and not re.fullmatch(_QUOTED, text)
