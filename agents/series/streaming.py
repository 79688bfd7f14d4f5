"""Computes indicators one bar at a time, so none can see a later bar."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import isfinite, isnan, nan
from operator import itemgetter
from typing import Any

from quorum.agents.series.define import Bar, Constants
from quorum.agents.series.graph import ALL, OWN, Graph, Input, Node

Bars = list[tuple[int, int, Bar]]
"""Bars that close together, each after its timeframe and its instrument's index."""
Update = Callable[[Bar], None]
Reader = Callable[[list[Any]], Sequence[Any]]


def has_value(value: Any) -> bool:
    """Return whether a series has warmed up. A record or a window has once its first number has."""
    return not isnan(value[0] if isinstance(value, tuple) else value)


class Indicators:
    """The present value of each series for each instrument, and the functions that update them."""

    def __init__(self, graph: Graph) -> None:
        self.graph, self.nodes, count = graph, (nodes := graph.nodes), len(graph.instruments)
        self._order = order = sorted(range(count), key=graph.instruments.__getitem__)
        self.is_ready = [False] * (len(nodes) * count)
        """By `slot`: whether an indicator's inputs have values for good."""
        self.values: list[Any] = [node.initial for node in nodes for _ in order]
        """By `slot`. The settings of the series follow."""
        self.is_member = [True] * count
        self.stages: list[list[list[list[Update]]]] = []
        """The updates by stage, timeframe and instrument. What reads other bars comes a stage after what it reads."""
        stage_of: list[int] = []
        for n, node in enumerate(nodes):
            after = (
                stage_of[x.node] + (x.instrument != OWN or nodes[x.node].timeframes != node.timeframes)
                for x in node.inputs
            )
            stage_of.append(max(after, default=0))
            if stage_of[n] == len(self.stages):
                self.stages.append([[[] for _ in order] for _ in graph.timeframes])
            for k in range(count if node.kind in _UPDATES else 0):
                for timeframe in node.timeframes:
                    update = _UPDATES[node.kind](self, node, self.slot(Input(n), k), k)
                    self.stages[stage_of[n]][timeframe][k].append(update)

    def update(self, bars: Bars) -> None:
        """Take in bars that close together."""
        for stage in self.stages:
            for timeframe, k, bar in bars:
                for update in stage[timeframe][k]:
                    update(bar)

    def saved(self, k: int) -> dict[str, bytes]:
        """Return an instrument's values as the bytes of their floats, by the keys of their nodes."""
        values = (self.values[self.slot(Input(n), k)] for n in range(len(self.nodes)))
        numbers = (array("d", each if isinstance(each, tuple) else [each]).tobytes() for each in values)
        return dict(zip(self.graph.keys, numbers, strict=True))

    def restore(self, k: int, saved: Mapping[str, bytes]) -> None:
        """Take those `saved` values that this graph has. Raises ValueError if one has the wrong size."""
        for n, (key, node) in enumerate(zip(self.graph.keys, self.nodes, strict=True)):
            if key in saved:
                slot, numbers = self.slot(Input(n), k), array("d", saved[key])
                if len(numbers) != (1 if node.is_number else len(node.initial)):
                    raise ValueError(f"the saved value of {node.name} has another size")
                self.values[slot] = numbers[0] if node.is_number else tuple.__new__(type(node.initial), numbers)
                self.is_ready[slot] = False

    def slot(self, series: Input, k: int) -> int:
        """Return where `values` has a series for the `k`-th instrument, or for the one that the series names."""
        return series.node * len(self._order) + (series.instrument if series.instrument >= 0 else k)

    def are_ready(self, arguments: Iterable[object], k: int) -> bool:
        """Return whether all series among some arguments have a value for an instrument."""
        return all(has_value(self.values[self.slot(each, k)]) for each in arguments if type(each) is Input)

    def constant(self, value: object) -> int:
        """Append a constant to `values`, and return its index."""
        self.values.append(value.values if isinstance(value, Constants) else value)
        return len(self.values) - 1

    def place(self, argument: object, k: int) -> int | slice:
        """Return where `values` has an argument."""
        if type(argument) is not Input:
            return self.constant(argument)
        if argument.instrument == ALL:
            return slice(self.slot(argument, 0), self.slot(argument, len(self._order)))
        return self.slot(argument, k)

    def reader(self, places: Sequence[int | slice], *, is_users: bool) -> Reader:
        """Return a function that picks some arguments from `values`.

        In each `across`, a user's function sees only the members that have all those values, in alphabetical order. A
        place that is kept for any other instrument would show that it is going to join.
        """
        read: Reader = itemgetter(*places) if places[1:] else lambda values: (values[places[0]],) if places else ()
        lists = [n for n, place in enumerate(places) if isinstance(place, slice)]

        def read_members(values: list[Any]) -> list[Any]:
            found = list(read(values))
            members = [k for k in self._order if not any(isnan(found[n][k]) for n in lists)]
            for n in lists:
                found[n] = [found[n][k] for k in members]
            return found

        return read_members if lists and is_users else read


