"""Computes indicators one bar at a time, so none can see a later bar."""

from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import isfinite, isnan, nan
from operator import itemgetter
from typing import Any

from quorum.series.define import Bar, Constants
from quorum.series.graph import ALL, Graph, Node, NodeInput

Bars = list[tuple[int, int, Bar]]
"""Bars that close together, each after its timeframe and its instrument's index."""
Update = Callable[[Bars], None]
Reader = Callable[[list[Any]], Sequence[Any]]


def has_value(value: Any) -> bool:
    """Return whether an indicator has warmed up: its value, or the first number of its tuple or window, is not NaN."""
    return not isnan(value if isinstance(value, (float, int)) else value[0])


def frozen(value: Any) -> Any:
    """Return a value that a strategy may keep. A window is a list that changes with each bar, so it is copied."""
    return tuple(value) if type(value) is list else value


class Indicators:
    """The present value of each series for each instrument, and the functions that update them."""

    def __init__(self, graph: Graph) -> None:
        self.graph = graph
        self.nodes = graph.nodes
        nodes = graph.nodes
        count = len(graph.instruments)
        self._order = sorted(range(count), key=graph.instruments.__getitem__)
        """The numbers of the instruments, in the order of their names."""
        self.is_ready = [False] * (len(nodes) * count)
        """By `slot`: whether an indicator's inputs have values for good."""
        self.values: list[Any] = [filled(node, node.initial) for node in nodes for _ in range(count)]
        """By `slot`. The settings of the series follow."""
        self.is_member = [True] * count
        self._has_one_timeframe = len(graph.timeframes) == 1
        self._updates = [
            (timeframe, _UPDATES[node.kind](self, node, n * count))
            for n, node in enumerate(nodes)
            for timeframe in node.timeframes
            if node.kind in _UPDATES
        ]

    def update(self, bars: Bars) -> None:
        """Update all indicators with bars that close together, finishing each for all instruments before the next."""
        if self._has_one_timeframe:
            for _, update in self._updates:
                update(bars)
            return

        by_timeframe: list[Bars] = [[] for _ in self.graph.timeframes]
        for each in bars:
            by_timeframe[each[0]].append(each)
        for timeframe, update in self._updates:
            update(by_timeframe[timeframe])

    def saved(self, k: int) -> dict[str, bytes]:
        """Return the indicator state of instrument number `k` for a snapshot, as packed floats by each node's key."""
        saved = {}
        for n, key in enumerate(self.graph.keys):
            value = self.values[self.slot(NodeInput(n), k)]
            numbers = value if isinstance(value, tuple | list) else [value]
            saved[key] = array("d", numbers).tobytes()
        return saved

    def restore(self, k: int, saved: Mapping[str, bytes]) -> None:
        """Load the indicator state of instrument number `k` from the output of `saved`.

        Indicators that are not in both the snapshot and the graph are skipped. Raises ValueError if a size differs.
        """
        for n, (key, node) in enumerate(zip(self.graph.keys, self.nodes, strict=True)):
            if key in saved:
                slot = self.slot(NodeInput(n), k)
                numbers = array("d", saved[key])
                if len(numbers) != (1 if node.is_number else len(node.initial)):
                    raise ValueError(f"the saved value of {node.name} has another size")
                self.values[slot] = filled(node, numbers[0] if node.is_number else numbers)
                self.is_ready[slot] = False

    def slot(self, series: NodeInput, k: int) -> int:
        """Return the index in the list `values` that holds an indicator's value for instrument number `k`.

        `k` is ignored if the series is tied to one instrument, as by `Series.of`.
        """
        return series.node * len(self._order) + (series.instrument if series.instrument >= 0 else k)

    def slots(self, series: NodeInput) -> list[int]:
        """Return the index in `values` of a series, for each instrument."""
        first_slot = self.slot(series, 0)
        count = len(self._order)
        return [first_slot] * count if series.instrument >= 0 else [*range(first_slot, first_slot + count)]

    def are_ready(self, arguments: Iterable[object], k: int) -> bool:
        """Return whether all indicators among `arguments` have warmed up for instrument number `k`."""
        return all(has_value(self.values[self.slot(each, k)]) for each in arguments if type(each) is NodeInput)

    def ready_among(self, arguments: Iterable[object], indexes: list[int]) -> list[int]:
        """Return those of some instruments for which all indicators among the arguments have warmed up."""
        for slots in (self.slots(each) for each in arguments if type(each) is NodeInput):
            indexes = [k for k in indexes if has_value(self.values[slots[k]])]
        return indexes

    def constant(self, value: object) -> int:
        """Append a constant to `values`, and return its index."""
        self.values.append(value.values if isinstance(value, Constants) else value)
        return len(self.values) - 1

    def place(self, argument: object, k: int) -> int | slice:
        """Return where the list `values` holds a function's argument for instrument number `k`.

        That is a slice for a series across all instruments, and otherwise an index. A constant is first appended.
        """
        if type(argument) is not NodeInput:
            return self.constant(argument)
        if argument.instrument == ALL:
            return slice(self.slot(argument, 0), self.slot(argument, len(self._order)))
        return self.slot(argument, k)

    def reader(self, places: Sequence[int | slice], *, is_users: bool) -> Reader:
        """Return a function that takes the list `values`, and returns the arguments at the indexes or slices `places`.

        With `is_users`, the arguments are for a user's function. Windows are then copied, and each `across` has only
        the instruments with a value in all of them, in alphabetical order. A gap for any other instrument would reveal
        that it joins the universe later.
        """
        read = _getter(places)
        lists = [n for n, place in enumerate(places) if isinstance(place, slice)]
        windows = [n for n, place in enumerate(places) if isinstance(place, int) and self._is_window(place)]

        def read_for_user(values: list[Any]) -> list[Any]:
            found = list(read(values))
            for n in windows:
                found[n] = tuple(found[n])
            members = [k for k in self._order if not any(isnan(found[n][k]) for n in lists)] if lists else []
            for n in lists:
                found[n] = [found[n][k] for k in members]
            return found

        return read_for_user if is_users and (lists or windows) else read

    def _is_window(self, place: int) -> bool:
        n = place // len(self._order)
        return n < len(self.nodes) and self.nodes[n].kind == "window"


