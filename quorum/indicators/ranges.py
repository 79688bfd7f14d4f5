"""Indicators that detect sideways ranges and false breakouts. docs/indicators.md defines them."""

from math import nan
from typing import Any, NamedTuple

from quorum.indicators.basic import highest, lowest, positive
from quorum.indicators.volatility import atr
from quorum.series.define import Bar, built_in, checked_period, formula

NO_PHASE = 0.0
ACCUMULATION = 1.0
MANIPULATION = 2.0
DISTRIBUTION = 3.0


class _Range(NamedTuple):
    active: float = nan
    top: float = 0.0
    bottom: float = 0.0
    breakout: float = 0.0


def _candidate(period: int, max_atr: float) -> Any:
    """Return the series of the last bars' range, which is active if it is narrow."""
    return _narrow(highest(checked_period(period, least=2)), lowest(period), positive("max_atr", max_atr) * atr(period))


@built_in(stored_as="quorum.indicators.ranges._narrow")
def _narrow(bar: Bar, last: _Range = _Range(), top: float = nan, bottom: float = nan, most: float = nan) -> _Range:
    return _Range(1.0, top, bottom) if 0.0 < top - bottom <= most else _Range(0.0)


@formula
def trading_range(period: int = 20, max_atr: float = 3.0) -> Any:
    """Detects a narrow sideways range and its breakout. Fields: `active`, `top`, `bottom`, `breakout`.

    Args:
        period: Number of bars in the window; at least 2.
        max_atr: The greatest height of a range, in average true ranges; above 0.

    Returns:
        Four values. `active` is 1 until a bar closes outside the prices `top` and `bottom`. On that bar, `breakout` is
        1 for a close above and -1 for a close below; otherwise it is 0.
    """
    return _range(_candidate(period, max_atr))


@built_in(stored_as="quorum.indicators.ranges._range")
def _range(bar: Bar, last: _Range = _Range(), candidate: _Range = _Range()) -> _Range:
    if last.active != 1.0:
        return candidate
    if last.bottom <= bar.close <= last.top:
        return last
    return _Range(0.0, last.top, last.bottom, 1.0 if bar.close > last.top else -1.0)


class _Cycle(NamedTuple):
    phase: float = nan
    side: float = 0.0
    top: float = 0.0
    bottom: float = 0.0
    extreme: float = 0.0
    bars: float = 0.0
    """Number of bars of the manipulation, or of the distribution, so far."""


@formula
def amd(period: int = 20, max_atr: float = 3.0, patience: int = 10) -> Any:
    """Detects a range, a false breakout and its reversal. Fields: `phase`, `side`, `top`, `bottom`, `extreme`.

    Traders call these phases accumulation, manipulation and distribution. docs/indicators.md draws them.

    Args:
        period: Number of bars that form the range, and the most that phase 3 lasts; at least 2.
        max_atr: The greatest height of a range, in average true ranges; above 0.
        patience: The most bars that the false breakout may last.

    Returns:
        Five values. `phase` is 1 in the range, 2 after a bar has traded outside it, 3 after a close back past its
        middle, and otherwise 0. In phase 3, `side` is 1 if bullish and -1 if bearish. `top` and `bottom` are the
        range's prices, and `extreme` is the farthest price of the false breakout.
    """
    return _cycle(_candidate(period, max_atr), period, checked_period(patience))


@built_in(stored_as="quorum.indicators.ranges._cycle")
def _cycle(
    bar: Bar, last: _Cycle = _Cycle(), candidate: _Range = _Range(), period: int = 0, patience: int = 0
) -> _Cycle:
    if last.phase == ACCUMULATION:
        is_below = bar.low < last.bottom
        is_above = bar.high > last.top
        if is_below == is_above:
            return _Cycle(NO_PHASE) if is_below else last
        return _manipulated(bar, last._replace(extreme=bar.low if is_below else bar.high))
    if last.phase == MANIPULATION:
        return _manipulated(bar, last) if last.bars < patience else _Cycle(NO_PHASE)
    if last.phase == DISTRIBUTION:
        goes_on = last.bars < period and last.side * (bar.close - last.extreme) >= 0.0
        return last._replace(bars=last.bars + 1.0) if goes_on else _Cycle(NO_PHASE)
    return _Cycle(ACCUMULATION if candidate.active else NO_PHASE, 0.0, candidate.top, candidate.bottom)


def _manipulated(bar: Bar, cycle: _Cycle) -> _Cycle:
    """Return the cycle after a bar of the false move. A close past the middle of the range proves it false."""
    _, _, top, bottom, extreme, bars = cycle
    side, extreme = (1.0, min(extreme, bar.low)) if extreme < bottom else (-1.0, max(extreme, bar.high))
    if side * (bar.close - 0.5 * (top + bottom)) > 0.0:
        return _Cycle(DISTRIBUTION, side, top, bottom, extreme, 1.0)
    return _Cycle(MANIPULATION, 0.0, top, bottom, extreme, bars + 1.0)
