"""Adjusts a strategy's indicators for a dividend, as if all earlier prices had been lower by its share of the price.

The newest bar always keeps its real prices, so a level that is computed from it is a real price too.
"""

from typing import Any, NamedTuple

from quorum.series.graph import OWN, Node, NodeInput
from quorum.series.streaming import Indicators, filled
from quorum.strategies.columns.definition import OHLC

_OF_THE_BAR = "typical_price", "_vwap", "_balance"
"""Built-in indicators that read the prices of their own bar, whatever their inputs are."""
_OF_PRICES = frozenset(
    "_mean _weighted _oldest _highest _lowest _sum _deviation _true_range _bands _channel _macd _ichimoku"
    " _strength _movement _supertrend _parabola".split()
)
"""Built-in indicators that hold prices, or distances between prices, if all their inputs do."""
_PRICE_FIELDS = {
    "_vwap": ("value",),
    "_balance": ("close",),
    "_strength": ("before", "gain", "loss"),
    "_movement": ("up", "down", "span"),
    "_supertrend": ("line", "upper", "lower"),
    "_parabola": ("value", "next_stop", "extreme"),
}
"""The fields that are prices, for the indicators that also have other fields."""


class PendingDividend(NamedTuple):
    """A dividend that waits for the first bar with a price from after it."""

    factor: float
    """What the earlier prices are multiplied by."""
    close: float
    """The last price before it. `volume` is that of the bar that was forming then, or 0."""
    volume: float


def price_nodes(nodes: list[Node]) -> dict[int, int]:
    """Find the nodes of an indicator graph that hold prices of a single instrument, which its dividends must adjust.

    The result maps each such node's index to that instrument's, or to `OWN` for the instrument that it is computed for.
    """
    owners: dict[int, int] = {}
    for node_index, node in enumerate(nodes):
        if node.is_users:
            continue
        if node.name in _OF_THE_BAR or (node.kind == "column" and node.name in OHLC):
            owners[node_index] = OWN
        elif _keeps_unit(node, nodes) and all(each.node in owners for each in node.inputs):
            sources = {owner_of(each, owners) for each in node.inputs}
            if len(sources) == 1:
                owners[node_index] = sources.pop()
    return owners


def owner_of(series: NodeInput, owners: dict[int, int]) -> int:
    """Return the index of the instrument whose prices a series holds, or `OWN`. `owners` is from `price_nodes`."""
    owner = owners[series.node]
    return series.instrument if owner == OWN else owner


def _keeps_unit(node: Node, nodes: list[Node]) -> bool:
    """Return whether a node holds prices if all its inputs do."""
    if node.kind == "field":
        record, place = node.arguments
        return place in _places(nodes[record.node])
    if node.kind != "indicator":
        return node.kind in ("window", "seed", "average")

    # A sum of prices is a price, and so is a price times a constant or divided by one.
    if node.name in ("_add", "_subtract"):
        return all(type(each) is NodeInput for each in node.arguments)
    if node.name == "_multiply":
        return len(node.inputs) == 1
    if node.name == "_divide":
        divisor = node.arguments[1]
        return type(divisor) is not NodeInput
    return node.name in _OF_PRICES


def _places(node: Node) -> list[int]:
    """Return which items of a node's value are prices, for a node whose value is a tuple of numbers."""
    if node.kind == "seed":
        return [0]
    if node.name in _PRICE_FIELDS:
        return [node.initial._fields.index(name) for name in _PRICE_FIELDS[node.name]]
    return list(range(len(node.initial)))


def adjust_indicators(indicators: Indicators, owners: dict[int, int], instrument: int, factor: float) -> None:
    """Multiply by `factor` all prices of one instrument that the indicators hold. `owners` is from `price_nodes`."""
    values = indicators.values
    for node_index, owner in owners.items():
        if owner == OWN:
            slots = [indicators.slot(NodeInput(node_index), instrument)]
        elif owner == instrument:  # such as `sma(20, close.of("SPY"))`, of which each instrument has a copy
            slots = indicators.slots(NodeInput(node_index))
        else:
            continue
        for slot in slots:
            values[slot] = _scaled(indicators.nodes[node_index], values[slot], factor)


def _scaled(node: Node, value: Any, factor: float) -> Any:
    """Return a node's value with its prices multiplied by `factor`, and its other numbers unchanged."""
    if node.is_number:
        return value * factor
    numbers = list(value)
    for place in _places(node):
        numbers[place] *= factor
    return filled(node, numbers)
