"""The vocabulary of a `@portfolio`: what its function sees, and what it may return.

It sees instruments by symbol and in alphabetical order, so nothing that it computes can depend on the book's order.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from math import fsum, isfinite, isnan
from typing import Any, NamedTuple, cast, overload

import numpy as np
from numpy.typing import NDArray

from quorum.agents.common.frame import Floats
from quorum.agents.series.define import Definition, Function
from quorum.agents.series.evaluate import AnswerError
from quorum.agents.series.graph import ALL, Graph, Input, Node
from quorum.schemas.base import base_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code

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


class Returned(NamedTuple):
    """What a `return` in a portfolio's function is rewritten to, so that an error can name its line."""

    value: Any
    line: int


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


class Allocation:
    """A portfolio's function, bound to a book."""

    def __init__(self, book: Book, definition: PortfolioDefinition, graph: Graph) -> None:
        """Name each instrument by its base, such as `SPY`, or by its id if that is ambiguous."""
        self.definition, self._book, self._graph = definition, book, graph
        self.function = definition.function
        names = [dict.fromkeys((base_of(each.id), each.id.partition("@")[0], each.id)) for each in book.instruments]
        counts = Counter(name for own in names for name in own)
        self._index_of = {name: k for k, own in enumerate(names) for name in own if counts[name] == 1}
        self.symbols = [base_of(each.id) if counts[base_of(each.id)] == 1 else each.id for each in book.instruments]
        self.order = sorted(range(len(names)), key=self.symbols.__getitem__)
        """The instruments in alphabetical order."""
        self._inputs = graph.awaited(graph.nodes[-1])
        self._sees_symbols = cast("Code", book.strategy.rule).sees_symbols or any(
            each.instrument == ALL for each in self._inputs
        )

    def with_values(self, values: Floats, among: NDArray[np.bool_]) -> list[int]:
        """Return those of some instruments for which all inputs have a value, in alphabetical order."""
        is_known = among.copy()
        for each in self._inputs:
            column = values[:, self._graph.offsets[each.node]]
            is_known &= ~np.isnan(column) if each.instrument == ALL else not isnan(column[each.instrument])
        return [*filter(is_known.tolist().__getitem__, self.order)]

    def weights(self, day: Day, members: list[int], values: Floats) -> dict[str, float] | None:
        """Call the function. Return its weights by id and without zeros, or None if it keeps what the book holds.

        Raises AnswerError if they are invalid, or whatever the function raises.
        """
        arguments = [self._argument(each, members, values) for each in self._graph.nodes[-1].arguments]
        returned: Returned | None = self.function(day, *arguments)
        if returned is None or returned.value is None:
            return None
        try:
            weights = self._by_index(returned.value)
            self._check(weights)
        except AnswerError as error:
            raise AnswerError(f"line {returned.line}: {error}") from None
        return dict(sorted((self._book.instruments[k].id, float(weight)) for k, weight in weights.items() if weight))

    def _argument(self, each: object, members: list[int], values: Floats) -> object:
        if not isinstance(each, Input):
            return each
        node, offsets = self._graph.nodes[each.node], self._graph.offsets
        own = values[:, offsets[each.node] : offsets[each.node + 1]] + 0.0  # never -0.0, which a snapshot drops
        if each.instrument != ALL:
            return _value(node, own[each.instrument].tolist())
        found = own[members, 0].tolist() if node.is_number else [_value(node, row) for row in own[members].tolist()]
        return dict(zip(map(self.symbols.__getitem__, members), found, strict=True))

    def _by_index(self, answer: object) -> dict[int, Any]:
        if isinstance(answer, dict):
            for name in answer:
                if name not in self._index_of:
                    shown = repr(name) if isinstance(name, str | int) else f"a {type(name).__name__}"
                    examples = ", ".join(self.symbols[k] for k in self.order[:5])
                    raise AnswerError(f"{shown} does not name one instrument of the book; use names like {examples}")
            weights = {self._index_of[name]: weight for name, weight in answer.items()}
            if len(weights) < len(answer):
                raise AnswerError("an instrument has two weights, under two of its names; remove one")
            return weights
        if self._sees_symbols or not isinstance(answer, list | tuple):  # a list of theirs would be in another order
            example = f'{{"{self.symbols[self.order[0]]}": 0.5}}'
            raise AnswerError(f"the portfolio returned a {type(answer).__name__}; return weights by symbol: {example}")
        if len(answer) != len(self.symbols):
            raise AnswerError(f"the portfolio returned {len(answer)} weights for {len(self.symbols)} instruments")
        return dict(enumerate(answer))

    def _check(self, weights: dict[int, Any]) -> None:
        limits = self._book.risk
        for k, weight in weights.items():
            if not isinstance(weight, int | float):
                wrong = f"a {type(weight).__name__}; return a share of equity, such as 0.25"
            elif not isfinite(weight):
                wrong = f"{weight}; return a share of equity, or leave the symbol out"
            elif weight < 0 and not self._book.instruments[k].shortable:
                wrong = f"{weight:g}, but the instrument is not shortable; set `shortable: true`, or leave it out"
            elif 100 * abs(weight) > limits.max_position_pct * ROUNDING:
                wrong = _beyond(abs(weight), "max_position_pct", limits.max_position_pct)
            else:
                continue
            raise AnswerError(f"the weight of {self.symbols[k]} is {wrong}")
        if 100 * (gross := fsum(map(abs, weights.values()))) > limits.max_exposure_pct * ROUNDING:
            raise AnswerError(f"the weights add up to {_beyond(gross, 'max_exposure_pct', limits.max_exposure_pct)}")


def _beyond(weight: float, name: str, limit: float) -> str:
    return f"{100 * weight:.8g} % of equity, but risk.{name} is {limit:g}; ask for less, or raise the limit"


def _value(node: Node, numbers: Sequence[float]) -> object:
    return numbers[0] if node.is_number else tuple.__new__(type(node.initial), numbers)
