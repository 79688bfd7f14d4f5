"""Statistics of one series over time, of two series, and across the instruments of a book."""

from collections.abc import Sequence
from math import isnan, sqrt
from typing import Any

from quorum.indicators.averages import mean_of, sma, wma
from quorum.indicators.basic import ratio
from quorum.series.define import Bar, across, built_in, checked_period, close, formula, window


def _covariance(xs: Sequence[float], ys: Sequence[float]) -> float:
    """Return the covariance in two passes. Running sums of squares lose digits when prices are high and calm."""
    x_mean = mean_of(xs)
    y_mean = mean_of(ys)
    products = 0.0
    for i in range(len(xs)):
        products += (xs[i] - x_mean) * (ys[i] - y_mean)
    return products / len(xs)


@formula
def stddev(period: int = 20, of: Any = close) -> Any:
    """Population standard deviation of the last `period` values, which divides by n and not by n - 1.

    Args:
        period: Number of bars in the window; at least 2.
        of: The input series.

    Returns:
        The deviation, in the unit of `of`.
    """
    return _deviation(window(checked_period(period, least=2), of), sma(period, of))


@built_in(stored_as="quorum.indicators.statistics._deviation")
def _deviation(bar: Bar, last: float, values: Sequence[float], mean: float) -> float:
    squares = 0.0
    for value in values:
        squares += (value - mean) * (value - mean)
    return sqrt(squares / len(values))


@formula
def zscore(period: int = 20, of: Any = close) -> Any:
    """The distance of a series from its simple moving average, in standard deviations.

    Args:
        period: Number of bars in the window; at least 2.
        of: The input series.

    Returns:
        The z-score, or 0 if all values in the window are equal.
    """
    return ratio(of - sma(period, of), stddev(period, of), 0.0)


@formula
def slope(period: int = 20, of: Any = close) -> Any:
    """The slope of the least-squares line through the last `period` values.

    Args:
        period: Number of bars in the window; at least 2.
        of: The input series.

    Returns:
        The change per bar, in the unit of `of`.
    """
    return (wma(period, of) - sma(period, of)) * (6.0 / (checked_period(period, least=2) - 1))


@formula
def correlation(period: int, of: Any, to: Any) -> Any:
    """Pearson's correlation of two series over the last `period` bars.

    Args:
        period: Number of bars in the window; at least 2.
        of: The first series.
        to: The second series.

    Returns:
        A number from -1 to 1, or 0 if either series is constant.
    """
    return _correlation(window(period, of), window(period, to), stddev(period, of) * stddev(period, to))


@built_in(stored_as="quorum.indicators.statistics._correlation")
def _correlation(bar: Bar, last: float, xs: Sequence[float], ys: Sequence[float], scale: float) -> float:
    return max(-1.0, min(1.0, _covariance(xs, ys) / scale)) if scale else 0.0


@formula
def beta(period: int, of: Any, to: Any) -> Any:
    """The regression slope of one series on another: a beta for returns, or a hedge ratio for prices.

    Args:
        period: Number of bars in the window; at least 2.
        of: The dependent series, such as `roc(1)`. Prices are not converted to returns.
        to: The explanatory series, such as `roc(1).of("SPY")`.

    Returns:
        The covariance of the two series divided by the variance of `to`, or 0 if `to` is constant.
    """
    return _beta(window(period, of), window(period, to), stddev(period, to) * stddev(period, to))


@built_in(stored_as="quorum.indicators.statistics._beta")
def _beta(bar: Bar, last: float, ys: Sequence[float], xs: Sequence[float], variance: float) -> float:
    return _covariance(xs, ys) / variance if variance else 0.0


@formula
def rank(of: Any) -> Any:
    """The rank of this instrument among the book's instruments, by the current value of a series.

    Args:
        of: The series to rank by. Instruments that have no value yet are left out.

    Returns:
        1 for the highest value, 2 for the next, and so on. Ties share the better rank.
    """
    return _rank(across(of))


@built_in(stored_as="quorum.indicators.statistics._rank")
def _rank(bar: Bar, last: float, values: Sequence[float]) -> float:
    own = values[bar.instrument]
    place = 1.0
    for value in values:
        if value > own:
            place += 1.0
    return place


@formula
def market_mean(of: Any) -> Any:
    """The mean of a series across all of the book's instruments that have a value.

    Args:
        of: The input series.

    Returns:
        The mean, in the unit of `of`.
    """
    return _market_mean(across(of))


@built_in(stored_as="quorum.indicators.statistics._market_mean")
def _market_mean(bar: Bar, last: float, values: Sequence[float]) -> float:
    # The same bits in any order: each value is split along two grids, on which sums are exact (Demmel & Nguyen 2013).
    coarse = 0.0
    high = 0.0
    low = 0.0
    count = 0
    for value in values:
        if not isnan(value):
            coarse = max(coarse, 65_536.0 * abs(value))
            count = count + 1
    fine = coarse / 68_719_476_736.0
    for value in values:
        if not isnan(value):
            part = (coarse + value) - coarse
            high = high + part
            low = low + ((fine + (value - part)) - fine)
    return (high + low) / count


@formula
def other(of: Any = close) -> Any:
    """The value of a series for the other instrument of a pair, for pairs trading.

    The book's first two instruments are a pair, then the next two, and so on.

    Args:
        of: The input series.

    Returns:
        The other instrument's latest value.

    Raises:
        ValueError: The book has an odd number of instruments.
    """
    return _other(across(of))


@built_in(stored_as="quorum.indicators.statistics._other")
def _other(bar: Bar, last: float, values: Sequence[float]) -> float:
    if len(values) % 2:
        raise ValueError("`other` needs pairs; give the book an even number of instruments")
    value = values[bar.instrument ^ 1]
    return last if isnan(value) else value
