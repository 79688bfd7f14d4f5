"""Statistics of one series over time, of two series, and across the instruments of a book."""

from __future__ import annotations

from collections.abc import Sequence
from math import isnan, sqrt
from typing import Any

from quorum.agents.indicators.averages import mean_of, sma, wma
from quorum.agents.indicators.basic import ratio
from quorum.agents.series.define import Bar, across, checked_period, close, formula, indicator, window


def _covariance(xs: Sequence[float], ys: Sequence[float]) -> float:
    """Return the covariance in two passes. Running sums of squares lose digits when prices are high and calm."""
    x_mean, y_mean, products = mean_of(xs), mean_of(ys), 0.0
    for i in range(len(xs)):
        products += (xs[i] - x_mean) * (ys[i] - y_mean)
    return products / len(xs)


@formula
def stddev(period: int = 20, of: Any = close) -> Any:
    """Standard deviation of the last `period` values, as a population."""
    return _deviation(window(checked_period(period, least=2), of), sma(period, of))


@indicator
def _deviation(bar: Bar, last: float, values: Sequence[float], mean: float) -> float:
    squares = 0.0
    for value in values:
        squares += (value - mean) * (value - mean)
    return sqrt(squares / len(values))


@formula
def zscore(period: int = 20, of: Any = close) -> Any:
    """Distance from the moving average, in standard deviations."""
    return ratio(of - sma(period, of), stddev(period, of), 0.0)


@formula
def slope(period: int = 20, of: Any = close) -> Any:
    """Slope per bar of the least-squares line through the last `period` values."""
    return (wma(period, of) - sma(period, of)) * (6.0 / (checked_period(period, least=2) - 1))


@formula
def correlation(period: int, of: Any, to: Any) -> Any:
    """Pearson's correlation of two series, from -1 to 1."""
    return _correlation(window(period, of), window(period, to), stddev(period, of) * stddev(period, to))


@indicator
def _correlation(bar: Bar, last: float, xs: Sequence[float], ys: Sequence[float], scale: float) -> float:
    return max(-1.0, min(1.0, _covariance(xs, ys) / scale)) if scale else 0.0


@formula
def beta(period: int, of: Any, to: Any) -> Any:
    """Least-squares slope of one series on another: a beta for returns, a hedge ratio for prices."""
    return _beta(window(period, of), window(period, to), stddev(period, to) * stddev(period, to))


@indicator
def _beta(bar: Bar, last: float, ys: Sequence[float], xs: Sequence[float], variance: float) -> float:
    return _covariance(xs, ys) / variance if variance else 0.0


@formula
def rank(of: Any) -> Any:
    """Place of this instrument among those that have a value: 1 for the highest. Equal values share a place."""
    return _rank(across(of))


@indicator
def _rank(bar: Bar, last: float, values: Sequence[float]) -> float:
    own, place = values[bar.instrument], 1.0
    for value in values:
        if value > own:
            place += 1.0
    return place


@formula
def market_mean(of: Any) -> Any:
    """Mean of a series over the instruments that have a value."""
    return _market_mean(across(of))


@indicator
def _market_mean(bar: Bar, last: float, values: Sequence[float]) -> float:
    # The same bits in any order: each value is split along two grids, on which sums are exact (Demmel & Nguyen 2013).
    coarse, high, low, count = 0.0, 0.0, 0.0, 0
    for value in values:
        if not isnan(value):
            coarse, count = max(coarse, 65_536.0 * abs(value)), count + 1
    fine = coarse / 68_719_476_736.0
    for value in values:
        if not isnan(value):
            part = (coarse + value) - coarse
            high, low = high + part, low + ((fine + (value - part)) - fine)
    return (high + low) / count


@formula
def other(of: Any = close) -> Any:
    """The value for the other instrument of a pair. The book's first two are a pair, then the next two."""
    return _other(across(of))


@indicator
def _other(bar: Bar, last: float, values: Sequence[float]) -> float:
    if len(values) % 2:
        raise ValueError("`other` needs pairs; give the book an even number of instruments")
    value = values[bar.instrument ^ 1]
    return last if isnan(value) else value