# Each of these returns the update of one node for the `k`-th instrument.


def _column(indicators: Indicators, node: Node, slot: int, _: int) -> Update:
    values, (place,) = indicators.values, node.arguments

    def update(bar: Bar) -> None:
        values[slot] = bar[place]

    return update


def _field(indicators: Indicators, node: Node, slot: int, k: int) -> Update:
    values, source, place = indicators.values, indicators.slot(node.arguments[0], k), node.arguments[1]

    def update(_: Bar) -> None:
        record = values[source]
        if not isnan(record[0]):
            values[slot] = record[place]

    return update


def _window(indicators: Indicators, node: Node, slot: int, k: int) -> Update:
    values, source = indicators.values, indicators.slot(node.arguments[0], k)

    def update(_: Bar) -> None:
        if not isnan(value := values[source]):
            values[slot] = values[slot][1:] + (value,)  # noqa: RUF005 - unpacking copies it twice more

    return update


def _member(indicators: Indicators, node: Node, slot: int, k: int) -> Update:
    values, is_member, source = indicators.values, indicators.is_member, indicators.slot(node.arguments[0], k)

    def update(_: Bar) -> None:
        values[slot] = values[source] if is_member[k] else nan

    return update


def _average(indicators: Indicators, node: Node, slot: int, k: int) -> Update:
    """An exponential average starts as the mean of its first period. Until then, its seed has a mean and a count."""
    values, (period, weight) = indicators.values, node.arguments[2:]
    seed, source = (indicators.slot(each, k) for each in node.inputs)

    def update(_: Bar) -> None:
        last = values[slot]
        if not isnan(last):
            values[slot] = last + (values[source] - last) * weight
        elif not isnan(value := values[source]):
            mean, count = values[seed]
            mean, count = values[seed] = mean + (value - mean) * (1.0 / (count + 1.0)), count + 1.0
            values[slot] = mean if count >= period else nan

    return update


def _indicator(indicators: Indicators, node: Node, slot: int, k: int) -> Update:
    values, is_ready, function = (
        indicators.values,
        indicators.is_ready,
        _checked(node) if node.is_users else node.function,
    )
    read = indicators.reader([slot, *(indicators.place(each, k) for each in node.arguments)], is_users=node.is_users)
    stays_ready = all(each.instrument != ALL for each in node.inputs)

    def update(bar: Bar) -> None:
        if not is_ready[slot]:
            if not indicators.are_ready(node.arguments, k):
                return
            is_ready[slot] = stays_ready
        values[slot] = function(bar, *read(values))

    return update


def _checked(node: Node) -> Callable[..., Any]:
    """Wrap a user's indicator so that it returns floats, as a snapshot does, and never loses its value."""
    function, name, kind = node.function, node.name, type(node.initial)

    def checked(bar: Bar, last: Any, *arguments: object) -> Any:
        answer = function(bar, last, *arguments)
        try:
            value = float(answer) if kind is float else kind._make(map(float, answer))
        except (TypeError, ValueError):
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


_UPDATES: dict[str, Callable[[Indicators, Node, int, int], Update]] = {
    "column": _column,
    "field": _field,
    "window": _window,
    "member": _member,
    "average": _average,
    "indicator": _indicator,
}
