"""The standard set of indicator columns."""

from collections.abc import Mapping

from quorum import indicators as ta
from quorum.series.columns import ColumnComputer
from quorum.series.define import Series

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


class IndicatorColumns(ColumnComputer):
    """Computes indicators as table columns; by default the standard set that the lake stores beside its bars."""

    def __init__(self, bar_s: int, series: Mapping[str, Series] = STORED) -> None:
        super().__init__(bar_s, series)
