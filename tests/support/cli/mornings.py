"""Runs `quorum ask` on simulated mornings, and computes independently what a model's record must be."""

import json
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import date, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import AsyncMock

import ccxt.async_support
import pytest

from quorum.connectors.sources import company, service
from quorum.importers.downloads import stocks
from tests.support.cli.commands import CommandResult, quorum
from tests.support.cli.tickers import sources
from tests.support.connectors.models.scripted_model import Scripted, scripted
from tests.support.connectors.sources.services import Services

NAMES = {"NVDA": "NVIDIA Corporation", "GOOGL": "Alphabet Inc.", "AAPL": "Apple Inc.", "SPY": "SPDR S&P 500"}
HOLIDAYS = {date(2026, 1, 1), date(2026, 1, 19), date(2026, 2, 16), date(2025, 12, 25), date(2025, 11, 27)}
DAY_MS = 86_400_000
HORIZON_DAYS = 5
STAKE = 100_000 * 0.20 / HORIZON_DAYS
ROUND_TRIP = 2 * (10 + 1) / 10_000


class DailyBar(NamedTuple):
    day: str
    open: float
    high: float
    low: float
    close: float
    volume: int


class Said(NamedTuple):
    """A model's answer, with the time in UTC at which it was given."""

    at: datetime
    symbol: str
    action: str


def invented_bars(symbol: str) -> list[DailyBar]:
    """Return a random walk over New York's sessions from October 2025 to March 2026."""
    random = Random(symbol)
    bars = []
    close = 100.0
    for day in (date(2025, 10, 1) + timedelta(n) for n in range(180)):
        if day.weekday() < 5 and day not in HOLIDAYS:
            first = round(close * (1 + random.gauss(0, 0.005)), 2)
            close = round(first * (1 + random.gauss(0, 0.015)), 2)
            bars.append(DailyBar(str(day), first, max(first, close) + 0.5, min(first, close) - 0.5, close, 10**7))
    return bars


class Mornings:
    """A user in UTC with imitated sources, a model whose answers the test sets, and a clock that it sets too."""

    def __init__(self, services: Services, model: Scripted, monkeypatch: pytest.MonkeyPatch) -> None:
        self.services = services
        self.model = model
        self.option = "--model", f"openai:reader@{model.settings['endpoint']}=1/1"
        self.bars = {symbol: invented_bars(symbol) for symbol in NAMES}
        self.actions: dict[str, list[tuple[str, str, object]]] = {}
        self.earnings: list[date] = []
        self.consensus: dict[str, float] = {}
        self.sector = ""
        self._offset_ns = 0
        self._real_ns = time.time_ns
        monkeypatch.setattr(time, "time_ns", lambda: self._real_ns() + self._offset_ns)
        monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
        monkeypatch.setattr(service, "sleep", lambda _: None)
        monkeypatch.setattr(stocks, "_from_yahoo", self._stock)
        monkeypatch.setattr(company, "_summary", self._summary)

    def _summary(self, _symbol: str, _module: str) -> object:
        days = [(day - date(1970, 1, 1)).days * 86_400 + 21 * 3_600 for day in self.earnings]
        modules = {"calendarEvents": {"earnings": {"earningsDate": days, **self.consensus}}}
        return {"quoteSummary": {"result": [modules | {"assetProfile": {"sector": self.sector}}]}}

    def _stock(self, symbol: str, _since: datetime) -> stocks.Stock:
        """Like Yahoo, this has today's bar before it is finished. It even has later ones."""
        newest_first = self.bars.get(symbol, [])[::-1]
        return stocks.Stock("USD", [*newest_first], self.actions.get(symbol, []), NAMES.get(symbol, ""))

    def move(self, symbol: str, day: str, price: float) -> None:
        """Let a stock trade at one price all day."""
        moved = DailyBar(day, price, price, price, price, 10**7)
        self.bars[symbol] = [moved if bar.day == day else bar for bar in self.bars[symbol]]

    def exchange(self, prices: Mapping[str, float]) -> Any:
        """Return a Coinbase of ccxt that sends no request, and at which each pair has one price."""
        exchange = ccxt.async_support.coinbase()
        spot = {"type": "spot", "spot": True, "swap": False, "future": False, "precision": {"amount": 1e-6}}
        pairs = ((symbol, *symbol.split("/")) for symbol in prices)
        exchange.set_markets([spot | {"id": x, "symbol": x, "base": base, "quote": quote} for x, base, quote in pairs])

        async def candles(symbol: str, _timeframe: str, since: int, limit: int) -> list[list[float]]:
            price = prices[symbol]
            first = -(-since // DAY_MS) * DAY_MS
            days = range(first, min(first + limit * DAY_MS, int(time.time() * 1000)), DAY_MS)
            return [[at, price, price * 1.01, price * 0.99, price, 10**6] for at in days]

        exchange.fetch_ohlcv = candles
        exchange.fetch_time = AsyncMock(side_effect=lambda: int(time.time() * 1000))
        return exchange

    def set_clock(self, at: str) -> None:
        self._offset_ns = int(datetime.fromisoformat(f"{at}Z").timestamp()) * 10**9 - self._real_ns()

    def answers(self, action: str, confidence: float = 0.9) -> None:
        self.model.answer = json.dumps({"action": action, "confidence": confidence, "reasoning": "It looks so."})

    def run(self, at: str, *words: str) -> CommandResult:
        """Run `quorum ask` at a time in UTC, such as `2026-02-04T13:00`."""
        self.set_clock(at)
        return quorum("ask", *words)

    def ask(self, at: str, *words: str) -> dict[str, Any]:
        """Like `run`, but require success, and return the JSON."""
        done = self.run(at, *words, "--json")
        assert done.code == 0, done
        found: dict[str, Any] = json.loads(done.out)
        assert not [each for each in found["problems"] if "has not taken" in each]
        return found

    @property
    def last_question(self) -> str:
        return str(self.model.requests[-1]["messages"][-1]["content"])


@contextmanager
def mornings(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mornings]:
    with sources(folder, monkeypatch) as services, scripted() as model:
        services.articles.clear()
        services.filings.clear()
        yield Mornings(services, model, monkeypatch)


def by_hand(said: Sequence[Said], bars: Mapping[str, Sequence[DailyBar]], today: str) -> dict[str, float]:
    """Score answers with a plain loop, on the bars before `today`. New York opens at 14:30 UTC in winter."""
    record = dict.fromkeys(("calls", "open_calls", "right", "following", "holding"), 0.0)
    last_before_open = {}
    for at, symbol, action in said:
        later = [bar for bar in bars[symbol] if f"{at:%Y-%m-%d %H:%M}" < f"{bar.day} 14:30" and bar.day < today]
        last_before_open[symbol, later[0].day if later else at] = action, later

    for action, later in last_before_open.values():
        if len(later) < HORIZON_DAYS:
            record["open_calls"] += action != "HOLD"
            continue

        change = later[HORIZON_DAYS - 1].close / later[0].open - 1
        record["holding"] += STAKE * change
        record["calls"] += action != "HOLD"
        record["right"] += (action == "BUY" and change > 0) or (action == "SELL" and change < 0)
        if action == "BUY":
            record["following"] += STAKE * (change - ROUND_TRIP)
    return record
