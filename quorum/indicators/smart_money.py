"""Swings, market structure, sweeps, gaps and order blocks, as docs/indicators.md defines and draws them.

Each is reported on the bar that confirms it, and never moved back to where a chart would draw it. 1 is bullish.
"""

from collections.abc import Sequence
from math import isnan, nan
from typing import Any, NamedTuple

from quorum.indicators.basic import high, low, previous
from quorum.indicators.volatility import atr
from quorum.series.define import Bar, built_in, checked_period, formula, window


class _Level(NamedTuple):
    """The latest swing high, or the latest swing low."""

    price: float = nan
    untouched: float = 0.0
    """No bar has traded beyond it."""
    unbroken: float = 0.0
    """No bar has closed beyond it."""
    swept: float = 0.0
    broken: float = 0.0
    """These two say what this bar did to the level that was known before it."""


def _levels(period: int) -> tuple[Any, Any]:
    length = 2 * checked_period(period) + 1
    return _level(1.0, window(length, high)), _level(-1.0, window(length, low))


@built_in(stored_as="quorum.indicators.smart_money._level")
def _level(bar: Bar, last: _Level = _Level(), side: float = 0.0, extremes: Sequence[float] = ()) -> _Level:
    is_touched = last.untouched > 0.0 and side * (extremes[-1] - last.price) > 0.0
    is_broken = last.unbroken > 0.0 and side * (bar.close - last.price) > 0.0
    is_swept = is_touched and not is_broken
    middle = len(extremes) // 2
    price = extremes[middle]
    for i in range(1, middle + 1):
        if side * (extremes[middle - i] - price) >= 0.0 or side * (extremes[middle + i] - price) > 0.0:
            return _Level(last.price, last.untouched - is_touched, last.unbroken - is_broken, is_swept, is_broken)
    return _Level(price, 1.0, 1.0, is_swept, is_broken)


@formula
def swing_high(period: int = 5) -> Any:
    """The latest swing high: a high above the `period` highs before it, and not below the `period` highs after it.

    Args:
        period: Number of bars on each side of a high or low that make it a swing.

    Returns:
        The price of the swing. It appears `period` bars after the high, when it is confirmed.
    """
    return _levels(period)[0].price


@formula
def swing_low(period: int = 5) -> Any:
    """The latest swing low: a low below the `period` lows before it, and not above the `period` lows after it.

    Args:
        period: Number of bars on each side of a high or low that make it a swing.

    Returns:
        The price of the swing. It appears `period` bars after the low, when it is confirmed.
    """
    return _levels(period)[1].price


@formula
def discount(period: int = 5) -> Any:
    """The position of the close between the latest swing low and swing high.

    Args:
        period: Number of bars on each side of a high or low that make it a swing.

    Returns:
        A number from 1 at or below the swing low (a discount) to -1 at or above the swing high (a premium).
    """
    return _discount(swing_high(period), swing_low(period))


@built_in(stored_as="quorum.indicators.smart_money._discount")
def _discount(bar: Bar, last: float, top: float, bottom: float) -> float:
    return max(-1.0, min(1.0, 1.0 - 2.0 * (bar.close - bottom) / (top - bottom))) if top > bottom else 0.0


@formula
def liquidity_sweep(period: int = 5) -> Any:
    """Signals a bar that is the first to trade beyond the latest swing high or low, but does not close beyond it.

    Args:
        period: Number of bars on each side of a high or low that make it a swing.

    Returns:
        1 (bullish) for a sweep of the swing low, -1 (bearish) for a sweep of the swing high, and otherwise 0.
    """
    top, bottom = _levels(period)
    return bottom.swept - top.swept


class _Structure(NamedTuple):
    trend: float = nan
    bos: float = 0.0
    choch: float = 0.0


def _breaks(period: int) -> Any:
    top, bottom = _levels(period)
    return top.broken - bottom.broken


