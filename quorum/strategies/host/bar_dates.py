"""Turns a closed bar into the `Bar` that a strategy receives, with its place in the trading day, week and month."""

from __future__ import annotations

from functools import lru_cache

import numpy as np

from quorum.agents.common.calendar import Calendar, weekday_of
from quorum.agents.common.periods import period_of_bars
from quorum.agents.series.dates import date_fields, trading_days
from quorum.agents.series.define import Bar
from quorum.agents.state.trading import Candle
from quorum.schemas.zones import DAY_S, HOUR_S

DAYS_AT_ONCE = 512
_Dates = tuple[int, int, float, bool, bool, int]
"""Month, day, trading minutes, whether it is the last of its week and of its month, and days to the next session."""


@lru_cache(64)
def _dates_from(calendar: Calendar | None, first_day: int, length_s: int) -> list[_Dates]:
    starts = (first_day + np.arange(DAYS_AT_ONCE)) * DAY_S
    rows = date_fields(trading_days(calendar), starts, np.full(DAYS_AT_ONCE, length_s)).tolist()
    return [(int(m), int(d), minutes, bool(week), bool(month), int(n)) for m, d, minutes, _, week, month, n in rows]


class BarMaker:
    """Makes the bars of one instrument and one length."""

    def __init__(self, index: int, calendar: Calendar | None, length_s: int) -> None:
        self._index, self._calendar, self._is_long = index, calendar, length_s >= DAY_S
        self._period_s = max(period_of_bars(length_s), DAY_S)
        self._opens = self._closes = 0
        self._dates: _Dates = 0, 0, 0.0, False, False, 0

    def make(self, bar: Candle) -> Bar:
        """Return a bar with its dates. Bars must come in order."""
        start = bar.start
        if start >= self._closes:
            self._turn_to(start)
        month, day, since_open, is_last_of_week, is_last_of_month, days_to_next = self._dates
        to_close = 0.0
        if not self._is_long and bar.end < self._closes:
            since_open, to_close = (bar.end - self._opens) / 60.0, (self._closes - bar.end) / 60.0
        fields = (
            bar.open,
            bar.high,
            bar.low,
            bar.close,
            bar.volume,
            float(start),
            start % DAY_S / HOUR_S,
            weekday_of(start // DAY_S),
            self._index,
            month,
            day,
            since_open,
            to_close,
            is_last_of_week,
            is_last_of_month,
            days_to_next,
        )
        return tuple.__new__(Bar, fields)  # `Bar(...)` takes three times as long

    def _turn_to(self, start: int) -> None:
        if not self._is_long:
            dates, opens, closes, *_ = trading_days(self._calendar)
            row = int(closes.searchsorted(start, "right"))
            start, self._opens, self._closes = dates.item(row), opens.item(row), closes.item(row)
        day = start // DAY_S
        self._dates = _dates_from(self._calendar, day - day % DAYS_AT_ONCE, self._period_s)[day % DAYS_AT_ONCE]
