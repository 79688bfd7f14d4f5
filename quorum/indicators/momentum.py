"""Oscillators. Where a flat market would make one divide by zero, it takes the middle of its scale."""

from collections.abc import Sequence
from math import nan
from typing import Any, NamedTuple

from quorum.indicators.averages import ema, sma
from quorum.indicators.basic import ROUNDING, highest, lowest, typical_price
from quorum.series.define import Bar, built_in, checked_period, close, formula, single, window

LAMBERT = 0.015
"""The constant of the commodity channel index."""


class _Strength(NamedTuple):
    value: float = nan
    before: float = nan
    gain: float = 0.0
    loss: float = 0.0
    bars: float = 0.0


@formula
def rsi(period: int = 14, of: Any = close) -> Any:
    """Relative strength index: the average gain as a share of the average gain plus the average loss (Wilder 1978).

    Args:
        period: Smoothing period, in bars; at least 2.
        of: The input series.

    Returns:
        A number from 0 to 100; 50 if the series has never moved.
    """
    return _strength(checked_period(period, least=2), single(of)).value


@built_in(stored_as="quorum.indicators.momentum._strength")
def _strength(bar: Bar, last: _Strength = _Strength(), period: int = 14, of: float = close) -> _Strength:
    """One node instead of two `rma`: plain Python pays for each node on each bar."""
    _, before, gain, loss, bars = last
    if bars:
        change = of - before
        weight = 1.0 / min(bars, period)
        gain = gain + (max(0.0, change) - gain) * weight
        loss = loss + (max(0.0, -change) - loss) * weight
    value = 100.0 * (gain / (gain + loss)) if gain + loss > 0.0 else 50.0
    return _Strength(value if bars >= period else nan, of, gain, loss, bars + 1.0)


@formula
def roc(period: int = 10, of: Any = close) -> Any:
    """Rate of change: the return of a series over `period` bars, in percent.

    Args:
        period: Number of bars to look back.
        of: The input series.

    Returns:
        The change in percent, so 1.5 is 1.5 %. It is 0 if the earlier value was 0.
    """
    return _rate(window(checked_period(period) + 1, of))


@built_in(stored_as="quorum.indicators.momentum._rate")
def _rate(bar: Bar, last: float, values: Sequence[float]) -> float:
    return 100.0 * ((values[-1] - values[0]) / values[0]) if values[0] else 0.0


class _Macd(NamedTuple):
    line: float = nan
    signal: float = nan
    histogram: float = nan


@formula
def macd(fast: int = 12, slow: int = 26, signal: int = 9, of: Any = close) -> Any:
    """Appel's moving average convergence/divergence. Fields: `line`, `signal`, `histogram`.

    Args:
        fast: Period of the fast EMA, in bars.
        slow: Period of the slow EMA, in bars.
        signal: Period of the signal line's EMA, in bars.
        of: The input series.

    Returns:
        Three values in the unit of `of`. `line` is the fast EMA minus the slow EMA, `signal` is the EMA of `line`, and
        `histogram` is `line` minus `signal`.

    Raises:
        ValueError: `fast` is not below `slow`.
    """
    if checked_period(fast) >= checked_period(slow):
        raise ValueError(f"macd needs `fast` below `slow`, not {fast} and {slow}")
    line = ema(fast, of) - ema(slow, of)
    return _macd(line, ema(signal, line))


@built_in(stored_as="quorum.indicators.momentum._macd")
def _macd(bar: Bar, last: _Macd = _Macd(), line: float = nan, signal: float = nan) -> _Macd:
    return _Macd(line, signal, line - signal)


class _Stochastic(NamedTuple):
    k: float = nan
    d: float = nan


@formula
def stochastic(period: int = 14, k: int = 3, d: int = 3) -> Any:
    """Lane's slow stochastic oscillator. Fields: `k`, `d`.

    Args:
        period: Number of bars in the window.
        k: Number of bars over which the line `k` is averaged. 1 gives the fast oscillator.
        d: Number of bars over which `k` is averaged to give `d`.

    Returns:
        Two numbers from 0 to 100. `k` is the smoothed position of the close between the window's lowest low (0) and
        highest high (100), and `d` is the moving average of `k`.
    """
    line = sma(k, _percent(close, lowest(period), highest(period)))
    return _stochastic(line, sma(d, line))


@formula
def stoch_rsi(period: int = 14, k: int = 3, d: int = 3, of: Any = close) -> Any:
    """Stochastic oscillator of the RSI (Chande and Kroll 1994). Fields: `k`, `d`.

    Args:
        period: Number of bars of both the RSI and its range; at least 2.
        k: Number of bars over which the line `k` is averaged. 1 gives the fast oscillator.
        d: Number of bars over which `k` is averaged to give `d`.
        of: The input series.

    Returns:
        Two numbers from 0 to 100. `k` is the smoothed position of the RSI within its recent range, and `d` is the
        moving average of `k`.
    """
    strength = rsi(period, of)
    line = sma(k, _percent(strength, lowest(period, strength), highest(period, strength)))
    return _stochastic(line, sma(d, line))


@formula
def williams_r(period: int = 14) -> Any:
    """Williams %R: the position of the close within the range of the last `period` bars.

    Args:
        period: Number of bars in the window.

    Returns:
        A number from -100 (at the lowest low) to 0 (at the highest high).
    """
    return _percent(close, lowest(period), highest(period)) - 100.0


@built_in(stored_as="quorum.indicators.momentum._percent")
def _percent(bar: Bar, last: float, value: float, bottom: float, top: float) -> float:
    return 100.0 * ((value - bottom) / (top - bottom)) if top - bottom > ROUNDING * top else 50.0


@built_in(stored_as="quorum.indicators.momentum._stochastic")
def _stochastic(bar: Bar, last: _Stochastic = _Stochastic(), k: float = nan, d: float = nan) -> _Stochastic:
    return _Stochastic(k, d)


@formula
def cci(period: int = 14) -> Any:
    """Commodity channel index: how far the typical price is from its moving average (Lambert 1980).

    Args:
        period: Number of bars in the window; at least 2.

    Returns:
        The distance divided by 0.015 times the mean absolute deviation. It is mostly between -100 and 100.
    """
    return _cci(window(checked_period(period, least=2), typical_price()), sma(period, typical_price()))


@built_in(stored_as="quorum.indicators.momentum._cci")
def _cci(bar: Bar, last: float, prices: Sequence[float], mean: float) -> float:
    distance = 0.0
    for price in prices:
        distance += abs(price - mean)
    return (prices[-1] - mean) / (LAMBERT * distance / len(prices)) if distance > ROUNDING * mean else 0.0
