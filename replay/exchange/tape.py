"""Keeps the simulated exchange's summary of each instrument's market data (`Seen`) up to date, lazily.

`Tape._see` defines what a row changes. Most rows never get there: an instrument's rows are read only when something
asks about it, and by then later rows have overwritten what nearly all of them would change.
"""

from collections.abc import Sequence
from operator import attrgetter

import numpy as np

from quorum.agents.state.snapshot import NEVER
from quorum.market.frame import BAR, QUOTE, TRADE, Frame, Ints
from quorum.replay.exchange.state import ASK, BID, CLOSE, INTERVAL_NS, PRICE, RANGE, VOLUME, Seen
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN

QUOTE_TIMEOUT_NS = NS_PER_MIN
"""Once trades have gone on for longer than this without a quote, orders fill at trades."""
MIN_INDEXED_ROWS = 100
"""Reading every row of a shorter frame costs less than building its `_Index`."""
MAX_LOOPED_ROWS = 64
"""Up to this many rows, a loop costs less than numpy takes to start."""


class Tape:
    """Buffers past market data, and updates an instrument's latest prices from it only when they are needed."""

    def __init__(self, seen: list[Seen], day_offsets: Sequence[int], bar_ns: int) -> None:
        """Continue from `seen`, which is updated in place.

        `day_offsets` has each instrument's `market_rules.day_offset_ns`, or NEVER if its previous close is not needed.
        `bar_ns` is the length of the book's bars.
        """
        self._seen = seen
        self._bar_ns = bar_ns
        self._day_offsets = day_offsets
        self._frame = Frame.of_events([], ())
        self._index: _Index | None = None
        self._lo = 0
        self._hi = 0
        """The rows [_lo, _hi) of `_frame` are buffered."""
        self._read_to: dict[int, int] = {}
        """First unread row of the instruments that have been read beyond `_lo`."""

    def add(self, frame: Frame, lo: int, hi: int) -> None:
        """Buffer the market data in a frame's rows [lo, hi), which must follow the rows added before."""
        if lo == hi:
            return
        if frame is not self._frame:
            seen = self.read()
            self._frame = frame
            self._lo = lo
            is_long = len(frame) - lo >= MIN_INDEXED_ROWS
            self._index = _Index(frame, lo, seen, self._day_offsets, self._bar_ns) if is_long else None
        self._hi = hi

    def read(self) -> list[Seen]:
        """Return each instrument's summary of the market data so far, such as its last price."""
        lo = self._lo
        hi = self._hi
        if lo < hi:
            rows = self._index.needed(lo, hi) if self._index else range(lo, hi)
            for row in rows:
                instrument = self._frame.instrument.item(row)
                if row >= self._read_to.get(instrument, lo):
                    self._see(instrument, row)
            self._lo = hi
            self._read_to = {}
        return self._seen

    def read_one(self, instrument: int) -> Seen:
        """Return the summary of one instrument's market data so far, such as its last price."""
        if self._index is None:
            return self.read()[instrument]

        lo = self._read_to.get(instrument, self._lo)
        if lo < self._hi:
            for row in self._index.needed_of(instrument, lo, self._hi):
                self._see(instrument, row)
            self._read_to[instrument] = self._hi
        return self._seen[instrument]

    def priced_at(self) -> int:
        """Return the time of the newest last price of any instrument."""
        if self._index and self._index.is_newest[self._hi - 1]:
            return self._frame.occurred_at.item(self._hi - 1)
        return _newest_at(self.read())

    def is_late_tick(self, frame: Frame, row: int) -> bool:
        """Return whether the next row is a tick from a bar before that of its instrument's last price."""
        if frame.kind.item(row) == BAR:
            return False
        return self._is_in_earlier_bar(self.read_one(frame.instrument.item(row)), frame.occurred_at.item(row))

    def _is_in_earlier_bar(self, seen: Seen, at: int) -> bool:
        return at // self._bar_ns < seen.last_at // self._bar_ns

    def _see(self, instrument: int, row: int) -> None:
        """Apply a row of an instrument. `_Index` must know of every field that is set here."""
        frame = self._frame
        seen = self._seen[instrument]
        kind = frame.kind.item(row)
        at = frame.occurred_at.item(row)
        values = frame.values[row].tolist()

        if kind == BAR:
            _, high, low, price, volume, interval_ns = values
            starts_at = frame.number.item(row)
            length_ns = int(interval_ns)
            if is_covered(seen, starts_at, length_ns):
                return
            seen.bars_have |= (VOLUME if volume > 0.0 else 0) | (RANGE if high > low else 0)
        elif self._is_in_earlier_bar(seen, at):
            return
        else:
            starts_at = at
            length_ns = 0
            price = values[PRICE] if kind == TRADE else 0.5 * (values[BID] + values[ASK])
            seen.bars_have = 0

        # Trades take over from quotes only once they have gone on for a while without one.
        if kind != TRADE or not is_quoted(seen, at):
            seen.source = kind
            seen.unquoted_since = 0
        elif not seen.unquoted_since:
            seen.unquoted_since = at

        # Only an instrument with price limits needs the previous day's close.
        offset = self._day_offsets[instrument]
        begins_day = starts_at >= seen.next_day_at or length_ns >= NS_PER_DAY
        if offset != NEVER and begins_day:
            seen.previous_close = seen.last_price
            seen.next_day_at = starts_at - (starts_at - offset) % NS_PER_DAY + NS_PER_DAY

        if at > seen.last_at:
            seen.earlier_price = seen.last_price
        seen.last_price = price
        seen.last_at = at
        seen.next_at = at + length_ns
        seen.last_bar = values[:3]
        seen.last_spread = 0.0 if frame.spreads is None else frame.spreads.item(row, CLOSE)


