"""The prices, corporate actions and headlines of a month: recorded ones, or invented ones if the data is absent."""

import gzip
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import cache
from itertools import pairwise
from pathlib import Path
from random import Random
from typing import NamedTuple
from zipfile import ZipFile

import numpy as np
import pyarrow as pa
from pyarrow import csv, parquet

from quorum.archive.layout import write
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_S
from quorum.testkit.venue.broker import BrokerDividend, StockSplit, time_on
from tests.support.realdata import BARS, REAL_DATA
from tests.support.replay.archives import Row, table

IS_REAL = BARS.is_dir()
BTC = "BTC/USDT:USDT@binanceusdm"
ETH = "ETH/USDT:USDT@binanceusdm"
STOCKS = tuple(f"{ticker}@alpaca" for ticker in ("AAPL", "BAC", "IBM", "IWM"))
SPLITS = date(2014, 6, 9), date(2020, 8, 31)
"""Of AAPL."""
FUNDING_NS = 8 * NS_PER_HOUR
FUNDING_RATE = Decimal("0.0001")
VOLUME = 10**9
ACTION_KINDS = {StockSplit: "split", BrokerDividend: "dividend"}
_LEAN = REAL_DATA / "lean" / "equity" / "usa"


class Bar(NamedTuple):
    """A candle from `start` to `end`, whose market trades from `opens` to `closes`. Times are in ns."""

    start: int
    end: int
    opens: int
    closes: int
    open: float
    high: float
    low: float
    close: float

    def path(self) -> list[tuple[int, float]]:
        """Return times and prices. Those of the extremes are invented: a rising bar has its low first."""
        third = (self.closes - self.opens) // NS_PER_S // 3 * NS_PER_S
        times = self.opens, self.opens + third, self.closes - third, self.closes - NS_PER_S
        extremes = (self.low, self.high) if self.close >= self.open else (self.high, self.low)
        return list(zip(times, (self.open, *extremes, self.close), strict=True))


class Headline(NamedTuple):
    at: int
    title: str


@dataclass
class Market:
    """What happens from `start` to `end`, with some days before for the warm-up."""

    start: int
    end: int
    bars: dict[str, list[Bar]]
    actions: list[StockSplit | BrokerDividend] = field(default_factory=list)
    headlines: list[Headline] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.has_stocks = STOCKS[0] in self.bars
        since = self.start - (45 if self.has_stocks else 5) * NS_PER_DAY
        self.bars = {name: [x for x in bars if since < x.end <= self.end] for name, bars in self.bars.items()}
        self.actions = [each for each in self.actions if since < time_on(each.ex_date) < self.end]
        self.grid = [bar for bar in next(iter(self.bars.values())) if bar.end >= self.start]
        """One instrument's bars from the start on. All have the same times."""

    def shares(self, name: str, at: int) -> float:
        """Return the number of shares that one has become by a time."""
        splits = (x for x in self.actions if isinstance(x, StockSplit) and x.instrument == name)
        return float(np.prod([each.new / each.old for each in splits if time_on(each.ex_date) <= at]))

    def reinvested(self, name: str, at: int) -> float:
        """Return by what the dividends up to a time have multiplied a holding, if each was reinvested."""
        growth = 1.0
        for each in self.actions:
            if isinstance(each, BrokerDividend) and each.instrument == name and time_on(each.ex_date) < at:
                for before in [bar for bar in self.bars[name] if bar.closes < time_on(each.ex_date)][-1:]:
                    growth *= before.close / (before.close - float(each.amount))
        return growth

    def write_archive(self, folder: Path) -> None:
        """Write what a download afterwards would find."""
        fundings = () if self.has_stocks else range(self.start, self.end, FUNDING_NS)
        rows: dict[str, list[Row]] = {
            "bars": [
                (name, x.start, x.end, x.end, *x[4:], VOLUME, x.end - x.start)
                for name, bars in self.bars.items()
                for x in bars
            ],
            "funding": [_text(name, at, float(FUNDING_RATE)) for name in self.bars for at in fundings],
            "news": [_text("BTC", at, "wire", title, "", "") for at, title in self.headlines],
            "actions": [
                _text(x.instrument, time_on(x.ex_date), ACTION_KINDS[type(x)], float(x[2]), "") for x in self.actions
            ],
        }
        for kind, own in rows.items():
            if own:
                write(folder, kind, table(kind, own), "month")


def _text(key: str, at: int, *values: object) -> Row:
    return f"{key}/{at}", key, at, at, *values


def midnight(day: date) -> int:
    return (day - date(1970, 1, 1)).days * NS_PER_DAY


