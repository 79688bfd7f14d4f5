"""The market data in a book's journal, by instrument: the price after any entry, and candles of any length."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from quorum.agents.common.frame import BAR, QUOTE, TRADE, WIDTH, Depths, Floats, Frame, Ints, Published
from quorum.reports.candles import Candles, Shares, candle_of, joined
from quorum.runtime.thread_priority import give_way
from quorum.schemas.base import Event

SEQ, OBSERVED_AT, OCCURRED_AT, KIND, NUMBER = range(5)
OPEN, HIGH, LOW, CLOSE, VOLUME, INTERVAL_NS, PRICE = range(WIDTH + 1)
TRADE_SIZE = 1


class Prices:
    """The market events of one instrument in journal order, as columns that can grow."""

    def __init__(self, instrument: str) -> None:
        self.instrument = instrument
        self._ints, self._floats = np.empty((NUMBER + 1, 0), np.int64), np.empty((PRICE + 1, 0))
        self._count = 0
        self._newest_bar = -1
        self._depth: dict[int, Depths] = {}
        """The depth of the newest quote that has any, by its journal position. Earlier depth is not kept."""
        self.shortest_bar_ns = 0
        """0 if the instrument has no bars that are as short as the book's."""

    def __len__(self) -> int:
        return self._count

    @property
    def seqs(self) -> Ints:
        """Journal position of each event."""
        return self._ints[SEQ, : self._count]

    @property
    def times(self) -> Ints:
        """When each event was observed, in ns."""
        return self._ints[OBSERVED_AT, : self._count]

    @property
    def prices(self) -> Floats:
        """The book's price after each event."""
        return self._floats[PRICE, : self._count]

    def extend(self, frame: Frame, rows: Ints, seqs: Ints, bar_ns: int) -> None:
        """Append rows of a frame. `bar_ns` is the length of the book's own bars."""
        kind, number, values = frame.kind[rows], frame.number[rows], frame.values[rows].T
        lo, hi = self._count, self._count + len(rows)
        if hi > self._ints.shape[1]:
            ints, floats = np.empty((NUMBER + 1, lo + hi), np.int64), np.empty((PRICE + 1, lo + hi))
            ints[:, :lo], floats[:, :lo] = self._ints[:, :lo], self._floats[:, :lo]
            self._ints, self._floats = ints, floats
        self._ints[:, lo:hi] = seqs, frame.observed_at[rows], frame.occurred_at[rows], kind, number
        self._floats[:PRICE, lo:hi] = values
        ticked = np.where(kind == QUOTE, 0.5 * (values[0] + values[1]), values[0])
        self._floats[PRICE, lo:hi] = np.where(kind == BAR, values[CLOSE], ticked)
        self._count = hi
        if frame.depth is not None and len(deep := np.flatnonzero(frame.depth[rows])):
            self._depth = {seqs.item(deep[-1]): frame.depth[rows[deep[-1:]]]}
        if BAR in kind and (shortest := int(values[INTERVAL_NS, kind == BAR].min())) <= bar_ns:
            self.shortest_bar_ns = min(self.shortest_bar_ns or shortest, shortest)
            own = np.flatnonzero(values[INTERVAL_NS] == bar_ns)
            newest = np.maximum.accumulate(np.append(self._newest_bar, number[own]))
            self._newest_bar = int(newest[-1])
            for late in lo + own[number[own] <= newest[:-1]]:  # the book ignores such a bar
                self._floats[PRICE, late] = self._floats[PRICE, late - 1]

    def forget_before(self, seq: int) -> None:
        """Drop the events before a journal position, except the one that sets the price there."""
        kept = slice(max(0, self.row_at(seq)), self._count)
        self._count -= kept.start
        for column in (*self._ints, *self._floats):  # in place, because new arrays of this size fragment the heap
            column[: self._count] = column[kept]

    def row_at(self, seq: int) -> int:
        """Return the last row up to a journal position, or -1."""
        give_way()  # every valuation comes here for each instrument
        # `searchsorted` drops the interpreter lock and takes it back at once. In a loop, that starves a desk's thread.
        return bisect_right(self._ints[SEQ].data, seq, 0, self._count) - 1

    def row_by(self, at: int) -> int:
        """Return the last row observed up to a time, or -1."""
        return int(self.times.searchsorted(at, "right")) - 1

    def occurred_at(self, row: int) -> int:
        """Return when the event in a row occurred, in ns."""
        return int(self._ints.item(OCCURRED_AT, row))

    def bar_ns(self, row: int) -> int:
        """Return the length of the bar in a row; 0 for a tick."""
        return int(self._floats.item(INTERVAL_NS, row)) if self._ints.item(KIND, row) == BAR else 0

    def moments(self, rows: Ints) -> Ints:
        """Return when the events in some rows occurred, in ns."""
        return np.asarray(self._ints[OCCURRED_AT, rows])

    def event(self, row: int, book: str) -> Event:
        """Return the event in a row, with the id that Quorum's own feeds would give it."""
        seq, observed_at, occurred_at, kind, number = self._ints[:, row : row + 1]
        values = self._floats[:PRICE, row : row + 1].T
        frame = Frame((self.instrument,), kind, np.zeros(1, np.int64), number, occurred_at, observed_at, values)
        frame.depth = self._depth.get(seq.item())
        return frame.event(0, book, seq.item())

    def after(self, seq: int) -> tuple[Ints, Floats]:
        """Return the columns of the events after a journal position."""
        rows = slice(self.row_at(seq) + 1, self._count)
        return self._ints[:, rows], self._floats[:PRICE, rows]

    def candles(self, start: int, end: int, interval_s: int, shares: Shares) -> Candles:
        """Return candles of the events observed from `start` to `end`.

        They are built from the shortest bars, and from the trades and quotes that follow the last of those.
        """
        span = slice(self.row_by(start - 1) + 1, self.row_by(end) + 1)
        ints, floats = self._ints[:, span], self._floats[:, span]
        is_bar = ints[KIND] == BAR
        used = is_bar & (floats[INTERVAL_NS] == self.shortest_bar_ns)
        began = ints[OCCURRED_AT] - is_bar  # a bar occurs at its end
        if not used.all() or (began[1:] <= began[:-1]).any():
            rows = np.flatnonzero(used)
            rows = rows[np.unique(began[rows], return_index=True)[1]]
            ticks = np.flatnonzero(~is_bar & (began > (began[rows[-1]] if len(rows) else -1)))
            rows = np.append(rows, ticks[began[ticks].argsort(kind="stable")])
            volume = np.where(ints[KIND, rows] == TRADE, floats[TRADE_SIZE, rows], floats[VOLUME, rows])
            floats = np.vstack([np.where(is_bar[rows], floats[:VOLUME, rows], floats[PRICE, rows]), volume])
            began = began[rows]
        return joined(floats, candle_of(began + 1, interval_s), shares.factor(began))


