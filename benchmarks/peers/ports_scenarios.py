"""Reads the table of scenarios in freqtrade's tests, for benchmarks/scenarios.py."""

import ast
import json

import numpy as np
import pandas as pd
from freqtrade.enums import ExitType
from ports_common import OHLCV, definitions


def minutes(hours, is_short):
    """Return bars that run from each hour's open to its best price for the trade, to its worst, and to its close."""
    corners = hours[["open", "low", "high", "close"] if is_short else ["open", "high", "low", "close"]].to_numpy()
    paths = np.array([np.interp(range(61), (0, 20, 40, 60), each) for each in corners]).round(8)
    times = pd.date_range(hours.index[0], periods=60 * len(hours), freq="min")
    bars = pd.DataFrame({"open": paths[:, :-1].ravel(), "close": paths[:, 1:].ravel()}, times)
    return bars.assign(high=bars.max(axis=1), low=bars.min(axis=1), volume=100)


def table():
    path, markets = "tests/optimize/test_backtest_detail.py", {}
    rows = definitions("freqtrade/freqtrade", path, ast.Assign, BTContainer=dict, BTrade=dict, ExitType=ExitType)[
        "TESTS"
    ]
    for number, row in enumerate(rows):
        hours = pd.date_range("2018-10-03", periods=len(row["data"]), freq="h", tz="UTC")
        markets[f"T{number}"] = pd.DataFrame([bar[1:6] for bar in row["data"]], hours, list(OHLCV))
        markets[f"M{number}"] = minutes(markets[f"T{number}"], any(each.get("is_short") for each in row["trades"]))
    return markets, [], {"table.json": json.dumps(rows, default=str)}
