"""Bars, quotes and errors of exchanges, through the real ccxt against local servers."""

import asyncio
import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import ccxt
import pytest

from quorum.connectors.feeds.ccxt_exchange import make_venue, next_update, tap
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import BarClosed, QuoteTicked
from tests.support.connectors.feeds.binance import binance, data
from tests.support.connectors.feeds.contract import QUIET_S, Listener
from tests.support.connectors.feeds.servers import (
    Binance,
    CoinbaseQuotes,
    KrakenBars,
    KrakenQuotes,
    Server,
    kraken_rows,
)
from tests.support.patience import PATIENCE_S


def kraken_bars(**settings: Any) -> KrakenBars:
    pairs = json.loads(data("api/nautilus/kraken/http_asset_pairs.json").read_text("utf-8"))
    rows = kraken_rows(data("api/nautilus/kraken/http_ohlc.json"), 40)
    return KrakenBars(rows, pairs, publish=("bars",), **settings)


def listen(server: KrakenBars) -> Listener:
    listener = Listener(server.feed())
    listener.sink._now = server.now
    return listener


@pytest.mark.slow
def test_websocket_bars_match_the_recording_across_a_disconnect() -> None:
    async def scenario() -> None:
        server = kraken_bars()
        async with server.serving():
            listener = listen(server)
            async with listener.running() as task:
                await server.publish(0, 10)
                await listener.wait_for_events(server.expected[:9], task)
                await server.cut()
                await server.miss(10, 30)
                await server.publish(30, 40)
                await listener.wait_for_events(server.expected[:39], task)
                assert listener.refused == []
        rows = server.items[:39]
        for bar, row in zip(listener.events, rows, strict=True):
            assert isinstance(bar, BarClosed)
            values = (bar.open, bar.high, bar.low, bar.close, bar.volume)
            assert values == tuple(float(row[n]) for n in (1, 2, 3, 4, 6))
            assert bar.occurred_at == (row[0] + 60) * 1_000_000_000

    asyncio.run(scenario())


def test_rest_bars_start_with_the_current_one_and_resume_after_a_restart() -> None:
    async def scenario() -> None:
        server = kraken_bars(transport="rest")
        async with server.serving():
            listener = listen(server)
            await server.miss(0, 10)
            async with listener.running() as task:
                await listener.until(lambda: any("OHLC" in each for each in server.requests), task, "a request")
                await asyncio.sleep(QUIET_S)
                assert listener.events == []
            listener.sink.resume({(BarClosed, "BTC/USDT@kraken"): _newest(server, 4)}, [])
            await server.miss(10, 20)
            async with listener.running() as task:
                await listener.wait_for_events(server.expected[5:19], task)

    asyncio.run(scenario())


def _newest(server: KrakenBars, number: int) -> Any:
    from quorum.connectors.feeds.protocol import Newest  # noqa: PLC0415 - next to its only use

    return Newest((server.items[number][0] + 60) * 1_000_000_000, server.expected[number])


def test_rest_quotes_have_the_venue_timestamp() -> None:
    async def scenario() -> None:
        server = binance("usdm", "bookTicker", transport="rest")
        async with server.serving():
            listener = Listener(server.feed())
            await server.miss(0, 1)
            async with listener.running() as task:
                await listener.until(lambda: len(listener.events) >= 1, task, "a quote")
                await server.miss(1, 2)
                await listener.until(lambda: len(listener.events) >= 2, task, "another quote")
        for event, item in zip(listener.events, server.items[:2], strict=False):
            assert isinstance(event, QuoteTicked)
            assert (event.bid, event.ask) == (float(item["b"]), float(item["a"]))
            assert event.occurred_at == item["T"] * 1_000_000

    asyncio.run(scenario())


class BinanceDepth(Binance):
    def get(self, path: str, query: dict[str, str]) -> Any:
        levels = {"bids": [["9", "1"], ["8", "2"], ["7", "3"]], "asks": [["10", "1"]]}
        return {"lastUpdateId": 1} | levels if path.endswith("/depth") else super().get(path, query)


@pytest.mark.slow
@pytest.mark.parametrize("fault", [{"U": 4, "u": 4}, {"U": 3, "u": 3, "b": [["11", "1"]]}], ids=["gap", "crossed"])
def test_depth_follows_the_changes_and_starts_again_after_a_fault(fault: dict[str, Any]) -> None:
    async def scenario() -> None:
        change = {"e": "depthUpdate", "E": 1_723_161_256_361, "s": "BTCUSDT", "b": [["8", "0"]], "a": []}
        server = BinanceDepth([change | {"U": 2, "u": 2}, change | fault], "spot", publish=("quotes",), depth=2)
        async with server.serving():
            listener = Listener(server.feed())
            async with listener.running() as task:
                await listener.until(lambda: len(listener.events) >= 1, task, "the snapshot")
                await server.publish(0, 1)
                await listener.until(lambda: len(listener.events) >= 2, task, "the change")
                await server.publish(1, 2)
                await listener.until(lambda: len(listener.events) >= 3, task, "a new snapshot")
        assert [x.depth[::2] for x in listener.events if isinstance(x, QuoteTicked)] == [(8, 2), (7, 3), (8, 2)]
        assert len(listener.failures) == 1

    asyncio.run(scenario())


