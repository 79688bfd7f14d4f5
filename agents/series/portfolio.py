"""The vocabulary of a `@portfolio`: what its function sees, and when it is called.

It sees instruments by symbol and in alphabetical order, so nothing that it computes can depend on the book's order.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple, overload

from quorum.agents.series.define import Definition, Function

ROUNDING = 1.0 + 1e-9
"""Factor by which weights may exceed a limit, since floats that are meant to add up to 1 seldom do."""
_UNITS = {"day": ("session", 1), "quarter": ("month", 3), "year": ("month", 12)}
_ALL_PCT = 100


class Day(NamedTuple):
    """The book at the close of a period. The date is that of the last bar."""

    year: int
    month: int
    day: int
    weekday: int
    """0 is Monday."""
    symbols: tuple[str, ...]
    """The members of the universe for which every `across` has a value, in alphabetical order."""
    held: Mapping[str, float]
    """The weight of each open position, by symbol."""
    equity: float
    last: Mapping[str, float]
    """The weights that the function has last returned, without zeros, whatever risk has made of them."""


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
    """Mark the function `(day, ...)` that returns the wanted shares of equity at the close of each period.

    A position that is within `tolerance_pct` of its weight, in percent of equity, is not resized.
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
