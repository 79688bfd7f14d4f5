"""The market data in a book's journal, by instrument: the price after any entry, and candles of any length."""

from array import array
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from quorum.market.frame import BAR, WIDTH, Depths, Floats, Frame, Ints, Published
from quorum.projection.candles import Candles, Shares, adjusted, as_bars, merged, prices_of
from quorum.projection.timeframes import Timeframe
from quorum.runtime.thread_priority import yield_to_urgent_threads
from quorum.schemas.base import Event

SEQ, OBSERVED_AT, OCCURRED_AT, KIND, NUMBER = range(5)
INTERVAL_NS = 5
PRICE = WIDTH


class PriceColumns:
    """The market events of one instrument in journal order, as columns that can grow."""

    def __init__(self, instrument: str) -> None:
        self.instrument = instrument
        self._ints = np.empty((NUMBER + 1, 0), np.int64)
        self._floats = np.empty((PRICE + 1, 0))
        self._latest = np.empty(0, np.int64)
        """For each row, the latest time at which any event up to it occurred."""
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
        """The instrument's price, as the book saw it, after each event."""
        return self._floats[PRICE, : self._count]

    def extend(self, frame: Frame, rows: Ints, seqs: Ints, bar_ns: int) -> None:
        """Append the given `rows` of a batch of market events, whose positions in the journal are `seqs`.

        `bar_ns` is the book's bar length. A bar of that length that is late or repeated does not change the price.
        """
        kind = frame.kind[rows]
        number = frame.number[rows]
        values = frame.values[rows].T
        lo = self._count
        hi = self._count + len(rows)
        if hi > self._ints.shape[1]:
            ints = np.empty((NUMBER + 1, lo + hi), np.int64)
            floats = np.empty((PRICE + 1, lo + hi))
            ints[:, :lo] = self._ints[:, :lo]
            floats[:, :lo] = self._floats[:, :lo]
            self._ints = ints
            self._floats = floats
            self._latest = np.resize(self._latest, lo + hi)
        self._ints[:, lo:hi] = seqs, frame.observed_at[rows], frame.occurred_at[rows], kind, number
        self._floats[:PRICE, lo:hi] = values
        self._floats[PRICE, lo:hi] = prices_of(kind, values)
        before = self._latest.item(lo - 1) if lo else 0
        self._latest[lo:hi] = np.maximum.accumulate(np.maximum(frame.occurred_at[rows], before))
        self._count = hi
        if frame.depth is not None:
            deep = np.flatnonzero(frame.depth[rows])
            if len(deep):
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
        for column in (*self._ints, *self._floats, self._latest):  # in place, as new arrays would fragment the heap
            column[: self._count] = column[kept]

    def row_at(self, seq: int) -> int:
        """Return the last row up to a journal position, or -1."""
        yield_to_urgent_threads()  # every valuation comes here for each instrument
        # `searchsorted` drops the interpreter lock and takes it back at once. In a loop, that starves a desk's thread.
        return bisect_right(self._ints[SEQ].data, seq, 0, self._count) - 1

    def row_by(self, at: int) -> int:
        """Return the last row observed up to a time, or -1."""
        return int(self.times.searchsorted(at, "right")) - 1

    def occurred_at(self, row: int) -> int:
        """Return when the event in a row occurred, in ns."""
        return int(self._ints.item(OCCURRED_AT, row))

    def latest_at(self, row: int) -> int:
        """Return when the newest event up to a row occurred, in ns. A bar may come after a newer quote."""
        return int(self._latest.item(row))

    def is_awaited(self, rows: Ints, moments: Ints) -> NDArray[np.bool_]:
        """Return, for each row, whether it is a live bar whose successor may be missing at its time in `moments`.

        That holds if the bar ended before that time, but by less than two bar lengths.
        """
        ended_at = self._ints[OCCURRED_AT, rows]
        length = self._floats[INTERVAL_NS, rows]
        is_live_bar = (self._ints[KIND, rows] == BAR) & (self._ints[OBSERVED_AT, rows] > ended_at)
        return np.asarray(is_live_bar & (ended_at < moments) & (moments - ended_at < 2 * length))

    def event(self, row: int, book: str) -> Event:
        """Return the event in a row, with the id that Quorum's own feeds would give it."""
        seq, observed_at, occurred_at, kind, number = self._ints[:, row : row + 1]
        values = self._floats[:PRICE, row : row + 1].T
        frame = Frame((self.instrument,), kind, np.zeros(1, np.int64), number, occurred_at, observed_at, values)
        frame.depth = self._depth.get(seq.item())
        return frame.event(0, book, seq.item())

    def after(self, seq: int) -> tuple[Ints, Floats]:
        """Return the integer and the float columns of the market events after the journal record `seq`."""
        rows = slice(self.row_at(seq) + 1, self._count)
        return self._ints[:, rows], self._floats[:PRICE, rows]

    def candles(self, start: int, end: int, timeframe: Timeframe, shares: Shares) -> Candles:
        """Return candles of the events observed from `start` to `end`.

        They are built from the shortest bars, and from the trades and quotes that follow the last of those.
        """
        span = slice(self.row_by(start - 1) + 1, self.row_by(end) + 1)
        ints = self._ints[:, span]
        floats = self._floats[:, span]
        is_bar = ints[KIND] == BAR
        used = is_bar & (floats[INTERVAL_NS] == self.shortest_bar_ns)
        began = ints[OCCURRED_AT] - is_bar  # a bar occurs at its end
        if not used.all() or (began[1:] <= began[:-1]).any():
            rows = np.flatnonzero(used)
            rows = rows[np.unique(began[rows], return_index=True)[1]]
            ticks = np.flatnonzero(~is_bar & (began > (began[rows[-1]] if len(rows) else -1)))
            rows = np.append(rows, ticks[began[ticks].argsort(kind="stable")])
            floats = as_bars(ints[KIND, rows], floats[:, rows])
            began = began[rows]
            is_bar = is_bar[rows]
        if calendar := timeframe.calendar:
            sessions = calendar.closes.searchsorted(began - is_bar * (self.shortest_bar_ns - 1), "right")
            kept = calendar.opens.take(sessions, mode="clip") <= began
            floats = floats[:PRICE, kept]
            began = began[kept]
        if not len(began):
            return Candles()
        if shares.splits:
            floats = adjusted(floats, shares.factor(began))
        time_s = timeframe.candle_of(began + 1)
        firsts = np.append(0, np.flatnonzero(time_s[1:] != time_s[:-1]) + 1)
        return Candles.of(time_s[firsts], merged(floats, firsts))


