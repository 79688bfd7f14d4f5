"""Finds the bars and ticks that set no price, because the book has closed their period already.

The rows that can matter pass through the book's own ingestion. Times are in s.
"""

from math import gcd

import numpy as np
from numpy.typing import NDArray

from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import FROM_BARS
from quorum.agents.ingestion.prices import is_late_tick, on_market_data
from quorum.market.bars import LATE_BAR_S
from quorum.market.frame import BAR, QUOTE, TRADE, Frame, Ints, Row
from quorum.market.periods import BY_TIME, START, WEEK_S, bar_periods
from quorum.reports.measures.instrument_rows import ByInstrument, run_starts
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.zones import DAY_S

LAST_BARS = 5
"""Enough for shorter bars to take over from a silent feed, and then to close a bar."""


class LateBars:
    """Finds the rows that a backtest ignored because their period had already closed. Batches must come in order."""

    def __init__(self, book: Book) -> None:
        self._bar_s = book.features.bar_s
        self._span_s = gcd(self._bar_s, LATE_BAR_S, 60)
        periods = bar_periods(book)
        spans = [(lo, hi) for lo, hi in periods.rows.tolist()]
        self._calendars = [
            ((periods.rows == (lo, hi)).all(axis=1), periods.sessions[lo:hi])
            for lo, hi in sorted(set(spans))
            if lo < hi
        ]
        """Whether each instrument has the calendar, and its sessions."""
        self._desk = Desk(book)
        self._desk.computes_indicators = False

    def find(self, frame: Frame, rows: ByInstrument) -> list[int]:
        """Return the indexes of the rows that arrived after their period had closed, counted in the order of `rows`."""
        is_bar = frame.kind == BAR
        at = np.where(is_bar, frame.number, frame.occurred_at)[rows.order] // NS_PER_S
        is_uniform = is_bar.all() and (frame.values[:, 5] == frame.values[0, 5]).all()
        length_s = int(frame.values[0, 5]) // NS_PER_S if is_uniform else 0
        if length_s == self._bar_s and self._pass_over(frame, rows, self._bar_ends(rows.instrument, at)):
            return []
        if 0 < length_s < self._bar_s:  # only the last parts say how far the bars are built
            following = rows.lasts.repeat(rows.lasts + 1 - rows.firsts) - np.arange(len(at))
            matters = following * length_s <= LAST_BARS * self._bar_s + LATE_BAR_S
        else:
            matters = self._without_repeats(rows.instrument, frame.kind[rows.order], at)
            matters |= self._are_overtaken(rows, frame.occurred_at[rows.order])
        places = np.flatnonzero(matters)
        columns = frame.kind, frame.instrument, frame.number, frame.occurred_at, frame.observed_at
        kept = rows.order[places]
        kind, instrument, number, occurred_at, observed_at = (column[kept] for column in columns)
        part = Frame(frame.instruments, kind, instrument, number, occurred_at, observed_at, frame.values[kept])
        return [place for place, row in zip(places.tolist(), part.rows(), strict=True) if self._is_ignored(row)]

    def _is_ignored(self, row: Row) -> bool:
        kind, index, _, occurred_at, _, _, _ = row
        instrument = self._desk.instrument_list[index]
        is_overtaken = kind != BAR and occurred_at < instrument.market.priced_at
        if is_overtaken and is_late_tick(self._desk, instrument, occurred_at):
            return True
        on_market_data(self._desk, instrument, row)
        return instrument.market.row is not row

    def _pass_over(self, frame: Frame, rows: ByInstrument, ends: Ints) -> bool:
        """Note bars of the book's length at once and return True, unless one overlaps the one before it."""
        markets = [each.market for each in self._desk.instrument_list]
        if (ends - self._bar_s < rows.shift(ends, np.array([each.closed_until for each in markets]))).any():
            return False
        last_times = frame.occurred_at[rows.order[rows.lasts]].tolist()
        for k, end, at in zip(rows.present.tolist(), ends[rows.lasts].tolist(), last_times, strict=True):
            markets[k].source = FROM_BARS
            markets[k].forming = None
            markets[k].closed_until = end
            markets[k].closed_at = min(at, end * NS_PER_S)
            markets[k].priced_at = at
        return True

    def _without_repeats(self, instruments: Ints, kinds: Ints, times: Ints) -> NDArray[np.bool_]:
        """Select all bars, and of successive ticks between them the first in each span in which no bar can close."""
        matters = np.asarray(kinds == BAR)
        spans = times // self._span_s
        bars_before = matters.cumsum()
        for ticks in (np.flatnonzero(kinds == TRADE), np.flatnonzero(kinds == QUOTE)):
            matters[ticks[run_starts(instruments[ticks], spans[ticks], bars_before[ticks])]] = True
        return matters

    def _are_overtaken(self, rows: ByInstrument, times_ns: Ints) -> NDArray[np.bool_]:
        """Select the rows from an earlier span than a row before them. Each of these may be late."""
        span_ns = self._span_s * NS_PER_S
        priced_at = np.array([each.market.priced_at for each in self._desk.instrument_list])
        return times_ns // span_ns < rows.running_max(times_ns, priced_at) // span_ns

    def _bar_ends(self, instruments: Ints, opens: Ints) -> Ints:
        """Return the ends of bars of the book's length, which are dated as by `date_of`."""
        ends = opens + self._bar_s
        for has_calendar, sessions in self._calendars if self._bar_s <= WEEK_S else ():
            own = has_calendar[instruments] & (opens % DAY_S != 0)
            ends[own] = sessions[sessions[:-1, BY_TIME + 2].searchsorted(ends[own], "right") - 1, START] + self._bar_s
        return ends