def utc(at: int) -> datetime:
    return datetime.fromtimestamp(at // NS_PER_S, UTC)


def coins(rng: Random, days: int) -> Market:
    """Return hours of BTC and ETH at Bitfinex in 2018, which stand in for perpetuals."""
    start = midnight(date(2018, 1, 7)) + rng.randrange(355 - days) * NS_PER_DAY
    bars = {name: _hours(f"bitfinex_{name[:3].lower()}usd_1m_2018.parquet", 1, 2018) for name in (BTC, ETH)}
    return Market(start, start + days * NS_PER_DAY, bars)


def coin_with_news(rng: Random, days: int) -> Market:
    """Return four-hour bars of a BTC perpetual in January 2022, the one month with both prices and news."""
    start = midnight(date(2022, 1, 4)) + rng.randrange(29 - days) * NS_PER_DAY
    end = start + days * NS_PER_DAY
    bars = _hours("btc-perp_1m_20211231_20220201.csv", 4, 2022)
    if IS_REAL:
        with gzip.open(REAL_DATA / "text" / "cryptonews_2021_10_to_2022_04.jsonl.gz") as lines:
            rows = [row for row in map(json.loads, lines) if "Bitcoin" in row["title"].split()]
        titles = {int(datetime.fromisoformat(x["ts"]).timestamp()) * NS_PER_S: x["title"] for x in rows}
    else:
        moods = "wins great praise", "enjoys strong gains", "suffers a terrible crash", "faces fraud and panic"
        titles = {
            at: f"Bitcoin {rng.choice(moods)} on {utc(at):%A at %H}" for at in range(start, end, 157 * NS_PER_MIN)
        }
    headlines = [Headline(at, " ".join(title.split())) for at, title in sorted(titles.items()) if start < at < end]
    return Market(start, end, {BTC: bars}, headlines=headlines)


def stocks(rng: Random, days: int) -> Market:
    """Return unadjusted days of four US stocks between 2013 and 2020. Every other month has a split."""
    if not IS_REAL or rng.random() < 0.5:
        first = (rng.choice(SPLITS) if IS_REAL else SPLITS[0]) - timedelta(rng.randrange(4, min(days, 28) - 2))
    else:
        first = date(2013, 1, 1) + timedelta(rng.randrange(8 * 365 - days))
    bars = {name: _days(name) for name in STOCKS}
    start = max(bar.end for bar in bars[STOCKS[0]] if bar.end <= midnight(first))
    return Market(start, start + days * NS_PER_DAY, bars, [each for name in STOCKS for each in _actions(name)])


@cache
def _hours(file: str, hours: int, year: int) -> list[Bar]:
    step = hours * NS_PER_HOUR
    first = midnight(date(year, 1, 1))
    if not IS_REAL:
        starts = range(first, first + 365 * NS_PER_DAY, step)
        return [Bar(at, at + step, at, at + step, *x) for at, x in zip(starts, _walk(file), strict=False)]
    minutes = (csv.read_csv if file.endswith(".csv") else parquet.read_table)(BARS / file)
    times = minutes[0].cast(pa.timestamp("ns")).cast(pa.int64()).to_numpy()
    opens, highs, lows, closes = (minutes[name].to_numpy().round(2) for name in ("open", "high", "low", "close"))
    bars = []
    for at in range(first, times[-1], step):
        lo, hi = times.searchsorted([at, at + step])
        prices = (opens[lo], highs[lo:hi].max(), lows[lo:hi].min(), closes[hi - 1]) if lo < hi else [closes[lo - 1]] * 4
        bars.append(Bar(at, at + step, at, at + step, *map(float, prices)))
    return bars


@cache
def _days(name: str) -> list[Bar]:
    if not IS_REAL:
        dates = np.busday_offset("2014-04-21", np.arange(90), "forward", holidays=["2014-05-26", "2014-07-04"]).tolist()
        walk = zip(dates, _walk(name), strict=False)
        return [_day(day, [x / (7 if name == STOCKS[0] and day >= SPLITS[0] else 1) for x in own]) for day, own in walk]
    ticker = name.partition("@")[0].lower()
    with ZipFile(_LEAN / "daily" / f"{ticker}.zip") as file:
        rows = [line.split(",") for line in file.read(f"{ticker}.csv").decode().splitlines() if line > "2012"]
    return [_day(date.fromisoformat(row[0][:8]), [int(each) / 10_000 for each in row[1:5]]) for row in rows]


def _day(day: date, prices: list[float]) -> Bar:
    is_short = (day.month, day.day) in ((7, 3), (12, 24)) or (
        day.month == 11 and day.weekday() == 4 and 22 < day.day < 30
    )
    hours = time_on(day, 9, 30), time_on(day, 13 if is_short else 16)
    return Bar(midnight(day), midnight(day) + NS_PER_DAY, *hours, *(round(each, 2) for each in prices))


def _actions(name: str) -> Iterator[StockSplit | BrokerDividend]:
    """Read LEAN's factors. A row has the last day before an action, and the factors until then."""
    if not IS_REAL:
        yield (
            StockSplit(name, SPLITS[0], 7, 1)
            if name == STOCKS[0]
            else BrokerDividend(name, SPLITS[0], Decimal(1), SPLITS[0])
        )
        return
    lines = (_LEAN / "factor_files" / f"{name.partition('@')[0].lower()}.csv").read_text().split()
    following = dict(pairwise(utc(bar.start).date() for bar in _days(name)))
    for (day, price, split, close), (_, next_price, next_split, _) in pairwise(line.split(",") for line in lines):
        if ex_date := following.get(date.fromisoformat(day)):
            if (new := round(float(next_split) / float(split))) > 1:
                yield StockSplit(name, ex_date, new, 1)
            elif amount := round(Decimal(close) * (1 - Decimal(price) / Decimal(next_price)), 2):
                yield BrokerDividend(name, ex_date, amount, ex_date + timedelta(7))


def _walk(seed: str) -> Iterator[tuple[float, float, float, float]]:
    rng = Random(seed)
    price = 500.0
    while True:
        steps = [price := round(price * rng.lognormvariate(0, 0.004), 2) for _ in range(6)]
        yield steps[0], max(steps), min(steps), steps[-1]
