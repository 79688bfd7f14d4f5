"""Writes `processed/indicators/`: each processed bar again, with indicators as of its close.

An indicator depends on all earlier bars, so every build starts at the lake's first bar. A day's bytes then do not
depend on which days were asked for. The caller supplies the arithmetic, which belongs to the core.
"""

from collections.abc import Callable, Mapping
from datetime import date

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from quorum.archive.layout import DAY, SCHEMAS, encoded
from quorum.archive.parquet import read_parquet
from quorum.connectors.store.protocol import Store
from quorum.lake.processed.bars import INTERVALS
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError, StoreError

NAMES = (
    "sma_20 sma_50 sma_200 ema_12 ema_26 rsi_14 atr_14 adx_14 macd macd_signal bollinger_upper bollinger_lower vwap"
    " market_structure liquidity_sweep fair_value_gap order_block amd_phase"
).split()
SCHEMA = pa.schema([*SCHEMAS["bars"], *((name, pa.float64()) for name in NAMES)])
Follower = Callable[[npt.NDArray[np.float64]], Mapping[str, npt.NDArray[np.float64]]]
"""Takes the next bars of one instrument (open, high, low, close, volume, opening time in s), and returns columns."""


def build_indicators(store: Store, follower: Callable[[int], Follower], start: date | None = None) -> int:
    """Write a lake's processed bars again with indicator columns, from the day `start` on.

    Return the number of files. `follower` takes a bar length in seconds, and returns an object that computes one
    instrument's indicators. Raises StoreError if the lake cannot be read or written.
    """
    written = 0
    for interval, length_ns in INTERVALS.items():
        folder = f"processed/bars/interval={interval}/"
        followers: dict[str, Follower] = {}
        for file in sorted(each.key for each in store.list(folder) if each.key.endswith("/bars.parquet")):
            try:
                bars = read_parquet(store.get(file) or b"", file).cast(SCHEMAS["bars"])
                keys = bars["key"].cast(pa.string()).unique().to_pylist()
                followers |= {key: follower(length_ns // NS_PER_S) for key in keys if key not in followers}
                table = _with_indicators(bars, {key: followers[key] for key in keys})
            except (pa.ArrowException, ArchiveError, OSError, ValueError) as error:
                reason = " ".join(str(error).split())
                raise StoreError(f"{store.where}/{file}: is unusable; build that day again: {reason}") from None
            if start is None or file >= folder + start.strftime(DAY):
                store.put(file.replace("bars", "indicators"), encoded(table))
                written += 1
    return written


def _with_indicators(bars: pa.Table, followers: Mapping[str, Follower]) -> pa.Table:
    prices = [bars[name].to_numpy() for name in ("open", "high", "low", "close", "volume")]
    rows = np.column_stack([*prices, bars["number"].to_numpy() // NS_PER_S])
    keys = np.array(bars["key"].to_pylist())
    values = np.empty((len(NAMES), len(rows)))
    for key, follow in followers.items():
        columns = follow(rows[keys == key])
        values[:, keys == key] = [columns[name] + 0.0 for name in NAMES]  # turns -0.0 into 0.0
    return pa.table([*bars.columns, *(pa.array(each, mask=np.isnan(each)) for each in values)], schema=SCHEMA)
