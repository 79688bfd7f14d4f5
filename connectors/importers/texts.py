"""Converts tweets and news of a plain table to a batch in archive columns.

Texts over the limits are truncated, and characters that events do not allow are removed; both are counted. The id is
the source's own; otherwise news get a hash of their address, and other texts a hash of author, time and text.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.archive.tidy import LIMITS, content_id, keyed_id, printable_part, text_hash
from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.clocks import with_times
from quorum.connectors.importers.mapping import Picked, pick
from quorum.connectors.importers.raw import ROW
from quorum.connectors.importers.report import Report
from quorum.connectors.importers.settings import Settings, check_key
from quorum.connectors.importers.values import booleans, integers, strings, times
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import ArchiveError

FirstKey = dict[str, str | None]
_STRINGS = {"tweets": ("author", "text", "url"), "news": ("source", "title", "text", "url")}
_AUTHOR_FIELD = {"tweets": "author", "news": "source"}


def text_batch(
    path: Path, table: pa.Table, settings: Settings, report: Report, first_key: FirstKey | None = None
) -> Batch:
    """Convert a table. Raises ArchiveError if a column is missing, or if the texts' subject or author is unknown.

    `first_key` remembers, across the tables of one file, the first key of each id.
    """
    kind = settings.kind
    report.rows_read = table.num_rows + report.rows_dropped
    used = {"mapping"}
    picked = with_times(pick(path, table, kind, settings.mapping, report), settings, report, used)
    rows = table.num_rows
    columns = {"key": _key(path, picked, settings, rows)}
    columns |= {name: _string(picked, name, rows) for name in _STRINGS[kind]}
    columns[_AUTHOR_FIELD[kind]] = _author(path, picked, settings, rows, used)
    if kind == "tweets":
        columns |= {name: _count(picked, name, rows) for name in ("followers", "retweets")}
        columns["is_retweet"] = _is_retweet(picked, columns["text"])
    columns |= _text_times(picked, settings, report)
    columns = {name: _tidy(name, column, report) for name, column in columns.items()}
    columns["id"] = _ids(kind, picked, columns, report, {} if first_key is None else first_key)
    return Batch(kind, pa.table(columns | {ROW: picked[ROW]}), report, "observed_at" in picked, used=used)


def _key(path: Path, picked: Picked, settings: Settings, rows: int) -> pa.ChunkedArray:
    if settings.key:
        return pa.chunked_array([pa.array([check_key(settings.key, "--key")] * rows, pa.string())])
    if "key" not in picked:
        raise ArchiveError(f"{path}: the file has no keys; set --key, as in --key BTC, or --map key=COLUMN")
    return strings(picked["key"])


def _author(path: Path, picked: Picked, settings: Settings, rows: int, used: set[str]) -> pa.ChunkedArray:
    name = _AUTHOR_FIELD[settings.kind]
    default = check_key(settings.source, "--source") if settings.source else ""
    if name not in picked and not default:
        raise ArchiveError(f"{path}: the file has no author or publisher; set --source")
    named = _string(picked, name, rows)
    is_blank = pc.equal(pc.utf8_trim_whitespace(named), "")
    if pc.any(is_blank).as_py():
        used.add("source")
    return pc.if_else(is_blank, default, named)


def _string(picked: Picked, name: str, rows: int) -> pa.ChunkedArray:
    if name not in picked:
        return pa.chunked_array([pa.array([""] * rows, pa.string())])
    column = strings(picked[name])
    return column if name == "title" else pc.fill_null(column, "")


def _count(picked: Picked, name: str, rows: int) -> pa.ChunkedArray:
    if name not in picked:
        return pa.chunked_array([pa.array(np.zeros(rows, np.int64))])
    return pc.max_element_wise(pc.fill_null(integers(picked[name]), 0), 0)


def _is_retweet(picked: Picked, text: pa.ChunkedArray) -> pa.ChunkedArray:
    by_text = pc.starts_with(text, "RT @")
    return pc.or_(booleans(picked["is_retweet"]), by_text) if "is_retweet" in picked else by_text


def _text_times(picked: Picked, settings: Settings, report: Report) -> dict[str, pa.ChunkedArray]:
    occurred = times(picked["ts"], settings.time_unit, settings.tz)
    if "observed_at" in picked:
        return {
            "occurred_at": occurred,
            "observed_at": times(picked["observed_at"], settings.time_unit, settings.tz),
        }
    report.notes.append(
        f"no receive time in the source: observed_at is occurred_at plus {settings.delay_ms} ms (--delay-ms)"
    )
    return {"occurred_at": occurred, "observed_at": pc.add(occurred, settings.delay_ms * NS_PER_MS)}


def _tidy(name: str, column: pa.ChunkedArray, report: Report) -> pa.ChunkedArray:
    """Truncate long values and remove characters that events do not allow, and count both."""
    if column.type != pa.string():
        return column
    values, limit = column.to_pylist(), LIMITS[name]
    clean = [value if value is None else printable_part(name, value) for value in values]
    cut = [value if value is None else value[:limit] for value in clean]
    for changed, what in (
        (_differing(values, clean), f"{name}: control characters removed in"),
        (_differing(clean, cut), f"{name}: truncated to {limit:,} characters in"),
    ):
        if changed:
            report.notes.append(f"{what} {changed:,} rows")
    return pa.chunked_array([pa.array(cut, pa.string())])


def _differing(before: Iterable[str | None], after: Iterable[str | None]) -> int:
    return sum(one != other for one, other in zip(before, after, strict=True))


def _ids(
    kind: str, picked: Picked, columns: dict[str, pa.ChunkedArray], report: Report, first_key: FirstKey
) -> pa.ChunkedArray:
    """Return the id of each row. If a text occurs under several keys, the key distinguishes its copies."""
    source_ids = strings(picked["id"]) if "id" in picked else (columns["url"] if kind == "news" else None)
    count = len(columns["text"])
    known_ids = _tidy("id", source_ids, report).to_pylist() if source_ids is not None else [None] * count
    authors, texts = (
        columns[_AUTHOR_FIELD[kind]].to_pylist(),
        columns["text" if kind == "tweets" else "title"].to_pylist(),
    )
    at, key = columns["occurred_at"].to_pylist(), columns["key"].to_pylist()
    ids: list[str] = []
    for i, id_ in enumerate(known_ids):
        if not id_ or source_ids is columns.get("url"):
            id_ = text_hash(id_) if id_ else content_id(authors[i], at[i], texts[i])  # noqa: PLW2901
        ids.append(keyed_id(id_, key[i], first_key))
    hashed = sum(not value for value in known_ids)
    if hashed:
        report.notes.append(f"{hashed:,} rows without an id got a hash of {_AUTHOR_FIELD[kind]}, time and text")
    return pa.chunked_array([pa.array(ids, pa.string())])
