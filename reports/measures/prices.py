"""Samples a run's prices for its report: the first of each instrument, and the last in each interval between marks."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.agents.common.bars import Forming, build_bar, forming_of, price_of, store_forming
from quorum.agents.common.kernels import in_place
from quorum.agents.common.periods import Periods, bar_periods, rows_of
from quorum.agents.frame import BAR, Columns, Floats, Frame, Ints
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book

State = tuple[Ints, Ints, Floats, Floats]
"""By instrument: end of the current interval (0 before the first row), last time, last price, and latest bar."""
Samples = tuple[Ints, Ints, Floats]
"""Instrument, time and price of each sample."""
SCHEMA = pa.schema([("instrument", pa.string()), ("time", pa.int64()), ("price", pa.float64())])


class PriceSampler:
    """Collects price samples frame by frame. Memory grows with the number of intervals, not of events."""

    def __init__(self, book: Book) -> None:
        """Sample once per `mark_every_min` of the book."""
        self._instruments = [instrument.id for instrument in book.instruments]
        self._every = book.mark_every_min * NS_PER_MIN
        self._bar_s, self._periods = book.features.bar_s, bar_periods(book)
        self._samples: list[list[tuple[int, float]]] = [[] for _ in self._instruments]
        self._rows = 0
        count = len(self._instruments)
        bars = np.zeros((count, len(Forming._fields)))
        self._state: State = (np.zeros(count, np.int64), np.zeros(count, np.int64), np.zeros(count), bars)

    def process(self, frame: Frame, total_rows: int) -> None:
        """Sample a frame as far as the desk has processed it. `total_rows` counts the rows of all frames so far."""
        rows, self._rows = total_rows - self._rows, total_rows
        instruments, times, prices = np.empty(rows, np.int64), np.empty(rows, np.int64), np.empty(rows)
        samples = instruments, times, prices
        found = sample(frame.columns, rows, self._every, self._bar_s, self._periods, self._state, samples)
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


@in_place
def sample(frame: Columns, rows: int, every: int, bar_s: int, periods: Periods, state: State, samples: Samples) -> int:
    """Sample the first price of each instrument, and the last of each interval that ends within the first `rows` rows.

    Returns the number of samples. As for the agents, a mark sees the prices of its moment, and a late bar sets none.
    """
    kind, instrument, number, occurred_at, observed_at, values = frame
    ends, times, prices, bars = state
    sampled, sampled_times, sampled_prices = samples
    found = 0
    for i in range(rows):
        k, now, price = instrument[i], observed_at[i], price_of(kind[i], values, i)
        if now > ends[k]:
            sampled[found] = k
            sampled_times[found], sampled_prices[found] = (times[k], prices[k]) if ends[k] else (now, price)
            ends[k], found = (now + every - 1) // every * every, found + 1
        sessions = periods.sessions[rows_of(periods, k)]
        latest, _, is_new = build_bar(
            forming_of(bars[k]), kind[i], number[i], occurred_at[i], values, i, bar_s, sessions
        )
        store_forming(bars[k], latest)
        times[k] = now
        if is_new or kind[i] != BAR or values[i, 5] != bar_s * NS_PER_S:
            prices[k] = price
    return found
