"""Gaps in trades and bars, against a fake venue: how they are backfilled, and which are reported and stay open."""

import asyncio
from typing import Any

import ccxt.async_support
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.feeds.bar_feed import BarPublisher
from quorum.connectors.feeds.ccxt_exchange import Traits, candles_per_page
from quorum.connectors.feeds.exchange import Quotes
from quorum.connectors.feeds.protocol import Newest, Stream
from quorum.connectors.feeds.trade_feed import TradeFeed
from quorum.connectors.feeds.watchdog import InstrumentWatch
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S, Event
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.workers.feeds.feed_runner import FeedRunnerSink

KEY = "BTC/USDT@venue"
T0_MS = 1_704_189_600_000
MIN_MS = 60_000
BY_NUMBER = Traits(consecutive=True, by_number="byNumber", recent="recent", page=5)
BY_TIME = Traits(consecutive=True)
BACKWARDS = Traits(consecutive=True, newest_first=True, page=4)
UNNUMBERED = Traits()
STREAMS: list[Stream] = []


def trade(number: int, **fields: Any) -> dict[str, Any]:
    usual = {"id": str(number), "timestamp": T0_MS + 1_000 * number, "price": 100.0, "amount": 1.0, "side": "buy"}
    return usual | {"info": {"raw": number}} | fields


def candle(minute: int, close: float = 100.0) -> list[Any]:
    return [T0_MS + minute * MIN_MS, 100.0, 110.0, 90.0, close, 3.0]


class Venue:
    """Fake venue that returns past trades and bars the way its traits describe."""

    def __init__(self, traits: Traits, key: str = "a-key") -> None:
        self.id = "venue"
        self.traits = traits
        self.apiKey = key
        self.trades: list[dict[str, Any]] = []
        self.candles: list[list[Any]] = []
        self.asked: list[dict[str, Any]] = []
        self.newest = 6

    async def fetch_trades(
        self, _symbol: str, since: int | None, limit: int, params: dict[str, Any] | None = None
    ) -> list[dict[str, Any]]:
        params = params or {}
        self.asked.append({"since": since} | params)
        if "fromId" in params:
            return [each for each in self.trades if int(each["id"]) >= params["fromId"]][:limit]
        found = [each for each in self.trades if since is None or each["timestamp"] >= since]
        if self.traits.newest_first:
            return [each for each in found if each["timestamp"] <= params["until"]][-limit:]
        return found[-self.newest :] if since is None else found[:limit]

    async def fetch_ohlcv(self, _symbol: str, _timeframe: str, since: int | None, _limit: int) -> list[list[Any]]:
        self.asked.append({"since": since})
        return [each for each in self.candles if since is None or each[0] >= since]


class Collector:
    """The host's sink, publishing to a list."""

    def __init__(self, at_ms: int = T0_MS + MIN_MS) -> None:
        self.events: list[Event] = []
        self.at_ns = at_ms * NS_PER_MS
        self.sink = FeedRunnerSink(self.events.append, FeedMeter("trade_feed", STREAMS), lambda: self.at_ns)
        self.watch = InstrumentWatch(self.sink, KEY, 60)
        self.refused: list[str] = []
        self.sink.refuse = self._refuse  # type: ignore[method-assign]

    def _refuse(self, reason: str, message: str = "") -> None:
        self.refused.append(reason)

    @property
    def numbers(self) -> list[int]:
        return [int(event.id.rpartition("/")[2]) for event in self.events]


def trade_feed_of(venue: Venue, collector: Collector, last: int | None) -> TradeFeed:
    trade_feed = TradeFeed(venue, "BTC/USDT", KEY, collector.sink, collector.watch, venue.traits)
    if last is not None:
        at = (T0_MS + 1_000 * last) * NS_PER_MS
        trade_feed.resume(Newest(at, f"{KEY}/trade/{last}"), 3_600 * NS_PER_S)
    return trade_feed


@pytest.mark.parametrize("traits", [BY_NUMBER, BY_TIME, BACKWARDS], ids=["by number", "by time", "backwards"])
@pytest.mark.parametrize("missed", [1, 4, 5, 6, 7, 23])
def test_backfills_a_gap_of_any_length_before_newer_trades(traits: Traits, missed: int) -> None:
    venue = Venue(traits)
    collector = Collector()
    venue.trades = [trade(n) for n in range(1, missed + 4)]
    trade_feed = trade_feed_of(venue, collector, 1)
    asyncio.run(trade_feed.process([trade(missed + 2), trade(missed + 3)]))
    assert collector.numbers == list(range(2, missed + 4))
    assert collector.refused == []


def test_fetches_nothing_if_no_trade_is_missing() -> None:
    venue = Venue(BY_NUMBER)
    collector = Collector()
    trade_feed = trade_feed_of(venue, collector, 1)
    asyncio.run(trade_feed.process([trade(3), trade(2), trade(2)]))
    asyncio.run(trade_feed.process([trade(1), trade(4)]))
    assert collector.numbers == [2, 3, 4]
    assert venue.asked == []


