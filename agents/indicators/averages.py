"""Moving averages."""

from __future__ import annotations

from collections.abc import Sequence
from math import nan, sqrt
from typing import Any, NamedTuple

from quorum.agents.common import indicators
from quorum.agents.series.define import Bar, checked_period, close, formula, indicator, single, window

_next_ema, _next_rma = indicators.next_ema.plain, indicators.next_rma.plain


def mean_of(values: Sequence[float]) -> float:
    """Return the mean. That of equal values is exactly their value, so rounding gives no signal in a flat market."""
    newest, excess = values[-1], 0.0
    for value in values:
        excess += value - newest
    return newest + excess / len(values)


@formula
def sma(period: int = 20, of: Any = close) -> Any:
    """Simple moving average."""
    return _mean(window(period, of))


@indicator
def _mean(bar: Bar, last: float, values: Sequence[float]) -> float:
    return mean_of(values)


class _Smoothed(NamedTuple):
    value: float = nan
    mean: float = 0.0
    bars: float = 0.0


@formula
def ema(period: int = 20, of: Any = close) -> Any:
    """Exponential moving average, seeded with the mean of its first `period` values."""
    return _ema(checked_period(period), single(of)).value


@formula
def rma(period: int = 14, of: Any = close) -> Any:
    """Wilder's moving average: an EMA in which the newest value weighs 1 / `period`."""
    return _rma(checked_period(period), single(of)).value


@indicator
def _ema(bar: Bar, last: _Smoothed = _Smoothed(), period: int = 1, of: float = close) -> _Smoothed:
    bars = last.bars + 1.0
    mean = _next_ema(last.mean, of, bars, period)
    return _Smoothed(mean if bars >= period else nan, mean, bars)


@indicator
def _rma(bar: Bar, last: _Smoothed = _Smoothed(), period: int = 1, of: float = close) -> _Smoothed:
    bars = last.bars + 1.0
    mean = _next_rma(last.mean, of, bars, period)
    return _Smoothed(mean if bars >= period else nan, mean, bars)


@formula
def dema(period: int = 20, of: Any = close) -> Any:
    """Double exponential moving average."""
    once = ema(period, of)
    return 2.0 * once - ema(period, once)


@formula
def tema(period: int = 20, of: Any = close) -> Any:
    """Triple exponential moving average."""
    once = ema(period, of)
    twice = ema(period, once)
    return 3.0 * (once - twice) + ema(period, twice)


@formula
def wma(period: int = 20, of: Any = close) -> Any:
    """Weighted moving average: the oldest value weighs 1, the newest `period`."""
    return _weighted(window(period, of))


@indicator
def _weighted(bar: Bar, last: float, values: Sequence[float]) -> float:
    newest, excess, weight = values[-1], 0.0, 0.0
    for value in values:
        weight += 1.0
        excess += weight * (value - newest)
    return newest + excess / (0.5 * weight * (weight + 1.0))


@formula
def hma(period: int = 20, of: Any = close) -> Any:
    """Hull moving average."""
    half = checked_period(period, least=2) // 2
    return wma(int(sqrt(period)), 2.0 * wma(half, of) - wma(period, of))
