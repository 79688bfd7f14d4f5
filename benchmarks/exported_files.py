"""Price files from many countries as their owners exported them, and a reader that shares no code with Quorum."""

from __future__ import annotations

import csv
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from tests.clones import recorded


class Bar(NamedTuple):
    """What the plain loop needs of a row."""

    open: float
    close: float
    dividend: float = 0.0
    """Paid for each share that was held before the open."""
    is_suspended: bool = False


class Export(NamedTuple):
    """A file in a public repository, with what a person reads from it."""

    repository: str
    path: str
    columns: tuple[int, int, int] = (0, 1, 4)
    """Where its date, open and close are."""
    time_format: str = "%Y-%m-%d"
    """With a comma, the time of day is in the next column."""
    volume: int = 0
    """Where its volume is, if it has a real one."""
    multiplier: float = 1
    decimal: str = "."
    options: str = ""
    """What the import needs to be told."""

    def read(self) -> str:
        """Return the file's text."""
        return recorded(self.repository, self.path)

    def bars(self) -> list[Bar]:
        """Return the bars, oldest first. Of two rows for one time, the one with more volume counts."""
        first, *rest = csv.reader(self.read().splitlines())
        rows = [row for row in ([first] if first[0][:1].isdigit() else []) + rest if row and self._has_prices(row)]
        by_time = {self._time(row): row for row in sorted(rows, key=self._volume)}
        rows = [by_time[at] for at in sorted(by_time)]
        opens, closes = ([self._number(row[n]) for row in rows] for n in self.columns[1:])
        paid = [0.0] * len(rows)
        if "Adj Close" in first:
            factors = [float(row[first.index("Adj Close")]) / close for row, close in zip(rows, closes, strict=True)]
            paid[1:] = (close * (1 - a / b) for close, (a, b) in zip(closes, pairwise(factors), strict=False))
        return list(map(Bar, opens, closes, paid, self._suspensions(rows)))

    def _suspensions(self, rows: list[list[str]]) -> Iterator[bool]:
        """Yield whether each row has one price and no volume. Before a file's volumes begin, a new price is a trade."""
        (_, first, last), has_volumes = self.columns, False
        for before, row in zip([rows[0], *rows], rows, strict=False):
            has_volumes |= bool(self._volume(row))
            is_idle = not self._volume(row) and len(set(row[first : last + 1])) == 1
            yield is_idle and (has_volumes or row[last] == before[last])

    def _has_prices(self, row: list[str]) -> bool:
        return row[self.columns[2]] not in ("", "null")

    def _time(self, row: list[str]) -> datetime:
        at = self.columns[0]
        text = ",".join(row[at : at + 2]) if ",%H" in self.time_format else row[at]
        return datetime.strptime(text[:10] if self.time_format == "%Y-%m-%d" else text, self.time_format)  # noqa: DTZ007

    def _volume(self, row: list[str]) -> float:
        return float(row[self.volume]) if self.volume else 1

    def _number(self, cell: str) -> float:
        return float(cell.strip(" $").replace("," if self.decimal == "." else ".", "").replace(",", "."))


INVESTING = (0, 2, 1)
EXPORTS = {
    "BARC.L": Export("mr-rossy/LLoyds-Project", "backupcsvCopies/BARC.L.csv", (1, 3, 6), volume=8, multiplier=0.01),
    "BMW.DE": Export("CGillain/LastHomework", "BMW.DE.csv", volume=6),
    "CBA.AX": Export("James-Akerman/yahoo-finance-anz-cba-etl", "CBA.AX.csv", volume=6),
    "BBRI.JK": Export("rizkialvian/Machine_Learning_Terapan_Proyek_Pertama", "BBRI.JK.csv", volume=6),
    "KGH": Export("Szymongr14/MACD-Trading-Indicator", "data/kgh_d.csv", volume=5),
    "600036.SH": Export("zshicode/MambaStock", "600036.SH.csv", (1, 2, 5), "%Y%m%d", 9),
    "500325": Export("Paulannesha/Reliance_stock_market_analysis", "500325.csv", time_format="%d-%B-%Y", volume=6),
    "000660": Export("QuantKang/stock_data", "000660.csv", time_format="%Y%m%d", volume=5),
    "2317": Export("oscar50513/stock_project", "2317.csv", time_format="%Y/%m/%d", volume=5),
    "HPG": Export("ThanhDatIU/vn30_20211108", "excel_hpg.csv", (1, 2, 5), "%Y%m%d", 6),
    "GAZP": Export("haghehog-hee/csvdata", "GAZP.txt", (2, 4, 7), "%y%m%d,%H%M%S", 8, options="--tz Europe/Moscow"),
    "NASDAQ": Export("Alreaan/DS_Research_APPL_Historical", "HistoricalQuotes.csv", (0, 3, 1), "%m/%d/%Y"),
    "CLOSES": Export("Ethannloo/VaR", "adj_close_prices.csv", (0, 1, 1), options="--symbol AAPL"),
    "IBOVESPA": Export(
        "jvgitti/predict_ibovespa", "Dados Históricos - Ibovespa.csv", INVESTING, "%d.%m.%Y", decimal=","
    ),
    "CL=F": Export("KThompson0308/TimeSeriesProject", "CL=F.csv", time_format="%m/%d/%Y", volume=6, multiplier=1_000),
    "GAS": Export(
        "DaliDalmas/stock_performance",
        "Natural Gas Futures Historical Data.csv",
        INVESTING,
        "%m/%d/%Y",
        multiplier=10_000,
    ),
    "USDJPY": Export("simbe000/usdjpy", "USD_JPY Historical Data.csv", INVESTING, "%b %d, %Y"),
    "GBPUSD-1h": Export(
        "M-Abozaid/linear-discriminant-analysis-and-SVC-for-market-direction-prediction-",
        "GBPUSD60.csv",
        (0, 2, 5),
        "%Y.%m.%d,%H:%M",
        options="--tz America/New_York+7",
    ),
    "XAUUSD": Export("antmikinka/tf-training", "OANDA_XAUUSD, 1D.csv"),
    "ETHUSDT": Export("nkawanto/ETH-prediction", "Binance_ETHUSDT_d.csv", (1, 3, 6), volume=7),
}
