"""Moving averages."""

from collections.abc import Sequence
from math import sqrt
from typing import Any

from quorum.series.define import Bar, Series, built_in, checked_period, close, formula, window


def mean_of(values: Sequence[float]) -> float:
    """Return the mean. That of equal values is exactly their value, so rounding gives no signal in a flat market."""
    newest = values[-1]
    excess = 0.0
    for value in values:
        excess += value - newest
    return newest + excess / len(values)


@formula
def sma(period: int = 20, of: Any = close) -> Any:
    """Simple moving average: the mean of the last `period` values.

    Args:
        period: Number of bars in the window.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    return _mean(window(period, of))


@built_in(stored_as="quorum.indicators.averages._mean")
def _mean(bar: Bar, last: float, values: Sequence[float]) -> float:
    return mean_of(values)


@formula
def ema(period: int = 20, of: Any = close) -> Any:
    """Exponential moving average, in which the newest value has the weight 2 / (`period` + 1).

    It starts from the mean of the first `period` values, as in TA-Lib.

    Args:
        period: Smoothing period, in bars.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    return Series("average", (of, checked_period(period, most=10**9), 2.0 / (period + 1.0)))  # it keeps no window


@formula
def rma(period: int = 14, of: Any = close) -> Any:
    """Wilder's moving average: an exponential average in which the newest value has the weight 1 / `period`.

    Args:
        period: Smoothing period, in bars.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    return Series("average", (of, checked_period(period), 1.0 / period))


@formula
def dema(period: int = 20, of: Any = close) -> Any:
    """Double exponential moving average: `2 * EMA - EMA(EMA)` (Mulloy 1994).

    Args:
        period: Smoothing period, in bars.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    once = ema(period, of)
    return 2.0 * once - ema(period, once)


@formula
def tema(period: int = 20, of: Any = close) -> Any:
    """Triple exponential moving average: `3 * EMA - 3 * EMA(EMA) + EMA(EMA(EMA))` (Mulloy 1994).

    Args:
        period: Smoothing period, in bars.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    once = ema(period, of)
    twice = ema(period, once)
    return 3.0 * (once - twice) + ema(period, twice)


@formula
def wma(period: int = 20, of: Any = close) -> Any:
    """Linearly weighted moving average: the oldest value has the weight 1, and the newest has `period`.

    Args:
        period: Number of bars in the window.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    return _weighted(window(period, of))


@built_in(stored_as="quorum.indicators.averages._weighted")
def _weighted(bar: Bar, last: float, values: Sequence[float]) -> float:
    newest = values[-1]
    excess = 0.0
    weight = 0.0
    for value in values:
        weight += 1.0
        excess += weight * (value - newest)
    return newest + excess / (0.5 * weight * (weight + 1.0))


@formula
def hma(period: int = 20, of: Any = close) -> Any:
    """Hull moving average, which lags less than other averages of its length.

    It is the WMA over `sqrt(period)` bars of `2 * WMA(period / 2) - WMA(period)`, with lengths rounded down (Hull
    2005).

    Args:
        period: Number of bars in the window; at least 2.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    half = checked_period(period, least=2) // 2
    return wma(int(sqrt(period)), 2.0 * wma(half, of) - wma(period, of))
