"""Computes indicators as columns beside bars, with the code that a rule runs."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from quorum.agents import indicators as ta
from quorum.agents.common.frame import Floats
from quorum.agents.series import bars as b
from quorum.agents.series.define import Series
from quorum.agents.series.evaluate import SHOWN
from quorum.agents.series.graph import table_graph
from quorum.strategies.compile import Compiled

STORED = {
    "sma_20": ta.sma(20),
    "sma_50": ta.sma(50),
    "sma_200": ta.sma(200),
    "ema_12": ta.ema(12),
    "ema_26": ta.ema(26),
    "rsi_14": ta.rsi(14),
    "atr_14": ta.atr(14),
    "adx_14": ta.adx(14),
    "macd": ta.macd().line,
    "macd_signal": ta.macd().signal,
    "bollinger_upper": ta.bollinger().upper,
    "bollinger_lower": ta.bollinger().lower,
    "vwap": ta.vwap(),
    "market_structure": ta.market_structure().trend,
    "liquidity_sweep": ta.liquidity_sweep(),
    "fair_value_gap": ta.fair_value_gap().side,
    "order_block": ta.order_block().side,
    "amd_phase": ta.amd().phase,
}
"""The indicators that a lake stores beside its bars."""


class IndicatorColumns:
    """Follows the bars of one instrument, in one timeframe. Each call continues where the last one ended."""

    def __init__(self, bar_s: int, series: Mapping[str, Series] = STORED) -> None:
        graph = table_graph(series, [""], bar_s)
        self._names, self._evaluate, self._state = tuple(series), Compiled(graph), graph.initial()

    def __call__(self, prices: Floats) -> dict[str, Floats]:
        """Return the columns for rows of open, high, low, close, volume and opening time in s; NaN while warming up.

        Raises ValueError if an indicator fails.
        """
        bars = np.zeros((len(prices), b.WIDTH))
        bars[:, : b.TIME + 1], bars[:, b.STEP] = prices, np.arange(len(prices))
        results = self._evaluate(bars, self._state)
        if results.failure:
            raise ValueError(results.failure)
        return dict(zip(self._names, results.table[:, SHOWN:].T, strict=True))
