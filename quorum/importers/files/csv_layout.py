"""Finds the separator and the header of a CSV file, below any titles."""

import csv
import re
from collections import Counter
from collections.abc import Sequence
from itertools import islice
from operator import methodcaller
from typing import NamedTuple

from quorum.importers.files.column_names import CONTENT, KNOWN, SYNONYMS, plain
from quorum.importers.files.text_layouts import is_prose
from quorum.importers.files.units import fraction_in, multiple_in
from quorum.schemas.errors import ArchiveError

SAMPLE_BYTES = 1 << 16
SAMPLE_ROWS = 50
MAX_TITLE_ROWS = 20
_TIME = re.compile(r"\d:\d\d|\d[-/.年]\w{1,3}[-/.月]\d|^\d{8}")
_QUOTED = re.compile(r'"[^"]*"')
_VALUE = re.compile(r"\W{0,2}\d[\d\W]*([TZKMBe][\d\W]*)*$")
_STAMP = re.compile(r"\d:\d\d|\d[-/.年]\w{1,3}[-/.月]\d|\d{8}|\w,? (19|20)\d\d\b")
_VOLUME_IN_TITLE = re.compile(r"(?i)\bvolumes?\b[^,;.]{0,20}?(?:\bin |\()([\w']+)")


class Layout(NamedTuple):
    """Where the data of a CSV file begin, and how they are separated and named."""

    separator: str
    offset: int
    """Number of bytes before the data."""
    names: list[str]
    header_lines: int


def layout_of(data: bytes) -> Layout:
    """Return the layout of a file that is not blank. Raises ArchiveError."""
    indent = data[: len(data) - len(data.lstrip())] if data[:1].isspace() else b""
    blank = max(indent.rfind(b"\n"), indent.rfind(b"\r")) + 1
    lines = data[blank : blank + SAMPLE_BYTES].splitlines(keepends=True)
    decoded = [line.decode(errors="replace") for line in lines]
    found = _of_texts(decoded) or _of_numbers([line.rstrip("\r\n") for line in decoded[:SAMPLE_ROWS]])
    separator, header, names = found
    names = _with_unit_of_title(names, decoded[: header.start])
    return Layout(separator, blank + sum(map(len, lines[: header.stop])), names, len(header))


def _of_texts(lines: list[str]) -> tuple[str, range, list[str]] | None:
    """Return the separator, the lines of the header and the names of the columns; None if no column has texts."""
    body = "".join(lines[1:SAMPLE_ROWS])[:4_096].encode()
    if not (re.search(rb" [A-Za-z]+ ", body) or (not body.isascii() and re.search(rb"[\x80-\xff]{12}", body))):
        return None
    found = []
    for separator in "\t|;,":
        reader = csv.reader(lines, delimiter=separator, skipinitialspace=True)
        rows = [(row, reader.line_num) for row in islice(filter(None, reader), SAMPLE_ROWS)]
        rows = rows[_first_of_table([row for row, _ in rows]) :]
        has_header = _names_texts(rows[0][0])
        width = len(rows[0][0]) if has_header else Counter(len(row) for row, _ in rows).most_common(1)[0][0]
        fitting = [(row, line) for row, line in rows if len(row) == width]
        found.append(((has_header, width > 1, len(fitting) / len(rows)), separator, fitting, rows[0][1]))
    _, separator, fitting, first_line = max(found, key=lambda each: each[0])
    first, line = fitting[0]
    columns = zip(*(row for row, _ in fitting[1:]), strict=True)
    if len(first) == 1 or not any(is_prose([*filter(None, column)]) for column in columns):
        return None
    if any(map(_STAMP.search, first)):
        titles = 0 if any(map(_STAMP.search, lines[: first_line - 1])) or "\n" in "".join(first) else first_line - 1
        return separator, range(titles, titles), [""] * len(first)
    return separator, range(line - 1, line), [name.strip() for name in first]


def _names_texts(row: list[str]) -> bool:
    return _filled(row) > 1 and not CONTENT.isdisjoint(map(plain, row)) and not any(map(_STAMP.search, row))


def _filled(row: Sequence[str]) -> int:
    return sum(bool(cell.strip()) for cell in row)


def _first_of_table(rows: list[list[str]]) -> int:
    """Return the index of the header of a table of texts, or else of the first row that is no title."""
    places = range(min(len(rows), MAX_TITLE_ROWS))
    if headers := [place for place in places if _names_texts(rows[place])]:
        return max(headers, key=lambda place: _known(rows[place]))
    return next((place for place in places if _filled(rows[place]) > 1), 0)


def _known(cells: Sequence[str]) -> int:
    return sum(plain(cell) in KNOWN for cell in cells if not cell[-1:].isdigit() or "_" in cell)


def _is_data(cells: Sequence[str]) -> bool:
    if plain(cells[0]) in ("date", "datetime", "trade_date", "ticker", "日期", "日付"):  # Asia's tickers are numbers
        return False
    return 3 * sum(bool(_VALUE.match(cell.strip())) for cell in cells) > sum(map(bool, cells))