class PositionToValue(NamedTuple):
    """A holding to be valued in the book's currency: a quantity of an instrument, or cash if `instrument` is empty."""

    amount: float
    instrument: str
    pairs: tuple[tuple[str, bool], ...]
    """The pairs that convert it into the book's currency, and whether each is inverse."""


class Lasting(NamedTuple):
    """The market events after entry `after` that are the last of their timestamp, at which equity can be measured."""

    after: int
    seqs: Ints
    moments: Ints
    """When the newest price had occurred by then."""
    ends: Ints
    """When a price or a position changed next."""


class PriceHistory(dict[str, PriceColumns]):
    """Prices by instrument. An instrument without market data has no entry."""

    def __init__(self) -> None:
        self.series: Mapping[str, Published] = {}
        """The published numbers of a run's archive."""
        self._seqs, self._times, self._latest = (array("q", [0]) for _ in range(3))
        """Of the events of all instruments, so that no search depends on how many those are. `_latest` is the running
        maximum of their `occurred_at`."""

    def extend(self, frame: Frame, seqs: Ints, bar_ns: int) -> None:
        """Append a frame whose rows have these journal positions."""
        self._seqs.frombytes(seqs.astype(np.int64).tobytes())
        self._times.frombytes(frame.observed_at.tobytes())
        self._latest.frombytes(np.maximum.accumulate(np.maximum(frame.occurred_at, self._latest[-1])).tobytes())
        self.series = frame.series
        order = frame.instrument.argsort(kind="stable")
        ends = np.bincount(frame.instrument).cumsum()
        for instrument, rows in zip(frame.instruments, np.split(order, ends[:-1]), strict=False):
            yield_to_urgent_threads()
            if len(rows):
                if instrument not in self:
                    self[instrument] = PriceColumns(instrument)
                self[instrument].extend(frame, rows, seqs[rows], bar_ns)

    def forget_before(self, seq: int) -> None:
        """Drop the events before a journal position, except those that set the prices there."""
        old = slice(1, bisect_right(self._seqs, seq) - 1)
        del self._seqs[old], self._times[old], self._latest[old]
        for prices in self.values():
            prices.forget_before(seq)

    def frame_after(self, seq: int, instruments: tuple[str, ...], read: Sequence[str]) -> tuple[Frame, int]:
        """Return the events of the instruments in `read` after a journal position, and the position of the last."""
        parts = [(self.get(name) or PriceColumns(name)).after(seq) for name in read]
        ints, floats = map(np.hstack, zip(*parts, strict=True))
        places = np.repeat([instruments.index(name) for name in read], [each.shape[1] for each, _ in parts])
        order = ints[SEQ].argsort(kind="stable")
        seqs, observed_at, occurred_at, kind, number = ints[:, order]
        frame = Frame(
            instruments, kind, places[order], number, occurred_at, observed_at, floats.T[order], (), self.series
        )
        return frame, int(seqs.max(initial=seq))

    def price(self, instrument: str, seq: int) -> float | None:
        """Return an instrument's price after a journal record."""
        row = self[instrument].row_at(seq) if instrument in self else -1
        return None if row < 0 else self[instrument].prices.item(row)

    def priced_at(self, instrument: str, seq: int) -> int | None:
        """Return when an instrument's newest market event up to a journal position occurred, in ns."""
        row = self[instrument].row_at(seq) if instrument in self else -1
        return None if row < 0 else self[instrument].latest_at(row)

    def seq_by(self, at: int) -> int:
        """Return the journal position of the last market event observed up to a time, or 0."""
        return self._seqs[bisect_right(self._times, at, 1) - 1]

    def time_at(self, seq: int) -> int:
        """Return when the last market event up to a journal position was observed, or 0."""
        return self._times[bisect_right(self._seqs, seq, 1) - 1]

    def lasting(self, after: int, until: int, began_at: int, ends_at: int) -> Lasting | None:
        """Return the points between the journal records `after` and `until` at which equity can be measured, or None.

        A point is the last market event of its timestamp. The prices at `after` are in force from the time `began_at`,
        and those at `until` up to `ends_at`.
        """
        span = slice(bisect_right(self._seqs, after, 1) - 1, bisect_right(self._seqs, until, 1))
        times = self._times[span]
        times[0] = max(times[0], began_at)
        if max(times[-1], ends_at) <= times[0]:
            return None
        times.append(ends_at)
        at = np.asarray(times)
        lasts = at[1:] > at[:-1]
        return Lasting(after, np.asarray(self._seqs[span])[lasts], np.asarray(self._latest[span])[lasts], at[1:][lasts])

    def highest_value(
        self, exposures: Sequence[PositionToValue], last: Mapping[str, float], lasting: Lasting, grace_ns: int
    ) -> float:
        """Return the highest total value of the holdings at the points in `lasting`; -inf if none can be valued.

        As in the drawdown breaker, a point is skipped while a held instrument's bar is missing, for up to `grace_ns`.
        `last` replaces the starting prices of instruments that a corporate action may have restated.
        """
        held = {each.instrument for each in exposures if each.instrument}
        prices: dict[str, Any] = {"": 1.0}
        values = np.zeros(len(lasting.seqs))
        for name in held.union(pair for each in exposures for pair, _ in each.pairs):
            if name not in self or (first := self[name].row_at(lasting.after)) < 0:
                return -np.inf
            rows = self[name].seqs.searchsorted(lasting.seqs, "right") - 1
            prices[name] = self[name].prices[rows]
            if name in last:
                prices[name][rows == first] = last[name]
            if name in held and len(self) > 1:
                is_recent = lasting.ends - lasting.moments <= grace_ns
                values[is_recent & self[name].is_awaited(rows, lasting.moments)] = -np.inf
        for amount, name, pairs in exposures:
            value = amount * prices[name]
            for pair, is_inverse in pairs:
                value = value / prices[pair] if is_inverse else value * prices[pair]
            values += value
        return float(values.max())
