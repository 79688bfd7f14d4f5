"""A start waits for a venue that is down, and ends at once for a mistake."""

import threading
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from functools import partial
from typing import Any
from unittest.mock import Mock

import ccxt.async_support
import pytest
from msgspec.structs import replace

from quorum.connectors.feeds.from_instruments import implied_feeds
from quorum.connectors.venues.adapter_choice import open_venue
from quorum.connectors.venues.credentials import Credentials
from quorum.schemas.errors import DeniedError, OutageError, UnreachableError, VenueError
from quorum.streams.ops.feed_history import check_feeds
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import explain_expected_error, restart_on_failure
from quorum.streams.workers.executor.live_executor import await_venue, outage_during, require_safe
from quorum.streams.workers.feeds import book_feeds
from quorum.testkit.venue.server import ExchangeApi, HttpResponse, serve
from quorum.testkit.venue.simulation import Simulation
from tests.support.agents.builders import bar, make_book
from tests.support.connectors.venues.rig import account_at

EXCHANGES = "binance", "okx", "bybit", "kraken", "coinbase", "alpaca"
PAGE = b"<html>We will be back soon</html>"
OUTAGES = HttpResponse(503, b""), HttpResponse(429, {}), HttpResponse(524, PAGE), HttpResponse(200, PAGE), None
"""The last one is a connection that ends without an answer."""


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ccxt.async_support.Exchange, "timeout_on_exit", 0)
    monkeypatch.setattr(ccxt.async_support.Exchange, "enableRateLimit", False)


def check_account(exchange: str, url: str, key: str = ExchangeApi.key) -> str:
    instrument = "SPY@test" if exchange == "alpaca" else "BTC/USD@test"
    book = replace(make_book([instrument]), accounts={"test": account_at(exchange)})
    with closing(open_venue(book, "test", Credentials(key, ExchangeApi.secret, "word"), url)) as venue:
        return outage_during(partial(require_safe, venue, cannot_withdraw=True))


def check_feed(exchange: str, url: str) -> None:
    book = make_book(["SPY@alpaca" if exchange == "alpaca" else f"BTC/USD@{exchange}"])
    check_feeds(book, implied_feeds(book, {}, url))


@pytest.mark.parametrize("exchange", EXCHANGES)
@pytest.mark.parametrize("outage", OUTAGES, ids=lambda each: str(each and each.status))
def test_an_outage_ends_no_start(exchange: str, outage: HttpResponse | None, caplog: pytest.LogCaptureFixture) -> None:
    with serve(lambda _: outage) as url:
        assert check_account(exchange, url).startswith("no order is sent until")
        check_feed(exchange, url)
    assert "the book starts, and keeps trying" in caplog.text


@pytest.mark.parametrize("exchange", EXCHANGES)
def test_a_wrong_key_is_no_outage(exchange: str) -> None:
    simulation = Simulation(exchange, {}, {}, {}, fee_bps=Decimal(0), fee_in="quote", volatility_pct=0, seed=1)
    with serve(simulation.answer) as url, pytest.raises(VenueError):
        check_account(exchange, url, "wrong-key")


@pytest.mark.parametrize(("exchange", "status"), [("binance", 451), ("alpaca", 401), ("alpaca", 403)])
def test_a_denied_feed_is_no_outage(exchange: str, status: int) -> None:
    with serve(lambda _: HttpResponse(status, b"<html>No</html>")) as url, pytest.raises(DeniedError):
        check_feed(exchange, url)


def test_a_worker_repeats_its_check_until_the_venue_answers() -> None:
    health = Mock(waiting=lambda *_: 0)
    stopping = threading.Event()
    down = OutageError("503")
    assert await_venue(Mock(side_effect=[down, down, None]), health, stopping)
    with pytest.raises(VenueError, match="can withdraw"):
        await_venue(Mock(side_effect=[down, VenueError("can withdraw")]), health, stopping)
    stopping.set()
    assert not await_venue(Mock(side_effect=down), health, stopping)


@pytest.mark.parametrize(("error", "is_healthy"), [(OutageError("503"), True), (OSError("no files"), False)])
def test_a_long_outage_fails_only_readiness(error: Exception, is_healthy: bool) -> None:
    pauses: list[float] = []
    health = Health("w", lambda: 1 + sum(pauses))
    stopping = Mock(wait=pauses.append, is_set=lambda: sum(pauses) > 600)
    restart_on_failure(explain_expected_error, health, "venue", Mock(side_effect=error), stopping)
    assert (health.healthz()[0], health.readyz()[0], pauses[-1]) == (is_healthy, False, 15)


def test_a_missing_history_holds_back_no_feed_that_has_run_before(monkeypatch: pytest.MonkeyPatch) -> None:
    def newest_in_streams(streams: Any) -> Iterator[object]:
        return (bar(1, 100, 100, 100, key) for _, key in streams if key.endswith("@kraken"))

    book = make_book(["BTC/USD@kraken", "BTC/USD@binance", "BTC/USD@coinbase"])
    clock = Mock(time_ns=lambda: 1)
    down = UnreachableError("429", "binance", retry_after_s=120)
    threads = Mock(running={})
    event_log = Mock(newest=lambda *_: [], newest_in_streams=newest_in_streams)
    threads.start = threads.running.setdefault
    monkeypatch.setattr(book_feeds, "Threads", lambda _: closing(threads))
    monkeypatch.setattr(book_feeds, "time", clock)
    fetch = Mock(side_effect=[down, down, []])
    monkeypatch.setattr(book_feeds, "venue_histories", fetch)
    monkeypatch.setattr(book_feeds.BookFeeds, "_is_sequenced", lambda *_: True)
    part = book_feeds.BookFeeds(event_log, Mock(books=[book]), [book.name], book_feeds.FeedPlan({}), Health("w"), "me")
    turns = part.turns()
    next(turns)
    for at_s, requests, feeds in (0, 1, 1), (119, 1, 1), (120, 2, 1), (240, 3, 3), (999, 3, 3):
        clock.monotonic.return_value = at_s
        next(turns)
        assert (fetch.call_count, len(threads.running), "kraken" in threads.running) == (requests, feeds, True)
    assert [call.args[0][0].severity for call in event_log.publisher().publish.call_args_list] == ["warning", "info"]
