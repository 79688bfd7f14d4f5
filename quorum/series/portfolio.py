"""The `@portfolio` decorator, and the `Day` that a portfolio function receives.

The function sees symbols in alphabetical order, so reordering a book's `instruments` cannot change its weights.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple, overload

from quorum.series.define import Definition, Function

ROUNDING = 1.0 + 1e-9
"""Factor by which weights may exceed a limit, since floats that are meant to add up to 1 seldom do."""
_UNITS = {"day": ("session", 1), "quarter": ("month", 3), "year": ("month", 12)}
_ALL_PCT = 100


class Day(NamedTuple):
    """The date and the account at a rebalance. A `@portfolio` function receives it as its first argument."""

    year: int
    """Year of the period's last bar."""
    month: int
    """Month of the period's last bar, from 1 to 12."""
    day: int
    """Day of the month of the period's last bar, from 1."""
    weekday: int
    """Day of the week, from 0 for Monday to 6 for Sunday."""
    symbols: tuple[str, ...]
    """The symbols in the universe that have a value for every `across` parameter, in alphabetical order."""
    held: Mapping[str, float]
    """Each open position as a fraction of equity, by symbol; negative if short."""
    equity: float
    """Cash plus the value of all positions, in the book's currency."""
    last: Mapping[str, float]
    """The non-zero weights that the function returned last time, before risk limits were applied. Empty at first."""


@dataclass(frozen=True)
class PortfolioDefinition(Definition):
    """A function marked with `@portfolio`. It is called every `count` bars, sessions, weeks or months."""

    unit: str = "month"
    count: int = 1
    tolerance_pct: float = 0.0


@overload
def portfolio(function: Function, /) -> Definition: ...
@overload
def portfolio(*, every: str = "month", tolerance_pct: float = 0.0) -> Callable[[Function], Definition]: ...
def portfolio(
    function: Function | None = None, /, *, every: str = "month", tolerance_pct: float = 0.0
) -> Definition | Callable[[Function], Definition]:
    """Mark a function as a portfolio strategy, which returns target weights at the close of each period.

    Weights are fractions of equity by symbol, negative for shorts. A position whose symbol is left out is closed, so
    `{}` means all cash. Returning None changes nothing. See docs/strategies.md.

    Args:
        function: A function `(day, ...)` of a `Day`. Further parameters work as in a `@rule`, and one with the default
            `across(...)` receives a dict by symbol.
        every: How often to rebalance: `"bar"`, `"session"`, `"week"`, `"month"`, `"quarter"`, `"year"`, or a multiple
            such as `"2 weeks"`.
        tolerance_pct: A position is not resized if it is this close to its weight, in percent of equity.

    Returns:
        The marked strategy, or a decorator if `function` is left out.

    Raises:
        TypeError: The first parameter is not `day`, or the parameters include `*` or `**`.
        ValueError: `every` has another form, or `tolerance_pct` is not from 0 to 100.

    Example:
        @portfolio(every="month")
        def weights(day, gain=across(roc(126))):
            return equal(top(gain, 3))
    """
    found = re.fullmatch(r"(?:([1-9][0-9]{0,2}) )?(bar|session|day|week|month|quarter|year)s?", str(every))
    if found is None or isinstance(function, str):
        raise ValueError('write every="bar", "session", "week", "month", "quarter", "year", or a number: "2 weeks"')
    if not 0 <= tolerance_pct <= _ALL_PCT:
        raise ValueError("tolerance_pct is in percent of equity, from 0 to 100")
    unit, factor = _UNITS.get(found[2], (found[2], 1))

    def mark(marked: Function) -> Definition:
        count = factor * int(found[1] or 1)
        return PortfolioDefinition("portfolio", marked, unit=unit, count=count, tolerance_pct=float(tolerance_pct))

    return mark if function is None else mark(function)
