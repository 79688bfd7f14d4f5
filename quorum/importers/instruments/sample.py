"""The part of an instrument's data that tells what it is: when it trades, at which prices, and in which sizes."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Floats, Ints, Mask
from quorum.archive.layout import by_value
from quorum.market.calendar import SATURDAY, SUNDAY, weekday_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.fields import INT64_MAX

COLUMNS = {
    "bars": ("number", "close", "volume", "interval_ns", "high", "low"),
    "trades": ("occurred_at", "price", "size"),
    "quotes": ("occurred_at", "bid", "bid_size"),
}
"""The columns that a sample needs besides the key. The first three are a row's time, price and size."""
FIRST_ROWS = 250
"""Number of rows by which prices and sizes are judged. They are the first, so that later ones change nothing."""
DENSE_ROWS = 10_000
WEEK_DAYS = 7
THINNING = 23
"""One in this many rows of dense data is kept. It is a prime, so that they fall on all times of the day."""


@dataclass(frozen=True)
class DataSample:
    """The data from which an instrument's definition is inferred: its shortest bars or else its ticks, oldest first."""

    interval_ns: int
    """0 for ticks."""
    times: Ints
    """When each bar opened, or each tick occurred."""
    prices: Floats
    sizes: Floats
    has_range: Mask
    tick_times: Ints
    """When each tick occurred, even if there are bars."""

    @property
    def rank(self) -> tuple[int, int]:
        """A sort key that puts the best sample for inferring a definition first: shortest bars, then earliest start."""
        return self.interval_ns or INT64_MAX, int(self.times[0])

    @cached_property
    def traded_at(self) -> Ints:
        """The times, except those of rows that only repeat the last price, as some vendors write them on holidays."""
        is_real = self.has_range | (self.sizes > 0)
        is_real[0] = True
        is_real[1:] |= self.prices[1:] != self.prices[:-1]
        return self.times[is_real]

    @cached_property
    def days(self) -> Ints:
        """The UTC days with trades, counted from 1970."""
        days = self.traded_at // NS_PER_DAY
        is_new: Mask = np.append(True, days[1:] != days[:-1])
        return days[is_new]

    @cached_property
    def skips_weekends(self) -> bool:
        """Whether these are daily bars with dates, which span a weekend and have none on one."""
        days = self.times // NS_PER_DAY
        are_dates = self.interval_ns == NS_PER_DAY and np.array_equal(days * NS_PER_DAY, self.times)
        return are_dates and bool(days[-1] - days[0] >= WEEK_DAYS and weekday_of(days).max() < SATURDAY)

    @cached_property
    def trades_on_weekends(self) -> bool:
        """Whether it usually trades on both days. Futures and currencies open on Sunday evening."""
        counts = np.bincount(weekday_of(self.days), minlength=7)
        return self.interval_ns <= NS_PER_DAY and bool(2 * min(counts[SATURDAY], counts[SUNDAY]) >= counts.max())

    @property
    def has_volume(self) -> bool:
        """Whether any row has a size."""
        return bool(self.sizes.any())

    @property
    def has_whole_sizes(self) -> bool:
        """Whether the first rows have sizes, and only whole ones."""
        first = self.sizes[:FIRST_ROWS]
        return bool(first.any() and (first == first.round()).all())

    @property
    def fall(self) -> float:
        """The highest price as a multiple of the last."""
        return float(self.prices.max() / self.prices[-1]) if self.prices[-1] > 0 else 1.0

    def is_on_grid(self, tick: float, error: float = 1e-12) -> bool:
        """Return whether nearly all of the first prices are multiples of a tick, up to a relative error."""
        steps = self.prices[:FIRST_ROWS] / tick
        return bool(np.mean(np.abs(steps - steps.round()) <= error * np.abs(steps)) >= 0.95)  # noqa: PLR2004


def excerpt(kind: str, table: pa.Table) -> pa.Table:
    """Reduce market data to the sample from which an instrument's definition is inferred. Dense data is thinned out."""
    is_dense = len(table) > DENSE_ROWS and (kind != "bars" or pc.max(table["interval_ns"]).as_py() <= NS_PER_MIN)
    if is_dense and len(table["key"].unique()) == 1:
        step = THINNING if kind == "bars" else len(table) // DENSE_ROWS
        table = table.take(np.r_[:FIRST_ROWS, FIRST_ROWS : len(table) : step])
    if kind == "bars":
        lengths = table["interval_ns"]
        has_range = pc.greater(table["high"], table["low"])
    else:
        lengths = np.zeros(len(table), np.int64)
        has_range = np.ones(len(table), np.bool_)
    columns = [table["key"], lengths, *(table[name] for name in COLUMNS[kind][:3]), has_range]
    return pa.table(columns, ["key", "interval_ns", "time", "price", "size", "has_range"])


def samples(excerpts: Sequence[pa.Table]) -> dict[str, DataSample]:
    """Group excerpts of market data into one sample per instrument, from which its hours and tick size are inferred."""
    parts: dict[str, list[pa.Table]] = {}
    for table in excerpts:
        for key, rows in by_value(table, "key"):
            parts.setdefault(key, []).append(rows)
    return {key: _sample(pa.concat_tables(tables)) for key, tables in parts.items()}


def _sample(rows: pa.Table) -> DataSample:
    lengths, times, prices, sizes, has_range = (column.to_numpy() for column in rows.columns[1:])
    if (lengths == lengths[0]).all() and (times[1:] >= times[:-1]).all():  # as from one file, which needs no copy
        return DataSample(int(lengths[0]), times, prices, sizes, has_range, times[lengths == 0])
    interval_ns = int(lengths[lengths > 0].min()) if lengths.any() else 0
    own = np.flatnonzero(lengths == interval_ns)
    own = own[times[own].argsort(kind="stable")]
    return DataSample(interval_ns, times[own], prices[own], sizes[own], has_range[own], times[lengths == 0])
