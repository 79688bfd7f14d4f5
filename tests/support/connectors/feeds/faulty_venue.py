"""A venue whose streams and replies can lag or fail, on an event loop that skips its waits."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import Any
from unittest.mock import patch

import ccxt

from quorum.connectors.feeds.exchange import CcxtFeed
from quorum.connectors.feeds.protocol import Feed
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import BarClosed
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.workers.feeds.feed_runner import FeedAlert, FeedRunnerSink

START_S = 1_704_067_200
"""A Monday's midnight. Other times are seconds since then."""


class VirtualTime:
    """A clock that jumps to the next timer whenever all tasks wait."""

    def __init__(self, at: float = 10.0) -> None:
        self.at = at

    def now(self) -> int:
        return START_S * NS_PER_S + round(self.at * NS_PER_S)

    def run(self, job: Coroutine[Any, Any, object], until: float) -> None:
        def skip(wait_s: float) -> list[object]:
            self.at += wait_s
            return []

        with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner, suppress(TimeoutError):
            loop: Any = runner.get_loop()
            loop.time = lambda: self.at
            loop._selector.select = skip
            runner.run(asyncio.wait_for(job, until - self.at))


class Run:
    """What a feed has done up to a time. It is restarted after a failure, as by its host."""

    def __init__(self, feed: Feed, time: VirtualTime, until: float, ahead_s: int = 0) -> None:
        self.events: list[Any] = []
        self.alerts: list[FeedAlert] = []
        self.reconnects: list[float] = []
        meter = FeedMeter("faulty", [])
        sink = FeedRunnerSink(self.events.append, meter, lambda: time.now() + ahead_s * NS_PER_S, self.alerts.append)

        async def host() -> None:
            while True:
                with suppress(FeedError):
                    await feed.run(sink, dict(sink.since))
                self.reconnects.append(time.at)
                await asyncio.sleep(1)

        time.run(host(), until)
        self.silent_s = (sink.now() - sink.last_received_at) / NS_PER_S
        self.severities = [(each.key, each.alert.severity) for each in self.alerts]
        bars = self.of(BarClosed)
        self.bars = [(each.occurred_at // NS_PER_S - START_S, each.close) for each in bars]
        self.delays = [(each.observed_at - each.occurred_at) / NS_PER_S for each in bars]

    def of(self, kind: type) -> list[Any]:
        return [each for each in self.events if each.key == "A" and type(each) is kind]


def price(second: int) -> float:
    return 10_000.0 + second


@dataclass
class FaultyVenue:
    """Markets A and B, which trade at `price`. The faults concern A."""

    id: str = "binance"
    trades_every_s: int = 1
    closes_at: float = inf
    is_mute: Callable[[str, float], bool] = lambda _kind, _at: False
    fails: Callable[[str, float], bool] = lambda _kind, _at: False
    as_of: Callable[[str, float], float] = lambda _kind, at: at
    """The time whose state a reply shows."""
    omits: Callable[[int, float], bool] = lambda _opened, _at: False
    time: VirtualTime = field(default_factory=VirtualTime)
    connections: int = 0
    requests: int = 0

    def __post_init__(self) -> None:
        self.has = dict.fromkeys(("watchOHLCV", "fetchOHLCV", "watchBidsAsks", "fetchBidsAsks", "fetchTime"), True)
        self.markets: dict[str, Any] = {"A": {}, "B": {}}
        self.timeframes = {"1m": "", "1h": ""}
        self.parse_timeframe = ccxt.Exchange.parse_timeframe
        self.retry_at = 0.0
        self.apiKey = ""
        self.precisionMode = None
        self.feature_value = lambda *_: 500

    def feed(self, publish: Any = ("bars", "quotes"), **settings: Any) -> CcxtFeed:
        keys = {"A": "A", "B": "B"}
        chosen = ExchangeFeed(exchange=self.id, symbols=tuple(keys), keys=keys, publish=publish, **settings)
        return CcxtFeed("f", chosen)

    def installed(self) -> Any:
        return patch.multiple(CcxtFeed.__module__, make_venue=lambda *_: self, tap=self._tap)

    def run(self, until: float, ahead_s: int = 0, **settings: Any) -> Run:
        with self.installed():
            return Run(self.feed(**settings), self.time, until, ahead_s)

    def _tap(self, _venue: object, _sink: object, on_quote: Callable[[Any], None]) -> None:
        self._on_quote = on_quote
        self.connections += 1

    def _last(self, at: float) -> int:
        """Return the time of the last trade."""
        return int(min(at, self.closes_at - 1)) // self.trades_every_s * self.trades_every_s

    def _pushes(self, kind: str, symbol: str) -> bool:
        at = self.time.at
        return self._last(at) == int(at) and not (symbol == "A" and self.is_mute(kind, at))

    async def _next_push(self, kind: str, symbol: str) -> int:
        while True:
            await asyncio.sleep(1.25 - self.time.at % 1)
            if self._pushes(kind, symbol):
                return int(self.time.at)

    def _reply_time(self, kind: str, symbol: str) -> int:
        self.requests += 1
        if symbol == "A" and self.fails(kind, self.time.at):
            raise ccxt.ExchangeNotAvailable("503")
        return self._last(self.as_of(kind, self.time.at) if symbol == "A" else self.time.at)

    def _candle(self, opened: int, step: int, at: int) -> list[float]:
        last = self._last(min(at, opened + step - 1))
        return [(START_S + opened) * 1000, price(opened), price(last), price(opened), price(last), last - opened + 1]

    def _quote(self, symbol: str, at: int) -> dict[str, Any]:
        return {"symbol": symbol, "bid": price(at), "ask": price(at) + 1, "bidVolume": 9, "askVolume": 9}

    def _trade(self, at: int) -> dict[str, Any]:
        number = str((START_S + at) // self.trades_every_s)
        return {"id": number, "timestamp": (START_S + at) * 1000, "price": price(at), "amount": 1}

    async def load_markets(self) -> dict[str, Any]:
        return self.markets

    async def close(self) -> None:
        pass

    async def fetch_time(self) -> int:
        return self.time.now() // 10**6

    async def fetch_ohlcv(self, symbol: str, timeframe: str, since: int, _limit: int) -> list[list[float]]:
        at = self._reply_time("bars", symbol)
        step = self.parse_timeframe(timeframe)
        opens = range(since // 1000 - START_S, at + 1, step)
        candles = (
            self._candle(each, step, at) for each in opens if symbol != "A" or not self.omits(each, self.time.at)
        )
        return [each for each in candles if each[5] > 0]

    async def watch_ohlcv(self, symbol: str, timeframe: str) -> list[list[float]]:
        at = await self._next_push("bars", symbol)
        step = self.parse_timeframe(timeframe)
        return [self._candle(at // step * step, step, at)]

    async def fetch_bids_asks(self, symbols: list[str]) -> dict[str, Any]:
        return {each: self._quote(each, self._reply_time("quotes", each)) for each in symbols}

    async def watch_bids_asks(self, symbols: list[str]) -> None:
        at = await self._next_push("quotes", "B")
        for symbol in (each for each in symbols if self._pushes("quotes", each)):
            self._on_quote(self._quote(symbol, at))

    async def fetch_trades(self, symbol: str, *_: object) -> list[dict[str, Any]]:
        at = self._reply_time("trades", symbol)
        return [self._trade(at - n * self.trades_every_s) for n in range(50)]

    async def watch_trades(self, symbol: str) -> list[dict[str, Any]]:
        return [self._trade(await self._next_push("trades", symbol))]
