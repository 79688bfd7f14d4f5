"""Small frames of prices and signals."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

import quorum as api
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates


def week() -> dict[str, Any]:
    prices = dict.fromkeys(("Open", "High", "Low", "Close"), np.arange(100, 101, 0.125))
    return {"Date": np.array(dates("2024-03-04", 8, weekdays=True), "datetime64[ns]"), "Volume": [1e9] * 8, **prices}


WANTED = {"wanted": [None, 1, None, 1, 0, 0, -1, -1]}
FREE: dict[str, Any] = {
    "venue": {"taker_bps": 0, "maker_bps": 0, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0, "funding_pct": 0}
}


def check_signal(book: Path | None, frame: Any) -> None:
    run = api.backtest(book, bars=frame, signal=frame["wanted"], report=False, out="run", venue={"slippage_bps": 0})
    assert run.orders.column("side").to_pylist() == ["buy", "sell", "sell"]
    assert run.fills.column("price").to_pylist() == pytest.approx([100.25, 100.625, 100.875], abs=0.02)
    assert quorum("audit", "run").code == 0
