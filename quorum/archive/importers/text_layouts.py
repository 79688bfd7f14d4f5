"""Finds the rows in a file of texts: in CSV, whose cells may span lines, and in JSON, however an API wraps them."""

from __future__ import annotations

import csv
import re
from collections import Counter
from collections.abc import Sequence
from itertools import islice
from typing import Any

from quorum.archive.importers.column_names import CONTENT, plain

Record = dict[str, Any]
SAMPLE_ROWS = 50
MAX_DEPTH = 6
_WORDS = re.compile(
    r"[^\W\d]{2}\W? +\S+ +\S+ +\S*[^\W\d]{2}|[\u0e00-\u0e7f\u3040-\u9fff\uac00-\ud7af][^\x00-\x1f!-~]{6}"
)
"""Four words, or as much in a script without spaces."""
_STAMP = re.compile(r"\d:\d\d|\d[-/.年]\w{1,3}[-/.月]\d|\d{8}|\w,? (19|20)\d\d\b")
_LONGEST_STAMP = 45
_ATTACHMENTS = "includes user author source publisher provider media image images entities meta metadata".split()
_ENVELOPES = "data Data result results items articles entries news feed messages posts".split()


def is_prose(values: Sequence[str]) -> bool:
    """Return whether a column seems to hold free text, such as headlines, and not names or spelled-out dates."""
    sentences = {
        value
        for value in values
        if _WORDS.search(value[:300])
        and not value.startswith(("{", "[{", "<a "))
        and not (len(value) < _LONGEST_STAMP and re.search(r"\d:\d\d|\d de \w+ de \d", value))
    }
    return 3 * len(sentences) > len(values)


def csv_layout(start: bytes) -> tuple[str, int, list[str]] | None:
    """Return the separator, the bytes before the data and the names of the columns; None if no column has texts."""
    body = start[:4_096].partition(b"\n")[2]
    if not (re.search(rb" [A-Za-z]+ ", body) or (not body.isascii() and re.search(rb"[\x80-\xff]{12}", body))):
        return None
    lines = start.splitlines(keepends=True)
    found = []
    for separator in "\t|;,":
        reader = csv.reader((line.decode(errors="replace") for line in lines), delimiter=separator)
        rows = [(row, reader.line_num) for row in islice(filter(None, reader), SAMPLE_ROWS)]
        has_header = len(rows[0][0]) > 1 and not CONTENT.isdisjoint(map(plain, rows[0][0]))
        width = len(rows[0][0]) if has_header else Counter(len(row) for row, _ in rows).most_common(1)[0][0]
        fitting = [(row, line) for row, line in rows if len(row) == width]
        found.append(((has_header, width > 1, len(fitting) / len(rows)), separator, fitting))
    _, separator, fitting = max(found, key=lambda each: each[0])
    first, line = fitting[0]
    columns = zip(*(row for row, _ in fitting[1:]), strict=True)
    if len(first) == 1 or not any(is_prose([*filter(None, column)]) for column in columns):
        return None
    if any(map(_STAMP.search, first)):
        return separator, 0, [""] * len(first)
    return separator, sum(map(len, lines[:line])), [name.strip() for name in first]


def has_stray_quotes(data: bytes, separator: str, width: int) -> bool:
    """Return whether each line is a whole row, but a quote in one is never closed and would swallow the next."""
    lines = [*filter(None, data.splitlines())]
    is_even = all(line.count(separator.encode()) == width - 1 for line in lines)
    return is_even and any(line.count(b'"') % 2 for line in lines)


def names_texts(start: bytes) -> bool:
    """Return whether the start of a JSON file has a field whose name suggests news or posts."""
    return any(
        plain(name.decode(errors="replace")) in CONTENT for name in set(re.findall(rb'"([^"]{2,30})" ?:', start))
    )


def json_texts(value: object, depth: int = 0) -> list[Record]:
    """Return the records of news items or posts in a JSON value, however an API has wrapped, paged or grouped them.

    Each record inherits the symbol or date of the object around it. `depth` is the current level of recursion.
    """
    if isinstance(value, list) and depth < MAX_DEPTH:
        return [text for each in value for text in json_texts(each, depth + 1)]
    if not isinstance(value, dict) or depth >= MAX_DEPTH:
        return []
    content = [each for name, each in value.items() if plain(name) in CONTENT]
    if any(isinstance(each, str) for each in content) and not _wraps_rows(value):
        return [value]
    has_columns = content and all(isinstance(each, dict) for each in value.values())  # as pandas writes them
    if has_columns and all(map(str.isdigit, content[0])):
        return [{name: column.get(row) for name, column in value.items()} for row in content[0]]
    groups = {
        name: texts
        for name, each in value.items()
        if name not in _ATTACHMENTS and (texts := json_texts(each, depth + 1))
    }
    usual = max(groups.values(), key=lambda texts: (len(texts), len(texts[0])), default=[Record()])[0].keys()
    shared = {
        "group_day" if plain(name) == "date" else name: each
        for name, each in value.items()
        if isinstance(each, str) and plain(name) in ("date", "symbol", "ticker", "stock", "code")
    }
    return [
        shared | ({} if name.islower() else {"group": name}) | text
        for name, texts in groups.items()
        if 2 * len(usual & texts[0].keys()) > len(usual)
        for text in texts
    ]


def _wraps_rows(value: Record) -> bool:
    """Return whether an object with a title or a message is only the envelope of the rows."""
    return any(isinstance(value.get(name), list | dict) for name in _ENVELOPES)