def _getter(places: Sequence[int | slice]) -> Reader:
    """Return a function that takes the items at `places` from a list. `itemgetter` returns no tuple for under two."""
    if not places:
        return lambda _: ()
    if len(places) == 1:
        return lambda values: (values[places[0]],)
    return itemgetter(*places)


def filled(node: Node, numbers: Any) -> Any:
    """Return a number, or several, in the form in which `values` keeps a node's value."""
    if node.is_number:
        return numbers
    return list(numbers) if node.kind == "window" else tuple.__new__(type(node.initial), numbers)


# Each of these returns the update of one node. The `k`-th instrument's value is in the slot `first_slot + k`.


def _column(indicators: Indicators, node: Node, first_slot: int) -> Update:
    values = indicators.values
    (place,) = node.arguments

    def update(bars: Bars) -> None:
        for _, k, bar in bars:
            values[first_slot + k] = bar[place]

    return update


def _field(indicators: Indicators, node: Node, first_slot: int) -> Update:
    values = indicators.values
    sources = indicators.slots(node.arguments[0])
    place = node.arguments[1]

    def update(bars: Bars) -> None:
        for _, k, _ in bars:
            record = values[sources[k]]
            if not isnan(record[0]):
                values[first_slot + k] = record[place]

    return update


def _window(indicators: Indicators, node: Node, first_slot: int) -> Update:
    """A window is a list of a series' last values, oldest first."""
    values = indicators.values
    sources = indicators.slots(node.arguments[0])

    def update(bars: Bars) -> None:
        for _, k, _ in bars:
            value = values[sources[k]]
            if not isnan(value):
                window = values[first_slot + k]
                window.append(value)
                del window[0]

    return update


def _member(indicators: Indicators, node: Node, first_slot: int) -> Update:
    values = indicators.values
    is_member = indicators.is_member
    sources = indicators.slots(node.arguments[0])

    def update(bars: Bars) -> None:
        for _, k, _ in bars:
            values[first_slot + k] = values[sources[k]] if is_member[k] else nan

    return update


def _average(indicators: Indicators, node: Node, first_slot: int) -> Update:
    """An exponential average starts as the mean of its first period. Until then, its seed has a mean and a count."""
    values = indicators.values
    period, weight = node.arguments[2:]
    seeds, sources = map(indicators.slots, node.inputs)

    def update(bars: Bars) -> None:
        for _, k, _ in bars:
            last = values[first_slot + k]
            value = values[sources[k]]
            if not isnan(last):
                values[first_slot + k] = last + (value - last) * weight
            elif not isnan(value):
                mean, count = values[seeds[k]]
                count += 1.0
                mean += (value - mean) * (1.0 / count)
                values[seeds[k]] = mean, count
                values[first_slot + k] = mean if count >= period else nan

    return update


def _indicator(indicators: Indicators, node: Node, first_slot: int) -> Update:
    """Any other indicator is a function of the bar, its own last value and its arguments, once these have warmed up."""
    values = indicators.values
    is_ready = indicators.is_ready
    function = _checked(node) if node.is_users else node.function
    place_of_bar = indicators.constant(None)

    # The places are looked up once for each instrument, so that a bar only reads them.
    readers = []
    inputs = []
    for k in range(len(indicators.is_member)):
        arguments = [indicators.place(each, k) for each in node.arguments]
        readers.append(indicators.reader([place_of_bar, first_slot + k, *arguments], is_users=node.is_users))
        inputs.append(_getter([indicators.slot(each, k) for each in node.inputs]))

    # A series across all instruments may lose its value again, when the universe changes.
    stays_ready = all(each.instrument != ALL for each in node.inputs)

    def update(bars: Bars) -> None:
        for _, k, bar in bars:
            slot = first_slot + k
            if not is_ready[slot]:
                if not all(map(has_value, inputs[k](values))):
                    continue
                is_ready[slot] = stays_ready
            values[place_of_bar] = bar
            values[slot] = function(*readers[k](values))

    return update


def _checked(node: Node) -> Callable[..., Any]:
    """Wrap a user's indicator so that it returns floats, as a snapshot does, and never loses its value."""
    function = node.function
    name = node.name
    kind = type(node.initial)

    def checked(bar: Bar, last: Any, *arguments: object) -> Any:
        answer = function(bar, last, *arguments)
        try:
            value = float(answer) if kind is float else kind._make(map(float, answer))
        except TypeError, ValueError:
            wanted = (
                "a number, or give `last` a named tuple as default"
                if kind is float
                else f"a {kind.__name__} of numbers"
            )
            raise ValueError(f"{name} returned a {type(answer).__name__}; return {wanted}") from None
        first = value[0] if isinstance(value, tuple) else value
        if not isfinite(first) and (has_value(last) or has_value(first)):
            raise ValueError(f"{name} became {first}; once a series has a value, it must stay a finite number")
        return value

    return checked


_UPDATES: dict[str, Callable[[Indicators, Node, int], Update]] = {
    "column": _column,
    "field": _field,
    "window": _window,
    "member": _member,
    "average": _average,
    "indicator": _indicator,
}
