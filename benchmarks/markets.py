"""The market data of `benchmarks.speed`: recordings, or without the real data, seeded walks of the same size."""

from functools import cached_property
from pathlib import Path
from zipfile import ZipFile

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyarrow import csv

from tests.support.realdata import BARS, REAL_DATA

IS_REAL = BARS.is_dir()
PRICES = "open", "high", "low", "close"
LEAN_SCALE = 10_000
TRADES = 700_000
MINUTE = np.timedelta64(1, "m")
OPINIONS = "Bitcoin surges to a record high", "Fraud fears hit bitcoin, and prices tumble", "A quiet day for bitcoin"


class Markets:
    """Writes each input into a folder when it is first needed. All but the tweets are Parquet, with times in `ts`."""

    def __init__(self, folder: Path) -> None:
        """Write nothing yet."""
        self._folder = folder

    @cached_property
    def year(self) -> Path:
        """Bitcoin's minutes of 2018."""
        if IS_REAL:
            return BARS / "bitfinex_btcusd_1m_2018.parquet"
        return self._written("year", _walk(np.arange("2018", "2019", MINUTE, dtype="datetime64[m]"), 10_000, 0.001))

    @cached_property
    def summer(self) -> Path:
        """Bitcoin's first 100,000 minutes from June 2017 on."""
        start = np.datetime64("2017-06-01", "ms")
        if not IS_REAL:
            return self._written("summer", _walk(start + np.arange(100_000) * MINUTE, 2_500, 0.0015))
        year = pq.read_table(BARS / "bitfinex_btcusd_1m_2017.parquet")
        return self._written("summer", year.slice(year["ts"].to_numpy().searchsorted(start), 100_000))

    @cached_property
    def apple(self) -> Path:
        """Apple's days from 2012 to 2017."""
        if not IS_REAL:
            return self._written("apple", _walk(_weekdays("2012-09-04", "2017-07"), 100, 0.015))
        table = csv.read_csv(REAL_DATA / "text/stocknet/prices_daily/AAPL.csv").drop_columns("Adj Close")
        return self._written("apple", table.rename_columns(["ts", *PRICES, "volume"]))

    @cached_property
    def spy(self) -> Path:
        """SPY's days from 2001 to 2020."""
        return self._days("spy", "2001", "2021")

    @cached_property
    def ibm(self) -> Path:
        """IBM's days from 1998 to March 2021."""
        return self._days("ibm", "1998", "2021-04")

    @cached_property
    def trades(self) -> Path:
        """SPY's trades of 7 and 8 October 2013."""
        days = np.array(["2013-10-07T04", "2013-10-08T04"], "datetime64[ms]")  # midnight in New York
        if not IS_REAL:
            draw = np.random.default_rng(0)
            times = np.sort(draw.choice(days, TRADES) + draw.integers(4 * 3_600_000, 20 * 3_600_000, TRADES))
            prices = (167 + draw.normal(0, 0.002, TRADES).cumsum()).round(2)
            return self._written("trades", pa.table({"ts": times, "price": prices, "size": np.full(TRADES, 100.0)}))

        parts = []
        for day, path in zip(days, sorted((REAL_DATA / "lean/equity/usa/tick/spy").glob("*_trade.zip")), strict=True):
            rows = _unzipped(path, "ms", "price", "size", "exchange", "condition", "suspicious")
            ms, prices, sizes = (each.to_numpy() for each in rows.filter(pc.field("suspicious") == 0).columns[:3])
            parts.append(pa.table({"ts": day + ms, "price": (prices / LEAN_SCALE).round(2), "size": sizes * 1.0}))
        return self._written("trades", pa.concat_tables(parts))

    @cached_property
    def tweets(self) -> Path:
        """Tweets about bitcoin, until June 2018."""
        if IS_REAL:
            return REAL_DATA / "text/tweets_account_bitcoin.jsonl.gz"
        times = np.arange("2018-01", "2018-06-10", 140 * MINUTE, dtype="datetime64[s]")
        rows = ({"ts": f"{at}Z", "text": f"{OPINIONS[n % 3]} ({n})"} for n, at in enumerate(times))
        (path := self._folder / "tweets.jsonl").write_bytes(b"\n".join(map(orjson.dumps, rows)))
        return path

    def _days(self, symbol: str, start: str, end: str) -> Path:
        if not IS_REAL:
            return self._written(symbol, _walk(_weekdays(start, end), 100, 0.012))
        rows = _unzipped(REAL_DATA / f"lean/equity/usa/daily/{symbol}.zip", "ts", *PRICES, "volume")
        times = pc.strptime(rows["ts"], "%Y%m%d %H:%M", "ms").to_numpy()
        prices = {name: rows[name].to_numpy() / LEAN_SCALE for name in PRICES}
        table = pa.table({"ts": times, **prices, "volume": rows["volume"]})
        return self._written(symbol, table.filter((times >= np.datetime64(start)) & (times < np.datetime64(end))))

    def _written(self, name: str, table: pa.Table) -> Path:
        pq.write_table(table, path := self._folder / f"{name}.parquet")
        return path


def _unzipped(path: Path, *names: str) -> pa.Table:
    with ZipFile(path) as files:
        return csv.read_csv(files.open(files.namelist()[0]), csv.ReadOptions(column_names=names))


def _weekdays(start: str, end: str) -> np.ndarray:
    days = np.arange(start, end, dtype="datetime64[D]")
    return days[np.is_busday(days)]


def _walk(times: np.ndarray, price: float, volatility: float) -> pa.Table:
    """Return bars whose opens and closes follow a geometric random walk."""
    draw = np.random.default_rng(len(times))
    moves = draw.normal(0, volatility, (len(times), 2)) * (0.2, 1.0)
    opens, closes = (price * np.exp(moves.cumsum())).reshape(-1, 2).T
    above, below = 1 + volatility * draw.random((2, len(times)))
    prices = np.round([opens, np.maximum(opens, closes) * above, np.minimum(opens, closes) / below, closes], 2)
    columns = dict(zip(PRICES, prices, strict=True))
    return pa.table({"ts": times.astype("datetime64[ms]"), **columns, "volume": np.full(len(times), 1e7)})
