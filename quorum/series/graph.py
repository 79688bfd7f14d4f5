"""Turns series into a graph: nodes in the order of evaluation, each computed once.

A node remembers a fixed number of floats per instrument, so the state of a graph is bounded and can be saved.
"""

from collections.abc import Sequence
from hashlib import blake2b
from math import isfinite, nan
from typing import Any, Literal, NamedTuple

from quorum.market.periods import MONTH_S
from quorum.schemas.base import base_of
from quorum.schemas.zones import DAY_S
from quorum.series.define import Bar, Constants, Definition, Position, Series
from quorum.series.dividends import reinvested
from quorum.series.score import score_and_shares

OWN = -1
ALL = -2
"""Instruments that an input may refer to, besides a fixed one."""
MAX_NODES = 500


class NodeInput(NamedTuple):
    """A reference from one indicator in the computation graph to the current value of another."""

    node: int
    instrument: int = OWN


class Node(NamedTuple):
    """One indicator in the computation graph.

    It is computed per bar and instrument, once all its inputs have a value.
    """

    kind: Literal[
        "column", "field", "member", "window", "average", "indicator", "seed", "tone", "published", "position"
    ]
    """An average writes its `seed`. The last three do not follow from bars, so a strategy's host writes them."""
    name: str
    timeframe: int
    arguments: tuple[Any, ...]
    """Inputs, numbers and Constants."""
    initial: Any = nan
    """A float, a named tuple of floats, or a window's tuple."""
    function: Any = None
    module: str | None = None
    """The module of `function`. It is part of the node's key, like `name`, so a built-in indicator states both."""

    @property
    def is_number(self) -> bool:
        """Whether the value is a single float."""
        return type(self.initial) is float

    @property
    def timeframes(self) -> tuple[int, ...]:
        """The indexes, in `Graph.timeframes`, of the bar lengths on which this node is updated.

        A `member` node is also updated on the book's own bars, because the universe can change within a longer bar.
        """
        return (0, self.timeframe) if self.kind == "member" and self.timeframe else (self.timeframe,)

    @property
    def inputs(self) -> list[NodeInput]:
        """The arguments of this indicator that are other nodes of the graph, and not constants."""
        return [each for each in self.arguments if type(each) is NodeInput]

    @property
    def is_users(self) -> bool:
        """Whether its function comes from a strategy file."""
        return bool(self.function) and not str(self.module).startswith(("quorum.indicators.", "quorum.series."))


def is_record(value: object) -> bool:
    """Return whether a value is a named tuple."""
    return isinstance(value, tuple) and hasattr(value, "_fields")


def _record(value: Any) -> Any:
    if not value or not all(isinstance(field, int | float) for field in value):
        raise TypeError(f"{type(value).__name__} may hold only numbers; use `window` for past values")
    return value._make(map(float, value))


