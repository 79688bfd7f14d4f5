"""When the bars and the periods of a portfolio end, and whose bars have arrived. Times are in ns.

With several calendars, a day, a week or a month ends when the last market has closed. Only the traded members of the
universe count: the Sunday bar of an exchange rate, or of a coin that joins later, is no bar of a portfolio of stocks.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from quorum.agents.common.calendar import Calendar
from quorum.agents.common.frame import Ints
from quorum.agents.common.periods import (
    BY_TIME,
    MONTH_S,
    START,
    WEEK_S,
    close_of,
    current_start,
    period_of_bars,
    periods_of,
    rows_of,
)
from quorum.agents.common.records import FORMING, SEEN_OCCURRED_AT
from quorum.agents.series.bars import DONE_UNTIL
from quorum.agents.state.view import View
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S


class Timetable:
    """The calendars of a book's traded instruments, and how often its portfolio is called."""

    def __init__(self, view: View, unit: str, count: int) -> None:
        """Weeks and months follow the calendar: three months are quarters. Bars and sessions are counted."""
        self._view, self.bar_s = view, period_of_bars(view.book.features.bar_s)
        self.period_s = {"bar": self.bar_s, "session": DAY_S, "week": count * WEEK_S, "month": count * MONTH_S}[unit]
        self.skipped = count - 1 if unit in ("bar", "session") else 0
        """Number of periods between two calls."""
        self._all = tuple(dict.fromkeys(view.calendars))
        self._places = np.array([self._all.index(each) for each in view.calendars])
        self._is_traded = np.array([each.traded for each in view.book.instruments])

    @property
    def _counted(self) -> NDArray[np.bool_]:
        """By instrument, whether it is traded and a member. While there are no members, all that are traded count."""
        members = self._is_traded & ~self._view.risk.universe.outside
        return members if members.any() else self._is_traded

    @property
    def priced_at(self) -> Ints:
        """When each instrument's last price occurred; 0 if it has had none, or does not count."""
        return np.where(self._counted, self._view.market.seen[:, SEEN_OCCURRED_AT], 0)

    @property
    def closed_at(self) -> int:
        """A time within the last second of the newest closed bar."""
        done_until = int(self._view.market.rows[:, FORMING + DONE_UNTIL].max()) * NS_PER_S
        return min(done_until, int(self.priced_at.max())) - 1

    def first_end(self, k: int) -> int:
        """Return when all markets have closed the bar that the `k`-th instrument has closed; 0 if it does not count."""
        at = int(self.priced_at[k])
        return self._end(self._counted, at - 1, self.bar_s) if at and len(self._all) > 1 else at

    def next_end(self, length_s: int, *, is_first: bool = False) -> int:
        """Return the end of the first period of this length that is not over at the last price; 0 without a price.

        A market without recent prices counts only before the first call.
        """
        at = int(self.priced_at.max())
        return at and self._end(self._counted if is_first else self.is_alive(at), at, length_s)

    def revised_end(self, planned: int) -> int:
        """Return the end of the period that was to end at this time. Markets may have joined or left since then."""
        if not planned or len(self._all) == 1 or (self.period_s % DAY_S and self.period_s % MONTH_S):
            return planned
        spans = (self._span(place, planned - 1, self.period_s) for place in range(len(self._all)))
        starts, periods = [start for start, end in spans if end == planned], periods_of(self._all, self.period_s)
        markets = self._markets(self.is_alive(int(self.priced_at.max())))
        sessions = (periods.sessions[rows_of.plain(periods, place)] for place in markets)
        ends = (close_of.plain(each, start, self.period_s) for each in sessions for start in starts)
        return max(ends, default=0) * NS_PER_S or planned

    def is_partly_closed(self, at: int) -> bool:
        """Return whether this time lies inside a bar of several days that only some markets have closed since."""
        if not at or len(self._all) == 1 or self.bar_s <= DAY_S:
            return False
        return at < int(self.priced_at.max()) < self._end(self.is_alive(at), at - 1, self.bar_s)

    def _markets(self, among: NDArray[np.bool_]) -> list[int]:
        """Return the calendars of these instruments. Delisted ones count only if there are no others."""
        own = [np.flatnonzero(among & (self._places == place)).tolist() for place in range(len(self._all))]
        found = [place for place, each in enumerate(own) if each]
        return [place for place in found if any(map(self._view.is_member, own[place]))] or found

    def _end(self, among: NDArray[np.bool_], at: int, length_s: int) -> int:
        spans = [self._span(place, at, length_s) for place in self._markets(among) or (0,)]
        return max(end for start, end in spans if start == min(spans)[0])

    def _span(self, place: int, at: int, length_s: int) -> tuple[int, int]:
        """Return the name of a calendar's period, which is its start in s, and its end."""
        periods, calendar = periods_of(self._all, length_s), self._all[place]
        at = calendar.opens_at(at) if calendar else at
        start = current_start(periods, place, at // NS_PER_S, length_s)
        if len(sessions := periods.sessions[rows_of.plain(periods, place)]):
            return start, int(sessions[sessions[:, START].searchsorted(start), BY_TIME + 2]) * NS_PER_S
        end = (start + length_s) * NS_PER_S
        return start, min(end, calendar.closes_at(at)) if calendar else end

    def _last_open(self, at: int) -> Ints:
        """Return the last time up to `at` at which each instrument's market was open."""
        times: Ints = np.array([_last_open(calendar, at) for calendar in self._all])[self._places]
        return times

    def has_closed(self, at: int) -> NDArray[np.bool_]:
        """Return, by instrument, whether its last bar up to this time has closed. A tick may precede its bar."""
        ends, done_until = self._last_open(at), self._view.market.rows[:, FORMING + DONE_UNTIL]
        return (self.priced_at >= ends) & (done_until > ends // NS_PER_S - self.bar_s / 2)

    def is_alive(self, at: int, warm_until: Ints | int = 0) -> NDArray[np.bool_]:
        """Return, by instrument, whether it has had a price within two weeks, or two bars if that is longer.

        Until an instrument's first price, the end of the bars that it has warmed up on counts, if it is given.
        """
        priced_at = self.priced_at
        priced_at = np.where(priced_at, priced_at, self._counted * warm_until)
        return priced_at >= self._last_open(at) - 2 * max(WEEK_S, self.bar_s) * NS_PER_S


def _last_open(calendar: Calendar | None, at: int) -> int:
    return min(at, int(calendar.closes[calendar.opens.searchsorted(at) - 1])) if calendar else at
