"""Bars for the tests of indicators, and the indicators' values on them."""

from typing import Any

import numpy as np

from quorum.market.frame import Floats
from quorum.strategies.indicator_columns import IndicatorColumns


def chart(*candles: Any, bar_s: int = 60, start: float = 0) -> Floats:
    """Return bars with a volume of 1. A candle is (open, high, low, close), or one price for all four."""
    return np.array([[*np.broadcast_to(each, 4), 1.0, start + i * bar_s] for i, each in enumerate(candles)])


def mirrored(bars: Floats) -> Floats:
    """Return the chart upside down."""
    return np.column_stack([100_000 - bars[:, [0, 2, 1, 3]], bars[:, 4:]])


def random_chart(length: int) -> Floats:
    """Return a random walk in whole numbers, so that it has equal highs and lows."""
    rng = np.random.default_rng(1)
    paths = 30_000.0 + np.cumsum(rng.integers(-9, 10, 5 * length)).reshape(length, 5)
    prices = paths[:, 0], paths.max(1), paths.min(1), paths[:, -1]
    return np.column_stack([*prices, rng.uniform(0.5, 20, length), 60.0 * np.arange(length)])


def values(series: Any, bars: Floats) -> list[float | None]:
    """Return a series' value on each bar, or None while it has none."""
    return [None if np.isnan(x) else x for x in IndicatorColumns(60, {"x": series})(bars)["x"].tolist()]
