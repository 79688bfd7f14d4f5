"""Sixty honest backtests: ten common strategies on six invented markets, with nothing stated but bars and strategy."""

from collections.abc import Iterator
from typing import Any

import numpy as np

from tests.support.crosscheck.frames import pd

DAYS = pd.bdate_range("2021-01-04", periods=400)
HOURS = pd.date_range("2023-01-02", periods=1_000, freq="h", tz="UTC")


def walk(index: Any, seed: int, price: float, step: float, volume: float, tick: float = 0.01) -> Any:
    """Return bars whose closes are a random walk, with gaps and wicks."""
    random = np.random.default_rng(seed)
    close = price * np.exp(random.normal(0, step, len(index)).cumsum())
    opened = np.r_[price, close[:-1]] * np.exp(random.normal(0, step / 5, len(index)))
    wicks = np.abs(random.normal(0, step / 2, (2, len(index))))
    high = np.maximum(opened, close) * (1 + wicks[0])
    low = np.minimum(opened, close) * (1 - wicks[1])
    prices = pd.DataFrame({"open": opened, "high": high, "low": low, "close": close}, index)
    return ((prices / tick).round() * tick).round(6).assign(volume=volume)


MARKETS = {
    "stock": ("AAPL", walk(DAYS, 1, 150, 0.015, 5e7)),
    "thin stock": ("TINY", walk(DAYS, 2, 8, 0.03, 20_000)),
    "closes": ("FUND", walk(DAYS, 3, 40, 0.01, 0)[["close"]]),
    "future": ("ES=F", walk(DAYS, 4, 4_000, 0.01, 1.5e6, tick=0.25)),
    "currency": ("EURUSD=X", walk(DAYS, 5, 1.1, 0.005, 0, tick=0.00001).drop(columns="volume")),
    "coin": ("BTC/USDT", walk(HOURS, 6, 25_000, 0.005, 2_000)),
}


def _trend(frame: Any) -> Any:
    return frame.close > frame.close.rolling(50).mean()


def _dip(frame: Any) -> Any:
    change = frame.close.pct_change(3)
    return change < -change.rolling(20).std()


def _breakout(frame: Any) -> Any:
    return {"entries": frame.close >= frame.close.rolling(20).max(), "stop_pct": 3.0, "take_profit_pct": 6.0}


def _strategies(bars: Any) -> dict[str, dict[str, Any]]:
    close = bars.close
    return {
        "hold": {"signal": np.ones(len(bars))},
        "trend column": {"signal": _trend(bars)},
        "long and short": {"signal": np.sign(close.ewm(span=12).mean() - close.ewm(span=26).mean())},
        "volatility target": {"signal": (0.004 / close.pct_change().rolling(20).std()).clip(upper=1)},
        "trend function": {"rule": _trend},
        "dip function": {"rule": _dip},
        "breakout with a stop": {"rule": _breakout},
        "trailing stop": {"rule": _trend, "exits": {"stop_pct": 4, "trail_pct": 4}},
        "built-in rule": {"rule": "sma_cross"},
        "default rule": {},
    }


def honest_backtests() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name of each, and its arguments for `quorum.backtest`."""
    for market, (symbol, bars) in MARKETS.items():
        for strategy, arguments in _strategies(bars).items():
            yield f"{market}, {strategy}", {"bars": {symbol: bars}, **arguments}