def kraken_quotes() -> KrakenQuotes:
    pairs = json.loads(data("api/nautilus/kraken/http_asset_pairs.json").read_text("utf-8"))
    message = json.loads(data("api/nautilus/kraken/ws_ticker_snapshot.json").read_text("utf-8"))
    tops = [{**message["data"][0], "symbol": "BTC/USDT", "bid_qty": size} for size in (2.5, 2.5, 0.75)]
    return KrakenQuotes([{**message, "data": [top]} for top in tops], pairs, publish=("quotes",))


def coinbase_quotes() -> CoinbaseQuotes:
    products = json.loads(data("api/nautilus/coinbase/http_products.json").read_text("utf-8"))
    message = json.loads(data("api/nautilus/coinbase/ws_ticker.json").read_text("utf-8"))
    top = message["events"][0]["tickers"][0]
    tops = [{**top, "best_bid_quantity": size} for size in ("1.5", "1.5", "0.75")]
    events = [[{"type": "update", "tickers": [each]}] for each in tops]
    return CoinbaseQuotes([{**message, "events": each} for each in events], products, publish=("quotes",))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "bid", "ask", "ask_size", "bid_sizes"),
    [(kraken_quotes, 105944.20, 105944.30, 3.2, [2.5, 0.75]), (coinbase_quotes, 68900.0, 68901.0, 0.5, [1.5, 0.75])],
)
def test_unnumbered_quotes_are_emitted_only_if_they_changed(
    make: Callable[[], Server], bid: float, ask: float, ask_size: float, bid_sizes: list[float]
) -> None:
    async def scenario() -> None:
        server = make()
        async with server.serving():
            listener = Listener(server.feed())
            async with listener.running() as task:
                await server.publish(0, 3)
                await listener.until(lambda: len(listener.events) >= 2, task, "two quotes")
                await asyncio.sleep(QUIET_S)
        quotes = [event for event in listener.events if isinstance(event, QuoteTicked)]
        assert [(each.bid, each.ask, each.ask_size) for each in quotes] == [(bid, ask, ask_size)] * 2
        assert [each.bid_size for each in quotes] == bid_sizes
        assert listener.refused == []

    asyncio.run(scenario())


def test_a_delisted_symbol_is_reported_and_the_others_go_on() -> None:
    async def scenario() -> None:
        server = kraken_bars()
        server.settings |= {"symbols": ("GONE/USDT", "BTC/USDT")}
        async with server.serving():
            listener = listen(server)
            async with listener.running() as task:
                await server.publish(0, 10)
                await listener.wait_for_events(server.expected[:9], task)
        assert "has no symbol GONE/USDT" in str(listener.refused)

    asyncio.run(scenario())


def test_an_unknown_symbol_is_a_clear_error() -> None:
    async def scenario() -> None:
        server = binance("spot", "trade")
        server.settings |= {"symbols": ("DOGE/BTC",)}
        async with server.serving():
            listener = Listener(server.feed())
            with pytest.raises(FeedError, match=r"^test: binance has no symbol DOGE/BTC$"):
                await asyncio.wait_for(listener.feed.run(listener.sink, {}), PATIENCE_S)

    asyncio.run(scenario())


def test_an_unreachable_exchange_is_a_one_line_error() -> None:
    async def scenario() -> None:
        server = binance("spot", "trade")
        async with server.serving():
            listener = Listener(server.feed())
        with pytest.raises(FeedError, match=r"^test: ExchangeNotAvailable: ") as failed:
            await asyncio.wait_for(listener.feed.run(listener.sink, {}), PATIENCE_S)
        assert "\n" not in str(failed.value)

    asyncio.run(scenario())


def test_a_refused_rest_request_stops_the_feed_with_its_retry_after() -> None:
    async def scenario() -> None:
        server = binance("spot", "trade", transport="rest")
        async with server.serving():
            listener = Listener(server.feed())
            call = asyncio.create_task(listener.feed.run(listener.sink, {}))
            await server.miss(0, 3)
            await listener.until(lambda: len(listener.events) == 3, call, "three trades")
            server.refuse(418, 120)
            with pytest.raises(FeedError) as refused:
                await asyncio.wait_for(call, PATIENCE_S)
            assert 120 - PATIENCE_S < refused.value.retry_after_s <= 120

    asyncio.run(scenario())


