"""Computes indicators as columns beside a table of bars, with the code that a strategy runs."""

from collections.abc import Mapping

import numpy as np

from quorum.market.bars import Candle
from quorum.market.frame import Floats
from quorum.series.dates import BarMaker
from quorum.series.define import Series
from quorum.series.graph import Graph
from quorum.series.streaming import Indicators

_OWN_BARS_ONLY = "an indicator may read only the candles of one instrument and timeframe"


class ColumnComputer:
    """Computes indicators over one instrument's bars, as table columns.

    Each call continues where the last one ended.
    """

    def __init__(self, bar_s: int, series: Mapping[str, Series]) -> None:
        """Raise TypeError or ValueError unless each series is a single number that follows from those bars."""
        graph = Graph([""], bar_s)
        self.inputs = {name: graph.add_number_series(name, each, 0) for name, each in series.items()}
        if graph.timeframes[1:] or graph.reads("tone", "published", "position") or graph.dividends:
            raise ValueError(_OWN_BARS_ONLY)
        self.indicators = Indicators(graph)
        self._maker = BarMaker(None, bar_s)
        self._bar_s = bar_s

    def __call__(self, bars: Floats) -> dict[str, Floats]:
        """Return the columns for rows of open, high, low, close, volume and opening time in s; NaN while warming up.

        Raises whatever an indicator raises.
        """
        indicators = self.indicators
        table = np.empty((len(bars), len(self.inputs)))
        values = indicators.values
        slots = [indicators.slot(each, 0) for each in self.inputs.values()]
        for i, (*prices, start) in enumerate(bars.astype(np.float64).tolist()):
            indicators.update([(0, 0, self._maker.make(Candle(int(start), int(start) + self._bar_s, *prices), 0))])
            table[i] = [values[slot] for slot in slots]
        return dict(zip(self.inputs, table.T, strict=True))


def column_of(series: Series, bars: Floats, bar_s: int) -> Floats:
    """Compute an indicator over one instrument's bars, and return its value after each; NaN while it warms up.

    Each row of `bars` has the open, high, low, close, volume and opening time in seconds.
    """
    columns = ColumnComputer(bar_s, {"indicator": series})
    if columns.indicators.graph.reads("member"):  # it would compare the instrument with itself
        raise ValueError(_OWN_BARS_ONLY)
    return columns(bars)["indicator"]
