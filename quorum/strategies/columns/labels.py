"""Finds the bar at whose close each row of a function's answer counts, from the row's label.

The rule is that for finished columns. Only labels that start periods need no `known_at` here: they count at once, and
the test for look-ahead refuses the function if their values come from later bars.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np

from quorum.display.formats import day, moment
from quorum.market.frame import Floats, Ints
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.known_times import known_from
from quorum.schemas.zones import DAY_S
from quorum.strategies.columns.periods import (
    are_labeled_right,
    ends_by_frequency,
    even_ends,
    look_like_ends,
    spacing,
    start_months,
    times_of_index,
)
from quorum.strategies.columns.rows import CLOSED_UNTIL, StoredBars, before_next

MAX_LATER_LABELS = 31
"""Resampling labels the last period by its end, and may fill in the days until then. No frame yields more."""


class ColumnsError(Exception):
    """A vectorized strategy has returned something unusable. The message is written to follow the strategy's name."""


def label(table: StoredBars, time: int) -> str:
    """Format a bar's time, in seconds since 1970, for a message: as a date alone, or with its time in UTC."""
    return day(int(time) * NS_PER_S) if table.has_dates else f"{moment(int(time) * NS_PER_S)} UTC"


def time_columns(returned: Any) -> list[str]:
    """Return the columns that take the place of an index in Polars, or in a dict of arrays."""
    if isinstance(returned, Mapping):
        return ["time"] if "time" in returned else []
    return [name for name, kind in getattr(returned, "schema", {}).items() if kind.is_temporal()]


def rows_of(returned: Any, table: StoredBars) -> Ints | None:
    """Return the table's row for each label of a series or a frame, or None if they simply are the table's rows.

    A value that is not due yet gets the number of rows. Raises ColumnsError.
    """
    times = _times_of(returned, table)
    if times is None or np.array_equal(times, table.times):
        return None
    ordered = np.sort(times)
    for repeated in ordered[1:][np.diff(ordered) == 0]:
        raise ColumnsError(f"it returned two rows for {label(table, repeated)}; return one")
    if (ordered >= table.until[-1]).sum() > MAX_LATER_LABELS:
        raise ColumnsError(
            f"it returned rows until {label(table, ordered[-1])} for bars until {label(table, table.times[-1])}, so it"
            " reads data from outside; use only its parameters, or pass a finished column as `signal=` or `weights=`"
        )
    return _rows(times, getattr(returned, "index", None), table) if len(times) else times


def counts_late(returned: Any, table: StoredBars) -> bool:
    """Return whether an answer has the labels of `label="right"`, and would count a bar earlier if the user said so."""
    index: Any = getattr(returned, "index", None)
    if table.known_at == "period_start" or not hasattr(index, "tz") or len(index) == len(table.times):
        return False
    return not ends_by_frequency(index) and are_labeled_right(_of_index(index, table), table.times)


def aligned(values: Floats, rows: Ints | None, table: StoredBars) -> Floats:
    """Return a value or NaN for each row of a table. `rows` is the result of `rows_of`. Raises ColumnsError."""
    shape = table.times.shape if rows is None else rows.shape
    if values.shape not in (shape, (*shape, 1)):
        raise ColumnsError(f"it returned shape {values.shape} instead of {shape}; return one value per row")
    values = values.reshape(shape)
    if rows is None:
        return values
    by_row = np.full(len(table.times) + 1, np.nan)  # the extra row takes what is not due
    is_stated = ~np.isnan(values)
    by_row[rows[is_stated]] = values[is_stated]
    return by_row[:-1]


def _times_of(returned: Any, table: StoredBars) -> Ints | None:
    """Return the labels of a series or a frame as the table has its times, or None if its rows are only numbered."""
    index: Any = getattr(returned, "index", None)
    if hasattr(index, "tz") or hasattr(index, "end_time"):
        return _of_index(index, table)
    if names := time_columns(returned):
        times = returned[names[0]]
        if table.is_naive and not getattr(times.dtype, "time_zone", None) and not getattr(times.dtype, "tz", None):
            return _in_utc(_seconds(times), table)
        return _seconds(times.dt.date() if table.has_dates and hasattr(times, "dt") else times)
    if hasattr(index, "dtype") and not (index.dtype.kind in "iu" and index.is_monotonic_increasing):
        raise ColumnsError(f"its answer has a {type(index).__name__} that holds no times; keep the index of the frame")
    return None


def _of_index(index: Any, table: StoredBars) -> Ints:
    if hasattr(index, "end_time"):  # periods have no time zone
        return _in_utc(_seconds(times_of_index(index)), table)
    if table.is_naive and not index.tz:
        return _in_utc(_seconds(index), table)
    return _seconds(index.tz_convert(None) if index.tz and not table.has_dates else index.tz_localize(None))


def _seconds(times: Any) -> Ints:
    return np.asarray(times).astype("datetime64[s]").astype(np.int64)


def _rows(times: Ints, index: Any, table: StoredBars) -> Ints:
    """Return the row for each label. One on a closed day belongs to the bar before it."""
    local = on_local_clock(times, table)
    are_ends = ends_by_frequency(index)
    if look_like_ends(local * NS_PER_S) if are_ends is None else are_ends:
        if table.bar_s < DAY_S:
            ends_ns = known_from(local // DAY_S * NS_PER_DAY, is_date=True)
            return _last_rows_before(_in_utc(ends_ns // NS_PER_S, table), table)
    elif table.known_at == "period_end":
        return _at_period_ends(times, index, table)
    elif table.known_at == "period_start":
        return _last_rows_before(times, table)
    elif table.has_dates and start_months(times * NS_PER_S):
        return table.times.searchsorted(times)
    return table.until.searchsorted(times, "right")


def _at_period_ends(times: Ints, index: Any, table: StoredBars) -> Ints:
    """Return the last row of the period that each label starts. A period without bars is never due."""
    never = len(table.times)
    if getattr(index, "freq", None) is not None:
        ends = _of_index(index.shift(1), table)
    else:
        local = on_local_clock(times, table)
        if (local % DAY_S).any():
            ends = times + max(spacing(times), table.bar_s)
        else:
            ends = _in_utc(even_ends(local * NS_PER_S) // NS_PER_S, table)
        if times.min() <= table.times[0]:  # only a second label shows how long the first period is
            ends[times.argmin()] = times.min()
    has_bars = table.times.searchsorted(times) < table.times.searchsorted(ends)
    return np.where(has_bars, _last_rows_before(ends, table), never)


def _last_rows_before(ends: Ints, table: StoredBars) -> Ints:
    """Return the row at whose close each period is over: its last one if the calendar tells, or else the next."""
    until = np.maximum(table.until, table.dates[CLOSED_UNTIL].astype(np.int64))
    return before_next(until, table.times).searchsorted(ends)


def on_local_clock(times: Ints, table: StoredBars) -> Ints:
    """Return what the clocks of the strategy's zone showed at these times, in s."""
    if table.has_dates or not table.zone:
        return times
    import pyarrow as pa  # noqa: PLC0415 - slow to load, and most strategies have no time zone
    import pyarrow.compute as pc  # noqa: PLC0415

    return _seconds(pc.local_timestamp(pa.array(times, pa.timestamp("s", table.zone))))


def _in_utc(local: Ints, table: StoredBars) -> Ints:
    nearly = 2 * local - on_local_clock(local, table)  # the offset may change between the two
    return local - (on_local_clock(nearly, table) - nearly)