def test_a_refused_websocket_connection_stops_the_feed_with_its_retry_after() -> None:
    async def scenario() -> None:
        server = binance("spot", "bookTicker")
        async with server.serving():
            listener = Listener(server.feed())
            call = asyncio.create_task(listener.feed.run(listener.sink, {}))
            await server.publish(0, 1)
            await server.cut()
            with pytest.raises(FeedError, match="Connection closed by remote server"):
                await asyncio.wait_for(call, PATIENCE_S)
            server.refuse(429, 600)
            with pytest.raises(FeedError) as refused:
                await asyncio.wait_for(listener.feed.run(listener.sink, {}), PATIENCE_S)
            assert 600 - PATIENCE_S < refused.value.retry_after_s <= 600

    asyncio.run(scenario())


def test_errors_do_not_contain_the_api_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_TEST_SECRET", "s3cr3t-of-a-test")

    async def scenario() -> None:
        names = {"api_key_env": "QUORUM_TEST_SECRET", "secret_env": "QUORUM_TEST_SECRET"}
        server = binance("spot", "trade", **names)
        async with server.serving():
            listener = Listener(server.feed())
            server.refuse(500, 0)
            with pytest.raises(FeedError) as failed:
                await asyncio.wait_for(listener.feed.run(listener.sink, {}), PATIENCE_S)
            assert "s3cr3t" not in str(failed.value)

    asyncio.run(scenario())


def test_configured_urls_replace_only_the_matching_urls_of_the_exchange() -> None:
    server = Binance([], "spot", publish=("trades",))
    server.port = 1
    settings = server.feed()._settings
    addresses = make_venue(settings).urls["api"]
    assert addresses["public"] == "http://127.0.0.1:1/api/v3"
    assert addresses["ws"]["spot"] == "ws://127.0.0.1:1/ws"
    assert addresses["dapiPublic"].startswith("https://dapi.binance.com")


def test_every_quote_of_a_burst_is_seen_once() -> None:
    seen: list[Any] = []

    class Client:
        def __init__(self) -> None:
            self.resolved: list[Any] = []

        def resolve(self, result: Any, _hash: str) -> None:
            self.resolved.append(result)

        def handle_text_or_binary_message(self, text: str) -> None:
            for bid in json.loads(text):
                self.resolve({"bid": bid, "ask": 2.0}, "quotes")

    class Venue:
        made = Client()

        def client(self, _url: str) -> Client:
            return self.made

    async def scenario() -> Client:
        listener = Listener(Binance([], "spot", publish=("trades",)).feed())
        venue = Venue()
        tap(venue, listener.sink, seen.append)
        for _ in range(2):
            client: Any = venue.client("wss://venue")
        client.handle_text_or_binary_message("[1.0, 1.5]")
        client.handle_text_or_binary_message("[1.0")
        assert listener.refused == ["a message cannot be read: JSONDecodeError"]
        made: Client = client
        return made

    client = asyncio.run(scenario())
    assert [each["bid"] for each in seen] == [1.0, 1.5]
    assert len(client.resolved) == 2


def test_a_silent_reconnect_by_ccxt_counts_as_a_lost_connection() -> None:
    class Venue:
        def client(self, _url: str) -> Any:
            return SimpleNamespace(resolve=None, handle_text_or_binary_message=None)

    venue: Any = Venue()
    tap(venue, Listener(Binance([], "spot", publish=("trades",)).feed()).sink, lambda _quote: None)
    venue.client("wss://one")
    venue.client("wss://another")
    with pytest.raises(ccxt.NetworkError, match="the connection was lost"):
        venue.client("wss://one")


def test_a_cancel_by_ccxt_is_a_network_error_but_our_own_cancel_is_not() -> None:
    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        closed = loop.create_future()
        closed.cancel()
        with pytest.raises(ccxt.NetworkError, match="the connection was closed"):
            await next_update(closed)
        waiter = asyncio.ensure_future(next_update(loop.create_future()))
        await asyncio.sleep(0)
        waiter.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiter
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await next_update(loop.create_future())

    asyncio.run(scenario())


@pytest.mark.parametrize(("exchange", "host"), [("bybit", "https://api.bybit.com"), ("okx", "https://www.okx.com")])
def test_an_address_is_replaced_as_it_is_requested_or_else_refused(exchange: str, host: str) -> None:
    def requested(start: str) -> Any:
        venue = make_venue(ExchangeFeed(exchange=exchange, symbols=("BTC/USDT",), urls={start: "http://127.0.0.1:1"}))
        return venue.sign("time")["url"]

    assert requested(host).startswith("http://127.0.0.1:1/")
    with pytest.raises(FeedError, match=f"names https://typo, .*{host}"):
        requested("https://typo")