def test_requests_recent_trades_first_because_they_cost_least() -> None:
    venue = Venue(BY_NUMBER)
    collector = Collector()
    venue.trades = [trade(n) for n in range(1, 8)]
    asyncio.run(trade_feed_of(venue, collector, 1).process([trade(7)]))
    assert [each.get("fetchTradesMethod") for each in venue.asked] == ["recent"]
    assert collector.numbers == [2, 3, 4, 5, 6, 7]


def test_reports_an_old_gap_that_cannot_be_filled_without_a_key() -> None:
    venue = Venue(BY_NUMBER, key="")
    collector = Collector()
    venue.trades = [trade(n) for n in range(1, 21)]
    asyncio.run(trade_feed_of(venue, collector, 1).process([trade(20)]))
    assert collector.numbers == [15, 16, 17, 18, 19, 20]
    assert collector.refused == [f"{KEY}: trades 2 to 14 are missing: the exchange does not return them"]


def test_trades_that_the_venue_lacks_are_reported_once() -> None:
    venue = Venue(BY_TIME)
    collector = Collector()
    venue.trades = [trade(n) for n in (1, 2, 5, 6)]
    trade_feed = trade_feed_of(venue, collector, 1)
    asyncio.run(trade_feed.process([trade(6)]))
    asyncio.run(trade_feed.process([trade(7)]))
    assert collector.numbers == [2, 5, 6, 7]
    assert collector.refused == [f"{KEY}: trades 3 to 4 are missing: the exchange does not return them"]


def test_an_unreadable_trade_is_reported_and_fetched_again() -> None:
    venue = Venue(BY_TIME)
    collector = Collector()
    venue.trades = [trade(n) for n in range(1, 5)]
    trade_feed = trade_feed_of(venue, collector, 1)
    asyncio.run(trade_feed.process([trade(2), trade(3, price=None), trade(4), trade(5, id=None)]))
    assert collector.numbers == [2, 3, 4]
    assert collector.refused == [
        f"{KEY}: a trade has no id or no time",
        f"{KEY}: a trade cannot be read: no price",
    ]


def test_a_gap_longer_than_backfill_s_is_reported_and_not_filled() -> None:
    venue = Venue(BY_TIME)
    collector = Collector(T0_MS + 2 * 3_600_000)
    trade_feed = trade_feed_of(venue, collector, 1)
    assert trade_feed._number is None
    asyncio.run(trade_feed.process([trade(900)]))
    assert collector.numbers == [900]
    assert venue.asked == []
    assert collector.refused == [f"{KEY}: the gap since the last trade exceeds backfill_s and is not filled"]


def test_unnumbered_trades_are_fetched_again_after_connecting() -> None:
    venue = Venue(UNNUMBERED)
    collector = Collector()
    venue.trades = [trade(n, id=f"x{n}") for n in range(1, 4)]
    trade_feed = trade_feed_of(venue, collector, None)
    asyncio.run(trade_feed.repair())
    venue.trades += [trade(n, id=f"x{n}") for n in range(4, 7)]
    asyncio.run(trade_feed.process([trade(6, id="x6")]))
    asyncio.run(trade_feed.process([trade(7, id="x7")]))
    assert [event.occurred_at for event in collector.events] == [(T0_MS + 1_000 * n) * NS_PER_MS for n in range(1, 8)]
    assert len(venue.asked) == 3


def test_follows_trade_numbers_that_restart_lower() -> None:
    venue = Venue(BY_TIME)
    collector = Collector()
    trade_feed = trade_feed_of(venue, collector, 5_000)
    late = {"timestamp": T0_MS + 1_000 * 5_000 + 60_001}
    asyncio.run(trade_feed.process([trade(4_999)]))
    asyncio.run(trade_feed.process([trade(7, **late), trade(8, **late)]))
    assert collector.numbers == [7, 8]
    assert collector.refused == [f"{KEY}: trade numbers restart at 7"]


def test_does_not_resume_from_a_trade_id_of_another_format() -> None:
    collector = Collector()
    trade_feed = TradeFeed(Venue(BY_TIME), "BTC/USDT", KEY, collector.sink, collector.watch, BY_TIME)
    trade_feed.resume(Newest(collector.at_ns, "a-trade"), NS_PER_S)
    assert trade_feed._number is None
    assert len(collector.refused) == 1


