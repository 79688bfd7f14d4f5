"""Tells texts from other values, and finds the rows of texts in JSON, however an API wraps them."""

import re
from collections.abc import Sequence
from typing import Any

from quorum.importers.files.column_names import CONTENT, plain

Record = dict[str, Any]
MAX_DEPTH = 6
_WORDS = re.compile(
    r"[^\W\d]{2}\W? +\S+ +\S+ +\S*[^\W\d]{2}|[\u0e00-\u0e7f\u3040-\u9fff\uac00-\ud7af][^\x00-\x1f!-~]{6}"
)
"""Four words, or as much in a script without spaces."""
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
