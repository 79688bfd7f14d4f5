"""Indicators that weigh prices by volume."""

from collections.abc import Sequence
from math import isnan, nan
from typing import Any, NamedTuple

from quorum.indicators.averages import sma
from quorum.indicators.basic import ROUNDING, ratio, rolling_sum, sign_of, typical_price, volume
from quorum.indicators.sessions import local_time
from quorum.schemas.zones import DAY_S
from quorum.series.define import Bar, built_in, checked_period, close, formula, window


class _Balance(NamedTuple):
    value: float = nan
    close: float = nan


@formula
def obv() -> Any:
    """On-balance volume: a running total that adds a bar's volume if the close rose, and subtracts it if it fell.

    The level depends on where the data begins, so use its changes. The formula is from Granville (1963).

    Returns:
        The total, in units of volume.
    """
    return _balance().value


@built_in(stored_as="quorum.indicators.flow._balance")
def _balance(bar: Bar, last: _Balance = _Balance()) -> _Balance:
    value = bar.volume if isnan(last.value) else last.value + sign_of(bar.close - last.close) * bar.volume
    return _Balance(value, bar.close)


@formula
def mfi(period: int = 14) -> Any:
    """Money flow index: the share of traded value that came on bars whose typical price rose (Quong and Soudack 1989).

    Args:
        period: Number of bars in the window; at least 2.

    Returns:
        A number from 0 to 100; 50 if the price did not move.
    """
    inflow, outflow = (rolling_sum(checked_period(period, least=2), _flow(side)) for side in (1.0, -1.0))
    return 100.0 * ratio(inflow, inflow + outflow, 0.5)


@built_in(stored_as="quorum.indicators.flow._flow")
def _flow(bar: Bar, last: float, side: float, prices: Sequence[float] = window(2, typical_price())) -> float:
    return prices[1] * bar.volume if side * (prices[1] - prices[0]) > ROUNDING * prices[0] else 0.0


@formula
def cmf(period: int = 20) -> Any:
    """Chaikin money flow: the volume-weighted mean of where each bar closed within its range.

    Args:
        period: Number of bars in the window.

    Returns:
        A number from -1 (every close at the low) to 1 (every close at the high).
    """
    return ratio(rolling_sum(period, _pressure()), rolling_sum(period, volume), 0.0)


@built_in(stored_as="quorum.indicators.flow._pressure")
def _pressure(bar: Bar, last: float) -> float:
    span = bar.high - bar.low
    return ((bar.close - bar.low) - (bar.high - bar.close)) / span * bar.volume if span else 0.0


@formula
def vwma(period: int = 20, of: Any = close) -> Any:
    """Volume-weighted moving average. If the window has no volume, it is the simple average.

    Args:
        period: Number of bars in the window.
        of: The input series.

    Returns:
        The average, in the unit of `of`.
    """
    return ratio(rolling_sum(period, of * volume), rolling_sum(period, volume), sma(period, of))


class _Day(NamedTuple):
    value: float = nan
    volume: float = 0.0
    day: float = nan


@formula
def vwap(zone: str = "UTC", start: float = 0.0) -> Any:
    """The day's volume-weighted average price so far, computed from each bar's typical price.

    Args:
        zone: An IANA time zone, such as `"Europe/London"`.
        start: Local hour at which the average restarts each day: 9.5 is 9:30.

    Returns:
        A price.
    """
    return _vwap(local_time(zone, start)).value


@built_in(stored_as="quorum.indicators.flow._vwap")
def _vwap(bar: Bar, last: _Day = _Day(), time: float = nan, price: float = typical_price()) -> _Day:
    if last.volume and time // DAY_S <= last.day:
        traded = last.volume + bar.volume
        return _Day(last.value + (price - last.value) * bar.volume / traded, traded, last.day)
    return _Day(price, bar.volume, time // DAY_S)
