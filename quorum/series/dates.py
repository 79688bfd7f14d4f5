"""Where a bar lies in its trading day, week and month. That follows from the calendar, never from later bars."""

from collections.abc import Sequence
from functools import lru_cache, partial
from typing import get_type_hints

import numpy as np

from quorum.market.bars import Candle
from quorum.market.calendar import DAYS, Calendar, weekday_of
from quorum.market.frame import Floats, Ints
from quorum.market.periods import MONTH_S, WEEK_S, first_dates, period_of_bars
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S, HOUR_S
from quorum.series.define import Bar

DAYS_AT_ONCE = 512
_FIELD_TYPES = tuple(get_type_hints(Bar).values())
_Dates = tuple[int, int, float, bool, bool, int, int, int]
"""The fields of `Bar` from `month` on, for a whole day, and without `minutes_to_close`."""


@lru_cache(64)
def _dates_from(calendar: Calendar | None, first_day: int, length_s: int) -> list[_Dates]:
    starts = (first_day + np.arange(DAYS_AT_ONCE)) * DAY_S
    rows = date_fields(trading_days(calendar), starts, np.full(DAYS_AT_ONCE, length_s)).tolist()
    return [
        (int(m), int(d), minutes, bool(week), bool(month), int(to_next), int(session), int(left))
        for m, d, minutes, _, week, month, to_next, session, left in rows
    ]


class BarMaker:
    """Builds the `Bar` that a strategy receives from a candle, adding calendar fields such as the
    minutes to the close.
    """

    def __init__(self, calendar: Calendar | None, length_s: int) -> None:
        self._calendar = calendar
        self._is_long = length_s >= DAY_S
        self._period_s = max(period_of_bars(length_s), DAY_S)
        self._since = self._until = 0
        """Bars that start in this span have the same dates."""
        self._opens = self._closes = self._midnight = 0
        self._weekday = weekday_of(0)
        self._dates: _Dates = 0, 0, 0.0, False, False, 0, 0, 0

    def make(self, bar: Candle, instrument: int) -> Bar:
        """Build the `Bar` for a candle of the instrument with this index, with calendar fields such as the weekday."""
        start = bar.start
        if not self._since <= start < self._until:
            self._turn_to(start)
        month, day, since_open, is_last_of_week, is_last_of_month, days_to_next, session, sessions_left = self._dates
        to_close = 0.0
        if bar.end < self._closes:
            since_open = (bar.end - self._opens) / 60.0
            to_close = (self._closes - bar.end) / 60.0
        fields = (
            bar.open,
            bar.high,
            bar.low,
            bar.close,
            bar.volume,
            float(start),
            (start - self._midnight) / HOUR_S,
            self._weekday,
            instrument,
            month,
            day,
            since_open,
            to_close,
            is_last_of_week,
            is_last_of_month,
            days_to_next,
            session,
            sessions_left,
        )
        return tuple.__new__(Bar, fields)  # `Bar(...)` takes three times as long

    def _turn_to(self, start: int) -> None:
        self._midnight = start - start % DAY_S
        self._weekday = weekday_of(start // DAY_S)
        self._since = start
        self._until = self._midnight + DAY_S
        if not self._is_long:
            dates, opens, closes, *_ = trading_days(self._calendar)
            row = int(closes.searchsorted(start, "right"))
            start = dates.item(row)
            self._opens = opens.item(row)
            self._closes = closes.item(row)
            self._until = min(self._until, self._closes)
        day = start // DAY_S
        self._dates = _dates_from(self._calendar, day - day % DAYS_AT_ONCE, self._period_s)[day % DAYS_AT_ONCE]


def candle_of(bar: Bar, length_s: int) -> Candle:
    """Return the candle from which a `Bar` of this length was built."""
    start = int(bar.time)
    return Candle(start, start + length_s, bar.open, bar.high, bar.low, bar.close, bar.volume)


def bars_of(
    calendars: Sequence[Calendar | None], length_s: int, starts: Ints, places: Ints, prices: Floats
) -> list[Bar]:
    """Build many `Bar` objects at once, as `BarMaker` would one by one.

    `starts` has the opening times in seconds, and `places` the instruments' indexes in `calendars`. `prices` has the
    shape (bars, 5): open, high, low, close and volume.
    """
    # Bars with the same start and calendar share the objects of their dates, which takes less time than making them.
    period_s = max(period_of_bars(length_s), DAY_S) if length_s >= DAY_S else length_s
    distinct, index = np.unique(starts, return_inverse=True)
    markets = list(dict.fromkeys(calendars))
    tables = [date_fields(trading_days(each), distinct, np.full(len(distinct), period_s)) for each in markets]
    days, seconds = np.divmod(distinct, DAY_S)
    of_time = distinct, seconds / HOUR_S, (days + weekday_of(0)) % 7
    in_tables = index + len(distinct) * np.array([markets.index(each) for each in calendars])[places]

    columns = [
        *((column, None) for column in prices.T),
        *((column, index) for column in of_time),
        (places, None),
        *((column, in_tables) for column in np.vstack(tables).T),
    ]
    typed = []
    for (column, rows), kind in zip(columns, _FIELD_TYPES, strict=True):
        values = column.astype(kind)
        typed.append((values if rows is None else values.astype(object)[rows]).tolist())
    return list(map(partial(tuple.__new__, Bar), zip(*typed, strict=True)))


@lru_cache(32)
def trading_days(calendar: Calendar | None) -> tuple[Ints, ...]:
    """Return each trading day's date, open and close, the first dates of its week and month, and its month's number."""
    if calendar:
        dates, opens, closes = (times // NS_PER_S for times in (calendar.days, calendar.day_opens, calendar.day_closes))
    else:
        dates = opens = np.arange(DAYS, dtype=np.int64) * DAY_S
        closes = opens + DAY_S
    months = dates.astype("datetime64[s]").astype("datetime64[M]")
    firsts = months.astype("datetime64[s]").astype(np.int64)
    numbers = months.astype(np.int64) % 12 + 1
    return dates, opens, closes, first_dates(dates, WEEK_S), firsts, numbers


def date_fields(days: tuple[Ints, ...], at: Ints, length_s: Ints) -> Floats:
    """Compute the calendar fields of `Bar`, from `month` on, for many bars at once, with one row per bar.

    `days` is the result of `trading_days`. `at` and `length_s` are the bars' opening times and lengths, in seconds.
    """
    dates, opens, closes, weeks, months, numbers = days
    first = closes.searchsorted(at, "right")
    last = first.copy()
    ends = at + length_s
    if (is_long := length_s >= DAY_S).any():
        date = at[is_long] // DAY_S * DAY_S
        length_s = length_s[is_long]
        until = np.where(length_s % MONTH_S, date + length_s, first_dates(date + length_s + WEEK_S, MONTH_S))
        first[is_long] = dates.searchsorted(date)
        last[is_long] = dates.searchsorted(until) - 1
        ends[is_long] = closes[-1]
    first, last = np.minimum((first, np.maximum(first, last)), len(dates) - 2)
    ends = np.minimum(ends, closes[last])
    minutes = (ends - opens[first]) / 60.0, (closes[last] - ends) / 60.0
    are_last = weeks[last + 1] != weeks[first], months[last + 1] != months[first]
    day = (dates[first] - months[first]) // DAY_S + 1
    to_next = (dates[last + 1] - dates[last]) // DAY_S
    session = first - months.searchsorted(months[first]) + 1
    left = np.maximum(months.searchsorted(months[first], "right") - last - 1, 0)
    return np.stack([numbers[first], day, *minutes, *are_last, to_next, session, left], axis=1)
