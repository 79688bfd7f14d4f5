"""Is copied to `yfinance.py`, and takes the place of that library. It serves the prices in the CSV files beside it."""

from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

config = SimpleNamespace(debug=SimpleNamespace())


class Ticker:
    def __init__(self, symbol: str) -> None:
        self._file = Path(__file__).with_name(f"{symbol}.csv")
        name = {"NVDA": "NVIDIA Corporation"}.get(symbol)
        self.history_metadata: dict[str, object] = {"currency": "USD", "longName": name, "validRanges": []}

    def history(self, start: str, **_: object) -> Any:
        table = import_module("pandas").read_csv(self._file, index_col="Date", parse_dates=True)
        table = table.assign(**{"Adj Close": table["Close"], "Dividends": 0.0, "Stock Splits": 0.0})
        table.loc["2026-09-10", "Dividends"] = 0.01
        return table.loc[start:]
