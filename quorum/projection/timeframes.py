"""Divides time into the candles of a chart. Days, weeks and months follow an instrument's trading calendar."""

from typing import Any

import numpy as np

from quorum.market.calendar import Calendar
from quorum.market.frame import Ints
from quorum.market.periods import BY_DATE, BY_TIME, MONTH_S, START, WEEK_S, periods_of
from quorum.projection.candles import candle_of
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S, HOUR_S

USUAL_S = (1, 5, 15, 60, 300, 900, 1_800, HOUR_S, 2 * HOUR_S, 4 * HOUR_S, DAY_S, WEEK_S, MONTH_S)
"""The timeframes that a reader may choose, if the data allow them."""
BEFORE_OPEN_S = 6 * HOUR_S
"""How long before its open a trading day begins, unless the day before closes later. This covers the pre-market."""


class Timeframe:
    """Candles of one length. Each goes by its time: its start in seconds, or the first date of a day, week or month.

    Candles shorter than a day follow the clock. Longer ones hold whole trading days, as a rule's `every` does: a
    future's Sunday evening belongs to Monday, and a stock's after-hours trades are left out.
    """

    def __init__(self, length_s: int, calendar: Calendar | None = None, *, by_date: bool = False) -> None:
        """`MONTH_S` stands for calendar months. Set `by_date` if the data are daily or longer, and so have dates."""
        self.length_s = length_s
        is_plain = length_s < DAY_S or (by_date and length_s == DAY_S)
        table = np.empty((0, START + 1), np.int64) if is_plain else periods_of((calendar,), length_s).sessions
        self.calendar = calendar if len(table) and not by_date else None
        """If set, the candles hold only what lies in its sessions."""
        periods = table[np.flatnonzero(np.diff(table[:, START], prepend=-MONTH_S))]
        by = BY_TIME if self.calendar else BY_DATE
        self._times = periods[:, START]
        self._closes = periods[:, by + 2]
        self._dates = self._starts = np.minimum(self._times, periods[:, BY_DATE])
        if self.calendar:
            self._starts = np.maximum(periods[:, BY_TIME] - BEFORE_OPEN_S, np.append(0, self._closes[:-1]))

    @property
    def is_regular(self) -> bool:
        """Whether every candle begins at its time and lasts `length_s`."""
        return not len(self._times)

    def candle_of[T: (int, Ints)](self, at: T) -> T:
        """Return the time of the candle to which a moment in ns belongs. What a bar's close causes is the bar's."""
        if self.is_regular:
            return candle_of(at, self.length_s)
        return _taken(self._times, self._starts, (at - 1) // NS_PER_S)

    def start_of[T: (int, Ints)](self, time_s: T) -> T:
        """Return when the candle of this time or date begins, in s."""
        return time_s if self.is_regular else _taken(self._starts, self._dates, time_s)

    def end_of[T: (int, Ints)](self, time_s: T) -> T:
        """Return when the candle after that of this time or date begins, in s."""
        return time_s + self.length_s if self.is_regular else _taken(self._starts[1:], self._dates, time_s)

    def close_of[T: (int, Ints)](self, time_s: T) -> T:
        """Return when trading ends in the candle of this time or date, in s."""
        return time_s + self.length_s if self.is_regular else _taken(self._closes, self._dates, time_s)


def _taken[T: (int, Ints)](values: Ints, starts: Ints, at: T) -> T:
    """Return the value of the period in which each time lies, given when the periods start."""
    found: Any = values.take(starts.searchsorted(at, "right") - 1, mode="clip")
    taken: T = found if found.ndim else found.item()
    return taken


def timeframes_for(bar_s: int, own_s: int, span_s: int) -> list[int]:
    """Return the lengths of the candles that can be built from bars of `bar_s`, up to about the length `span_s`.

    `own_s` is the length of the book's bars.
    """
    whole = (each for each in {*USUAL_S, own_s} if each % bar_s == 0 or (each == MONTH_S and DAY_S % bar_s == 0))
    return sorted(each for each in whole if each < 2 * span_s or each == own_s)
