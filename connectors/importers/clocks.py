"""Prepares the time columns of a plain table, and states in the report what was assumed about them."""

from __future__ import annotations

import re

import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.mapping import CLOCK, Picked
from quorum.connectors.importers.settings import Settings
from quorum.connectors.importers.values import ZONED, is_iso, is_text, strings, times
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS

_DATE = r"^\s*\d{4}-\d{2}-\d{2}\s*$"
_CLOCK_CODES = re.compile("%[HIRTcrXs]")
_MOST = 0.5
_DAY, _COMPACT = r"^((?:19|20)\d\d)([01]\d)([0-3]\d)", r"([0-2]\d):?([0-5]\d)"
_YEAR_FIRST = {
    r"^(\d{4})[./](\d\d)[./](\d\d)\b": r"\1-\2-\3",
    rf"{_DAY}[ T]?{_COMPACT}:?([0-5]\d)$": r"\1-\2-\3 \4:\5:\6",
    rf"{_DAY}[ T]?{_COMPACT}$": r"\1-\2-\3 \4:\5",
    rf"{_DAY}$": r"\1-\2-\3",
}
"""Patterns that can mean only one thing, and how each becomes ISO 8601."""


def with_times(picked: Picked, batch: Batch) -> Picked:
    """Return the columns with a time of day joined to its date, and with all times in a form that `times` reads."""
    picked, settings, form = dict(picked), batch.settings, batch.settings.time_format
    clock = picked.pop(CLOCK, None)
    if clock is not None and _CLOCK_CODES.search(form):
        picked["ts"], clock = _joined(picked["ts"], clock), None
    names = [name for name in ("ts", "observed_at") if name in picked]
    for name in names:
        picked[name] = _parsed(picked[name], form) if form else _as_iso(picked[name], settings)
    batch.used.add("time_format")
    if clock is not None and not pc.all(pc.match_substring_regex(_trimmed(clock), "^[0:]+$")).as_py():
        picked["ts"] = _joined(picked["ts"], _as_iso_clock(clock))
    if any(not pa.types.is_temporal(picked[name].type) for name in names):
        batch.used.add("time_unit")
    if settings.kind == "bars" and are_dates(picked["ts"]):
        batch.note("dates without a time: each is stored as that day in UTC")
    elif not all(_names_zone(picked[name], settings) for name in names):
        batch.used.add("tz")
        batch.note(f"times without a zone are taken as {settings.tz or 'UTC'} (--tz)")
    if settings.kind != "bars" and are_dates(picked[names[-1]]):
        following = pc.add(times(picked[names[-1]], "auto", ""), NS_PER_DAY)
        picked[names[-1]] = following.cast(pa.timestamp("ns"))
        batch.note("dates without a time: each row counts as known when its day has ended")
    return picked


def event_times(picked: Picked, batch: Batch, occurred: pa.ChunkedArray | None = None) -> Picked:
    """Return `occurred_at` and `observed_at`, one derived from the other if need be. The former defaults to `ts`."""
    settings, batch.received, batch.timed = batch.settings, "observed_at" in picked, "ts" in picked
    if occurred is None:
        occurred = times(picked["ts" if batch.timed else "observed_at"], settings.time_unit, settings.tz)
    if not batch.timed:
        batch.note("no event time in the source: occurred_at is the receive time")
    if batch.received:
        return {"occurred_at": occurred, "observed_at": times(picked["observed_at"], settings.time_unit, settings.tz)}
    batch.note(f"no receive time in the source: observed_at is occurred_at plus {settings.delay_ms} ms (--delay-ms)")
    return {"occurred_at": occurred, "observed_at": pc.add(occurred, settings.delay_ms * NS_PER_MS)}


def are_dates(column: pa.ChunkedArray) -> bool:
    """Return whether the column contains dates, and no time of day."""
    if not is_text(column.type):
        return bool(pa.types.is_date(column.type))
    has_date = pc.any(pc.match_substring_regex(column, _DATE)).as_py()
    return bool(has_date and not pc.any(pc.match_substring(column, ":")).as_py())


def _trimmed(column: pa.ChunkedArray) -> pa.ChunkedArray:
    return pc.utf8_trim_whitespace(strings(column))


def _joined(dates: pa.ChunkedArray, clock: pa.ChunkedArray) -> pa.ChunkedArray:
    days = pc.replace_substring_regex(_trimmed(dates), r"[ T]00:00(:00(\.0+)?)?$", "")
    return pc.binary_join_element_wise(days, _trimmed(clock), " ")


def _parsed(column: pa.ChunkedArray, form: str) -> pa.ChunkedArray:
    """Parse text by a format. One without a time of day gives dates."""
    read = pc.strptime(_trimmed(column), form, "s", error_is_null=True)
    return read if _CLOCK_CODES.search(form) else read.cast(pa.date32())


def _as_iso(column: pa.ChunkedArray, settings: Settings) -> pa.ChunkedArray:
    """Rewrite times that begin with their year, such as `2024.01.02` and `20240102 093000`. Leave others alone."""
    if settings.time_unit == "auto" and (is_text(column.type) or pa.types.is_integer(column.type)):
        sample = pc.drop_null(_trimmed(column.slice(0, 100)))
        for pattern, iso in _YEAR_FIRST.items():
            if (pc.mean(pc.match_substring_regex(sample, pattern)).as_py() or 0) > _MOST:
                return pc.replace_substring_regex(_trimmed(column), pattern, iso)
    return column


def _as_iso_clock(clock: pa.ChunkedArray) -> pa.ChunkedArray:
    """Rewrite times of day such as `9:30`, `0930` and `93000`. The longest value tells whether there are seconds."""
    text = _trimmed(clock)
    if pc.any(pc.match_substring(text, ":")).as_py():
        return pc.replace_substring_regex(text, r"^(\d):", r"0\1:")
    has_seconds = pc.max(pc.utf8_length(text)).as_py() > len("HHMM")
    digits = pc.utf8_lpad(text, 6, "0") if has_seconds else pc.utf8_rpad(pc.utf8_lpad(text, 4, "0"), 6, "0")
    return pc.replace_substring_regex(digits, r"^(\d\d)(\d\d)(\d\d)$", r"\1:\2:\3")


def _names_zone(column: pa.ChunkedArray, settings: Settings) -> bool:
    if pa.types.is_temporal(column.type):
        return pa.types.is_timestamp(column.type) and column.type.tz is not None
    if is_iso(column, settings.time_unit):
        return pc.all(pc.match_substring_regex(pc.utf8_trim_whitespace(column), ZONED)).as_py() is True
    return True
