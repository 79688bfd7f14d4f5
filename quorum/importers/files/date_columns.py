"""Chooses among several columns of dates: which is an ex-date, and which tells when a figure was published.

The wrong choice would make a value known before it was. So the later date is taken where that is plainly right, and
the user is asked otherwise.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Floats
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import CLOCK, EX_DATES, plain
from quorum.importers.files.column_types import is_text
from quorum.importers.files.dated_periods import close_periods
from quorum.importers.files.numbers import is_blank
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import MissingOptionError
from quorum.importers.files.time_zones import times_of_rows
from quorum.importers.files.written_times import has_compact_dates, has_dates
from quorum.schemas.base import NS_PER_DAY

SHORTEST_PERIOD_DAYS = 7
LATEST_REPORT_DAYS = 183
"""A date that usually follows a period by more than this may be anything, such as an expiry."""


def require_ex_date(table: pa.Table, named: dict[str, str], batch: ImportBatch) -> None:
    """Raise MissingOptionError if a list of corporate actions has several dates, and none is called the ex-date."""
    is_ex_date = plain(named["ts"]).replace("_", "") in {name.replace("_", "") for name in EX_DATES}
    if is_ex_date or "ts" in batch.settings.mapping or not (others := _other_dates(table, named)):
        return
    dates = [printable(name) for name in table.column_names if name in (named["ts"], *others)]
    raise MissingOptionError(
        f"does not say which of {', '.join(dates)} is the ex-date",
        "mapping",
        "ts=COLUMN, or call that column ex_date",
        tuple(f"ts={name}" for name in dates),
    )


def with_publication(table: pa.Table, named: dict[str, str], batch: ImportBatch) -> dict[str, str]:
    """Return the columns of a series, completed by any that has later dates than `ts`. Raises MissingOptionError."""
    stated = batch.settings.mapping
    if not (others := _other_dates(table, named)):
        return named
    days = {name: _ends_in_days(table[name], batch) for name in (named["ts"], *others)}

    # A figure is about the end of its period, even if the start comes first.
    ends = [name for name in _later_than(named["ts"], days) if _close_periods(days[name])]
    if ends and "ts" not in stated and not _close_periods(days[named["ts"]]):
        named = named | {"ts": ends[0]}

    if "observed_at" in named.keys() | stated.keys() or batch.settings.delay_ms is not None:
        return named
    later = _later_than(named["ts"], days)
    if not later:
        return named if "ts" in stated or CLOCK in named else _with_reported_period(named, days)
    if len(later) == 1 and later[0] not in ends and _report_periods(days[later[0]], days[named["ts"]]):
        return named | {"observed_at": later[0]}
    later = [printable(name) for name in later]
    raise MissingOptionError(
        f"has later dates than {printable(named['ts'])} in {', '.join(later)}, which may tell when a row became known",
        "mapping",
        "observed_at=COLUMN, or with nothing after the = if none does",
        (*(f"observed_at={name}" for name in later), "observed_at="),
    )


def _with_reported_period(named: dict[str, str], days: dict[str, Floats]) -> dict[str, str]:
    """Return the columns with `ts` as the day of publication, if it follows the ends of periods in another column."""
    time = named["ts"]
    periods = [name for name in days if _close_periods(days[name]) and _report_periods(days[time], days[name])]
    return named | {"ts": periods[0], "observed_at": time} if periods and time not in periods else named


def _other_dates(table: pa.Table, named: dict[str, str]) -> list[str]:
    """Return the columns of dates that no field has taken. Unix times do not count, since a revenue looks like one."""
    names = (name for name in table.column_names if name not in (ROW, *named.values()))
    flat = (name for name in names if not pa.types.is_nested(table[name].type))
    return [name for name in flat if _are_dates(table[name])]


def _are_dates(column: pa.ChunkedArray) -> bool:
    if is_text(column.type) and any(is_blank(column.slice(0, 1)).to_pylist()):  # the first rows may all be `N/A`
        column = column.filter(pc.invert(is_blank(column)))
    return column.null_count < len(column) and (has_dates(column) or has_compact_dates(column))


def _ends_in_days(column: pa.ChunkedArray, batch: ImportBatch) -> Floats:
    """Return when each date of a column ends, in days since 1970, and NaN where there is none."""
    written = times_of_rows({"ts": column}, "ts", batch.for_trial())
    length = np.maximum(written.length, NS_PER_DAY * written.are_midnights)
    return np.where(written.is_read, (written.local + length) / NS_PER_DAY, np.nan)


def _distinct(days: Floats) -> Floats:
    return np.unique(days[~np.isnan(days)])


def _later_than(time: str, days: dict[str, Floats]) -> list[str]:
    """Return the columns that are later than `time` in some row. One date for all rows is that of the download."""
    has_history = len(_distinct(days[time])) > 1
    varying = (name for name in days if len(_distinct(days[name])) > 1 or not has_history)
    return [name for name in varying if (days[name] > days[time]).any()]


def _close_periods(ends: Floats) -> bool:
    return close_periods((_distinct(ends).astype(np.int64) - 1) * NS_PER_DAY)


def _report_periods(reported: Floats, ends: Floats) -> bool:
    """Return whether dates follow those of periods as their reports would: all of them, and within months."""
    steps = np.diff(_distinct(ends))
    are_periods = _close_periods(ends) or (len(steps) > 0 and np.median(steps) >= SHORTEST_PERIOD_DAYS)
    lags = (reported - ends)[~np.isnan(reported - ends)]
    is_filled = 2 * len(lags) > len(ends)
    return bool(are_periods and is_filled and lags.min() >= 0 and np.median(lags) <= LATEST_REPORT_DAYS)
