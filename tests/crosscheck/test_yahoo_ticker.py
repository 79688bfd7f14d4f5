"""A book that `quorum new --ticker` writes without a key gets its past and live prices through the real yfinance."""

import asyncio
from copy import deepcopy
from datetime import date
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import ccxt
import pytest

from quorum.books.files import load_book
from quorum.connectors.feeds.ccxt_exchange import make_venue
from quorum.connectors.feeds.from_instruments import implied_feeds
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.schemas.base import NS_PER_S
from quorum.streams.ops.feed_history import history_ends, venue_histories
from quorum.streams.workers.feeds.feed_kinds import open_feed
from tests.support.cli.commands import quorum
from tests.support.connectors.feeds.contract import Listener
from tests.support.connectors.sources.services import Article, Services

pytest.importorskip("yfinance", reason="run `make crosscheck`")  # or the module below is only half loaded

import yfinance

from tests.support.crosscheck.yahoo import OPENS, serve_yahoo

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning:yfinance")  # its own use of pandas
CHART = {
    "meta": {
        "currency": "USD",
        "longName": "Spider Trust, Inc.",
        "instrumentType": "EQUITY",
        "exchangeTimezoneName": "America/New_York",
        "validRanges": ["1d", "5d"],
        "tradingPeriods": [
            [{"timezone": "EDT", "start": at, "end": at + 23_400, "gmtoffset": -14_400}] for at in OPENS
        ],
    },
    "timestamp": OPENS,
    "indicators": {"quote": [{name: [50, 51, 52, 53, 54] for name in ("open", "high", "low", "close", "volume")}]},
}


def test_on_friday_morning_it_gets_each_finished_day_once_and_the_last_price(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    serve_yahoo(monkeypatch, tmp_path, {"chart": {"result": [CHART], "error": None}})
    with Services() as services:
        monkeypatch.setenv("QUORUM_SOURCES_URL", services.environment["QUORUM_SOURCES_URL"])
        services.articles.append(Article("2024-04-03T12:00:00Z", "Spider Trust grows"))
        options = "--ticker SPY@yahoo --news gdelt --from 2024-04-02 --to 2024-04-05 --model finance"
        assert (done := quorum("new", tmp_path / "spy.yaml", *options.split())).code == 0, done
    book = load_book(tmp_path / "spy.yaml")
    now_s = OPENS[-1] + 30
    assert (book.instruments[0].name, book.instruments[0].calendar) == ("Spider Trust", "XNYS")

    async def listen() -> None:
        async with listener.running() as task:
            await listener.until(lambda: len(listener.events) > 1, task, "Thursday's bar and a quote")

    monkeypatch.setattr("quorum.connectors.feeds.yahoo.YahooStocks.milliseconds", lambda _: 1000 * now_s)
    feeds: Any = implied_feeds(book, {})
    (history,) = venue_histories(book, feeds, now_s * NS_PER_S, "me")
    listener: Any = Listener(open_feed("yahoo", feeds["yahoo"]))
    listener.sink.now = lambda: now_s * NS_PER_S
    listener.sink.since.update(history_ends([history]))
    asyncio.run(listen())
    bar, quote = listener.events
    assert [each.close for each in (*history.bars, bar)] == [50, 51, 52, 53]
    assert (quote.key, quote.bid, quote.ask) == ("SPY/USD@yahoo", 54, 54)
    now_s += 600  # no trade since, as when the market is closed
    assert asyncio.run(make_venue(feeds["yahoo"]).fetch_bids_asks(["SPY/USD"])) == {}


def test_an_outage_at_the_first_request_is_not_remembered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    yfinance.set_tz_cache_location(str(tmp_path))
    venue = make_venue(ExchangeFeed(exchange="yahoo", symbols=("DIA/USD",), transport="rest", publish=("bars",)))
    get = Mock(return_value=Mock(text="<html>", json=Mock(side_effect=ValueError("no JSON"))))
    monkeypatch.setattr(yfinance.data.YfData, "get", get)
    with pytest.raises(ccxt.NetworkError):
        asyncio.run(venue.fetch_markets())
    get.return_value = Mock(text="", json=lambda: {"chart": {"result": [deepcopy(CHART)], "error": None}})
    assert [each["symbol"] for each in asyncio.run(venue.fetch_markets())] == ["DIA/USD"]


def test_live_bars_and_dividends_are_those_that_were_traded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    events = {
        "dividends": {"a": {"amount": 1, "date": OPENS[1]}, "b": {"amount": 40, "date": OPENS[4]}},
        "splits": {"c": {"date": OPENS[3], "numerator": 4, "denominator": 1, "splitRatio": "4:1"}},
    }
    serve_yahoo(monkeypatch, tmp_path, {"chart": {"result": [CHART | {"events": events}], "error": None}})
    venue = make_venue(ExchangeFeed(exchange="yahoo", symbols=("A/USD",), publish=("bars",), transport="rest"))
    assert [row[4] for row in asyncio.run(venue.fetch_ohlcv("A/USD", "1d", OPENS[0] // 86_400 * 86_400_000, 9))] == [
        200,
        204,
        208,
        53,
        54,
    ]
    listed = asyncio.run(venue.fetch_actions(["A/USD"], date(2024, 4, 1)))
    assert [(x.ex_date.day, *x[2:]) for x in listed] == [
        (2, "dividend", 4),
        (4, "split", 4),
        (5, "implausible dividend", 40),
    ]
