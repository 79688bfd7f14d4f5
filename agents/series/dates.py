"""Where a bar lies in its trading day, week and month. That follows from the calendar, never from later bars."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from unicodedata import normalize

import numpy as np

from quorum.agents.common.calendar import Calendar
from quorum.agents.common.frame import Floats, Ints
from quorum.agents.common.periods import MONTH_S, WEEK_S, always_open, first_dates, period_of_bars
from quorum.agents.series import bars as b
from quorum.agents.series.define import Bar, Function
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S

FIELDS = Bar._fields[Bar._fields.index("month") :]
TYPES = tuple(type(Bar._field_defaults[name]) for name in FIELDS)


def may_read_dates(function: Function) -> bool:
    """Return whether a function may need `FIELDS`. Quorum's indicators do not, nor does a pure file that names none."""
    if source := function.__globals__.get("__source__"):
        return re.search(rf"\b({'|'.join(FIELDS)})\b", normalize("NFKC", source)) is not None  # as Python reads names
    return not function.__module__.startswith("quorum.agents.")


class Dates:
    """Computes `FIELDS` for the bars of one book."""

    def __init__(self, calendars: Sequence[Calendar | None], timeframes: Sequence[int]) -> None:
        """Take each instrument's calendar, and the bar lengths in s."""
        self._calendars, self._lengths = list(dict.fromkeys(calendars)), np.array([*map(period_of_bars, timeframes)])
        self._calendar_of = np.array([self._calendars.index(each) for each in calendars])

    def __call__(self, bars: Floats) -> Floats:
        """Return float64[bars, FIELDS]."""
        at, k, timeframe = bars[:, (b.TIME, b.INSTRUMENT, b.TIMEFRAME)].T.astype(np.int64)
        table = np.empty((len(bars), len(FIELDS)))
        for n, calendar in enumerate(self._calendars):
            rows = self._calendar_of[k] == n
            table[rows] = date_fields(trading_days(calendar), at[rows], self._lengths[timeframe[rows]])
        return table


@lru_cache(32)
def trading_days(calendar: Calendar | None) -> tuple[Ints, ...]:
    """Return each trading day's date, open and close, the first dates of its week and month, and its month's number."""
    calendar = calendar or always_open()
    dates, opens, closes = (times // NS_PER_S for times in (calendar.days, calendar.day_opens, calendar.day_closes))
    numbers = dates.astype("datetime64[s]").astype("datetime64[M]").astype(np.int64) % 12 + 1
    return dates, opens, closes, first_dates(dates, WEEK_S), first_dates(dates, MONTH_S), numbers


def date_fields(days: tuple[Ints, ...], at: Ints, length_s: Ints) -> Floats:
    """Return float64[bars, FIELDS] for bars with these starts and lengths, in s. `days` are the `trading_days`."""
    dates, opens, closes, weeks, months, numbers = days
    first = closes.searchsorted(at, "right")
    last, ends = first.copy(), at + length_s
    if (is_long := length_s >= DAY_S).any():
        date, length_s = at[is_long] // DAY_S * DAY_S, length_s[is_long]
        until = np.where(length_s % MONTH_S, date + length_s, first_dates(date + length_s + WEEK_S, MONTH_S))
        first[is_long], last[is_long], ends[is_long] = (
            dates.searchsorted(date),
            dates.searchsorted(until) - 1,
            closes[-1],
        )
    first, last = np.minimum((first, np.maximum(first, last)), len(dates) - 2)
    ends = np.minimum(ends, closes[last])
    minutes = (ends - opens[first]) / 60.0, (closes[last] - ends) / 60.0
    are_last = weeks[last + 1] != weeks[first], months[last + 1] != months[first]
    day, to_next = (dates[first] - months[first]) // DAY_S + 1, (dates[last + 1] - dates[last]) // DAY_S
    return np.stack([numbers[first], day, *minutes, *are_last, to_next], axis=1)
