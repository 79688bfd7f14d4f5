"""Small markets and books, drawn from a seed, for laws that compare two ways to the same backtest.

    market = market_of(seed)
    book = book_of(market)
    archive = write_archive(market, tmp_path / "archive")
    outcome = outcome_of(quorum.backtest(book, archive=archive, report=False))

Each feature of a book draws from its own generator, so leaving one out changes no other.
"""

import math
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from itertools import count, islice
from os import PathLike
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pyarrow as pa
from pyarrow import csv

from quorum.research.run import Run
from tests.support.cli.commands import quorum

type Settings = dict[str, Any]
"""Values by their paths in a book, such as `risk.order_pct`."""

VENUE = "drawn"
STOCKS = ("ACME", "BOLT", "CORE")
COINS = ("BTC/USD", "ETH/USD", "SOL/USD")
SERIES = "mood"
"""The name of a market's series, which all its instruments see."""
NYSE_HOLIDAYS = frozenset(
    date.fromisoformat(day)
    for day in (
        *("2022-01-17", "2022-02-21", "2022-04-15", "2022-05-30", "2022-06-20", "2022-07-04", "2022-09-05"),
        *("2022-11-24", "2022-12-26", "2023-01-02", "2023-01-16", "2023-02-20", "2023-04-07", "2023-05-29"),
        *("2023-06-19", "2023-07-04", "2023-09-04", "2023-11-23", "2023-12-25"),
    )
)
HEADLINES = (
    "{} beats expectations with strong growth and a great outlook",
    "{} wins praise as demand improves",
    "Analysts upgrade {} after excellent results",
    "{} misses expectations as losses widen",
    "Analysts downgrade {} after terrible results",
    "{} warns of weak demand and a bad year",
    "A quiet day for {}",
)


@dataclass(frozen=True)
class Market:
    """The rows of a drawn market, as a user would have them in files or frames."""

    seed: int
    is_daily: bool
    """Daily bars of New York stocks, or else hourly bars of coins."""
    bars: dict[str, pa.Table]
    """By symbol: `date`, or the `time` of the open in UTC, and then `open`, `high`, `low`, `close` and `volume`."""
    texts: pa.Table | None
    """Headlines: `time`, `symbol`, `source` and `title`."""
    series: pa.Table | None
    """The series `SERIES`, between -1 and 1: `time`, `known_at` and `value`."""

    @property
    def ids(self) -> list[str]:
        return [f"{symbol}@{VENUE}" for symbol in self.bars]

    @property
    def bar_min(self) -> int:
        return 1440 if self.is_daily else 60

    @property
    def labels(self) -> list[Any]:
        """The dates or opening times of the bars, which all symbols share."""
        return next(iter(self.bars.values())).column(0).to_pylist()

    def day_at(self, share: float) -> str:
        """Return the date on which a share of the bars has passed, such as `2022-05-03`."""
        labels = self.labels
        return f"{labels[int(share * (len(labels) - 1))]:%Y-%m-%d}"


def market_of(
    seed: int,
    *,
    is_daily: bool | None = None,
    instruments: int | None = None,
    has_texts: bool | None = None,
    has_series: bool | None = None,
) -> Market:
    """Draw a market of 150 to 300 bars. What an argument does not fix is drawn too."""
    random = Random(f"{seed}/market")
    drawn = (random.random() < 0.6, random.choice((1, 1, 2, 3)), random.random() < 0.35, random.random() < 0.35)
    stated = (is_daily, instruments, has_texts, has_series)
    is_daily, instruments, has_texts, has_series = (b if a is None else a for a, b in zip(stated, drawn, strict=True))

    # The hours cross the end of a month, and some of them a change of the clocks in New York.
    first_day = date(2022, 1, 3) + timedelta(random.randrange(250))
    first_hour = random.choice((datetime(2023, 2, 24, tzinfo=UTC), datetime(2023, 10, 28, tzinfo=UTC)))
    hours = (first_hour + timedelta(hours=hour) for hour in count())
    labels = list(islice(_trading_days(first_day) if is_daily else hours, random.randint(150, 300)))

    symbols = (STOCKS if is_daily else COINS)[:instruments]
    bars = {symbol: _bars(Random(f"{seed}/bars/{symbol}"), labels, is_daily=is_daily) for symbol in symbols}
    times = [datetime(day.year, day.month, day.day, 15, tzinfo=UTC) for day in labels] if is_daily else labels
    texts = _texts(Random(f"{seed}/texts"), times, symbols) if has_texts else None
    series = _series(Random(f"{seed}/series"), times) if has_series else None
    return Market(seed, bool(is_daily), bars, texts, series)


