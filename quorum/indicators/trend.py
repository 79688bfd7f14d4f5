"""The direction and the strength of a trend, and stops that follow it."""

from collections.abc import Sequence
from math import inf, nan
from typing import Any, NamedTuple

from quorum.indicators.averages import rma
from quorum.indicators.basic import change, high, highest, low, lowest, positive, previous, ratio
from quorum.indicators.volatility import atr, true_range
from quorum.series.define import Bar, built_in, checked_period, formula, window


class _Movement(NamedTuple):
    dx: float = nan
    up: float = 0.0
    down: float = 0.0
    span: float = 0.0
    bars: float = 0.0


@formula
def adx(period: int = 14) -> Any:
    """Average directional index: the strength of a trend, whichever its direction (Wilder 1978).

    Args:
        period: Smoothing period, in bars; at least 2.

    Returns:
        A number from 0 to 100.
    """
    return rma(period, _movement(checked_period(period, least=2)).dx)


@formula
def plus_di(period: int = 14) -> Any:
    """Positive directional indicator (+DI): upward movement in percent of the true range (Wilder 1978).

    Args:
        period: Smoothing period, in bars; at least 2.

    Returns:
        A number from 0 to 100.
    """
    movement = _movement(checked_period(period, least=2))
    return 100.0 * ratio(movement.up, movement.span, 0.0)


@formula
def minus_di(period: int = 14) -> Any:
    """Negative directional indicator (-DI): downward movement in percent of the true range (Wilder 1978).

    Args:
        period: Smoothing period, in bars; at least 2.

    Returns:
        A number from 0 to 100.
    """
    movement = _movement(checked_period(period, least=2))
    return 100.0 * ratio(movement.down, movement.span, 0.0)


@built_in(stored_as="quorum.indicators.trend._movement")
def _movement(
    bar: Bar,
    last: _Movement = _Movement(),
    period: int = 14,
    rise: float = change(1, high),
    fall: float = -change(1, low),
    span: float = true_range(),
) -> _Movement:
    bars = last.bars + 1.0
    kept = 1.0 if bars < period else 1.0 - 1.0 / period
    up = kept * last.up + (rise if rise > max(fall, 0.0) else 0.0)
    down = kept * last.down + (fall if fall > max(rise, 0.0) else 0.0)
    dx = 100.0 * abs(up - down) / (up + down) if up + down else 0.0
    return _Movement(dx if bars >= period else nan, up, down, kept * last.span + span, bars)


class _Aroon(NamedTuple):
    up: float = nan
    down: float = nan


@formula
def aroon(period: int = 14) -> Any:
    """How recent the highest high and the lowest low are (Chande 1995). Fields: `up`, `down`.

    Args:
        period: Number of bars to look back.

    Returns:
        Two numbers from 0 to 100. `up` is 100 if this bar made the highest high, and 0 if that was `period` bars ago.
        `down` says the same of the lowest low.
    """
    return _aroon(window(checked_period(period) + 1, high), window(period + 1, low))


@built_in(stored_as="quorum.indicators.trend._aroon")
def _aroon(bar: Bar, last: _Aroon = _Aroon(), highs: Sequence[float] = (), lows: Sequence[float] = ()) -> _Aroon:
    top = 0
    bottom = 0
    period = len(highs) - 1
    for i in range(len(highs)):
        top = i if highs[i] >= highs[top] else top
        bottom = i if lows[i] <= lows[bottom] else bottom
    return _Aroon(100.0 * top / period, 100.0 * bottom / period)


class _Supertrend(NamedTuple):
    line: float = nan
    side: float = 1.0
    upper: float = inf
    lower: float = -inf


@formula
def supertrend(period: int = 10, width: float = 3.0) -> Any:
    """A trailing stop level that changes sides when a bar closes beyond it. Fields: `line`, `side`.

    Args:
        period: Period of the average true range (ATR), in bars.
        width: Distance of the stop from the middle of the bar's range, in ATRs; above 0.

    Returns:
        Two values. `line` is the stop's price, and `side` is 1 in an uptrend and -1 in a downtrend.
    """
    return _supertrend(positive("width", width) * atr(period))


