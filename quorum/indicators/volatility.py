"""True range, and bands around the price."""

from math import nan
from typing import Any, NamedTuple

from quorum.indicators.averages import ema, rma, sma
from quorum.indicators.basic import highest, lowest, positive, previous, typical_price
from quorum.indicators.statistics import stddev
from quorum.series.define import Bar, built_in, close, formula


class _Bands(NamedTuple):
    upper: float = nan
    middle: float = nan
    lower: float = nan


@formula
def true_range() -> Any:
    """The bar's range from low to high, extended to include the previous close (Wilder 1978).

    Returns:
        A price difference, in the quote currency.
    """
    return _true_range(previous())


@built_in(stored_as="quorum.indicators.volatility._true_range")
def _true_range(bar: Bar, last: float, before: float) -> float:
    return max(bar.high, before) - min(bar.low, before)


@formula
def atr(period: int = 14) -> Any:
    """Average true range: the typical size of a bar, including gaps, with Wilder's smoothing (Wilder 1978).

    Args:
        period: Smoothing period, in bars.

    Returns:
        A price difference, in the quote currency.
    """
    return rma(period, true_range())


@formula
def bollinger(period: int = 20, width: float = 2.0, of: Any = close) -> Any:
    """Bollinger bands around the simple moving average. Fields: `upper`, `middle`, `lower`.

    Args:
        period: Number of bars in the window; at least 2.
        width: Distance of each band from the average, in population standard deviations; above 0.
        of: The input series.

    Returns:
        The two bands and the average between them, in the unit of `of`.
    """
    return _bands(sma(period, of), positive("width", width) * stddev(period, of))


@formula
def keltner(period: int = 20, width: float = 2.0, atr_period: int = 10, of: Any = typical_price()) -> Any:
    """Keltner channel around the exponential moving average. Fields: `upper`, `middle`, `lower`.

    Args:
        period: Smoothing period, in bars.
        width: Distance of each band from the average, in average true ranges (ATRs); above 0.
        atr_period: Period of the ATR, in bars.
        of: The input series.

    Returns:
        The two bands and the average between them, as prices.
    """
    return _bands(ema(period, of), positive("width", width) * atr(atr_period))


@built_in(stored_as="quorum.indicators.volatility._bands")
def _bands(bar: Bar, last: _Bands = _Bands(), middle: float = nan, distance: float = nan) -> _Bands:
    return _Bands(middle + distance, middle, middle - distance)


@formula
def donchian(period: int = 20) -> Any:
    """Donchian channel of the `period` bars before the current one. Fields: `upper`, `middle`, `lower`.

    The current bar is left out, so that its close can break out of the channel.

    Args:
        period: Number of bars in the window.

    Returns:
        Three prices. `upper` is the highest high, `lower` is the lowest low, and `middle` is halfway between them.
    """
    return _channel(previous(1, highest(period)), previous(1, lowest(period)))


@built_in(stored_as="quorum.indicators.volatility._channel")
def _channel(bar: Bar, last: _Bands = _Bands(), upper: float = nan, lower: float = nan) -> _Bands:
    return _Bands(upper, 0.5 * (upper + lower), lower)
