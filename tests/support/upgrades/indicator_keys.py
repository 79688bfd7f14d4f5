"""The keys under which snapshots store the built-in indicators.

As a module, it prints the keys of the code that is imported as `quorum`.
"""

import json
from types import ModuleType

from quorum import indicators
from quorum.indicators import close, high, low
from quorum.series.define import Definition, Series
from quorum.series.graph import Graph

_REQUIRED_ARGUMENTS = {
    "beta": (20, high, low),
    "correlation": (20, high, low),
    "crosses": (close,),
    "market_mean": (close,),
    "rank": (close,),
    "recent": (5, close),
    "series": ("funding",),
    "sign": (close,),
}


def built_in_series() -> dict[str, Series]:
    """Return each public indicator with its default settings, and each way to combine series."""
    examples = {
        "confluence": indicators.confluence(up=(high, 2), down=low),
        "arithmetic": (high + low) * 2 / (high - low),
        "every": indicators.sma(20).every("1h"),
        "of": indicators.sma(20, of=close.of("ETH")),
        "field": indicators.macd().line,
        "session with hours": indicators.session(start=9.5, end=16),
    }
    for name, public in vars(indicators).items():
        if isinstance(public, Series):
            examples[name] = public
        elif isinstance(public, Definition):
            examples[name] = public(*_REQUIRED_ARGUMENTS.get(name, ()))
        else:
            assert name in examples or name.startswith("_") or isinstance(public, ModuleType), name
    return dict(sorted(examples.items()))


def graph_of(series: Series) -> Graph:
    graph = Graph(["BTC/USD@test", "ETH/USD@test"], 60)
    graph.argument("series", series, 0)
    return graph


def built_in_keys() -> dict[str, str]:
    """Return the keys of each example's nodes, joined by spaces."""
    return {name: " ".join(graph_of(series).keys) for name, series in built_in_series().items()}


if __name__ == "__main__":
    print(json.dumps(built_in_keys(), indent=2))  # noqa: T201