@built_in(stored_as="quorum.indicators.trend._supertrend")
def _supertrend(
    bar: Bar, last: _Supertrend = _Supertrend(), distance: float = nan, before: float = previous()
) -> _Supertrend:
    middle = 0.5 * (bar.high + bar.low)
    upper = middle + distance if before > last.upper else min(middle + distance, last.upper)
    lower = middle - distance if before < last.lower else max(middle - distance, last.lower)
    is_up = bar.close >= lower if last.side > 0.0 else bar.close > upper
    return _Supertrend(lower if is_up else upper, 1.0 if is_up else -1.0, upper, lower)


class _Parabola(NamedTuple):
    value: float = nan
    side: float = 0.0
    next_stop: float = nan
    extreme: float = nan
    speed: float = nan


@formula
def sar(step: float = 0.02, maximum: float = 0.2) -> Any:
    """Parabolic stop and reverse: a trailing stop level that accelerates as the trend extends (Wilder 1978).

    Args:
        step: The first acceleration factor, and its increase at each new extreme.
        maximum: The largest acceleration factor.

    Returns:
        The stop's price, which is below the market in an uptrend and above it in a downtrend.

    Raises:
        ValueError: The arguments do not satisfy `0 < step <= maximum <= 1`.
    """
    if not positive("step", step) <= positive("maximum", maximum) <= 1.0:
        raise ValueError(f"sar needs step <= maximum <= 1, not {step} and {maximum}")
    return _parabola(float(step), float(maximum)).value


@built_in(stored_as="quorum.indicators.trend._parabola")
def _parabola(
    bar: Bar,
    last: _Parabola = _Parabola(),
    step: float = nan,
    maximum: float = nan,
    high_before: float = previous(1, high),
    low_before: float = previous(1, low),
) -> _Parabola:
    _, side, stop, extreme, speed = last
    top = max(bar.high, high_before)
    bottom = min(bar.low, low_before)
    if not side:
        is_falling = low_before - bar.low > max(bar.high - high_before, 0.0)
        side, stop, extreme = (-1.0, high_before, bar.low) if is_falling else (1.0, low_before, bar.high)
        speed = step
        top = bar.high
        bottom = bar.low
    best, worst = (bar.high, bar.low) if side > 0.0 else (bar.low, bar.high)
    if side * (worst - stop) <= 0.0:
        stop = max(extreme, top) if side > 0.0 else min(extreme, bottom)
        side = -side
        extreme = worst
        speed = step
    elif side * (best - extreme) > 0.0:
        extreme = best
        speed = min(speed + step, maximum)
    moved = stop + speed * (extreme - stop)
    return _Parabola(stop, side, min(moved, bottom) if side > 0.0 else max(moved, top), extreme, speed)


class _Ichimoku(NamedTuple):
    conversion: float = nan
    base: float = nan
    span_a: float = nan
    span_b: float = nan


@formula
def ichimoku(conversion: int = 9, base: int = 26, span: int = 52) -> Any:
    """Hosoda's Ichimoku lines and cloud. Fields: `conversion`, `base`, `span_a`, `span_b`.

    The lagging span is left out, because it would look ahead.

    Args:
        conversion: Period of the conversion line, in bars.
        base: Period of the base line, and the shift of the cloud, in bars.
        span: Period of `span_b`, in bars.

    Returns:
        Four prices. `conversion` and `base` are the midpoints of the range over their periods. `span_a` and `span_b`
        are the edges of the cloud that a chart shows at this bar, computed `base` bars ago.
    """
    fast, slow, slowest = (0.5 * (highest(period) + lowest(period)) for period in (conversion, base, span))
    return _ichimoku(fast, slow, previous(base, 0.5 * (fast + slow)), previous(base, slowest))


@built_in(stored_as="quorum.indicators.trend._ichimoku")
def _ichimoku(
    bar: Bar, last: _Ichimoku = _Ichimoku(), fast: float = nan, slow: float = nan, a: float = nan, b: float = nan
) -> _Ichimoku:
    return _Ichimoku(fast, slow, a, b)
