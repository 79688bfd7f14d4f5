"""What real exchanges do and the test venues do not, through ccxt's own clients."""

import asyncio
import json
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from quorum.connectors.feeds.ccxt_exchange import make_venue, tap, timeframe_within, together
from quorum.connectors.feeds.exchange import CcxtFeed
from quorum.connectors.feeds.protocol import Newest
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.connectors.store.protocol import FolderStore
from quorum.importers.downloads.exchange_history import ExchangeMarket, connect
from quorum.importers.downloads.run import backfill
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.market import BarClosed, TradeTicked
from tests.support.connectors.feeds.faulty_venue import VirtualTime
from tests.support.connectors.feeds.texts_told import RecordingSink
from tests.support.importers.downloads.fetching import request_for

SYMBOL = "BTC/USDT:USDT"
MIDNIGHT = 1_704_067_200_000
HOUR = 3_600_000


def client(exchange: str) -> Any:
    market = {"id": "BTCUSDT", "symbol": SYMBOL, "base": "BTC", "quote": "USDT", "type": "swap", "spot": False}
    flags = dict.fromkeys(("swap", "linear", "contract"), True)
    venue = make_venue(ExchangeFeed(exchange=exchange, symbols=(SYMBOL,)), {SYMBOL: market | flags})
    venue.enableRateLimit = False
    return venue


def published(venue: Any, since: Any = None, **settings: Any) -> RecordingSink:
    """Run a feed at 17:00 for a second, or until one of the venue's mocks has no answers left."""
    sink = RecordingSink(lambda: (MIDNIGHT + 17 * HOUR) * NS_PER_MS)
    feed = CcxtFeed("f", ExchangeFeed(exchange=venue.id, symbols=(SYMBOL,), **settings))
    with suppress(StopAsyncIteration):
        VirtualTime(0).run(together(feed._jobs(venue, {SYMBOL: "k"}, sink, since or {})), 1)
    return sink


def test_the_trades_of_a_perpetual_at_binance_are_not_fetched_from_its_spot_market() -> None:
    venue = client("binance")
    venue.fetch = AsyncMock(side_effect=[])
    published(venue, transport="rest")
    assert "/fapi/v1/trades?" in venue.fetch.call_args.args[0]


def test_prints_outside_the_order_book_are_skipped_and_leave_no_gap() -> None:
    venue = client("binanceusdm")
    row = {"e": "trade", "s": "BTCUSDT", "T": MIDNIGHT, "q": "1", "m": True}
    prints = [("MARKET", "100"), ("INSURANCE_FUND", "90"), ("ADL", "110"), ("NA", "0"), ("MARKET", "101")]
    trades = [venue.parse_ws_trade(row | {"t": n, "X": kind, "p": price}) for n, (kind, price) in enumerate(prints, 1)]
    venue.watch_trades = AsyncMock(side_effect=[trades])
    venue.fetch = AsyncMock(return_value=[])
    sink = published(venue)
    assert ([event.price for event in sink.events], sink.refused, venue.fetch.call_count) == ([100, 101], [], 0)


def test_bybit_s_quotes_are_published_although_ccxt_hands_them_over_by_symbol() -> None:
    async def quotes() -> list[Any]:
        venue = client("bybit")
        found = list[Any]()
        tap(venue, RecordingSink(), found.append)
        book = {"s": "BTCUSDT", "b": [["100", "1"]], "a": [["101", "2"]]}
        message = {"topic": "orderbook.1.BTCUSDT", "type": "snapshot", "ts": MIDNIGHT, "data": book}
        venue.client("ws://127.0.0.1/linear").handle_text_or_binary_message(json.dumps(message))
        await venue.close()
        return found

    assert [(each["symbol"], each["bid"], each["ask"]) for each in asyncio.run(quotes())] == [(SYMBOL, 100, 101)]


def test_coinbase_s_quotes_of_a_pair_in_usdc_arrive_under_the_pair_in_usd() -> None:
    venue = client("coinbase")
    venue.watch_ticker = AsyncMock(side_effect=[{"symbol": "BTC/USD", "bid": 100, "ask": 101}])
    assert [(event.key, event.bid) for event in published(venue, publish=("quotes",)).events] == [("k", 100)]


def test_hyperliquid_s_quotes_come_from_its_book_because_its_tickers_have_impact_prices() -> None:
    venue = client("hyperliquid")
    venue.watch_ticker = AsyncMock(side_effect=[])
    venue.watch_order_book = AsyncMock(side_effect=[{"bids": [[100, 1]], "asks": [[101, 2]]}])
    assert [(event.bid, event.ask) for event in published(venue, publish=("quotes",)).events] == [(100, 101)]


LAST_TRADE = {(TradeTicked, "k"): Newest((MIDNIGHT + 17 * HOUR - 9_000) * NS_PER_MS, "k/trade/1")}
NEXT_TRADE = {"id": "9", "timestamp": MIDNIGHT + 17 * HOUR, "price": 100, "amount": 1}