def _newest_at(seen: list[Seen]) -> int:
    newest: int = max(map(attrgetter("last_at"), seen))
    return newest


def is_covered(seen: Seen, opened_at: int, length_ns: int) -> bool:
    """Return whether ticks or shorter bars have shown prices of an instrument since a bar opened.

    Orders have met those prices, so they must not meet the bar as well.
    """
    last_at = seen.last_at
    if seen.source != BAR:
        return last_at >= opened_at
    return last_at > opened_at and seen.next_at - last_at < length_ns


def is_quoted(seen: Seen, traded_at: int) -> bool:
    """Return whether an instrument's quotes are still current at `traded_at`, the time of a trade in ns.

    They are not if it has none, or if only trades have arrived for longer than `QUOTE_TIMEOUT_NS`.
    """
    since = seen.unquoted_since
    return seen.source == QUOTE and (since == 0 or traded_at - since <= QUOTE_TIMEOUT_NS)


class _Index:
    """Which rows of a frame a read can skip. Of a series of bars, it usually needs only the last two."""

    def __init__(self, frame: Frame, lo: int, seen: list[Seen], day_offsets: Sequence[int], bar_ns: int) -> None:
        """Index the rows from `lo` on. `seen` is what the rows before them have shown."""
        series = _Series(frame, lo)
        at = frame.occurred_at[lo:]
        may_be_ignored = series.may_be_covered(seen) | series.may_be_late(seen, bar_ns)
        is_essential = series.is_first | may_be_ignored | series.borders_day(seen, day_offsets)

        self._instrument = frame.instrument
        self._rows_by_instrument = series.rows
        self._firsts: list[int] = [0, *np.bincount(frame.instrument[lo:], minlength=len(seen)).cumsum().tolist()]
        """Where each instrument's rows begin in `_rows_by_instrument`."""
        self._overwritten_by = np.zeros(len(frame), np.int64)
        self._overwritten_by[series.rows] = np.where(is_essential, NEVER, series.overwritten_by())

        self.is_newest = np.zeros(len(frame), np.bool_)
        """Whether a row is sure to have the newest price of all instruments so far."""
        self.is_newest[lo:] = (at == np.maximum.accumulate(at)) & (at >= _newest_at(seen))
        self.is_newest[series.rows[may_be_ignored]] = False

    def needed(self, lo: int, hi: int) -> list[int]:
        """Return those of the rows [lo, hi) that together change as much as all of them."""
        (offsets,) = (self._overwritten_by[lo:hi] >= hi).nonzero()
        return [lo + each for each in offsets.tolist()]

    def needed_of(self, instrument: int, lo: int, hi: int) -> list[int]:
        """Return those of the `needed` rows that belong to one instrument."""
        if hi - lo <= MAX_LOOPED_ROWS:
            rows = enumerate(self._overwritten_by[lo:hi].tolist(), lo)
            return [row for row, by in rows if by >= hi and self._instrument.item(row) == instrument]
        own = self._rows_by_instrument[self._firsts[instrument] : self._firsts[instrument + 1]]
        own = own[own.searchsorted(lo) : own.searchsorted(hi)]
        needed: list[int] = own[self._overwritten_by[own] >= hi].tolist()
        return needed


