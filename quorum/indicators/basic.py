"""Prices, earlier values, extremes and crosses: the parts that other indicators are built from."""

from collections.abc import Sequence
from math import nan
from typing import Any, NamedTuple

from quorum.series.define import Bar, built_in, checked_period, close, column, formula, single, window
from quorum.series.exact import total

open = column("open")  # noqa: A001
"""The series of each bar's first price."""
high = column("high")
"""The series of each bar's highest price."""
low = column("low")
"""The series of each bar's lowest price."""
volume = column("volume")
"""The series of the quantity traded in each bar, in units of the instrument."""
sentiment = column("sentiment")
"""The series of the mean tone of recent news and tweets about the instrument, from -1 (bearish) to 1 (bullish)."""
texts = column("texts")
"""The series of the number of recent news items and tweets about the instrument that passed the book's filters."""
ROUNDING = 1e-13
"""Relative difference up to which two computed values count as equal."""


def positive(name: str, value: object) -> float:
    """Return a setting as a float. Raises ValueError unless it is a number above 0."""
    if not isinstance(value, int | float) or not value > 0:
        raise ValueError(f"`{name}` must be a number above 0")
    return float(value)


def sign_of(value: float) -> float:
    """Return 1 for a positive number, -1 for a negative number, and otherwise 0."""
    if value > 0.0:
        return 1.0
    return -1.0 if value < 0.0 else 0.0


@built_in(stored_as="quorum.indicators.basic.ratio")
def ratio(bar: Bar, last: float, above: float, below: float, otherwise: float) -> float:
    """The indicator `above / below`, which has the value `otherwise` when `below` is 0."""
    return above / below if below else otherwise


@built_in(stored_as="quorum.indicators.basic.typical_price")
def typical_price(bar: Bar, last: float) -> float:
    """The mean of the bar's high, low and close.

    Returns:
        A price.
    """
    return (bar.high + bar.low + bar.close) / 3.0


@formula
def previous(period: int = 1, of: Any = close) -> Any:
    """The value that a series had `period` bars ago.

    Args:
        period: Number of bars to look back.
        of: The input series.

    Returns:
        The earlier value, in the unit of `of`.
    """
    return _oldest(window(checked_period(period) + 1, of))


@built_in(stored_as="quorum.indicators.basic._oldest")
def _oldest(bar: Bar, last: float, values: Sequence[float]) -> float:
    return values[0]


@formula
def change(period: int = 1, of: Any = close) -> Any:
    """The current value of a series minus its value `period` bars ago, also called momentum.

    Args:
        period: Number of bars to look back.
        of: The input series.

    Returns:
        The difference, in the unit of `of`.
    """
    return of - previous(period, of)


@formula
def highest(period: int = 20, of: Any = high) -> Any:
    """The highest of the last `period` values, including the current bar's.

    Args:
        period: Number of bars in the window.
        of: The input series.

    Returns:
        The maximum, in the unit of `of`.
    """
    return _highest(window(period, of))


@built_in(stored_as="quorum.indicators.basic._highest")
def _highest(bar: Bar, last: float, values: Sequence[float]) -> float:
    return max(values)


@formula
def lowest(period: int = 20, of: Any = low) -> Any:
    """The lowest of the last `period` values, including the current bar's.

    Args:
        period: Number of bars in the window.
        of: The input series.

    Returns:
        The minimum, in the unit of `of`.
    """
    return _lowest(window(period, of))


@built_in(stored_as="quorum.indicators.basic._lowest")
def _lowest(bar: Bar, last: float, values: Sequence[float]) -> float:
    return min(values)


@formula
def rolling_sum(period: int = 20, of: Any = volume) -> Any:
    """The sum of the last `period` values.

    Args:
        period: Number of bars in the window.
        of: The input series.

    Returns:
        The sum, in the unit of `of`.
    """
    return _sum(window(period, of))


@built_in(stored_as="quorum.indicators.basic._sum")
def _sum(bar: Bar, last: float, values: Sequence[float]) -> float:
    return total(values, 0.0)


@formula
def sign(of: Any) -> Any:
    """The sign of a series.

    Args:
        of: The input series.

    Returns:
        1 while the series is above 0, -1 while it is below, and otherwise 0.
    """
    return _sign(single(of))


@built_in(stored_as="quorum.indicators.basic._sign")
def _sign(bar: Bar, last: float, of: float) -> float:
    return sign_of(of)


class _Cross(NamedTuple):
    value: float = nan
    side: float = 0.0


@formula
def crosses(of: Any, over: Any = 0.0) -> Any:
    """Signals the bar on which one series crosses another, as in `crosses(sma(10), sma(50))`.

    Touching the other series and turning back is not a cross.

    Args:
        of: The input series.
        over: The series or the fixed number that is crossed.

    Returns:
        1 on the bar on which `of` crosses above `over`, -1 when it crosses below, and otherwise 0.
    """
    return _cross(sign(single(of) - over)).value


@built_in(stored_as="quorum.indicators.basic._cross")
def _cross(bar: Bar, last: _Cross = _Cross(), side: float = 0.0) -> _Cross:
    return _Cross(side if side * last.side < 0.0 else 0.0, side or last.side)


@formula
def recent(period: int, of: Any) -> Any:
    """Holds a one-bar signal, such as a cross, for `period` bars.

    Args:
        period: Number of bars in the window.
        of: A series that is 0 while it has no signal.

    Returns:
        The newest non-zero value among the last `period` values, or 0 if there is none.
    """
    return _newest_signal(window(period, of))


@built_in(stored_as="quorum.indicators.basic._newest_signal")
def _newest_signal(bar: Bar, last: float, values: Sequence[float]) -> float:
    for value in values[::-1]:
        if value:
            return value
    return 0.0
