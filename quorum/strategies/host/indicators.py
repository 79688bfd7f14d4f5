"""Computes a strategy's indicators one bar at a time, so none can see a later bar."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import isnan, nan
from operator import itemgetter
from typing import Any

from quorum.agents.series.bars import VOLUME
from quorum.agents.series.define import Bar, Constants, valued
from quorum.agents.series.graph import ALL, OWN, Input, Node

Update = Callable[[Bar], None]
Reader = Callable[[list[Any]], Sequence[Any]]


def has_value(value: Any) -> bool:
    """Return whether a series has warmed up. A record or a window has once its first number has."""
    first = value[0] if isinstance(value, tuple) else value
    return bool(first == first)  # noqa: PLR0124 - unlike `isnan`, this takes whatever a user's indicator holds


class Indicators:
    """The present value of each series for each instrument, and the functions that update them."""

    def __init__(self, nodes: Sequence[Node], timeframes: int, order: Sequence[int]) -> None:
        """Take the series with their inputs first. `order` lists the instruments' indices alphabetically."""
        self.nodes, self._order, count = nodes, order, len(order)
        self.values: list[Any] = [node.initial for node in nodes for _ in order]
        """By `slot`. The settings of the series follow."""
        self.is_member = [True] * count
        self.stages: list[list[list[list[Update]]]] = []
        """The updates by stage, timeframe and instrument. What reads other bars comes a stage after what it reads."""
        stage_of: list[int] = []
        for n, node in enumerate(nodes):
            inputs = [each for each in node.arguments if type(each) is Input]
            crosses = (each.instrument != OWN or nodes[each.node].timeframes != node.timeframes for each in inputs)
            stage_of.append(
                max((stage_of[x.node] + is_other for x, is_other in zip(inputs, crosses, strict=True)), default=0)
            )
            if stage_of[n] == len(self.stages):
                self.stages.append([[[] for _ in order] for _ in range(timeframes)])
            is_given = node.function is valued.function or (node.kind == "column" and node.arguments[0] > VOLUME)
            for k in range(0 if is_given else count):
                for timeframe in node.timeframes:
                    self.stages[stage_of[n]][timeframe][k].append(self._update_of(node, self.slot(Input(n), k), k))

    def slot(self, series: Input, k: int) -> int:
        """Return where `values` has a series for the `k`-th instrument, or for the one that the series names."""
        return series.node * len(self._order) + (series.instrument if series.instrument >= 0 else k)

    def are_ready(self, arguments: Sequence[object], k: int) -> bool:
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
        """Return a function that picks some arguments from `values`. The first must be a single value.

        In each `across`, a user's function sees only the members that have all those values, in alphabetical order. A
        place that is kept for any other instrument would show that it is going to join.
        """
        read: Reader = itemgetter(*places) if places[1:] else lambda values: (values[places[0]],)
        lists = [n for n, place in enumerate(places) if isinstance(place, slice)]

        def read_members(values: list[Any]) -> list[Any]:
            found = list(read(values))
            members = [k for k in self._order if not any(isnan(found[n][k]) for n in lists)]
            for n in lists:
                found[n] = [found[n][k] for k in members]
            return found

        return read_members if lists and is_users else read

    def _update_of(self, node: Node, slot: int, k: int) -> Update:
        if node.kind == "indicator":
            return self._indicator(node, slot, k)
        values, is_member, detail = self.values, self.is_member, node.arguments[-1]
        source = 0 if node.kind == "column" else self.slot(node.arguments[0], k)

        def column(bar: Bar) -> None:
            values[slot] = bar[detail]

        def field(_: Bar) -> None:
            record = values[source]
            if record[0] == record[0]:  # it is not NaN
                values[slot] = record[detail]

        def window(_: Bar) -> None:
            if not isnan(value := values[source]):
                values[slot] = values[slot][1:] + (value,)  # noqa: RUF005 - unpacking copies it twice more

        def member(_: Bar) -> None:
            values[slot] = values[source] if is_member[k] else nan

        updates: dict[str, Update] = {"column": column, "field": field, "window": window, "member": member}
        return updates[node.kind]

    def _indicator(self, node: Node, slot: int, k: int) -> Update:
        values, function, is_ready = self.values, node.function, False
        read = self.reader([slot, *(self.place(each, k) for each in node.arguments)], is_users=bool(node.compared))
        stays_ready = all(each.instrument != ALL for each in node.arguments if type(each) is Input)

        def update(bar: Bar) -> None:
            nonlocal is_ready
            if not is_ready:
                if not self.are_ready(node.arguments, k):
                    return
                is_ready = stays_ready
            values[slot] = function(bar, *read(values))

        return update
