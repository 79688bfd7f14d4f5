"""Tells whether the dates of a series stand for longer periods, and how long after them their figures are published.

FRED and `resample("MS")` date March's figure on 1 March, a month before it exists. A company's revenue to 31 March is
reported weeks later. Files and data frames are judged by the same functions.
"""

import numpy as np

from quorum.archive.column_checks import Ints
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.settings import MissingOptionError
from quorum.importers.files.written_times import WrittenTimes
from quorum.market.calendar import weekday_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS
from quorum.strategies.columns.periods import (
    FEWEST_LABELS,
    FRIDAY,
    NEARLY_ALL,
    even_ends,
    look_like_ends,
    period_ends,
    start_months,
)

SHORTEST_MONTH_NS = 28 * NS_PER_DAY
MID_MONTH_NS = 15 * NS_PER_DAY
SHORTEST_QUARTER_NS = 84 * NS_PER_DAY
"""Some retailers count three quarters of 12 weeks, and one of 16."""
LONGEST_QUARTER_NS = 119 * NS_PER_DAY
QUARTERLY_REPORT_NS = 90 * NS_PER_DAY
ANNUAL_REPORT_NS = 120 * NS_PER_DAY
"""The last deadlines: the SEC's for the report that has a fourth quarter, and the EU's for an annual report."""


def may_start_weeks(dates: Ints) -> bool:
    """Return whether sorted dates are all Saturdays or Sundays, with which a week may start or end."""
    weekdays = weekday_of(dates // NS_PER_DAY)
    is_weekend = not (dates % NS_PER_DAY).any() and weekdays[0] > FRIDAY and (weekdays == weekdays[0]).all()
    return bool(is_weekend and len(dates) > 1 and np.median(np.diff(dates)) < SHORTEST_MONTH_NS)


def period_lengths(dates: Ints) -> Ints | None:
    """Return the length of the period that each of some sorted dates starts, or None if they seem to start none."""
    ends = _period_ends(dates, are_ends=False if may_start_weeks(dates) else None)
    return None if ends is None else ends - dates


def close_periods(dates: Ints) -> bool:
    """Return whether dates end months, or fiscal periods of whole weeks. Nothing is published at a weekend."""
    days = dates.astype("datetime64[ns]").astype("datetime64[D]")
    last_days = (days.astype("datetime64[M]") + np.timedelta64(1, "M")).astype("datetime64[D]") - np.timedelta64(1, "D")
    is_end = (days >= np.busday_offset(last_days, 0, "backward")) | ~np.is_busday(days)
    return len(dates) > 0 and not start_months(dates) and bool(is_end.mean() >= NEARLY_ALL)


def period_closed_by(dates: Ints, owners: Ints) -> int:
    """Return the usual length of the periods that dates close, in ns, or 0. `owners` tells the companies apart."""
    order = np.lexsort((dates, owners))
    steps = np.diff(dates[order])[np.diff(owners[order]) == 0]
    steps = steps[steps > 0]
    return int(np.median(steps)) if len(steps) and close_periods(dates) else 0


def period_started_by(dates: Ints, lengths: Ints) -> int:
    """Return the longest of the periods that dates start, in ns, or 0 if they are rather days of regular reports."""
    longest_ns = int(lengths.max())
    return longest_ns if longest_ns < SHORTEST_QUARTER_NS or start_months(dates) else 0


def publication_lag_ns(period_ns: int) -> int:
    """Return how long after a period of this length its figures are surely published; 0 if it is under a quarter."""
    if period_ns < SHORTEST_QUARTER_NS:
        return 0
    return QUARTERLY_REPORT_NS if period_ns <= LONGEST_QUARTER_NS else ANNUAL_REPORT_NS


def propose_periods(written: WrittenTimes, owners: Ints, batch: ImportBatch) -> None:
    """Propose whether the dates of a series start or end periods, and the delay until each value is published.

    Raises MissingOptionError for figures that are named by their month: no deadline says when those are out.
    """
    dates = _dates_in(written)
    if len(dates):
        batch.used.add("time_is")
        if period_lengths(dates) is not None:
            batch.propose(time_is="open")
        elif len(dates) > 1 and look_like_ends(dates):
            batch.propose(time_is="close")

    # A delay counts from the end of the date, so it includes the rest of a period that the date starts.
    rest_ns = 0
    if not len(dates):  # the cells may name their periods, as in 2024Q1
        period_ns = int(written.length[written.is_read].max(initial=0))
    elif batch.reading.time_is == "open":
        period_ns = period_started_by(dates, _ends_of(dates) - dates)
        rest_ns = period_ns - NS_PER_DAY
    else:
        period_ns = period_closed_by(written.local[written.is_read], owners[written.is_read])

    if batch.settings.delay_ms is not None:
        return
    if lag_ns := publication_lag_ns(period_ns):
        batch.propose(delay_ms=(rest_ns + lag_ns) // NS_PER_MS)
        batch.note(
            f"no column known_at says when the figures were published, so each counts as known {lag_ns // NS_PER_DAY}"
            " days after its period (--delay-ms)"
        )
    elif period_ns >= SHORTEST_MONTH_NS and (rest_ns or not len(dates)):
        mid_month_ms = (rest_ns + MID_MONTH_NS) // NS_PER_MS
        problem = "each row stands for a month, and no column known_at says when it was published"
        examples = f"0 if it is known when its month ends, or {mid_month_ms} for the middle of the next"
        raise MissingOptionError(problem, "delay_ms", examples)
    elif period_ns > NS_PER_DAY:
        batch.note("each row counts as known when its period ends; if it is published later, add a column known_at")


def series_periods(written: WrittenTimes, batch: ImportBatch) -> WrittenTimes:
    """Return the times of a series, whose dates last for their periods if the reading says that they start them."""
    return _until_ends(written, batch) if batch.reading.time_is == "open" else written


def text_periods(written: WrittenTimes, batch: ImportBatch) -> WrittenTimes:
    """Return the times of texts, as for a series if their dates name only the month.

    Other dates are those of publication, however evenly a newsletter appears.
    """
    dates = _dates_in(written)
    return _until_ends(written, batch) if len(dates) >= FEWEST_LABELS and start_months(dates) else written


def _until_ends(written: WrittenTimes, batch: ImportBatch) -> WrittenTimes:
    if not len(dates := _dates_in(written)):
        return written
    places = dates.searchsorted(written.local).clip(max=len(dates) - 1)
    delay_ns = (batch.reading.delay_ms or 0) * NS_PER_MS
    length = (_ends_of(dates) - dates)[places] - delay_ns  # a delay counts from the end of the date
    return written._replace(length=np.where(written.is_read, np.maximum(length, NS_PER_DAY), written.length))


def _ends_of(starts: Ints) -> Ints:
    ends = _period_ends(starts, are_ends=False)
    return even_ends(starts) if ends is None else ends


def _period_ends(dates: Ints, *, are_ends: bool | None) -> Ints | None:
    return period_ends(dates, np.arange(dates[0], dates[-1] + 1, NS_PER_DAY), NS_PER_DAY, are_ends=are_ends)


def _dates_in(written: WrittenTimes) -> Ints:
    """Return the distinct dates, or none if any row has a time of day or names its period."""
    are_dates = (written.length[written.is_read] == NS_PER_DAY).all()
    return np.unique(written.local[written.is_read & are_dates])