class Exposure(NamedTuple):
    """Units of an instrument, or cash if that is empty."""

    amount: float
    instrument: str
    pairs: tuple[tuple[str, bool], ...]
    """The pairs that convert it into the book's currency, and whether each is inverse."""


class Market(dict[str, Prices]):
    """Prices by instrument. An instrument without market data has no entry."""

    def __init__(self) -> None:
        self.series: Mapping[str, Published] = {}
        """The published numbers of a run's archive."""
        self._seqs, self._times, self._moments, self._latest = (array("q", [0]) for _ in range(4))
        """Of the events of all instruments, so that no search depends on how many those are. `_latest` is the running
        maximum of the moments."""

    def extend(self, frame: Frame, seqs: Ints, bar_ns: int) -> None:
        """Append a frame whose rows have these journal positions."""
        self._seqs.frombytes(seqs.astype(np.int64).tobytes())
        self._times.frombytes(frame.observed_at.tobytes())
        self._moments.frombytes(frame.occurred_at.tobytes())
        self._latest.frombytes(np.maximum.accumulate(np.maximum(frame.occurred_at, self._latest[-1])).tobytes())
        self.series, order = frame.series, frame.instrument.argsort(kind="stable")
        ends = np.bincount(frame.instrument).cumsum()
        for instrument, rows in zip(frame.instruments, np.split(order, ends[:-1]), strict=False):
            give_way()
            if len(rows):
                if instrument not in self:
                    self[instrument] = Prices(instrument)
                self[instrument].extend(frame, rows, seqs[rows], bar_ns)

    def forget_before(self, seq: int) -> None:
        """Drop the events before a journal position, except those that set the prices there."""
        old = slice(1, bisect_right(self._seqs, seq) - 1)
        del self._seqs[old], self._times[old], self._moments[old], self._latest[old]
        for prices in self.values():
            prices.forget_before(seq)

    def frame_after(self, seq: int, instruments: tuple[str, ...], read: Sequence[str]) -> tuple[Frame, int]:
        """Return the events of the instruments in `read` after a journal position, and the position of the last."""
        parts = [(self.get(name) or Prices(name)).after(seq) for name in read]
        ints, floats = map(np.hstack, zip(*parts, strict=True))
        places = np.repeat([instruments.index(name) for name in read], [each.shape[1] for each, _ in parts])
        order = ints[SEQ].argsort(kind="stable")
        seqs, observed_at, occurred_at, kind, number = ints[:, order]
        frame = Frame(
            instruments, kind, places[order], number, occurred_at, observed_at, floats.T[order], (), self.series
        )
        return frame, int(seqs.max(initial=seq))

    def price(self, instrument: str, seq: int) -> float | None:
        """Return an instrument's price after a journal entry."""
        row = self[instrument].row_at(seq) if instrument in self else -1
        return None if row < 0 else self[instrument].prices.item(row)

    def priced_at(self, instrument: str, seq: int) -> int | None:
        """Return when an instrument's last market event up to a journal position occurred, in ns."""
        row = self[instrument].row_at(seq) if instrument in self else -1
        return None if row < 0 else self[instrument].occurred_at(row)

    def seq_by(self, at: int) -> int:
        """Return the journal position of the last market event observed up to a time, or 0."""
        return self._seqs[bisect_right(self._times, at, 1) - 1]

    def time_at(self, seq: int) -> int:
        """Return when the last market event up to a journal position was observed, or 0."""
        return self._times[bisect_right(self._seqs, seq, 1) - 1]

    def moment_at(self, seq: int) -> int:
        """Return the latest time at which a market event up to a journal position occurred, or 0."""
        return self._latest[bisect_right(self._seqs, seq, 1) - 1]

    def is_checked(self, held: Iterable[str], after: int, until: int) -> bool:
        """Return whether prices between two journal entries begin a new moment, or complete one for all of `held`."""
        lo, hi = bisect_right(self._seqs, after, 1) - 1, bisect_right(self._seqs, until, 1) - 1
        if lo >= hi or self._latest[lo] < self._latest[hi]:
            return lo < hi
        now, known = min(self._moments[lo + 1 : hi + 1]), (self[name] for name in held if name in self)
        return all(each.occurred_at(each.row_at(until)) >= now for each in known)

    def highest_value(
        self,
        exposures: Sequence[Exposure],
        last: Mapping[str, float],
        after: int,
        until: int,
        unfilled: Collection[int],
        ended_moment: int,
    ) -> float | None:
        """Return the highest value of positions at the prices between two journal entries; None if there are none.

        It counts the values that the drawdown breaker checks; see `agents.scan.rows.check`. `last` has the
        prices at `after` that a corporate action may have restated, and `unfilled` the moments that lack a fill.
        `ended_moment` is as in `FillsState`.
        """
        held = {each.instrument for each in exposures if each.instrument}
        needed = held.union(pair for each in exposures for pair, _ in each.pairs)
        spans = {name: (self[name].row_at(after) + 1, self[name].row_at(until) + 1) for name in needed if name in self}
        lo, hi = bisect_right(self._seqs, after, 1), bisect_right(self._seqs, until, 1)
        if lo >= hi or not all(spans.get(name, (0, 0))[0] for name in needed):
            return None
        if not (exposures or unfilled):
            return 0.0
        if len(self) == 1 and not unfilled and not exposures[0].pairs:
            [(exposure, name, _)] = exposures
            return float((exposure * self[name].prices[slice(*spans[name])]).max())
        seqs, times = np.array(self._seqs[lo:hi]), np.array(self._moments[lo - 1 : hi])
        latest = np.array(self._latest[lo - 1 : hi - 1])
        is_later = (times[1:] > latest) & (latest != ended_moment)
        matters = (times[1:] != times[:-1]) | (seqs == seqs[0])  # others repeat a value, unless they are needed prices
        for name in needed:
            matters[seqs.searchsorted(self[name].seqs[slice(*spans[name])])] = True
        seqs, before, times, is_later = (each[matters] for each in (seqs, times[:-1], times[1:], is_later))
        prices: dict[str, Any] = {"": 1.0}  # with each row, and before it
        is_whole, both = ~np.isin(times, [*unfilled]), np.stack((seqs, seqs - 1))
        for name in needed:
            give_way()
            rows = self[name].seqs.searchsorted(both, "right") - 1
            is_whole &= (self[name].moments(rows[0]) >= times) | (name not in held)
            prices[name] = self[name].prices[rows]
            if name in last:
                prices[name][rows < spans[name][0]] = last[name]
        values = np.zeros((2, len(seqs)))
        for amount, name, pairs in exposures:
            value = amount * prices[name]
            for pair, is_inverse in pairs:
                value = value / prices[pair] if is_inverse else value * prices[pair]
            values += value
        checked = np.append(values[0, is_whole], values[1, is_later & (~is_whole | np.isin(before, [*unfilled]))])
        return float(checked.max()) if len(checked) else None
