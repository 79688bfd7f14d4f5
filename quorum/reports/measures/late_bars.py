"""Finds the bars of a book's length that set no price, because the book has closed their period already.

It keeps the times of `agents.common.bars.build_bar`, without the prices. Times are in s.
"""

from __future__ import annotations

import msgspec
import numpy as np

from quorum.agents.common.bars import LATE_BAR_S
from quorum.agents.common.frame import BAR, QUOTE, TRADE, Frame, Ints
from quorum.agents.common.periods import BY_DATE, BY_TIME, FIRST_MONDAY_S, START, WEEK_S, bar_periods
from quorum.agents.ingestion.bars import FROM_BARS, FROM_QUOTES, FROM_SHORTER_BARS, FROM_TRADES
from quorum.reports.measures.instrument_rows import ByInstrument, run_starts
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.zones import DAY_S


class _Progress(msgspec.Struct, gc=False):
    """How far an instrument's bars are built. `start` is that of the period in which a row lies."""

    bar_s: int
    has_sessions: bool
    feed: float = 0.0
    done_until: int = 0
    open_since: int = 0
    """Start of the bar that ticks are forming, or for which parts stand by; 0 after a whole bar."""

    def add_bar(self, end: int) -> bool:
        """Add a bar of the book's length, and return whether it is new."""
        is_new = end > self.done_until
        if end >= self.done_until:
            self.feed, self.done_until, self.open_since = FROM_BARS, end, 0
        return is_new

    def add_tick(self, feed: float, at: int, start: int) -> None:
        at = start if self.has_sessions else at
        if feed == self.feed:
            if at >= self.open_since + self.bar_s:
                self.done_until, self.open_since = self.open_since + self.bar_s, start
        elif feed > self.feed or (feed == FROM_TRADES and at >= self.done_until + 2 * self.bar_s + LATE_BAR_S):
            self.feed, self.open_since = feed, start

    def add_part(self, at: int, length_s: int, start: int) -> None:
        if FROM_SHORTER_BARS < self.feed < FROM_BARS or self.bar_s % length_s or at < self.done_until:
            return
        if self.feed != FROM_BARS or 0 < self.open_since < start:
            self.feed, self.done_until = FROM_SHORTER_BARS, at + length_s
        elif self.open_since or ((at == start or self.has_sessions) and (start - self.done_until) % self.bar_s == 0):
            self.open_since = start


class LateBars:
    """Follows the frames of one run, which must come in order."""

    def __init__(self, book: Book) -> None:
        self._bar_s, periods = book.features.bar_s, bar_periods(book)
        spans = [(lo, hi) for lo, hi in periods.rows.tolist()]
        self._calendars = [
            ((periods.rows == (lo, hi)).all(axis=1), periods.sessions[lo:hi])
            for lo, hi in sorted(set(spans))
            if lo < hi
        ]
        """Whether each instrument has the calendar, and its sessions."""
        self._progress = [_Progress(self._bar_s, lo < hi) for lo, hi in spans]

    def find(self, frame: Frame, rows: ByInstrument) -> list[int]:
        """Return the places of the frame's late bars in the order of `rows`."""
        is_bar = frame.kind == BAR
        at = np.where(is_bar, frame.number, frame.occurred_at)[rows.order] // NS_PER_S
        if is_bar.all() and (frame.values[:, 5] == self._bar_s * NS_PER_S).all():
            return self._among_bars(rows, self._bar_ends(rows.instrument, at))
        length_s = np.where(is_bar, frame.values[:, 5].astype(np.int64) // NS_PER_S, 1)
        return self._among_feeds(rows.instrument, frame.kind[rows.order], at, length_s[rows.order])

    def _among_bars(self, rows: ByInstrument, ends: Ints) -> list[int]:
        done_until = np.array([each.done_until for each in self._progress])
        is_late = ends <= rows.shift(rows.running_max(ends, done_until), done_until)
        for k, end in zip(rows.present.tolist(), np.maximum.reduceat(ends, rows.firsts).tolist(), strict=True):
            self._progress[k].add_bar(end)
        return np.flatnonzero(is_late).tolist()

    def _among_feeds(self, instruments: Ints, kinds: Ints, times: Ints, lengths_s: Ints) -> list[int]:
        starts, matters = self._period_starts(instruments, times, lengths_s), kinds == BAR
        bars_before = matters.cumsum()
        for ticks in (np.flatnonzero(kinds == TRADE), np.flatnonzero(kinds == QUOTE)):
            # Between two bars, successive ticks of a period count as one, with the latest of their times.
            firsts = run_starts(instruments[ticks], starts[ticks], bars_before[ticks])
            matters[ticks[firsts]], times[ticks[firsts]] = True, np.maximum.reduceat(times[ticks], firsts)
        rows, late = np.flatnonzero(matters), []
        columns = (column[rows].data for column in (instruments, kinds, times, lengths_s, starts))
        ends = self._bar_ends(instruments[rows], times[rows])
        for row, k, kind, at, length_s, start, end in zip(rows.data, *columns, ends.data, strict=True):
            if kind == BAR and length_s == self._bar_s:
                if not self._progress[k].add_bar(end):
                    late.append(row)
            elif start and kind == BAR:
                self._progress[k].add_part(at, length_s, start)
            elif start:
                self._progress[k].add_tick(FROM_TRADES if kind == TRADE else FROM_QUOTES, at, start)
        return late

    def _bar_ends(self, instruments: Ints, opens: Ints) -> Ints:
        """Return the ends of bars of the book's length, which are dated as by `date_of`."""
        ends = opens + self._bar_s
        for has_calendar, sessions in self._calendars if self._bar_s <= WEEK_S else ():
            own = has_calendar[instruments] & (opens % DAY_S != 0)
            ends[own] = sessions[sessions[:-1, BY_TIME + 2].searchsorted(ends[own], "right") - 1, START] + self._bar_s
        return ends

    def _period_starts(self, instruments: Ints, times: Ints, lengths_s: Ints) -> Ints:
        """Return the start of each row's period, as `period_of` does: 0 if it lies in no session."""
        origin = 0 if self._bar_s % WEEK_S else FIRST_MONDAY_S
        starts = (times - origin) // self._bar_s * self._bar_s + origin
        for has_calendar, sessions in self._calendars:
            for by, applies in ((BY_TIME, lengths_s < DAY_S), (BY_DATE, lengths_s >= DAY_S)):
                own = has_calendar[instruments] & applies
                found = sessions[:-1, by + 1].searchsorted(times[own], "right")
                starts[own] = np.where(sessions[found, by] < times[own] + lengths_s[own], sessions[found, START], 0)
        return starts
