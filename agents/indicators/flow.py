"""Indicators that weigh prices by volume."""

from __future__ import annotations

from collections.abc import Sequence
from math import isnan, nan
from typing import Any, NamedTuple

from quorum.agents.indicators.averages import sma
from quorum.agents.indicators.basic import ROUNDING, ratio, rolling_sum, sign_of, typical_price, volume
from quorum.agents.indicators.sessions import local_time
from quorum.agents.series.define import Bar, checked_period, close, formula, indicator, window
from quorum.schemas.zones import DAY_S


class _Balance(NamedTuple):
    value: float = nan
    close: float = nan


@formula
def obv() -> Any:
    """On-balance volume. Its level depends on the first bar, so use its changes."""
    return _balance().value


@indicator
def _balance(bar: Bar, last: _Balance = _Balance()) -> _Balance:
    value = bar.volume if isnan(last.value) else last.value + sign_of(bar.close - last.close) * bar.volume
    return _Balance(value, bar.close)


@formula
def mfi(period: int = 14) -> Any:
    """Money flow index, from 0 to 100."""
    inflow, outflow = (rolling_sum(checked_period(period, least=2), _flow(side)) for side in (1.0, -1.0))
    return 100.0 * ratio(inflow, inflow + outflow, 0.5)


@indicator
def _flow(bar: Bar, last: float, side: float, prices: Sequence[float] = window(2, typical_price())) -> float:
    return prices[1] * bar.volume if side * (prices[1] - prices[0]) > ROUNDING * prices[0] else 0.0


@formula
def cmf(period: int = 20) -> Any:
    """Chaikin money flow, from -1 to 1."""
    return ratio(rolling_sum(period, _pressure()), rolling_sum(period, volume), 0.0)


@indicator
def _pressure(bar: Bar, last: float) -> float:
    span = bar.high - bar.low
    return ((bar.close - bar.low) - (bar.high - bar.close)) / span * bar.volume if span else 0.0


@formula
def vwma(period: int = 20, of: Any = close) -> Any:
    """Volume-weighted moving average; the SMA while there is no volume."""
    return ratio(rolling_sum(period, of * volume), rolling_sum(period, volume), sma(period, of))


class _Day(NamedTuple):
    value: float = nan
    volume: float = 0.0
    day: float = nan


@formula
def vwap(zone: str = "UTC", start: float = 0.0) -> Any:
    """Volume-weighted average of the typical price, reset each day at the local hour `start`."""
    return _vwap(local_time(zone, start)).value


@indicator
def _vwap(bar: Bar, last: _Day = _Day(), time: float = nan, price: float = typical_price()) -> _Day:
    if last.volume and time // DAY_S <= last.day:
        traded = last.volume + bar.volume
        return _Day(last.value + (price - last.value) * bar.volume / traded, traded, last.day)
    return _Day(price, bar.volume, time // DAY_S)
