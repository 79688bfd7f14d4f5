"""True range, and bands around the price."""

from __future__ import annotations

from math import nan
from typing import Any, NamedTuple

from quorum.agents.indicators.averages import ema, rma, sma
from quorum.agents.indicators.basic import highest, lowest, positive, previous, typical_price
from quorum.agents.indicators.statistics import stddev
from quorum.agents.series.define import Bar, close, formula, indicator


class _Bands(NamedTuple):
    upper: float = nan
    middle: float = nan
    lower: float = nan


@formula
def true_range() -> Any:
    """The bar's range, extended to the previous close."""
    return _true_range(previous())


@indicator
def _true_range(bar: Bar, last: float, before: float) -> float:
    return max(bar.high, before) - min(bar.low, before)


@formula
def atr(period: int = 14) -> Any:
    """Wilder's average true range."""
    return rma(period, true_range())


@formula
def bollinger(period: int = 20, width: float = 2.0, of: Any = close) -> Any:
    """Bollinger bands, `width` standard deviations around the SMA: `upper`, `middle`, `lower`."""
    return _bands(sma(period, of), positive("width", width) * stddev(period, of))


@formula
def keltner(period: int = 20, width: float = 2.0, atr_period: int = 10, of: Any = typical_price()) -> Any:
    """Keltner channel, `width` ATRs around the EMA: `upper`, `middle`, `lower`."""
    return _bands(ema(period, of), positive("width", width) * atr(atr_period))


@indicator
def _bands(bar: Bar, last: _Bands = _Bands(), middle: float = nan, distance: float = nan) -> _Bands:
    return _Bands(middle + distance, middle, middle - distance)


@formula
def donchian(period: int = 20) -> Any:
    """Donchian channel of the `period` bars before this one, so a close can break it: `upper`, `middle`, `lower`."""
    return _channel(previous(1, highest(period)), previous(1, lowest(period)))


@indicator
def _channel(bar: Bar, last: _Bands = _Bands(), upper: float = nan, lower: float = nan) -> _Bands:
    return _Bands(upper, 0.5 * (upper + lower), lower)