def _trading_days(first: date) -> Iterator[date]:
    days = (first + timedelta(number) for number in count())
    return (day for day in days if day.weekday() < 5 and day not in NYSE_HOLIDAYS)


def _bars(random: Random, labels: list[Any], *, is_daily: bool) -> pa.Table:
    """Draw bars in trends of some weeks, with gaps and a few falls. No fall is deep enough to look like a split."""
    volatility = 0.014 if is_daily else 0.008
    close = round(random.uniform(40, 400), 2)
    trend = 0.0
    rows = []
    for number, label in enumerate(labels):
        if number % 18 == 0:
            trend = random.choice((-0.5, -0.2, 0.3, 0.6)) * volatility
        gap = random.gauss(0, volatility * (2.5 if random.random() < 0.06 else 0.3 * is_daily))
        fall = random.uniform(3, 6) * volatility if random.random() < 0.025 else 0.0
        opened = round(close * math.exp(gap), 2)
        close = round(opened * math.exp(random.gauss(trend, volatility) - fall), 2)
        high = round(max(opened, close) * (1 + random.random() * volatility), 2)
        low = round(min(opened, close) * (1 - random.random() * volatility), 2)
        prices = {"open": opened, "high": high, "low": low, "close": close}
        rows.append({"date" if is_daily else "time": label, **prices, "volume": 1000.0 * random.randint(50, 900)})
    return pa.Table.from_pylist(rows)


