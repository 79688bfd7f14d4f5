"""Which day, week or month a price belongs to. Times are in s.

A period is named by its first date, and ends with its last session. Without a calendar, days end at midnight UTC.
"""

from bisect import bisect_right
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np

from quorum.market.calendar import SATURDAY, SUNDAY, Calendar, calendar_of, calendars, weekday_of
from quorum.market.frame import Ints
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.hours import WEEKDAYS, TradingHours
from quorum.schemas.zones import DAY_S

WEEK_S = 604_800
FIRST_MONDAY_S = 345_600
MONTH_S = 2_629_746
"""The mean month of the Gregorian calendar. As a timeframe, it stands for calendar months."""
BY_TIME = 0
BY_DATE = 3
START = 6
"""Columns of `Periods.sessions`: a session's open, its close and the end of its period, as times and again as dates;
then the period's first date."""


class Periods(NamedTuple):
    """The boundaries of all days, weeks or months, according to the trading calendar of each instrument of a book."""

    sessions: Ints
    """int64[rows, 7]: the sessions of each calendar in turn."""
    rows: Ints
    """int64[instruments, 2]: the range of an instrument's sessions; empty if its periods are all equally long."""


@lru_cache(16)
def periods_of(calendars: tuple[Calendar | None, ...], length_s: int) -> Periods:
    """Return the boundaries of daily, weekly or monthly bars of `length_s` seconds, given each instrument's calendar.

    Intraday bars need no boundaries, and get none. Nor do days and weeks in a market that never closes. The result is
    shared, and must not be changed.
    """
    is_months = length_s % MONTH_S == 0
    tables = [np.empty((0, START + 1), np.int64)]
    ranges = {}
    count = 0
    for calendar in dict.fromkeys(calendars):
        if is_months or (calendar and length_s % DAY_S == 0):
            tables.append(_table(calendar or always_open(), length_s))
            ranges[calendar] = count, (count := count + len(tables[-1]))
    return Periods(np.concatenate(tables), np.array([ranges.get(each, (0, 0)) for each in calendars], np.int64))


def bar_periods(book: Book) -> Periods:
    """Return the calendar boundaries of a book's daily, weekly or monthly bars, for each of its instruments."""
    return periods_of(calendars(book), book.features.bar_s)


def period_of_bars(bar_s: int) -> int:
    """Return the standard period length for a stated bar length.

    Files give monthly bars as 31 days, and quarterly as 92.
    """
    return bar_s - bar_s % MONTH_S if bar_s > MONTH_S and bar_s % MONTH_S < 2 * DAY_S else bar_s


def always_open() -> Calendar:
    """Return the calendar of a market that never closes. Its days end at midnight UTC."""
    return calendar_of(TradingHours(sessions=("00:00-24:00",), days=WEEKDAYS))


def first_dates(dates: Ints, length_s: int) -> Ints:
    """Return, for each trading date, the first date of the period of `length_s`, such as a week, that contains it.

    Dates are Unix times in seconds.
    """
    if length_s % MONTH_S == 0:
        months = dates.astype("datetime64[s]").astype("datetime64[M]").astype(np.int64)
        months -= months % (length_s // MONTH_S)
        return months.astype("datetime64[M]").astype("datetime64[s]").astype(np.int64)
    if length_s % WEEK_S == 0:
        days = dates // DAY_S
        begins_week = (weekday_of(days) == SUNDAY) & ~np.isin(days - (SUNDAY - SATURDAY), days)  # as in Riyadh
        dates = dates + begins_week * DAY_S
    return np.asarray(start_of(dates, length_s))


def _table(calendar: Calendar, length_s: int) -> Ints:
    dates = calendar.dates // NS_PER_S
    opens = calendar.opens // NS_PER_S
    closes = calendar.closes // NS_PER_S
    starts = first_dates(dates, length_s)
    last = starts.searchsorted(starts, "right") - 1
    return np.stack([opens, closes, closes[last], dates, dates + DAY_S, dates[last] + DAY_S, starts], axis=1)


def start_of(at: Any, length_s: int) -> Any:  # noqa: ANN401
    """Round Unix seconds, a number or an array, down to the start of a period of `length_s`. Weeks begin on Monday."""
    return at - (at - (0 if length_s % WEEK_S else FIRST_MONDAY_S)) % length_s


def period_of(sessions: Ints, at: int, part_s: int, length_s: int) -> tuple[int, int]:
    """Return the start and end of the day, week or month that contains a tick or a bar; zeros if it is outside all
    sessions.

    The tick or bar begins at `at` and lasts `part_s` seconds. A daily or longer bar is placed by its date, and the
    returned end is then a date too.
    """
    if len(sessions) == 0:
        start = start_of(at, length_s)
        return start, start + length_s
    by = BY_DATE if part_s >= DAY_S else BY_TIME
    row = _first_after(sessions, by + 1, at)
    if sessions[row, by] >= at + part_s:
        return 0, 0
    return sessions[row, START], sessions[row, by + 2]


def date_of(sessions: Ints, at: int, length_s: int) -> int:
    """Return the trading date of a daily or longer bar, whether its feed stamped it with local midnight or with the
    close.
    """
    if len(sessions) == 0 or at % DAY_S == 0 or length_s > WEEK_S:
        return at
    return int(sessions[_first_after(sessions, BY_TIME + 2, at + length_s) - 1, START])


def _first_after(sessions: Ints, column: int, at: int) -> int:
    return bisect_right(sessions[:, column], at, hi=len(sessions) - 1)
