"""Collects a run's market data as candles for its report, in a temporary file.

The candles get longer as the run does, so the file stays small. An audit must get the same candles from other batches
of rows, so nothing here depends on where a batch ends.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from quorum.market.frame import BAR, Floats, Frame
from quorum.projection.candles import Candles, Shares, adjusted, as_bars, candle_of, merged
from quorum.reports.measures.instrument_rows import run_starts
from quorum.reports.spool import Column
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book

MAX_CANDLES = 50_000
"""Maximum number of candles of all instruments together. A year of one instrument gets candles of 15 minutes."""
STEPS_S = 60, 300, 900, 3_600, 86_400
"""Lengths to which candles grow while they are collected. Each divides the next, and none spans a split."""
INSTRUMENT, SOURCE_S, BEGAN_S, OPEN, HIGH, LOW, CLOSE, VOLUME = range(8)
"""The columns of a table of candles. `SOURCE_S` is the length of the bars that they are made of, or else `TICKS`."""
TICKS = 2.0**32
"""Longer than any bar, so that trades and quotes are only drawn for an instrument without bars."""


class CandleSampler:
    """Merges the bars, trades and quotes of a book's instruments into candles."""

    def __init__(self, book: Book) -> None:
        self._count = len(book.instruments)
        self._bar_s = book.features.bar_s
        self._rows = Column[float]("d")
        self._first_s = 0
        self._span_s = 0
        self.most = max(1, MAX_CANDLES // self._count)
        """Maximum number of candles of one instrument."""

    @property
    def interval_s(self) -> int:
        """Length of the candles so far. `candles` can return any multiple of it."""
        fitting = (each for each in STEPS_S if each % self._bar_s == 0 and each * self.most <= self._span_s)
        return max(fitting, default=self._bar_s)

    def add(self, frame: Frame) -> None:
        """Add the next market events. There must be at least one."""
        self._first_s = self._first_s or frame.observed_at.item(0) // NS_PER_S
        self._span_s = max(self._span_s, int(frame.observed_at.max()) // NS_PER_S - self._first_s)
        values = frame.values.T
        is_bar = frame.kind == BAR
        *prices, volume = as_bars(frame.kind, values)
        columns = (
            frame.instrument,
            np.where(is_bar, values[5] / NS_PER_S, TICKS),
            (frame.occurred_at - is_bar) // NS_PER_S,  # a bar occurs at its end
            *prices,
            _summable(volume),
        )
        table = np.array(columns, np.float64)[:, ~is_bar | (values[5] <= self._bar_s * NS_PER_S)]
        self._rows.extend(_merged(table, self.interval_s).T.tobytes())

    def candles(self, interval_s: int, shares: Sequence[Shares]) -> Iterator[Candles]:
        """Yield the candles of each of the book's instruments, adjusted for the splits in its `shares`."""
        parts = (np.array(batch).reshape(-1, VOLUME + 1).T for batch in self._rows.batches())
        splits = _Splits(shares)
        table = _merged(np.hstack([_merged(splits.adjusted(each), interval_s) for each in parts]), interval_s)
        for own in np.split(table, table[INSTRUMENT].searchsorted(np.arange(1, self._count)), axis=1):
            finest = own[:, own[SOURCE_S] == own[SOURCE_S, :1]]
            bars = np.vstack([_rounded(finest[OPEN:VOLUME], 8), _rounded(finest[VOLUME], 3)])
            yield Candles.of(_starts(finest, interval_s), bars)


class _Splits:
    """The split factors of all instruments, in one table that is sorted by instrument and time."""

    def __init__(self, shares: Sequence[Shares]) -> None:
        steps = [(k, at, own) for k, own in enumerate(shares) for at in (0, *(since for since, _ in own.splits))]
        self._keys = np.array([k * TICKS + at // NS_PER_S for k, at, _ in steps])
        self._factors = np.array([own.factor(at + 1) for _, at, own in steps])

    def adjusted(self, table: Floats) -> Floats:
        """Restate a table of candles, in place, in the shares of the run's end."""
        factor = self._factors[self._keys.searchsorted(table[INSTRUMENT] * TICKS + table[BEGAN_S], "right") - 1]
        table[OPEN:] = adjusted(table[OPEN:], factor)
        return table


def _summable(volume: Floats) -> Floats:
    """Round volumes to 24 bits, so that their sums are exact in any order."""
    mantissa, exponent = np.frexp(volume)
    return np.asarray(np.ldexp(mantissa.astype(np.float32).astype(np.float64), exponent))


def _starts(table: Floats, interval_s: int) -> np.ndarray:
    starts: np.ndarray = candle_of(table[BEGAN_S].astype(np.int64) * NS_PER_S + 1, interval_s)
    return starts


def _merged(table: Floats, interval_s: int) -> Floats:
    """Merge the rows that share an instrument, a source and an interval, and sort them by these."""
    if not table.shape[1]:
        return table
    starts = _starts(table, interval_s)
    order = np.lexsort((starts, table[SOURCE_S], table[INSTRUMENT]))
    table = table.take(order, axis=1)
    firsts = run_starts(starts[order], *table[:BEGAN_S])
    return np.vstack([table[:OPEN, firsts], merged(table[OPEN:], firsts)])


def _rounded(values: Floats, digits: int) -> Floats:
    """Round to this many significant digits, which keeps the numbers short in JSON."""
    powers = np.array([float(10**n) for n in range(23)])  # all that are exact
    decimals = digits + 12 - powers.searchsorted(np.abs(values) * powers[12], "right")
    up = powers[decimals.clip(min=0)]
    down = powers[(-decimals).clip(min=0)]
    return np.asarray(np.rint(values * up / down) * down / up)