def _texts(random: Random, times: list[datetime], symbols: tuple[str, ...]) -> pa.Table:
    rows = []
    for number, time in enumerate(sorted(random.sample(times, len(times) // 3))):
        symbol = random.choice(symbols).partition("/")[0]
        title = f"{random.choice(HEADLINES).format(symbol)}, says report {number}"
        published = time + timedelta(minutes=random.randrange(1, 59))
        rows.append({"time": published, "symbol": symbol, "source": random.choice(("wire", "paper")), "title": title})
    return pa.Table.from_pylist(rows)


def _series(random: Random, times: list[datetime]) -> pa.Table:
    delay = timedelta(minutes=random.choice((10, 90)))
    rows = [{"time": time, "known_at": time + delay, "value": round(random.uniform(-1, 1), 3)} for time in times[::5]]
    return pa.Table.from_pylist(rows)


def write_files(market: Market, folder: Path) -> list[list[str | Path]]:
    """Write a market as CSV files, and return for each the arguments of its `quorum import`, without `--into`."""
    folder.mkdir(parents=True, exist_ok=True)
    imports: list[list[str | Path]] = []

    def write(table: pa.Table, name: str) -> Path:
        path = folder / f"{name.replace('/', '-')}.csv"
        csv.write_csv(table, path, csv.WriteOptions(quoting_header="none"))
        return path

    options = ["--define", "exchange=XNYS"] if market.is_daily else ["--time-is", "open"]
    for symbol, bars in market.bars.items():
        imports.append(["bars", write(bars, symbol), "--instrument", f"{symbol}@{VENUE}", *options])
    if market.texts is not None:
        imports.append(["news", write(market.texts, "news")])
    if market.series is not None:
        imports.append(["series", write(market.series, SERIES)])
    return imports


def write_archive(market: Market, folder: Path) -> Path:
    """Import a market into an archive as a user would, and return its folder. The CSV files lie beside it."""
    for arguments in write_files(market, folder.with_name(f"{folder.name}-files")):
        result = quorum("import", *arguments, "--into", folder, "--yes")
        assert result.code == 0, result
    return folder


def _some(random: Random, choices: dict[str, tuple[Any, ...]], share: float = 0.4) -> Settings:
    """Return about `share` of the settings, each with one of its values."""
    drawn = {path: (random.random(), random.choice(values)) for path, values in choices.items()}
    return {path: value for path, (chance, value) in drawn.items() if chance < share}


def _rule(random: Random, market: Market) -> Settings:
    rules: list[tuple[str, dict[str, float]]] = [
        ("ema_trend", {"fast.period": random.randint(3, 6), "slow.period": random.randint(9, 20)}),
        ("ema_margin", {"fast.period": 5, "slow.period": 12}),
        ("rsi_reversion", {"strength.period": random.randint(3, 7), "buy": 35}),
        ("donchian_breakout", {"enter.period": 12, "leave.period": 6}),
        *((name, {}) for name in ("bollinger_breakout", "macd_cross", "sma_cross", "sma_reversal", "buy_and_hold")),
        *((name, {}) for name in ("bracket", "turtle", "dca", "grid")),
    ]
    name, parameters = random.choice(rules)
    return {"strategy.rule": name} | ({"strategy.with": parameters} if parameters else {})


def _sizing(random: Random, market: Market) -> Settings:
    share_pct = round(random.choice((30, 60, 95, 130)) / len(market.bars))
    return random.choice(
        (
            {"risk.order_pct": share_pct},
            {"risk.order_pct": share_pct, "cash": random.choice((20_000, 1_000_000))},
            {"risk.order_quantity": 50},
            {"risk.sizing": "volatility", "risk.target_volatility_pct": 10},
            {"risk.sizing": "risk_per_trade", "risk.risk_per_trade_pct": 1, "strategy.stop_atr": 2},
            {"risk.sizing": "kelly", "risk.min_kelly_trades": 3, "risk.order_pct": share_pct},
        )
    )


def _stops(random: Random, market: Market) -> Settings:
    return random.choice(
        (
            {"exits.stop_pct": random.choice((2, 4))},
            {"strategy.stop_atr": random.choice((1, 2.5))},
            {"exits.stop_pct": 3, "venue.stop_overrun_pct": 50},
            {"strategy.stop_atr": 2, "exits.break_even_atr": 1},
        )
    )


def _targets(random: Random, market: Market) -> Settings:
    holding = {"exits.max_hold_min": 6 * market.bar_min}
    return random.choice(({"exits.take_profit_pct": 4}, {"strategy.take_profit_atr": 3}, holding))


def _trailing(random: Random, market: Market) -> Settings:
    late = {"exits.trail_atr": 1.5, "exits.trail_after_atr": 1, "strategy.stop_atr": 3}
    return random.choice(({"exits.trail_pct": 4}, {"exits.trail_atr": 2, "strategy.stop_atr": 3}, late))


def _costs(random: Random, market: Market) -> Settings:
    choices = {
        "venue.taker_bps": (0, 3, 25),
        "venue.slippage_bps": (0, 8),
        "venue.spread_bps": (4,),
        "venue.min_fee": (5,),
        "venue.fee_per_share": (0.01,),
        "venue.sell_tax_bps": (2,),
        "venue.borrow_pct": (8,),
        "venue.debit_pct": (12,),
        "venue.interest.USD.credit_pct": (3,),
    }
    return _some(random, choices)


def _limits(random: Random, market: Market) -> Settings:
    choices = {
        "risk.max_position_pct": (25, 50),
        "risk.max_exposure_pct": (60, 100),
        "risk.max_net_exposure_pct": (50,),
        "risk.max_order_notional": (15_000,),
        "risk.min_cash_pct": (0, 20),
        "risk.max_orders_per_day": (2,),
        "venue.max_volume_pct": (0.5,),
    }
    return _some(random, choices | ({"risk.max_positions": (1,)} if len(market.bars) > 1 else {}), 0.3)


def _breakers(random: Random, market: Market) -> Settings:
    return random.choice(
        (
            {"breakers.max_drawdown_pct": 10},
            {"breakers.max_daily_loss_pct": 2},
            {"breakers.max_losing_streak": 3},
            {"breakers.flash_move_pct": 5 if market.is_daily else 3},
        )
    )


def _execution(random: Random, market: Market) -> Settings:
    limit = {"execution.style": "limit", "execution.offset_bps": 20, "venue.maker_bps": 2}
    auctions = ({"execution.at": "open"}, {"execution.at": "close"}) if market.is_daily else ()
    return random.choice((limit, {"execution.at": "same_close"}, *auctions))


def _contracts(random: Random, market: Market) -> Settings:
    terms = _some(random, {"lot_size": (1, 0.01), "tick_size": (0.01,), "shortable": (False,)}, 0.5)
    return {f"instruments.{name}": value for name, value in terms.items()}


def _calendar(random: Random, market: Market) -> Settings:
    if market.is_daily:
        hours = {"zone": "America/New_York", "sessions": ["09:30-16:00"], "holidays": sorted(map(str, NYSE_HOLIDAYS))}
        return {"calendars.new-york": hours, "instruments.calendar": "new-york"}
    return {f"risk.hours.{VENUE}": {"zone": "America/New_York", "sessions": ["04:00-20:00"]}}


def _period(random: Random, market: Market) -> Settings:
    start = {"replay.from": market.day_at(random.uniform(0.2, 0.4))}
    end = {"replay.to": market.day_at(random.uniform(0.75, 0.95))}
    return random.choice((start, end, start | end))


def _voters(random: Random, market: Market) -> Settings:
    kinds = ["trend", "coin"] if market.texts is None else ["trend", random.choice(("vader", "finance"))]
    texts = {} if market.texts is None else {"text.window_min": 5 * market.bar_min}
    return {
        **{f"models.{kind}": {"kind": kind} for kind in kinds},
        "analysts.models": kinds,
        "analysts.every_min": market.bar_min * random.choice((1, 3)),
        "strategy.bias_ttl_min": market.bar_min * 4,
        "strategy.mode": random.choice(("consensus", "advisory", "override")),
        "consensus.agree": 1,
        "features.ema_fast": 5,
        "features.ema_slow": 12,
        **texts,
    }


FEATURES: dict[str, tuple[Callable[[Random, Market], Settings], float]] = {
    "rule": (_rule, 0.85),
    "sizing": (_sizing, 0.6),
    "stops": (_stops, 0.5),
    "targets": (_targets, 0.35),
    "trailing": (_trailing, 0.25),
    "costs": (_costs, 0.7),
    "limits": (_limits, 0.35),
    "breakers": (_breakers, 0.25),
    "execution": (_execution, 0.25),
    "contracts": (_contracts, 0.4),
    "calendar": (_calendar, 0.2),
    "period": (_period, 0.35),
    "voters": (_voters, 0.3),
}
"""What a book may have, with the share of the books that have it. Without `rule`, it trades the default rule."""


def book_of(market: Market, *, having: Collection[str] = (), without: Collection[str] = ()) -> dict[str, Any]:
    """Draw the settings of a book that trades a market. It names no archive.

    `having` and `without` name the `FEATURES` that it must have, and must not have. A market with texts gets voters.
    """
    assert {*having, *without} <= FEATURES.keys()
    having = {*having, "voters"} if market.texts is not None else having
    settings: Settings = {"name": f"drawn-{market.seed}", "features.bar_s": 60 * market.bar_min}
    if market.is_daily:
        settings |= {"periods_per_year": 252, "instruments.calendar": "XNYS"}
    for name, (draw, share) in FEATURES.items():
        random = Random(f"{market.seed}/book/{name}")
        if (random.random() < share or name in having) and name not in without:
            settings |= draw(random, market)

    # A vote that decides alone trades at once.
    if "execution.at" in settings and settings.get("strategy.mode") == "override":
        settings["strategy.mode"] = "consensus"

    book: dict[str, Any] = {}
    for path, value in settings.items():
        *sections, name = path.split(".")
        section = book
        for key in sections:
            section = section.setdefault(key, {})
        section[name] = value
    terms = book.pop("instruments", {})
    return book | {"instruments": [{"id": instrument, **terms} for instrument in market.ids]}


class Outcome(NamedTuple):
    """What a run did, without ids, reasons or names of venues. Two runs that traded alike have equal outcomes."""

    orders: list[tuple[Any, ...]]
    """The values of `ORDER_COLUMNS`."""
    fills: list[tuple[Any, ...]]
    """The values of `FILL_COLUMNS`."""
    figures: dict[str, float | None]
    """The run's metrics by name. One that is not defined is None."""


ORDER_COLUMNS = (
    "time",
    "instrument",
    "side",
    "role",
    "order_type",
    "quantity",
    "limit_price",
    "trigger_price",
    "status",
)
FILL_COLUMNS = ("timestamp", "instrument", "action", "quantity", "price", "fee")


def outcome_of(run: Run | str | PathLike[str]) -> Outcome:
    """Return the outcome of a run that has a log, or of the run in a folder."""
    run = run if isinstance(run, Run) else Run(run)
    figures = {name: None if value != value else value for name, value in run.summary.metrics.items()}  # noqa: PLR0124 - NaN
    return Outcome(_rows(run.orders.to_arrow(), ORDER_COLUMNS), _rows(run.fills.to_arrow(), FILL_COLUMNS), figures)


def _rows(table: pa.Table, columns: tuple[str, ...]) -> list[tuple[Any, ...]]:
    rows = (row | {"instrument": row["instrument"].partition("@")[0]} for row in table.select(columns).to_pylist())
    return [tuple(row.values()) for row in rows]
