"""Reads the table of scenarios in freqtrade's tests, for benchmarks/scenarios.py."""

import ast
import json

import pandas as pd
from freqtrade.enums import ExitType
from ports_common import OHLCV, definitions


def table():
    path, markets = "tests/optimize/test_backtest_detail.py", {}
    rows = definitions("freqtrade/freqtrade", path, ast.Assign, BTContainer=dict, BTrade=dict, ExitType=ExitType)[
        "TESTS"
    ]
    for number, row in enumerate(rows):
        hours = pd.date_range("2018-10-03", periods=len(row["data"]), freq="h", tz="UTC")
        markets[f"T{number}"] = pd.DataFrame([bar[1:6] for bar in row["data"]], hours, list(OHLCV))
    return markets, [], {"table.json": json.dumps(rows, default=str)}