class Graph:
    """The dependency graph of a strategy's indicators, in the order of evaluation.

    Its methods raise TypeError or ValueError for an invalid indicator, or whatever a user's formula raises.
    """

    def __init__(self, instruments: Sequence[str], bar_s: int) -> None:
        self.instruments = instruments
        self.timeframes = [bar_s]
        """Bar lengths in s, the book's own first."""
        self.nodes: list[Node] = []
        self.keys: list[str] = []
        """Identity of each node. An edited strategy keeps the values of the nodes whose keys stay the same."""
        self.series: dict[str, float | None] = {}
        """The default of each published series that is read."""
        self.shares: dict[int, dict[str, int]] = {}
        """The nodes of each confluence score's signals, by the score's node."""

    def reads(self, *kinds: str) -> bool:
        """Return whether the graph has a node whose `kind` is one of `kinds`, such as `position` or `published`."""
        return any(node.kind in kinds for node in self.nodes)

    @property
    def dividends(self) -> NodeInput | None:
        """The node that tracks reinvested dividends for `adjusted_close`; None if the strategy does not use it."""
        return next((NodeInput(n) for n, node in enumerate(self.nodes) if node.function is reinvested.function), None)

    def timeframe(self, every_s: int) -> int:
        """Return the index of the bar length `every_s` in `timeframes`, adding it if it is new.

        An `every_s` of 0 means the book's own bars. Raises ValueError if such bars cannot be built from the book's.
        """
        bar_s = self.timeframes[0]
        if every_s and (every_s if every_s % MONTH_S else DAY_S) % bar_s:
            raise ValueError(f"bars of {every_s} s cannot be built from the book's of {bar_s} s; lower features.bar_s")
        if every_s and every_s not in self.timeframes:
            self.timeframes.append(every_s)
        return self.timeframes.index(every_s or bar_s)

    def add(self, node: Node) -> NodeInput:
        """Add an indicator to the graph, unless an identical computation is already there."""
        key = self._key(node)
        if key not in self.keys:
            if len(self.nodes) == MAX_NODES:
                raise ValueError(f"it uses more than {MAX_NODES} series")
            self.keys.append(key)
            self.nodes.append(node)
        elif self.nodes[self.keys.index(key)].function is not node.function:
            raise ValueError(f"two indicators are called {node.name}; define each with `def` and a name of its own")
        return NodeInput(self.keys.index(key))

    def _key(self, node: Node) -> str:
        """Return the key of a node's state. Snapshots store it, so the text that is hashed must never change."""
        arguments = [self._identity(argument) for argument in node.arguments]
        computation = node.module, self.timeframes[node.timeframe], arguments
        fields = getattr(node.initial, "_fields", ())
        return blake2b(repr((node.kind, node.name, (computation, fields))).encode(), digest_size=8).hexdigest()

    def _identity(self, argument: NodeInput | Constants | float) -> object:
        if not isinstance(argument, NodeInput):
            return argument
        k = argument.instrument
        return self.keys[argument.node], self.instruments[k] if k >= 0 else k

    def argument(self, name: str, value: object, timeframe: int) -> NodeInput | Constants | float:
        """Add an argument's indicators to the graph, and return a reference to them. A constant is unchanged."""
        if isinstance(value, Series):
            return self._input(name, value, timeframe)
        if isinstance(value, Constants):
            return value
        if isinstance(value, Definition):
            raise TypeError(f"`{name}` must call its indicator: write {value.name}()")
        if not isinstance(value, int | float) or not isfinite(value):
            raise TypeError(f"`{name}` must be a finite number or an indicator, not this {type(value).__name__}")
        return value

    def add_number_series(self, name: str, value: object, timeframe: int) -> NodeInput:
        """Add a series to the graph. Raises TypeError unless it has a single number per bar."""
        found = self.argument(name, value, timeframe)
        if not isinstance(found, NodeInput) or not self.is_number(found):
            raise TypeError(f"`{name}` must be a series of single numbers, such as `close` or `macd().line`")
        return found

    def is_number(self, argument: object) -> bool:
        """Return whether an argument is a series of single numbers."""
        return isinstance(argument, NodeInput) and argument.instrument != ALL and self.nodes[argument.node].is_number

    def _input(self, name: str, series: Series, timeframe: int) -> NodeInput:  # noqa: C901, PLR0912 - one case per kind
        if isinstance(series.definition, Definition):
            return self._defined(series.definition, series.arguments, timeframe)
        inner = series.arguments[0]
        detail = series.arguments[-1]
        match series.definition:
            case "column" if detail in Bar._fields:
                found = self.add(Node("column", detail, timeframe, (Bar._fields.index(detail),)))
            case "column":
                found = self.add(Node("tone", detail, timeframe, ()))
            case "average":
                terms = self.add_number_series("of", inner, timeframe), *series.arguments[1:]
                seed = self.add(Node("seed", "seed", timeframe, terms, (0.0, 0.0)))
                found = self.add(Node("average", "an average", timeframe, (seed, *terms)))
            case "position":  # on the book's own bars, so that a longer one's high from before the fill is no peak
                found = self.add(Node("position", "position", 0, (), Position()))
            case "published":
                found = self._published(inner, detail, timeframe)
            case "window":
                arguments = self.add_number_series(name, inner, timeframe), detail
                found = self.add(Node("window", "window", timeframe, arguments, (nan,) * detail))
            case "field":
                found = self._field(self._input(name, inner, timeframe), detail)
            case "every":
                found = self._input(name, inner, self.timeframe(detail))
            case "of":
                found = self._for(self._input(name, inner, timeframe), place_of(detail, self.instruments))
            case "across":
                found = self._of_members(self.add_number_series(name, inner, timeframe))
            case "single":
                found = self.add_number_series("of", inner, timeframe)
            case "score":
                score, shares = score_and_shares(series.arguments)
                found = self._input(name, score, timeframe)
                self.shares[found.node] = {key: self._input(key, each, timeframe).node for key, each in shares.items()}
        return found

    def _published(self, name: str, default: float | None, timeframe: int) -> NodeInput:
        if self.series.setdefault(name, default) != default:
            raise ValueError(f"the series {name} has two defaults; use the same one everywhere")
        return self.add(Node("published", name, timeframe, (default,)))

    def _defined(self, definition: Definition, values: tuple[Any, ...], timeframe: int) -> NodeInput:
        if definition.role == "formula":
            built = definition.function(*values)
            if not isinstance(built, Series):
                raise TypeError(f"the formula {definition.name} must return a series, such as `ema(20) - ema(50)`")
            return self._input(definition.name, built, timeframe)
        named = zip(definition.parameters, values, strict=True)
        arguments = tuple(self.argument(name, value, timeframe) for name, value in named)
        last = definition.defaults.get("last", nan)
        initial = _record(last) if is_record(last) else float(last)

        # A strategy file's module is named after its content, so its indicators survive a move but not an edit.
        module, name = definition.function.__module__, definition.name
        if definition.stored_as:
            module, _, name = definition.stored_as.rpartition(".")
        return self.add(Node("indicator", name, timeframe, arguments, initial, definition.function, module))

    def _field(self, record: NodeInput, field: str) -> NodeInput:
        node = self.nodes[record.node]
        fields = getattr(node.initial, "_fields", ())
        if field not in fields:
            raise TypeError(f"{node.name.lstrip('_')} has no `{field}`; its fields are: {', '.join(fields) or 'none'}")
        return self.add(Node("field", f"{node.name}.{field}", node.timeframe, (record, fields.index(field))))

    def _of_members(self, found: NodeInput) -> NodeInput:
        """Return a series for all instruments, without a value for those that are no members."""
        own = NodeInput(self._for(found, ALL).node)
        return self._for(self.add(Node("member", "member", self.nodes[own.node].timeframe, (own,))), ALL)

    def _for(self, found: NodeInput, instrument: int) -> NodeInput:
        if found.instrument != OWN:
            raise TypeError("a series chooses its instruments once; remove one `of` or `across`")
        return NodeInput(found.node, instrument)


def place_of(name: str, instruments: Sequence[str]) -> int:
    """Return the index of the instrument with this id or base. Raises ValueError unless there is exactly one."""
    found = [k for k, each in enumerate(instruments) if name in (each, base_of(each))]
    if len(found) != 1:
        raise ValueError(f"{name!r} must name one of the book's instruments: {', '.join(instruments)}")
    return found[0]
