"""`quorum venue simulate`, its control endpoints, and the examples on its page."""

import asyncio
import json
import re
import subprocess
import sys
from decimal import Decimal
from typing import Any

import ccxt
import msgspec
import pytest
import yaml

from quorum.cli.venue.simulate import simulate
from quorum.connectors.feeds.ccxt_exchange import candles_between, make_venue
from quorum.connectors.feeds.exchange import CcxtFeed
from quorum.connectors.feeds.from_instruments import implied_feeds
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.testkit.venue.faults import FAULTS
from quorum.testkit.venue.server import HttpRequest, serve
from quorum.testkit.venue.simulation import DIALECTS, Simulation
from tests.support.architecture.tree import ROOT
from tests.support.connectors.feeds.contract import Listener
from tests.support.connectors.venues.rig import Clock
from tests.support.connectors.venues.simulation import simulation_of

PAGE = (ROOT / "docs/venues.md").read_text("utf-8")
DEFAULT_URL = "http://127.0.0.1:8700"


def control(simulation: Simulation, path: str, **body: Any) -> Any:
    response = simulation.answer(HttpRequest("POST" if body else "GET", f"/control/{path}", "", {}, json.dumps(body)))
    assert response is not None
    return msgspec.to_builtins(response.body)


def test_the_documented_bot_buys_twice(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    monkeypatch.setattr(ccxt.binance, "nonce", lambda _: clock() // 1_000_000)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with serve(simulation_of("binance", clock).answer) as url:
        exec(PAGE.split("```python\n")[1].split("```", maxsplit=1)[0].replace(DEFAULT_URL, url), {})
    assert capsys.readouterr().out == "0.02\n"
    assert [name for name in (*FAULTS, *DIALECTS) if f"`{name}`" not in PAGE] == []


@pytest.mark.slow
def test_the_command_serves_the_markets_that_it_is_given() -> None:
    arguments = "-m quorum.cli venue simulate --port 0 --market ETH/USDT=3000 --volatility-pct 0".split()
    with subprocess.Popen([sys.executable, *arguments], stdout=subprocess.PIPE, text=True, cwd=ROOT) as process:
        try:
            assert process.stdout
            url = process.stdout.readline().split()[-1]
            exchange = ccxt.binance()
            exchange.urls["api"] = {
                name: re.sub("https://[^/]+", url, old) for name, old in exchange.urls["api"].items()
            }
            assert exchange.fetch_ticker("ETH/USDT")["last"] == exchange.fetch_trades("ETH/USDT")[0]["price"] == 3000
        finally:
            process.kill()


def test_the_example_feed_gets_trades_quotes_and_bars() -> None:
    clock = Clock()
    simulation = simulation_of("binance", clock)
    until = clock.now + 3 * NS_PER_MIN

    def answer(request: HttpRequest) -> Any:
        if request.path.endswith("klines") and clock.now < until:  # quotes wait until the bars have caught up
            clock.now += NS_PER_MIN
            simulation.step(60)
        return simulation.answer(request)

    async def listen(url: str) -> None:
        feeds = yaml.safe_load((ROOT / "examples/venue/feeds.yaml").read_text("utf-8").replace(DEFAULT_URL, url))
        changes = {"publish": ["trades", "quotes", "bars"], "poll_s": 0.05}
        settings = msgspec.convert(feeds["feeds"]["sim"] | changes, ExchangeFeed)
        listener = Listener(CcxtFeed("local", settings))
        listener.sink._now = clock
        async with listener.running() as task:
            await listener.until(lambda: set(map(type, listener.events)) >= set(MARKET_EVENTS), task, "every kind")
        assert listener.refused == []

    with serve(answer) as url:
        asyncio.run(listen(url))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["bybit", "okx", "hyperliquid"])
def test_the_demo_books_own_feed_gets_quotes_bars_and_funding(name: str) -> None:
    text = (ROOT / "examples/venue/demo.yaml").read_text("utf-8").replace("bybit", name)
    book = parse_book(yaml.safe_load(text.replace("USDT", DIALECTS[name][1][-4:])))
    clock = Clock()
    simulation = simulation_of(name, clock)
    start_ms = clock() // 10**6
    symbol = DIALECTS[name][1]
    control(simulation, "funding", symbol=symbol, rate=0.001)

    async def read(feed: Any) -> None:
        async with make_venue(feed) as venue:
            venue.enableRateLimit = False
            assert (await venue.fetch_order_book(symbol))["bids"][0][:2] == [50_000, 1000]
            bars = await candles_between(venue, symbol, 3600, start_ms, start_ms + 1)
            assert bars == [[start_ms, *[50_000] * 4, 0.001]]
            assert (await venue.fetch_funding_rate_history(symbol, start_ms, 9))[0]["fundingRate"] == 0.001

    with serve(simulation.answer) as url:
        asyncio.run(read(*implied_feeds(book, {}, url).values()))


@pytest.mark.parametrize("name", ["bybit", "okx", "hyperliquid"])
def test_plain_ccxt_sees_the_prices_of_resting_orders(name: str) -> None:
    clock = Clock()
    symbol = DIALECTS[name][1]
    simulation = simulation_of(name, clock)
    venue: Any = simulation.dialect
    venue.submit("a", "buy", "0.01", "49000", None, "gtc", None)
    venue.submit("b", "sell", "0.01", None, "48000", "gtc", None)
    client = getattr(ccxt, name)({"apiKey": venue.key, "secret": venue.secret, "password": "any"})
    client.walletAddress = venue.key
    client.enableRateLimit = False
    client.milliseconds = lambda: clock() // 10**6
    with serve(simulation.answer) as url:
        client.urls["api"] = dict.fromkeys(client.urls["api"], url)
        orders = client.fetch_open_orders(symbol)
        if name == "okx":
            orders += client.fetch_open_orders(symbol, params={"ordType": "conditional"})
    assert {each["triggerPrice"] or each["stopLossPrice"] or each["price"] for each in orders} == {48_000, 49_000}


def test_prices_follow_from_the_seed() -> None:
    first, same, other = (simulation_of("binance", Clock(), seed) for seed in (1, 1, 2))
    for simulation in (first, same, other):
        simulation.step(1)
    assert first.engine.quotes == same.engine.quotes != other.engine.quotes


def test_control_sets_prices_pays_funding_and_explains_mistakes() -> None:
    simulation = simulation_of("binanceusdm", Clock())
    symbol = "BTC/USDT:USDT"
    simulation.engine.trade_manually(f"{symbol}@binanceusdm", "buy", Decimal(1))
    control(simulation, "price", symbol=symbol, price=60_000)
    control(simulation, "funding", symbol=symbol, rate=0.001)
    assert [Decimal(entry["amount"]) for entry in control(simulation, "ledger")["entries"]] == [10_000, -60]
    assert "between" in control(simulation, "price", symbol=symbol, price="NaN")["error"]
    assert "not listed" in control(simulation, "price", symbol="X", price=1)["error"]
    assert "$.fault" in control(simulation, "fault", fault="fire")["error"]


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"exchange": "mtgox"}, "choose one of binance"),
        ({"market": ["BTCUSDT=1"]}, "like BTC/USDT"),
        ({"market": ["BTC/USDT=0"]}, "price must be between"),
        ({"exchange": "okx", "market": ["BTC/EUR=1"]}, "like BTC/USDT"),
        ({"exchange": "okx", "market": ["BTC/USDT=1", "ETH/USDT=1"]}, "one market"),
        ({"balance": ["USDT"]}, "--balance USDT"),
        ({"fault": ["fire=1"]}, "lost_before"),
        ({"fee_in": "BNB"}, "with a balance"),
        ({"exchange": "bybit", "fee_in": "received"}, "use quote$"),
    ],
)
def test_bad_options_are_explained(options: dict[str, Any], words: str) -> None:
    with pytest.raises(QuorumError, match=words):
        simulate(**options)
