"""Tables of invented daily bars, each of which opens at the close before it."""

from datetime import date, timedelta

import numpy as np
import pyarrow as pa

FREE = {"taker_bps": 0, "maker_bps": 0, "slippage_bps": 0}
FIRST = date(2015, 1, 1)


def bars_of(closes: np.ndarray) -> pa.Table:
    opens = np.r_[closes[0], closes[:-1]]
    days = [FIRST + timedelta(n) for n in range(len(closes))]
    prices = {"open": opens, "high": np.maximum(opens, closes), "low": np.minimum(opens, closes), "close": closes}
    return pa.table({"date": days, **prices, "volume": np.full(len(closes), 1e9)})


def walk(seed: int, days: int = 900) -> pa.Table:
    return bars_of(np.round(100 * np.exp(np.random.default_rng(seed).normal(0.0005, 0.015, days).cumsum()), 2))


STEPS = np.arange(900)
CLIMB = bars_of(np.round(np.where(STEPS < 60, 60 - 0.1 * STEPS, 54 * 1.002 ** (STEPS - 60.0)), 2))
"""Falls for 60 days, and then only rises."""