def _start_of_data(rows: list[list[str]]) -> int:
    """Return the index of the first row of data. A line such as `Exported,2024-02-01` above the header is none."""
    data = [n for n, row in enumerate(rows) if len(row) > 1 and _is_data(row)]
    whole = [n for n in data if _filled(rows[n]) > 2 or re.search(r"\d", rows[n][0])]  # noqa: PLR2004
    has_header = bool(whole) and any(_filled(rows[n]) > 1 and n not in data for n in range(data[0], whole[0]))
    return whole[0] if has_header else next(iter(data), len(rows))


def _of_numbers(sample: list[str]) -> tuple[str, range, list[str]]:
    """Return the separator, the lines of the header, and the names of the columns.

    The header is the line with most known names. Lines before it are titles, and those around it may name symbols.
    """
    bare = [_QUOTED.sub("", line) for line in sample if line.strip()] or [""]
    counts = {each: sorted(map(methodcaller("count", each), bare))[len(bare) // 2] for each in ";\t|,"}
    separator = next((each for each, count in counts.items() if count > 1), max(counts, key=counts.__getitem__))
    in_header = max(counts, key=bare[0].count)
    if _known(bare[0].split(in_header)) > 1 or not any(counts.values()):  # texts may contain any separator
        fallback = " " if len(bare[-1].split()) > 2 else ","  # noqa: PLR2004
        separator = in_header if in_header in bare[0] else fallback
    if separator == " " and all("  " in line.strip() for line in bare[len(bare) // 2 :]):
        raise ArchiveError("its columns are aligned with spaces, as in a printed table; save it as CSV")
    readers = (csv.reader([line], delimiter=separator, skipinitialspace=separator != " ") for line in sample)
    rows = [[*map(str.strip, next(reader, []))] for reader in readers]
    start = _start_of_data(rows)
    width = Counter(map(len, filter(None, rows[start:]))).most_common(1)[0][0] if start < len(rows) else 0
    if not width and rows[0]:  # texts, or a header alone
        first = _first_of_table(rows)
        return separator, range(first, first + 1), rows[first]
    split = [row if len(row) > 1 else re.split(r"[\s,;]+", "".join(row)) for row in rows[:start]]
    place = max(range(start), key=lambda n: (_known(split[n]), len(split[n]) == width, _filled(split[n])), default=None)
    if place is None or (width and _known(split[place]) < 2 and len(split[place]) != width):  # noqa: PLR2004
        return separator, range(start, start), [""] * width
    names = split[place]
    end = place + 1
    begin = place
    for n in range(max(place - 1, 0), min(place + 3, start)):  # pandas writes a line for each level of its columns
        row = rows[n]
        if n != place and len(row) == len(names) and _names_symbols(row):
            names = ["", *map(" ".join, zip(names[1:], row[1:], strict=True))]
            begin, end = min(begin, n), max(end, n + 1)
        elif n == end and len(row) == len(names) and not any(row[1:]):
            names = [row[0], *names[1:]]
            end = n + 1
    if end + 1 == start < len(rows) and len(rows[end]) == len(names) and _are_units(rows[end], rows[start]):
        names = list(map(_with_unit, names, rows[end]))
        end = start
    if width == len(names) + 1 and all(len(row) != len(names) for row in rows[start:]):
        names = _with_unnamed(names, rows[start])
    return separator, range(begin, end), names[:width] if width and not any(names[width:]) else names


def _names_symbols(row: list[str]) -> bool:
    """Return whether a line beside the header has the symbol of each column, rather than units or nothing."""
    is_level = plain(row[0]) in ("ticker", "symbols", "symbol", "")
    return (
        is_level and any(map(plain, row[1:])) and all(multiple_in(f"({cell})") == 1 for cell in row if cell.islower())
    )


def _are_units(row: list[str], below: list[str]) -> bool:
    """Return whether a line without values, between the header and a row of mostly numbers, has their units."""
    count = sum(bool(_VALUE.match(cell)) and not _TIME.search(cell) for cell in below)
    return 2 * count >= _filled(below) and not any(map(_TIME.search, row))


def _with_unnamed(names: list[str], row: list[str]) -> list[str]:
    """Add the column that a header lacks, if it comes from a separator at the end or from R's row names."""
    if not row[-1]:
        return [*names, ""]
    is_time_in_place = any(
        plain(name) in SYNONYMS["bars"]["ts"] and _TIME.search(cell) and not _TIME.search(following)
        for name, cell, following in zip(names, row, row[1:], strict=False)
    )
    return names if is_time_in_place else ["", *names]


def _with_unit_of_title(names: list[str], titles: list[str]) -> list[str]:
    """Add the unit to the name of the volume if a title states it, as in `Volume in thousands`."""
    found = _VOLUME_IN_TITLE.search(" ".join(titles))
    if not found:
        return names
    return [_with_unit(name, found[1]) if plain(name) in SYNONYMS["bars"]["volume"] else name for name in names]


def _with_unit(name: str, unit: str) -> str:
    """Return a column's name with its unit, if that changes what its numbers mean."""
    bracketed = f"({unit.strip('()[] ')})"
    return f"{name} {bracketed}" if multiple_in(bracketed) * fraction_in(bracketed) != 1 else name
