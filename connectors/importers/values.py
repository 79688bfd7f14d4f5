"""Converts columns of external files to the archive's types. Unreadable values become null, and the checks count them.

A single bad value never raises. An error of a whole column (an unknown time zone, booleans as times) raises
ArchiveError.
"""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.importers.settings import TimeUnit
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS
from quorum.schemas.zones import transitions

_NUMBER = r"^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$"
_INTEGER = r"^[+-]?(\d{1,18}|[1-8]\d{18})$"
_ISO = r"^\d{4}-\d{2}-\d{2}([T ]\d{2}:\d{2}(:\d{2}(\.\d{1,9})?)?)?(Z|[+-]\d{2}:?\d{2})?$"
ZONED = r"(Z|[+-]\d{2}:?\d{2})$"
_UNITS: dict[TimeUnit, int] = {"s": NS_PER_S, "ms": 1_000_000, "us": 1_000, "ns": 1}
_BUY = ("buy", "b", "bid", "1")
_SELL = ("sell", "s", "ask", "-1")


def floats(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert a column to floats. Text such as `1e-3` is accepted, and `NaN` is kept."""
    if is_text(column.type):
        trimmed = pc.utf8_trim_whitespace(column)
        nan = pc.equal(pc.utf8_lower(trimmed), "nan")
        readable = pc.if_else(pc.match_substring_regex(trimmed, _NUMBER), trimmed, None)
        return pc.if_else(nan, pa.scalar(float("nan")), pc.cast(readable, pa.float64()))
    if pa.types.is_boolean(column.type) or pa.types.is_temporal(column.type) or pa.types.is_nested(column.type):
        return pa.nulls(len(column), pa.float64())
    return pc.cast(column, pa.float64(), safe=False)


def integers(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert a column to integers below 9e18 without loss, as needed for current times in ns."""
    if pa.types.is_integer(column.type):
        return pc.cast(column, pa.int64(), safe=False)
    if is_text(column.type):
        trimmed = pc.utf8_trim_whitespace(column)
        readable = pc.if_else(pc.match_substring_regex(trimmed, _INTEGER), trimmed, None)
        return pc.cast(readable, pa.int64())
    if pa.types.is_floating(column.type):
        is_integral = pc.and_(pc.equal(pc.floor(column), column), pc.less(pc.abs(column), 2.0**53))
        return pc.cast(pc.if_else(is_integral, column, None), pa.int64(), safe=False)
    return pa.nulls(len(column), pa.int64())


def strings(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert a column to text."""
    return column if column.type == pa.string() else pc.cast(column, pa.string())


def booleans(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert a column to booleans. True may also be text or 1; anything else is false."""
    if pa.types.is_boolean(column.type):
        return pc.fill_null(column, False)  # noqa: FBT003
    words = pc.utf8_lower(strings(column))
    return pc.fill_null(pc.is_in(words, value_set=pa.array(["true", "1", "yes", "t"])), False)  # noqa: FBT003


def sides(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert the aggressor's side from buy, sell, b, s, 1 or -1; anything else is unknown (0)."""
    words = pc.utf8_lower(pc.utf8_trim_whitespace(strings(column)))
    buys = pc.cast(pc.is_in(words, value_set=pa.array(_BUY)), pa.int8())
    sells = pc.cast(pc.is_in(words, value_set=pa.array(_SELL)), pa.int8())
    return pc.cast(pc.subtract(buys, sells), pa.int8())


def times(column: pa.ChunkedArray, unit: TimeUnit, tz: str) -> pa.ChunkedArray:
    """Convert times to int64 ns in UTC. Times without a zone are in `tz`. Raises ArchiveError."""
    if pa.types.is_timestamp(column.type):
        return _as_ns(column, tz)
    if pa.types.is_date(column.type):
        return _as_ns(pc.cast(column, pa.timestamp("s")), tz)
    if is_iso(column, unit):
        return _iso(pc.utf8_trim_whitespace(column), tz)
    if pa.types.is_boolean(column.type) or pa.types.is_nested(column.type) or unit == "iso":
        raise ArchiveError(f"the time column contains {column.type}, not times; name another with --map ts=COLUMN")
    return _epoch(column, unit)


def is_iso(column: pa.ChunkedArray, unit: TimeUnit) -> bool:
    """Return whether a column's times are to be read as ISO 8601."""
    may_be = unit == "iso" or (unit == "auto" and floats(column).null_count == len(column))
    return may_be and is_text(column.type)


def _epoch(column: pa.ChunkedArray, unit: TimeUnit) -> pa.ChunkedArray:
    """Convert numbers in a unit to ns. Integers are converted exactly, because a float cannot represent current times
    in ns.
    """
    exact_values = integers(column)
    values = pc.fill_null(floats(column), float("nan")).to_numpy()
    scale = _UNITS[unit] if unit != "auto" else _scale(values)
    sane = np.abs(values) < LATEST_NS / scale
    exact = sane & exact_values.is_valid().to_numpy()
    parts, units = np.modf(np.where(sane, values, 0.0))
    ns = units.astype(np.int64) * scale + np.round(parts * scale).astype(np.int64)
    ns[exact] = pc.fill_null(exact_values, 0).to_numpy()[exact] * scale
    return pa.chunked_array([pa.array(ns, mask=~sane)])


def _scale(values: np.ndarray) -> int:
    """Guess the unit: the one that puts the median of the times between 1971 and 2100."""
    known = values[np.isfinite(values) & (values != 0)]
    middle = float(np.median(known)) if len(known) else 0.0
    for scale in sorted(_UNITS.values(), reverse=True):
        if EARLIEST_NS < middle * scale < LATEST_NS:
            return scale
    raise ArchiveError(f"the times (about {middle:g}) are not between 1971 and 2100 in any unit; set --time-unit")


def _iso(column: pa.ChunkedArray, tz: str) -> pa.ChunkedArray:
    shaped = pc.match_substring_regex(column, _ISO)
    zoned = pc.and_(shaped, pc.match_substring_regex(column, ZONED))
    with_zone = _parsed(pc.if_else(zoned, column, None), pa.timestamp("ns", "UTC"))
    without = _parsed(pc.if_else(pc.and_not(shaped, zoned), column, None), pa.timestamp("ns"))
    return pc.coalesce(_as_ns(with_zone, tz), _as_ns(without, tz))


def _parsed(column: pa.ChunkedArray, kind: pa.TimestampType) -> pa.ChunkedArray:
    try:
        return pc.cast(column, kind)
    except pa.ArrowInvalid:  # one invalid date, such as 30 February, fails the whole column
        found = pa.array([_moment(text, kind) for text in column.to_pylist()], pa.int64())
        return pa.chunked_array([found.cast(kind)])


def _moment(text: str | None, kind: pa.TimestampType) -> int | None:
    try:
        at: int | None = pa.scalar(text, pa.string()).cast(kind).cast(pa.int64()).as_py()
    except pa.ArrowInvalid:
        return None
    return at


def _as_ns(column: pa.ChunkedArray, tz: str) -> pa.ChunkedArray:
    """Convert timestamps to ns in UTC. If a local time occurs twice, the earlier one is used."""
    try:
        at = pc.cast(pc.cast(column, pa.timestamp("ns", "UTC")), pa.int64())
        return at if column.type.tz is not None or tz in ("", "UTC") else _to_utc(at, tz)
    except pa.ArrowInvalid:
        raise ArchiveError("a time is outside the years 1678 to 2262; check --time-unit") from None


def _to_utc(local: pa.ChunkedArray, tz: str) -> pa.ChunkedArray:
    """Convert local times in ns. A time that the clocks skip becomes the moment at which they change."""
    try:
        starts, offsets = np.array(transitions(tz), np.int64) * NS_PER_S
    except ValueError as error:
        raise ArchiveError(f"--tz: {error}") from None
    period = np.searchsorted(starts[1:] + offsets[:-1], local.fill_null(0).to_numpy(), side="right")
    starts[0] = np.iinfo(np.int64).min
    return pc.max_element_wise(pc.subtract_checked(local, offsets[period]), starts[period], skip_nulls=False)


def is_text(kind: pa.DataType) -> bool:
    """Return whether a type is one of Arrow's strings."""
    return bool(pa.types.is_string(kind) or pa.types.is_large_string(kind))
