"""Samples a run's prices for its report: the first of each instrument, and the last in each interval between marks.

The times at which the spread of a roll is measured end an interval too.
"""

from __future__ import annotations

from itertools import chain
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.agents.common.bars import BAR_POLL_NS, Forming, build_bar, forming_of, price_of, store_forming
from quorum.agents.common.frame import BAR, Columns, Floats, Frame, Ints
from quorum.agents.common.kernels import in_place
from quorum.agents.common.periods import Periods, bar_periods, rows_of
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.expiry import spread_grids
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.storage.rundir import Prices
from quorum.storage.spool import Column

State = tuple[Ints, Ints, Floats, Floats]
"""By instrument: end of the current interval (0 before the first row), last time, last price, and latest bar."""
Intervals = tuple[int, Ints]
"""Time between marks, and the further times at which an interval ends, in order. The last is never reached."""
Samples = tuple[np.ndarray, Ints, Floats]
"""Instrument, time and price of each sample."""


def price_times(frame: Frame) -> Ints:
    """Return from when each row counts: once observed, or from its end if it is a bar that a mark would wait for."""
    delay = frame.observed_at - frame.occurred_at
    if not (is_late := (frame.kind == BAR) & (delay > 0)).any():
        return frame.observed_at
    longest_wait = np.minimum(frame.values[:, 5] / 10, NS_PER_MIN - BAR_POLL_NS)  # see `grace_ns`
    return np.where(is_late & (delay <= longest_wait), frame.occurred_at, frame.observed_at)


class PriceSampler:
    """Collects price samples frame by frame, in temporary files."""

    def __init__(self, book: Book) -> None:
        """Sample once per `mark_every_min` of the book."""
        self._instruments = [instrument.id for instrument in book.instruments]
        grids, rolls = spread_grids(book.features.bar_s * NS_PER_S), (x for x in book.instruments if x.roll_to)
        cuts = {each.closes_at - step * n for each in rolls for step, count in grids for n in range(count + 1)}
        self._intervals: Intervals = book.mark_every_min * NS_PER_MIN, np.array([*sorted(cuts), NEVER], np.int64)
        self._bar_s, self._periods = book.features.bar_s, bar_periods(book)
        self._samples = [Column[Any](typecode) for typecode in "hqd"]
        self._rows = 0
        count = len(self._instruments)
        bars = np.zeros((count, len(Forming._fields)))
        self._state: State = (np.zeros(count, np.int64), np.zeros(count, np.int64), np.zeros(count), bars)

    def process(self, frame: Frame, total_rows: int) -> None:
        """Sample a frame as far as the desk has processed it. `total_rows` counts the rows of all frames so far."""
        rows, self._rows = total_rows - self._rows, total_rows
        instruments, times, prices = np.empty(rows, np.int64), np.empty(rows, np.int64), np.empty(rows)
        samples = instruments, times, prices
        columns = frame.columns._replace(observed_at=price_times(frame))
        found = sample(columns, rows, self._intervals, self._bar_s, self._periods, self._state, samples)
        kept = instruments[:found].astype(np.int16).tobytes(), times[:found].tobytes(), prices[:found].tobytes()
        for column, values in zip(self._samples, kept, strict=True):
            column.extend(values)

    def prices(self) -> Prices:
        """Return the samples by instrument. A first price that is also the last of its interval is there once."""
        ends, last_times, last_prices, _ = self._state
        seen = np.flatnonzero(ends).astype(np.int16)
        parts = zip(*(map(np.asarray, column.batches()) for column in self._samples), strict=True)
        counts = np.sum([np.bincount(k, minlength=len(ends)) for k in self._samples[0].batches()], axis=0) + (ends != 0)
        starts, times, prices = counts.cumsum() - counts, np.empty(counts.sum(), np.int64), np.empty(counts.sum())
        stops = starts.copy()
        for part in chain(parts, [(seen, last_times[seen], last_prices[seen])]):
            _distribute(part, starts, stops, times, prices)
        spans = zip(self._instruments, starts, stops, strict=True)
        return {name: (times[lo:hi], prices[lo:hi]) for name, lo, hi in spans}

    def write(self, path: Path) -> Prices:
        """Write the samples as Parquet: instrument, time (ns), price. Return what `RunDir.prices` would read."""
        found = self.prices()
        times, prices = zip(*found.values(), strict=True)
        k = np.arange(len(found), dtype=np.int16).repeat([*map(len, times)])
        names = pa.DictionaryArray.from_arrays(k, self._instruments)  # without the stored schema, they are read as text
        table = pa.table({"instrument": names, "time": pa.chunked_array(times), "price": pa.chunked_array(prices)})
        coded = {"instrument": "zstd", "time": "zstd"}  # prices would take the longest, and shrink the least
        pq.write_table(
            table, path, compression=coded, use_dictionary=[*coded], write_statistics=False, store_schema=False
        )
        return {name: found[name] for name in sorted(found) if len(found[name][0])}


@in_place
def _distribute(samples: Samples, starts: Ints, stops: Ints, times: Ints, prices: Floats) -> None:
    """Append each sample to its instrument's span of the columns, unless it repeats the last one there."""
    instrument, at, price = samples
    for i in range(len(instrument)):
        k, row = instrument[i], stops[instrument[i]]
        if row == starts[k] or times[row - 1] != at[i] or prices[row - 1] != price[i]:
            times[row], prices[row], stops[k] = at[i], price[i], row + 1


@in_place
def sample(
    frame: Columns, rows: int, intervals: Intervals, bar_s: int, periods: Periods, state: State, samples: Samples
) -> int:
    """Sample the first price of each instrument, and the last of each interval that ends within the first `rows` rows.

    Returns the number of samples. As for the agents, a mark sees the prices of its moment, and a late bar sets none.
    """
    kind, instrument, number, occurred_at, observed_at, values = frame
    ends, times, prices, bars = state
    sampled, sampled_times, sampled_prices = samples
    (every, cuts), found = intervals, 0
    for i in range(rows):
        k, now, price = instrument[i], max(observed_at[i], times[instrument[i]]), price_of(kind[i], values, i)
        if now > ends[k]:
            sampled[found] = k
            sampled_times[found], sampled_prices[found] = (times[k], prices[k]) if ends[k] else (now, price)
            cut = cuts[np.searchsorted(cuts, now) if len(cuts) > 1 else 0]
            ends[k], found = min((now + every - 1) // every * every, cut), found + 1
        sessions = periods.sessions[rows_of(periods, k)]
        before = forming_of(bars[k])
        latest, _, is_new = build_bar(before, kind[i], number[i], occurred_at[i], values, i, bar_s, sessions)
        store_forming(bars[k], latest)
        times[k] = now
        if is_new or kind[i] != BAR or values[i, 5] != bar_s * NS_PER_S:
            prices[k] = price
    return found