@formula
def market_structure(period: int = 5) -> Any:
    """Tracks breaks of swing highs and lows. Fields: `trend`, `bos`, `choch`.

    A break is the first close above the latest swing high (1) or below the latest swing low (-1).

    Args:
        period: Number of bars on each side of a high or low that make it a swing.

    Returns:
        Three values of 1, -1 or 0. `trend` is the direction of the latest break. `choch` (change of character) marks
        the bar of a break against the trend, and `bos` (break of structure) marks any other break.
    """
    return _structure(_breaks(period))


@built_in(stored_as="quorum.indicators.smart_money._structure")
def _structure(bar: Bar, last: _Structure = _Structure(), side: float = 0.0) -> _Structure:
    if side * last.trend < 0.0:
        return _Structure(side, 0.0, side)
    return _Structure(side if side or isnan(last.trend) else last.trend, side, 0.0)


class _Zone(NamedTuple):
    """All fields are 0 while there is no zone."""

    side: float = nan
    top: float = 0.0
    bottom: float = 0.0
    retest: float = 0.0


def _followed(bar: Bar, zone: _Zone) -> _Zone:
    """Return a zone after a later bar, which may trade into it, or end it by closing beyond its far edge."""
    if zone.side > 0.0 and bar.close >= zone.bottom:
        return _Zone(1.0, zone.top, zone.bottom, 1.0 if bar.low <= zone.top else 0.0)
    if zone.side < 0.0 and bar.close <= zone.top:
        return _Zone(-1.0, zone.top, zone.bottom, -1.0 if bar.high >= zone.bottom else 0.0)
    return _Zone(0.0)


@formula
def fair_value_gap(min_atr: object = 0.25) -> Any:
    """The latest price gap between a bar and the bar two before it. Fields: `side`, `top`, `bottom`, `retest`.

    Args:
        min_atr: The size that a gap must exceed, in average true ranges of 14 bars.

    Returns:
        Four values. `side` is 1 for a bullish zone and -1 for a bearish one, and `top` and `bottom` are its prices.
        `retest` equals `side` on a later bar that trades into the zone. All are 0 once a bar has closed beyond the
        zone's far edge.

    Raises:
        ValueError: `min_atr` is negative.
    """
    if not isinstance(min_atr, int | float) or min_atr < 0:
        raise ValueError("`min_atr` must be a number that is not negative")
    return _gap(float(min_atr) * atr(), previous(2, high), previous(2, low))


@built_in(stored_as="quorum.indicators.smart_money._gap")
def _gap(bar: Bar, last: _Zone = _Zone(), least: float = 0.0, first_high: float = nan, first_low: float = nan) -> _Zone:
    if bar.low - first_high > least:
        return _Zone(1.0, bar.low, first_high)
    if first_low - bar.high > least:
        return _Zone(-1.0, first_low, bar.high)
    return _followed(bar, last)


@formula
def order_block(period: int = 5) -> Any:
    """The price zone from which the latest break of a swing began. Fields: `side`, `top`, `bottom`, `retest`.

    After a close above the swing high, the zone is the range of the last falling bar. After a close below the swing
    low, it is the range of the last rising bar.

    Args:
        period: Number of bars on each side of a high or low that make it a swing.

    Returns:
        Four values. `side` is 1 for a bullish zone and -1 for a bearish one, and `top` and `bottom` are its prices.
        `retest` equals `side` on a later bar that trades into the zone. All are 0 once a bar has closed beyond the
        zone's far edge.
    """
    return _order_block(_breaks(period), _opposite_candle(1.0), _opposite_candle(-1.0))


@built_in(stored_as="quorum.indicators.smart_money._opposite_candle")
def _opposite_candle(bar: Bar, last: _Zone = _Zone(0.0), side: float = 0.0) -> _Zone:
    return _Zone(side, bar.high, bar.low) if side * (bar.close - bar.open) < 0.0 else last


@built_in(stored_as="quorum.indicators.smart_money._order_block")
def _order_block(
    bar: Bar, last: _Zone = _Zone(), side: float = 0.0, bullish: _Zone = _Zone(), bearish: _Zone = _Zone()
) -> _Zone:
    if side:
        return bullish if side > 0.0 else bearish
    return _followed(bar, last)