class _Series:
    """A frame's rows from `lo` on, sorted by instrument. The methods return one value per row, in that order."""

    def __init__(self, frame: Frame, lo: int) -> None:
        rows = lo + np.argsort(frame.instrument[lo:], kind="stable")
        self.rows = rows
        self._frame = frame
        self._instrument = frame.instrument[rows]
        self._kind = frame.kind[rows]
        self._at = frame.occurred_at[rows]
        self._length_ns = frame.values[:, INTERVAL_NS][rows]
        self.is_first = np.diff(self._instrument, prepend=-1) != 0
        self._base = self._instrument * len(frame)
        """Added to `rows`, it makes them ascend across instruments."""

    def may_be_covered(self, seen: list[Seen]) -> np.ndarray:
        """Mark all rows of the instruments that mix bars with ticks or with other bars, or begin with a covered bar."""
        is_bar = self._kind == BAR
        is_mixed = np.zeros(len(seen), np.bool_)
        for first in np.flatnonzero(self.is_first & is_bar).tolist():
            instrument = self._instrument.item(first)
            opened_at = self._frame.number.item(self.rows[first])
            is_mixed[instrument] = is_covered(seen[instrument], opened_at, int(self._length_ns[first]))
        is_mixed[self._instrument[self._changes(is_bar) | self._changes(self._length_ns)]] = True
        return is_mixed[self._instrument]

    def may_be_late(self, seen: list[Seen], bar_ns: int) -> np.ndarray:
        """Mark all rows of the instruments that have a tick from a bar before that of the row before it."""
        last_at = np.array([each.last_at for each in seen])
        before = np.where(self.is_first, last_at[self._instrument], _preceding(self._at))
        goes_back = np.flatnonzero((self._at < before) & (self._kind != BAR))
        late = goes_back[self._at[goes_back] // bar_ns < before[goes_back] // bar_ns]
        has_late_tick = np.zeros(len(seen), np.bool_)
        has_late_tick[self._instrument[late]] = True
        return has_late_tick[self._instrument]

    def borders_day(self, seen: list[Seen], day_offsets: Sequence[int]) -> np.ndarray:
        """Mark the rows that may be the first or the last of a trading day, where the previous close is needed."""
        if min(day_offsets) == NEVER:
            return np.zeros_like(self.is_first)

        offset = np.array(day_offsets)[self._instrument]
        starts_at = np.where(self._kind == BAR, self._frame.number[self.rows], self._at)
        begins = self._changes((starts_at - offset) // NS_PER_DAY) | (self._length_ns >= NS_PER_DAY)
        next_day_at = np.array([each.next_day_at for each in seen])
        begins |= self._changes(starts_at >= next_day_at[self._instrument])  # it may stem from another calendar
        begins &= offset != NEVER

        borders: np.ndarray = begins | _following(begins)
        return borders

    def overwritten_by(self) -> Ints:
        """Return the row by which all that a row changes has been set again, apart from the previous close."""
        frame = self._frame
        rows = self.rows
        at = self._at
        is_bar, is_trade, is_quote = (self._kind == kind for kind in (BAR, TRADE, QUOTE))
        by = self._next(np.ones_like(is_bar))

        def keep(marked: np.ndarray, until: np.ndarray) -> None:
            if marked.any():
                np.maximum(by, self._next(until), out=by, where=marked)

        # `earlier_price` comes from the last two rows between which time advanced.
        advances = (at > _preceding(at)) & ~self.is_first
        next_advance = np.where(advances, self._next(advances), 0)
        np.maximum(by, np.maximum(next_advance, _following(next_advance)), out=by)

        # `source` and `unquoted_since` come from the last quote, and the first and the newest trade since.
        keep(is_quote | (is_trade & (_preceding(is_quote) | (at > _following(at)))), until=is_quote)

        # `bars_have` needs one row for each flag.
        _, high, low, _, volume, _ = frame.values.T
        for has_flag in (is_bar & (volume > 0.0)[rows], is_bar & (high > low)[rows]):
            keep(has_flag, until=has_flag)
        return by

    def _changes(self, values: np.ndarray) -> np.ndarray:
        """Mark the rows whose value differs from that of their instrument's previous row."""
        differs: np.ndarray = (values != _preceding(values)) & ~self.is_first
        return differs

    def _next(self, marked: np.ndarray) -> Ints:
        """Return the next marked row of each row's instrument, or a row beyond the frame if there is none."""
        later = np.append(np.where(marked, self._base + self.rows, NEVER)[1:], NEVER)
        nearest: Ints = np.minimum.accumulate(later[::-1])[::-1] - self._base
        return nearest


def _preceding(values: np.ndarray) -> np.ndarray:
    return np.concatenate((values[:1], values[:-1]))


def _following(values: np.ndarray) -> np.ndarray:
    return np.concatenate((values[1:], values[-1:]))
