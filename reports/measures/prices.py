"""Samples a run's prices for its report: the first of each instrument, and the last in each interval between marks."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.frame import BAR, TRADE, Columns, Floats, Frame, Ints
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book

State = tuple[Ints, Ints, Floats, Ints]
"""By instrument: end of the current interval (0 before the first row), last time, last price, and newest bar."""
Samples = tuple[Ints, Ints, Floats]
"""Instrument, time and price of each sample."""
SCHEMA = pa.schema([("instrument", pa.string()), ("time", pa.int64()), ("price", pa.float64())])


class PriceSampler:
    """Collects price samples frame by frame. Memory grows with the number of intervals, not of events."""

    def __init__(self, book: Book) -> None:
        """Sample once per `mark_every_min` of the book."""
        self._instruments = [instrument.id for instrument in book.instruments]
        self._every = book.mark_every_min * NS_PER_MIN
        self._bar_ns = book.features.bar_s * NS_PER_S
        self._samples: list[list[tuple[int, float]]] = [[] for _ in self._instruments]
        self._rows = 0
        count = len(self._instruments)
        self._state: State = (np.zeros(count, np.int64), np.zeros(count, np.int64), np.zeros(count), np.full(count, -1))

    def process(self, frame: Frame, total_rows: int) -> None:
        """Sample a frame as far as the desk has processed it. `total_rows` counts the rows of all frames so far."""
        rows, self._rows = total_rows - self._rows, total_rows
        instruments, times, prices = np.empty(rows, np.int64), np.empty(rows, np.int64), np.empty(rows)
        samples = instruments, times, prices
        found = sample(frame.columns, rows, self._every, self._bar_ns, self._state, samples)
        columns = (instruments[:found], times[:found], prices[:found])
        for k, *sampled in zip(*(column.tolist() for column in columns), strict=True):
            self._add(k, *sampled)

    def _add(self, k: int, time: int, price: float) -> None:
        """Store a sample unless it repeats the last one: a first price may also be the last of its interval."""
        samples = self._samples[k]
        if not samples or samples[-1] != (time, price):
            samples.append((time, price))

    def prices(self) -> dict[str, tuple[Ints, Floats]]:
        """Return the times and prices of the samples, by instrument."""
        ends, last_times, last_prices, _ = self._state
        for k in np.flatnonzero(ends).tolist():
            self._add(k, last_times.item(k), last_prices.item(k))
        return {
            instrument: (np.array([time for time, _ in samples], np.int64), np.array([price for _, price in samples]))
            for instrument, samples in zip(self._instruments, self._samples, strict=True)
        }

    def write(self, path: Path) -> None:
        """Write the samples as Parquet: instrument, time (ns), price."""
        prices = self.prices()
        names = [name for name, (times, _) in prices.items() for _ in times]
        arrays = [names, *map(np.concatenate, zip(*prices.values(), strict=True))]
        pq.write_table(pa.table(arrays, schema=SCHEMA), path, compression="zstd")


@inlined
def price_in(kind: int, values: Floats, row: int) -> float:
    """Return the price in a row: a bar's close, a trade's price, or the middle of a quote."""
    if kind == BAR:
        return values[row, 3]  # type: ignore[no-any-return]
    return values[row, 0] if kind == TRADE else 0.5 * (values[row, 0] + values[row, 1])  # type: ignore[no-any-return]


@kernel
def sample(frame: Columns, rows: int, every: int, bar_ns: int, state: State, samples: Samples) -> int:
    """Sample the first price of each instrument, and the last of each interval that ends within the first `rows` rows.

    Returns the number of samples. As for the agents, a late bar sets no price.
    """
    kind, instrument, number, _, observed_at, values = frame
    ends, times, prices, bars = state
    sampled, sampled_times, sampled_prices = samples
    found = i = 0
    while i < rows:
        k, first, shown = instrument[i], i, -1
        end, price, bar = ends[k], prices[k], bars[k]
        while i < rows and instrument[i] == k:
            if observed_at[i] >= end:
                if end > 0:
                    price = price if shown < 0 else price_in(kind[shown], values, shown)
                    sampled_times[found] = observed_at[i - 1] if i > first else times[k]
                else:
                    price, sampled_times[found] = price_in(kind[i], values, i), observed_at[i]
                sampled[found], sampled_prices[found] = k, price
                found += 1
                end = (observed_at[i] // every + 1) * every
            if kind[i] != BAR or values[i, 5] != bar_ns:
                shown = i
            elif number[i] // bar_ns > bar:
                bar, shown = number[i] // bar_ns, i
            i += 1
            while i < rows and kind[i] != BAR and instrument[i] == k and observed_at[i] < end:  # reads no values
                shown, i = i, i + 1
        ends[k], times[k], bars[k] = end, observed_at[i - 1], bar
        prices[k] = price if shown < 0 else price_in(kind[shown], values, shown)
    return found
