"""A geometric random walk of one-minute bars, of any length in constant memory.

It uses only sums, products and square roots, which round alike on every machine; the logarithm in a true normal draw
does not. A longer walk begins with the same bars as a shorter one.
"""

import math
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive.layout import ROW_GROUP_ROWS, SCHEMAS
from quorum.schemas.base import NS_PER_MIN

Floats = npt.NDArray[np.float64]
Mask = npt.NDArray[np.bool_]
Ints = npt.NDArray[np.int64]

START_NS = 1_577_836_800_000_000_000
"""2020-01-01, the opening time of the first bar."""
FIRST_PRICE = 10_000.0
VOLATILITY = 0.0005
"""Standard deviation of a bar's return; 0.36 a year."""
PRICE_DECIMALS = 2
VOLUME_DECIMALS = 3
VOLUME_MIN = 50.0
VOLUME_RANGE = 200.0
"""Large enough for any order of a benchmark, so that no engine has to split a fill."""
BLOCK_BARS = 250_000
"""Bars per block. Each block has its own generator, so this size is part of the walk's definition."""


class BarColumns(NamedTuple):
    """Consecutive bars as columns of equal length."""

    closed_at: Ints
    """Time in ns, UTC: the earliest moment at which the bar can be known."""
    open: Floats
    """The close of the previous bar: the walk has no gaps."""
    high: Floats
    low: Floats
    close: Floats
    volume: Floats


def generator(*key: int) -> np.random.Generator:
    """Return a random generator seeded with these integers: the main seed, then numbers that select one stream."""
    return np.random.Generator(np.random.PCG64(list(key)))


def bell(rng: np.random.Generator, n: int) -> Floats:
    """Draw n numbers with mean 0 and variance 1: sums of four uniform ones (Irwin-Hall), scaled from variance 1/3."""
    uniform = rng.random((4, n))
    drawn: Floats = (uniform[0] + uniform[1] + uniform[2] + uniform[3] - 2.0) * math.sqrt(3.0)
    return drawn


def compounded(level: float, returns: Floats) -> Floats:
    """Return the level after each of the returns, which are fractions."""
    growth = np.cumprod(1.0 + returns, dtype=np.float64)
    return level * growth


def to_price(values: Floats) -> Floats:
    """Round to the price step. The result is at least one step."""
    return np.maximum(np.round(values, PRICE_DECIMALS), 10.0**-PRICE_DECIMALS)


def bars_through(
    levels: Floats, open_price: float, closed_at: Ints, rng: np.random.Generator, reach: float = VOLATILITY
) -> BarColumns:
    """Build bars that close at `levels`. Highs and lows extend up to the fraction `reach` beyond the body."""
    n = len(levels)
    close = to_price(levels)
    open_ = np.concatenate(([open_price], close[:-1]))
    up = 1.0 + reach * rng.random(n)
    down = 1.0 - reach * rng.random(n)
    size = rng.random(n)
    return BarColumns(
        closed_at=closed_at,
        open=open_,
        high=to_price(np.maximum(open_, close) * up),
        low=to_price(np.minimum(open_, close) * down),
        close=close,
        volume=np.round(VOLUME_MIN + VOLUME_RANGE * size, VOLUME_DECIMALS),
    )


def walk(bars: int, seed: int) -> Iterator[BarColumns]:
    """Yield a random walk of `bars` one-minute bars, in blocks of at most `BLOCK_BARS`.

    Prices are multiples of 0.01 and at least 0.01; volumes are multiples of 0.001. Raises ValueError if `bars` is not
    positive.
    """
    if bars <= 0:
        raise ValueError(f"a market needs at least one bar, not {bars}")
    level = open_price = FIRST_PRICE
    for start in range(0, bars, BLOCK_BARS):
        rng = generator(seed, start // BLOCK_BARS)
        levels = compounded(level, VOLATILITY * bell(rng, BLOCK_BARS))
        closed_at = START_NS + NS_PER_MIN * np.arange(start + 1, start + BLOCK_BARS + 1, dtype=np.int64)
        block = bars_through(levels, open_price, closed_at, rng)
        yield rows_of(block, slice(bars - start))
        level = float(levels[-1])
        open_price = float(block.close[-1])


def rows_of(bars: BarColumns, rows: slice | Mask) -> BarColumns:
    """Return the selected rows."""
    return BarColumns._make(column[rows] for column in bars)


def market_table(kind: str, key: str, numbers: Ints, at: Ints, values: Mapping[str, object]) -> pa.Table:
    """Return bars, trades or quotes of one instrument as a table in archive columns."""
    keys = pa.DictionaryArray.from_arrays(pa.array(np.zeros(len(at), np.int32)), pa.array([key]))
    columns = {"key": keys, "number": numbers, "occurred_at": at, "observed_at": at, **values}
    return pa.table(columns, schema=SCHEMAS[kind])


def bars_table(bars: BarColumns, key: str, bar_min: int = 1) -> pa.Table:
    """Return bars as a table in archive columns."""
    lengths = np.full(len(bars.closed_at), bar_min * NS_PER_MIN)
    return market_table(
        "bars", key, bars.closed_at - lengths, bars.closed_at, {**bars._asdict(), "interval_ns": lengths}
    )


def write_bars(path: Path, rows: int, seed: int, key: str = "WALK/USD@synthetic") -> None:
    """Write a random walk of `rows` one-minute bars for the instrument `key`, as a Parquet file in the archive format.

    If the file's folder is named `bars`, that folder's parent can be used as an archive.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    times = dict.fromkeys(("number", "occurred_at", "observed_at"), "DELTA_BINARY_PACKED")
    with pq.ParquetWriter(
        path, SCHEMAS["bars"], compression="zstd", use_dictionary=["key", "interval_ns"], column_encoding=times
    ) as file:
        for block in walk(rows, seed):
            file.write_table(bars_table(block, key), ROW_GROUP_ROWS)
