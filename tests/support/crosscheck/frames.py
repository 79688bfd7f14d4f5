"""Small data frames of prices, and their fills."""

from math import trunc
from typing import Any

import numpy as np
import pytest

import quorum as api
from tests.support.research.frames import FREE

pd, pl, backtesting = (
    pytest.importorskip(x, reason="run `make crosscheck`") for x in ("pandas", "polars", "backtesting")
)
DAYS = pd.bdate_range("2023-03-01", "2023-06-09", freq="C", holidays=["2023-04-07", "2023-05-29"], name="Date")
Fill = tuple[str, float, float]


def stock(seed: int, index: Any = DAYS) -> Any:
    prices = (50 * np.exp(np.random.default_rng(seed).normal(0, 0.01, 2 * len(index)).cumsum())).round(2).reshape(-1, 2)
    columns = {"Open": prices[:, 0], "High": prices.max(axis=1), "Low": prices.min(axis=1), "Close": prices[:, 1]}
    return pd.DataFrame(columns | {"Volume": 10**6}, index)


ONE = stock(0)
UP = ONE.Close.gt(ONE.Close.rolling(5).mean())
STOCKS = {"AAA": ONE, "KEY": stock(1), "T": stock(2)[30:]}
YAHOO = pd.concat(STOCKS, axis=1, names=["Ticker", "Price"], sort=True).swaplevel(axis=1)


def fills(**arguments: Any) -> list[Fill]:
    """Return the symbol, the price and the signed quantity of each trade. A reversal counts as one."""
    rows = api.backtest(**FREE | arguments).fills.to_pandas()
    signed = rows.quantity.abs().where(rows.action.str.lower() == "buy", -rows.quantity.abs())
    sums = signed.groupby([rows.timestamp.dt.date, rows.instrument.str.partition("@")[0], rows.price]).sum()
    return [(symbol, price, round(quantity, 4)) for (_, symbol, price), quantity in sums.items()]


def rebalanced(weights: Any, opens: Any = YAHOO.Open, lots: int = 1) -> list[Fill]:
    """Size at each row's close, and trade at the next open. Purchases are cut to the cash unless a loan is wanted."""
    cash = 100_000.0
    held = dict.fromkeys(weights, 0.0)
    done = []
    for day, row in weights.dropna(how="all").fillna(0).iterrows():
        closes = YAHOO.Close[:day].iloc[-1].dropna()
        prices = opens[opens.index > day].iloc[0]
        equity = cash + sum(held[symbol] * close for symbol, close in closes.items())
        changes = {x: round(trunc(row[x] * equity / close * lots) / lots - held[x], 4) for x, close in closes.items()}

        costs = [change * prices[symbol] for symbol, change in changes.items()]
        needed = sum(cost for cost in costs if cost > 0)
        available = cash - sum(cost for cost in costs if cost < 0)
        if needed > available and row.clip(lower=0).sum() <= 1:
            changes |= {x: trunc(n * available / needed * lots) / lots for x, n in changes.items() if n > 0}

        for symbol, change in changes.items():
            if change:
                cash -= change * prices[symbol]
                held[symbol] += change
                done.append((symbol, prices[symbol], change))
    return done
