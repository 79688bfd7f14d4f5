"""The feed that a book of Alpaca's stocks implies."""

import asyncio
from datetime import datetime
from decimal import Decimal
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from quorum.connectors.feeds.alpaca import AlpacaStocks
from quorum.connectors.feeds.ccxt_exchange import make_venue
from quorum.connectors.feeds.from_instruments import implied_feeds
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.connectors.keys import ALPACA_KEYS
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import FeedError, SecretError
from quorum.streams.ops.feed_history import history_ends, venue_histories
from quorum.streams.workers.feeds.feed_kinds import open_feed
from quorum.testkit.venue.server import serve
from quorum.testkit.venue.tape import Print
from tests.support.agents.builders import make_book
from tests.support.connectors.feeds.contract import Listener
from tests.support.connectors.venues.rig import Clock
from tests.support.connectors.venues.simulation import simulation_of

HOURS = {"us": {"zone": "America/New_York", "sessions": ["09:30-16:00"]}}
FRIDAY = int(datetime.fromisoformat("2024-03-01T20:59:30Z").timestamp()) * NS_PER_S


@pytest.mark.slow
@pytest.mark.parametrize("bar_s", [60, 7200, 86_400])
def test_a_book_that_starts_on_sunday_gets_each_bar_of_the_week_once(
    bar_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    book = make_book(
        [{"id": "SPY/USD@alpaca", "calendar": "us"}], currency="USD", calendars=HOURS, features={"bar_s": bar_s}
    )
    simulation = simulation_of("alpaca", Clock())
    now = FRIDAY + 2 * NS_PER_DAY
    (tape,) = simulation.engine.tape.values()
    tape.clear()
    tape.extend(Print(n, FRIDAY - (2 - n) * NS_PER_DAY, Decimal(500 + n), Decimal(1)) for n in range(3))
    monkeypatch.setattr(AlpacaStocks, "throttle", AsyncMock())
    monkeypatch.setattr(AlpacaStocks, "milliseconds", lambda _: simulation.engine.now() // 10**6)

    async def listen() -> None:
        async with listener.running() as task:
            await listener.until(lambda: len(listener.events) > 1, task, "Friday's bar and a quote")

    with serve(simulation.answer) as url:
        feeds = implied_feeds(book, {}, url)
        (history,) = venue_histories(book, feeds, now, "me")
        listener: Any = Listener(open_feed("alpaca", feeds["alpaca"]))
        listener.sink.now = lambda: now
        listener.sink.since.update(history_ends([history]))
        asyncio.run(listen())
    assert [bar.close for bar in (*history.bars, listener.events[0])] == [500, 501, 502]
    assert (listener.events[1].bid, listener.events[1].bid_size) == (500, 1000)


@pytest.mark.parametrize(
    ("bid", "ask", "age_s", "count"),
    [(100, 100.5, 60, 1), (100, 100.5, 61, 0), (100, 0, 0, 0), (0, 0, 0, 0), (95, 100, 0, 0)],
)
def test_old_one_sided_and_wide_quotes_are_dropped(bid: float, ask: float, age_s: int, count: int) -> None:
    stocks = AlpacaStocks({"options": {"stocks": "iex"}}, ["SPY"])
    row = {"bp": bid, "ap": ask, "bs": 1, "as": 1}
    stocks.request = AsyncMock(return_value={"quotes": {"SPY": row | {"t": "2024-03-01T20:59:30Z"}}})
    stocks.milliseconds = lambda: FRIDAY // 10**6 + age_s * 1000
    assert len(asyncio.run(stocks.fetch_bids_asks(None))) == count


def test_the_keys_go_only_to_alpaca() -> None:
    feed: Any = implied_feeds(make_book(["SPY@alpaca"], currency="USD"), {})["alpaca"]
    keys = dict.fromkeys(ALPACA_KEYS, "k")
    assert make_venue(feed, None, keys).apiKey == "k"
    with pytest.raises(SecretError, match="set the environment variable APCA_API_KEY_ID"):
        make_venue(feed, None, {})
    with pytest.raises(SecretError, match="may not be sent"):
        make_venue(replace(feed, urls={"https://data.{hostname}": "https://example.com"}), None, keys)


def test_a_coin_is_not_taken_for_the_fund_with_its_ticker() -> None:
    with pytest.raises(FeedError, match="if it is a stock"):
        implied_feeds(make_book(["BTC/USD@alpaca"], currency="USD"), {})


def test_a_feed_that_names_no_keys_uses_the_usual_ones_for_stocks_at_alpaca() -> None:
    feed = ExchangeFeed(exchange="alpaca", symbols=("SPY",), publish=("quotes",), transport="rest")
    stocks = replace(feed, options={"stocks": "iex"})
    keys = dict.fromkeys(ALPACA_KEYS, "k")
    assert make_venue(stocks, None, keys).apiKey == "k"
    assert make_venue(replace(stocks, urls={"https://data.alpaca.markets": "https://x.org"}), None, keys).apiKey != "k"
    with pytest.raises(FeedError, match="stocks: iex"):
        make_venue(feed, None, keys)
