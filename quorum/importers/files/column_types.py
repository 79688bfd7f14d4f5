"""Converts columns of external files to the archive's types. Unreadable values become null, and the checks count them.

A single bad value never raises. An error of a whole column (an unknown time zone, booleans as times) raises
ArchiveError.
"""

import re
from contextlib import suppress

import numpy as np
import pyarrow as pa

from quorum.archive import lazy_compute as pc
from quorum.archive.local_times import to_utc
from quorum.importers.files.settings import missing_column
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS

_NUMBER = r"^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$"
_INTEGER = r"^[+-]?(\d{1,18}|[1-8]\d{18})$"
_UNITS = [NS_PER_S, 1_000_000, 1_000, 1]
SAMPLE = 20
_BUY = ("buy", "b", "bid", "1")
_SELL = ("sell", "s", "ask", "a", "-1")


def floats(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert a column to floats. Text such as `1e-3` is accepted, and `NaN` is kept."""
    if is_text(column.type):
        with suppress(pa.ArrowInvalid):  # ten times as fast
            read = pc.cast(column, pa.float64())
            if not np.isinf(read).any():
                return read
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
        return pc.cast(pc.utf8_ltrim(readable, "+"), pa.int64())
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


def times(column: pa.ChunkedArray, tz: str) -> pa.ChunkedArray:
    """Convert timestamps, dates and Unix times to int64 ns in UTC. Times without a zone are in `tz`.

    Raises ArchiveError. Times in words and separated digits are for `written_times`.
    """
    if pa.types.is_timestamp(column.type):
        return _as_ns(column, tz)
    if pa.types.is_date(column.type):
        return _as_ns(pc.cast(column, pa.timestamp("s")), tz)
    if pa.types.is_boolean(column.type) or pa.types.is_nested(column.type):
        raise missing_column(f"the time column contains {column.type}, not times", "ts", "name another with")
    return _epoch(column)


def is_numeric(column: pa.ChunkedArray) -> bool:
    """Return whether a column has numbers, or text that mostly is."""
    return mostly(column, _NUMBER) if is_text(column.type) else floats(column).null_count < len(column)


def mostly(column: pa.ChunkedArray, pattern: str) -> bool:
    """Return whether most of a sample of a column's values contain a pattern."""
    values = sample(column)
    search = re.compile(pattern).search
    return 2 * sum(map(bool, map(search, values))) > len(values)


def sample(column: pa.ChunkedArray) -> list[str]:
    """Return the first and the last values of a column as text, without nulls."""
    known = pc.drop_null(column) if column.null_count else column
    ends = known.slice(0, SAMPLE).to_pylist() + known.slice(max(SAMPLE, len(known) - SAMPLE)).to_pylist()
    return [str(value).strip() for value in ends]


def _epoch(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert Unix times to ns. Each has the unit that puts it between 1971 and 2100, since files mix them.

    Integers are converted exactly, because a float cannot represent current times in ns.
    """
    exact_values = integers(column)
    values = pc.fill_null(floats(column), float("nan")).to_numpy()
    scale = np.select([(values > EARLIEST_NS / unit) & (values < LATEST_NS / unit) for unit in _UNITS], _UNITS, 0)
    exact = (scale > 0) & exact_values.is_valid().to_numpy()
    parts, units = np.modf(np.where(scale > 0, values, 0.0))
    ns = units.astype(np.int64) * scale + np.round(parts * scale).astype(np.int64)
    ns[exact] = pc.fill_null(exact_values, 0).to_numpy()[exact] * scale[exact]
    return pa.chunked_array([pa.array(ns, mask=scale == 0)])


def _as_ns(column: pa.ChunkedArray, tz: str) -> pa.ChunkedArray:
    """Convert timestamps to ns in UTC."""
    try:
        at = pc.cast(column if column.type.unit == "ns" else pc.cast(column, pa.timestamp("ns", "UTC")), pa.int64())
        return at if column.type.tz is not None or tz in ("", "UTC") else to_utc(at, tz)
    except pa.ArrowInvalid:
        raise ArchiveError("a time is outside the years 1678 to 2262; check the time column") from None


def is_text(kind: pa.DataType) -> bool:
    """Return whether a type is one of Arrow's strings."""
    return bool(pa.types.is_string(kind) or pa.types.is_large_string(kind))