def test_trades_at_hyperliquid_continue_after_a_gap_although_it_lists_no_past_ones() -> None:
    venue = client("hyperliquid")
    venue.watch_trades = AsyncMock(side_effect=[[NEXT_TRADE]])
    sink = published(venue, LAST_TRADE)
    assert (len(sink.events), ["are missing" in reason for reason, _ in sink.refused]) == (1, [True])


@pytest.mark.parametrize("reaches", [True, False])
def test_a_gap_before_the_newest_trades_that_okx_lists_is_reported(reaches: bool) -> None:
    venue = client("okx")
    last = NEXT_TRADE | {"id": "1", "timestamp": MIDNIGHT + 17 * HOUR - 9_000}
    venue.fetch_trades = AsyncMock(return_value=[last] * reaches + [NEXT_TRADE])
    venue.watch_trades = AsyncMock(side_effect=[])
    sink = published(venue, LAST_TRADE)
    assert ["are missing" in reason for reason, _ in sink.refused] == [True] * (not reaches)
    assert venue.fetch_trades.call_args.args[2] == 500


def test_days_end_at_midnight_utc_although_okx_streams_those_of_hong_kong() -> None:
    def days(*hours: int) -> list[list[int]]:
        return [[MIDNIGHT + hour * HOUR, 1, 1, 1, 1, 1] for hour in hours]

    for since, ends in (({}, []), ({(BarClosed, "k"): Newest((MIDNIGHT - 24 * HOUR) * NS_PER_MS, "")}, [MIDNIGHT])):
        venue = client("okx")
        venue.watch_ohlcv = AsyncMock(side_effect=[days(-8, 16)])
        venue.fetch_ohlcv = AsyncMock(return_value=days(-24, 0))
        sink = published(venue, since, publish=("bars",), interval="1d", backfill_s=1e6)
        assert [event.occurred_at // NS_PER_MS for event in sink.events] == ends


def test_days_are_joined_at_htx_which_has_only_those_of_hong_kong() -> None:
    assert timeframe_within(client("htx"), SYMBOL, 86_400)[0] == "4h"


@pytest.mark.parametrize("exchange", ["okx", "bybit"])
@pytest.mark.parametrize("hours", [range(0, 2_000, 8), range(700), range(900, 2_000, 4)], ids=["8h", "1h", "new"])
def test_no_rate_is_lost_where_a_page_has_the_newest_of_its_span(exchange: str, hours: range) -> None:
    venue = client(exchange)
    times = [MIDNIGHT + hour * HOUR for hour in hours]

    async def okx(query: dict[str, int]) -> object:
        page = [at for at in times[::-1] if query["before"] < at < query.get("after", at + 1)][: query["limit"]]
        return {"data": [{"instId": "BTCUSDT", "fundingTime": at, "realizedRate": "0"} for at in page]}

    async def bybit(query: dict[str, int]) -> object:
        page = [at for at in times[::-1] if query["startTime"] <= at <= query["endTime"]][: query["limit"]]
        return {"result": {"list": [{"symbol": "BTCUSDT", "fundingRateTimestamp": at} for at in page]}}

    venue.publicGetPublicFundingRateHistory = okx
    venue.publicGetV5MarketFundingHistory = bybit
    assert [at for at, _ in asyncio.run(ExchangeMarket(venue, SYMBOL).funding(MIDNIGHT, times[-1] + 1))] == times


@pytest.mark.parametrize("exchange", ["okx", "blofin", "htx"])
def test_volume_counts_contracts_as_orders_do(exchange: str) -> None:
    named = {"id": MIDNIGHT // 1000, "vol": 300, "amount": 3}
    row = named if exchange == "htx" else [MIDNIGHT, 9, 9, 9, 9, 300, 3, 27, 1]
    markets = client(exchange).markets
    for venue in (client(exchange), connect(exchange)):
        venue.set_markets(markets)
        venue.fetch2 = AsyncMock(return_value={"data": [row]})
        assert asyncio.run(venue.fetch_ohlcv(SYMBOL, "1m", MIDNIGHT, 1))[0][5] == 300
    assert client("htx").parse_ohlcv(named, {"contract": False})[5] == 3


def test_downloaded_days_of_htx_begin_at_midnight_utc() -> None:
    async def candles(_: str, timeframe: str, *__: int) -> object:
        return [[MIDNIGHT + n * HOUR, n, n, n, n, 1] for n in range(-8, 72, {"4h": 4, "1d": 24}[timeframe])]

    venue = client("htx")
    venue.fetch_ohlcv = candles
    days = asyncio.run(ExchangeMarket(venue, SYMBOL).candles("1d", MIDNIGHT, MIDNIGHT + 48 * HOUR, 24 * HOUR))
    assert days == [[MIDNIGHT, 0, 20, 0, 20, 6], [MIDNIGHT + 24 * HOUR, 24, 44, 24, 44, 6]]


@pytest.mark.parametrize(
    ("hours", "missing"),
    [
        ([*range(10), *range(13, 48)], 3),
        (range(4, 44, 4), 2),
        ([0, 8, 16, 17, 18, 19, 20, 24, 32, 40], 0),
        ([0, 16, 32], 3),
        ([], 6),
    ],
)
def test_missing_rates_are_counted_by_the_interval_of_their_time(tmp_path: Path, hours: Any, missing: int) -> None:
    venue = client("binance")
    request = request_for("binance", "funding", MIDNIGHT, MIDNIGHT + 48 * HOUR)
    rates = [{"timestamp": MIDNIGHT + hour * HOUR + hour % 3, "fundingRate": 0.0} for hour in hours]
    venue.fetch_funding_rate_history = AsyncMock(return_value=rates)
    gaps = asyncio.run(backfill(ExchangeMarket(venue, SYMBOL), FolderStore(tmp_path), request)).gaps
    assert gaps
    assert gaps.missing == missing


def polled(monkeypatch: pytest.MonkeyPatch, hours: range, **settings: Any) -> tuple[list[Any], list[int]]:
    """Poll candles of `hours.step` hours on a simulated clock. Return the bars, and the heartbeats' times in ms."""
    venue = client("binance")
    time = VirtualTime(hours.start * 3_600)
    beats = []

    async def candles(_: str, __: str, since: int, ___: int) -> object:
        opens = range(MIDNIGHT, time.now() // NS_PER_MS, hours.step * HOUR)
        return [[at, 1, 1, 1, 1, 1] for at in opens if at >= since]

    sink = RecordingSink(time.now)
    venue.fetch_ohlcv = candles
    monkeypatch.setattr(sink, "heartbeat", lambda: beats.append(time.now() // NS_PER_MS))
    feed = CcxtFeed("f", ExchangeFeed(exchange="binance", symbols=(SYMBOL,), **settings))
    time.run(together(feed._jobs(venue, {SYMBOL: "k"}, sink, {})), hours.stop * 3_600)
    return sink.events, beats


@pytest.mark.parametrize("start", [1, 100])
def test_a_polled_week_is_published_when_it_ends_on_monday(monkeypatch: pytest.MonkeyPatch, start: int) -> None:
    bars, _ = polled(monkeypatch, range(start, 340, 168), publish=("bars",), interval="1w", transport="rest", stale_s=0)
    assert [bar.observed_at // NS_PER_MS - MIDNIGHT for bar in bars] == [168 * HOUR + 2000, 336 * HOUR + 2000]


def test_polled_bars_are_a_sign_of_life(monkeypatch: pytest.MonkeyPatch) -> None:
    _, beats = polled(monkeypatch, range(2), publish=("bars",), interval="1h", transport="rest")
    assert max(b - a for a, b in pairwise([MIDNIGHT, *beats, MIDNIGHT + 2 * HOUR])) == 30_000


@pytest.mark.parametrize(
    ("key", "page", "numbers", "gaps"),
    [
        ("", [1, 3, 5, 8, 9], [1, 3, 5, 8], []),
        ("key", [3, 5, 8], [1, 3, 5, 8], []),
        ("", [3, 5, 8], [1, 3, 5, 8], ["2 to 2"]),
        ("", [10, 11], [1, 8], ["2 to 7"]),
    ],
)
def test_numbers_that_binances_futures_skip_within_a_page_are_not_missing(
    key: str, page: list[int], numbers: list[int], gaps: list[str]
) -> None:
    def trades(*ids: int) -> object:
        return [{"id": str(n), "timestamp": MIDNIGHT, "price": n, "amount": 1, "info": {}} for n in ids]

    venue = client("binanceusdm")
    venue.apiKey = key
    venue.fetch_trades = AsyncMock(return_value=trades(*page))
    venue.watch_trades = AsyncMock(side_effect=[trades(1, 8)])
    sink = published(venue)
    assert [event.price for event in sink.events] == numbers
    assert [" ".join(reason.split()[2:5]) for reason, _ in sink.refused] == gaps


def test_the_past_of_a_perpetual_at_htx_is_requested_without_the_size_that_overrides_its_span() -> None:
    venue = client("htx")
    venue.fetch = AsyncMock(return_value={"data": []})
    asyncio.run(ExchangeMarket(venue, SYMBOL).candles("1h", MIDNIGHT, MIDNIGHT + HOUR, HOUR))
    assert f"from={MIDNIGHT // 1000}" in (url := venue.fetch.call_args.args[0])
    assert "size=" not in url


def test_downloaded_bars_of_several_days_are_the_venues_own_as_in_its_feed() -> None:
    async def candles(_: str, timeframe: str, *__: int) -> object:
        return [[n * HOUR, 1, 1, 1, 1, 1] for n in range(24, 240, {"1d": 24, "3d": 72}[timeframe])]

    venue = client("binanceusdm")
    venue.fetch_ohlcv = candles
    found = asyncio.run(ExchangeMarket(venue, SYMBOL).candles("3d", 0, 144 * HOUR, 72 * HOUR))
    assert [each[0] for each in found] == [24 * HOUR, 96 * HOUR]