@given(
    received=st.lists(st.integers(1, 30), max_size=40),
    cuts=st.lists(st.integers(0, 40), max_size=5),
    traits=st.sampled_from([BY_NUMBER, BY_TIME, BACKWARDS]),
)
def test_lost_duplicate_and_reordered_trades_are_emitted_once_in_order(
    received: list[int], cuts: list[int], traits: Traits
) -> None:
    venue = Venue(traits)
    collector = Collector()
    trade_feed = trade_feed_of(venue, collector, 0)

    async def scenario() -> None:
        start = 0
        for end in [*sorted(cuts), len(received)]:
            batch = received[start:end]
            known = max([0, *received[:end]])
            venue.trades = [trade(n) for n in range(1, known + 1)]
            await trade_feed.process([trade(n) for n in batch])
            start = max(start, end)

    asyncio.run(scenario())
    assert collector.numbers == list(range(1, max([0, *received]) + 1))
    assert collector.refused == []


def bars_of(venue: Venue, collector: Collector, last: int | None = None) -> BarPublisher:
    bars = BarPublisher(venue, "BTC/USDT", KEY, collector.sink, collector.watch, "1m")
    if last is not None:
        opened = (T0_MS + last * MIN_MS) * NS_PER_MS
        bars.resume(Newest(opened + NS_PER_MIN, f"{KEY}/bar60/{opened}"), 3_600 * NS_PER_S)
    return bars


def minutes(collector: Collector) -> list[float]:
    return [(number // NS_PER_MS - T0_MS) / MIN_MS for number in collector.numbers]


def test_emits_only_closed_bars_with_their_final_values() -> None:
    collector = Collector()
    bars = bars_of(Venue(UNNUMBERED), collector)
    bars.process([candle(0, 100.0)])
    bars.process([candle(0, 101.0)])
    assert collector.events == []
    bars.process([candle(1, 102.0)])
    bars.process([candle(1, 103.0), candle(2, 104.0)])
    bars.process([candle(1, 999.0)])
    assert minutes(collector) == [0, 1]
    assert [getattr(event, "close", None) for event in collector.events] == [101.0, 103.0]


def test_backfills_missed_bars_in_order() -> None:
    venue = Venue(UNNUMBERED)
    collector = Collector(T0_MS + 6 * MIN_MS)
    venue.candles = [candle(n, 100.0 + n) for n in range(7)]
    bars = bars_of(venue, collector, last=1)
    bars.process([candle(5, 105.0)])
    bars.process([candle(6, 106.0)])
    assert collector.events == []
    asyncio.run(bars.repair())
    assert minutes(collector) == [2, 3, 4, 5]
    assert venue.asked[0] == {"since": T0_MS + 2 * MIN_MS}


def test_an_unreadable_bar_is_reported() -> None:
    collector = Collector()
    bars = bars_of(Venue(UNNUMBERED), collector)
    bars.process([[T0_MS, 100.0, None, 90.0, 100.0, 1.0], candle(1)])
    assert collector.events == []
    assert collector.refused == [f"{KEY}: a bar cannot be read: no high"]


def test_an_unnumbered_quote_is_emitted_only_if_it_changed() -> None:
    collector = Collector()
    quotes = Quotes({"BTC/USDT": KEY}, collector.sink, {KEY: collector.watch}, UNNUMBERED)
    top = {"symbol": "BTC/USDT", "bid": 99.0, "ask": 101.0, "bidVolume": 1.0, "askVolume": 2.0}
    for ticker in (top, top, top | {"bid": 98.0}, top | {"symbol": "ETH/USDT"}, top | {"ask": None}, top):
        quotes.process(ticker)
    assert [getattr(event, "bid", None) for event in collector.events] == [99.0, 98.0, 99.0]
    assert len({event.id for event in collector.events}) == 3
    assert collector.refused == [f"{KEY}: a quote cannot be read: no ask"]


@pytest.mark.parametrize("quiet", [299, 300, 301, 499, 1_000])
def test_bars_resume_after_a_lull_longer_than_a_page_of_coinbase(quiet: int) -> None:
    async def answer(query: dict[str, str]) -> dict[str, Any]:
        starts = (T0_MS // 1_000 + 60 * minute for minute in (quiet + 2, quiet + 1, quiet))
        values = dict.fromkeys(("open", "high", "low", "close", "volume"), "1")
        return {"candles": [values | {"start": at} for at in starts if int(query["start"]) <= at < int(query["end"])]}

    venue = ccxt.async_support.coinbase()
    collector = Collector(T0_MS)
    venue.set_markets([{"id": "A-USD", "symbol": "A/USD", "base": "A", "quote": "USD", "type": "spot", "spot": True}])
    venue.v3PublicGetBrokerageMarketProductsProductIdCandles = answer
    bars = BarPublisher(venue, "A/USD", KEY, collector.sink, collector.watch, "1m", candles_per_page(venue, "A/USD"))
    bars.resume(Newest(collector.at_ns, ""), 0)
    collector.at_ns += (quiet + 2) * NS_PER_MIN + 30 * NS_PER_S
    asyncio.run(bars.repair())
    assert minutes(collector) == [quiet, quiet + 1]
