"""Backtests of scripted sizes."""

from collections.abc import Sequence
from typing import Any

import numpy as np
import pyarrow as pa

import quorum
from quorum import rule

CASH = 100_000
FREE = {"taker_bps": 0, "maker_bps": 0, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0, "funding_pct": 0}
Row = float | tuple[float, ...]
"""A bar with one price, with an open and a close, or with open, high, low and close."""


def bars_of(rows: Sequence[Row], symbol: str, step: str = "D") -> pa.Table:
    prices = [row if isinstance(row, tuple) else (row,) for row in rows]
    columns = {
        "date": (np.array("2024-03-01", f"M8[{step}]") + np.arange(len(rows)).astype(f"m8[{step}]")).astype("M8[s]"),
        "symbol": [symbol] * len(rows),
        "open": [float(each[0]) for each in prices],
        "high": [float(max(each)) for each in prices],
        "low": [float(min(each)) for each in prices],
        "close": [float(each[-1]) for each in prices],
        "volume": [1e9] * len(rows),
    }
    return pa.table(columns)


def replayed(strategy: Any, *prices: Sequence[Row], lot: float = 1, step: str = "D", **settings: Any) -> quorum.Run:
    """Backtest instruments called A, B and so on, without costs. Their first bar is that of 1 March."""
    symbols = "ABCD"[: len(prices)]
    terms = {"lot_size": lot, "tick_size": 0.01, "calendar": "24/7", "shortable": True}
    book = {
        "name": "sizes",
        "cash": CASH,
        "instruments": [{"id": f"{symbol}/USD@x", **terms} for symbol in symbols],
        "features": {"bar_s": 86_400 if step == "D" else 60},
        "venue": FREE,
        "replay": {"allow": ["split"]},  # prices double, so that the sizes are round
    }
    bars = pa.concat_tables(bars_of(rows, symbol, step) for rows, symbol in zip(prices, symbols, strict=True))
    return quorum.backtest(book | settings, bars=bars, rule=strategy, report=False)


def answering(*columns: Sequence[Any]) -> Any:
    """Return a rule that gives each instrument one answer a day, and then keeps the last."""

    def wanted(bar: Any, last: float) -> Any:
        answers = columns[bar.instrument]
        return answers[bar.day - 1] if bar.day <= len(answers) else last

    return rule(wanted)


def trades(run: quorum.Run) -> list[tuple[str, float, float]]:
    """Return each fill's symbol, signed quantity and price."""
    signs = {"BUY": 1, "SELL": -1}
    return [(x["instrument"][0], signs[x["action"]] * x["quantity"], x["price"]) for x in run.fills.to_pylist()]


def quantities(run: quorum.Run) -> list[float]:
    return [quantity for _, quantity, _ in trades(run)]
