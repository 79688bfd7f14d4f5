"""A book starts from its instruments alone: implied feeds and history, through ccxt and the test venue."""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from decimal import Decimal
from operator import attrgetter
from typing import Any

import ccxt.async_support
import pytest
from msgspec.structs import replace

from quorum.connectors.feeds.ccxt_exchange import Traits
from quorum.connectors.feeds.exchange import Quotes
from quorum.connectors.feeds.from_instruments import implied_feeds, unfed
from quorum.connectors.feeds.protocol import Since
from quorum.connectors.feeds.settings import ExchangeFeed, IbFeed, Kind
from quorum.connectors.feeds.watchdog import InstrumentWatch
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import FeedError
from quorum.schemas.events.decisions import PositionWanted, TradeApproved, TradeRejected
from quorum.schemas.events.market import BarClosed, FundingSettled, QuoteTicked
from quorum.strategies.runtime import UntrustedError
from quorum.streams.ops.feed_history import check_feeds, history_ends, venue_histories
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.feeds.feed_kinds import open_feed
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from quorum.testkit.venue.simulation import Simulation
from quorum.testkit.venue.tape import candles
from quorum.user_code.trust import trust
from tests.support.agents.builders import bar, make_book, minutes_of
from tests.support.agents.scene import all_of, only
from tests.support.connectors.feeds.contract import Listener
from tests.support.connectors.venues.rig import Clock
from tests.support.streams.live_book import LiveBook
from tests.support.streams.rule_books import book_with

LIMITS = {"max_order_notional": 1, "max_position_notional": 1, "max_orders_per_day": 1, "max_daily_loss": 1}


class Venue:
    """The test venue with a past, on a clock that the test moves."""

    def __init__(self, exchange: str, stack: ExitStack) -> None:
        self.clock = Clock()
        self.paths = list[str]()
        self.clock.now += 30 * NS_PER_S
        settings: dict[str, Any] = {"fee_bps": Decimal(0), "fee_in": "quote", "volatility_pct": 3, "seed": 1}
        self.simulation = Simulation(exchange, {}, {}, {}, clock=self.clock, **settings)
        self.simulation.invent_past()
        (self.key,) = self.simulation.engine.markets
        self.url = stack.enter_context(serve(self._answer))

    def _answer(self, request: HttpRequest) -> HttpResponse | None:
        self.paths.append(request.path)
        return self.simulation.answer(request)

    def run(self, seconds: int, step_s: int = 20) -> None:
        for _ in range(seconds // step_s):
            self.clock.now += step_s * NS_PER_S
            self.simulation.step(step_s)

    def listen(self, feeds: Mapping[str, Kind], since: Since, until: Sequence[type] = (QuoteTicked,)) -> list[Event]:
        ((name, settings),) = feeds.items()
        listener = Listener(open_feed(name, settings))
        listener.sink._now = self.clock
        listener.sink.resume(since, [])

        def is_done() -> bool:
            return bool(listener.failures) or all(all_of(each, listener.events) for each in until)

        async def scenario() -> None:
            async with listener.running() as task:
                await listener.until(is_done, task, str(until))

        asyncio.run(scenario())
        assert (listener.refused, listener.failures) == ([], [])
        return listener.events


@pytest.fixture
def start(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], Venue]]:
    monkeypatch.setattr(ccxt.async_support.Exchange, "timeout_on_exit", 0)
    for exchange in ("binance", "coinbase", "kraken"):
        monkeypatch.setattr(getattr(ccxt.async_support, exchange), "throttle", lambda *_: asyncio.sleep(0))
    with ExitStack() as stack:
        yield lambda exchange: Venue(exchange, stack)


def market_of(host: BookRunner) -> Any:
    assert host.running.desk is not None
    return host.running.desk.instrument_list[0].market


def test_instruments_imply_feeds_unless_one_is_given() -> None:
    given = {"binance": ExchangeFeed(exchange="binance", symbols=("SOL/USDT",))}
    names = "SOL/USDT@binance", "BTC/USDT@binance", "BTC/USDT:USDT@binance", "BTC/USDT@bitso", "X@mine", "ES@cme"
    book = make_book(names, features={"bar_s": 600})
    feeds = implied_feeds(book, given)
    assert unfed(book, feeds) == ["X@mine", "ES@cme"]
    assert [(f.symbols, f.publish, f.interval, f.transport) for f in feeds.values() if isinstance(f, ExchangeFeed)] == [
        (("SOL/USDT",), ("trades",), "1m", "websocket"),
        (("BTC/USDT",), ("bars", "quotes"), "600s", "websocket"),
        (("BTC/USDT:USDT",), ("bars", "quotes", "funding"), "600s", "websocket"),
        (("BTC/USDT",), ("bars", "quotes"), "600s", "rest"),
    ]
    with pytest.raises(FeedError, match="did you mean binance"):
        implied_feeds(make_book(["BTC/USDT@binanse"]), {})


def test_accounts_name_the_venue_and_short_bars_come_from_trades() -> None:
    contracts = {"SPY@arca": {"type": "stock", "symbol": "SPY"}}
    accounts = {"main": {"exchange": "kraken", **LIMITS}, "arca": {"kind": "ib", "contracts": contracts, **LIMITS}}
    book = make_book(["BTC/USD@main", "SPY@arca"], accounts=accounts, features={"bar_s": 10})
    kraken, ib = implied_feeds(book, {}, "tws://gateway:4002").values()
    assert isinstance(kraken, ExchangeFeed)
    assert (kraken.exchange, kraken.keys, kraken.publish) == (
        "kraken",
        {"BTC/USD": "BTC/USD@main"},
        ("trades", "quotes"),
    )
    assert isinstance(ib, IbFeed)
    assert (ib.host, ib.port, list(ib.contracts)) == ("gateway", 4002, ["SPY@arca"])


@pytest.mark.parametrize(
    ("exchange", "bar_s"), [("binance", 60), ("binance", 5), ("kraken", 60), ("kraken", 180), ("coinbase", 120)]
)
def test_history_and_feed_give_the_book_each_bar_of_the_venue_once(
    start: Callable[[str], Venue], exchange: str, bar_s: int
) -> None:
    venue = start(exchange)
    book = make_book([venue.key], models=0, features={"bar_s": bar_s, "ema_slow": 100}, strategy={"rule": "ema_cross"})
    feeds = implied_feeds(book, {}, venue.url)
    if bar_s in (5, 180):  # the past has no more seconds, and Kraken returns no more minutes
        book = replace(book, features=replace(book.features, ema_slow=50))
    given = venue_histories(book, feeds, venue.clock(), "ann")
    loads = len(venue.paths)
    venue.run(2 * bar_s, bar_s // 5)  # bars close between the history and the feed's start
    live = venue.listen(feeds, history_ends(given))
    assert not [path for path in venue.paths[loads:] if path.endswith(("exchangeInfo", "AssetPairs", "products"))]
    assert [type(event) for event in live] == [BarClosed] * 3 + [QuoteTicked]
    assert only(QuoteTicked, live).ask_size > 0

    host = LiveBook(book, minute=int(minutes_of(venue.clock())) - 1)
    reference = LiveBook(book, minute=int(minutes_of(venue.clock())) - 1)
    host.send(*given, *live)
    count = 4 * book.features.ema_slow + 3
    closed = list(candles(venue.simulation.engine.tape[venue.key], bar_s))
    closed = [each for each in closed if (each.start_s + bar_s + 2) * NS_PER_S <= venue.clock()][-count:]
    for n, each in enumerate(closed):
        _, high, low, close = map(float, each.prices)
        reference.send(bar(n * bar_s / 60, close, high, low, venue.key, interval_s=bar_s))
    assert market_of(host).bars == count
    measured = attrgetter("bars", "close", "close_before", "atr", "variance", "ema_fast", "ema_slow", "gain", "loss")
    assert measured(market_of(host)) == measured(market_of(reference))


def test_a_rule_decides_on_the_newest_closed_bar_at_once(start: Callable[[str], Venue]) -> None:
    venue = start("binance")
    book = book_with("sma(30)", instruments=[venue.key])
    feeds = implied_feeds(book, {}, venue.url)
    host = LiveBook(book, minute=int(minutes_of(venue.clock())) - 1)
    with pytest.raises(UntrustedError):
        venue_histories(book_with("1 / 0", instruments=[venue.key]), feeds, venue.clock(), "ann")
    trust(*book.code)
    assert not all_of(PositionWanted, host.send(*venue_histories(book, feeds, venue.clock(), "ann")))
    decided = host.send(*venue.listen(feeds, {}))
    assert (only(PositionWanted, decided).position, only(TradeApproved, decided).observed_at) == (1.0, venue.clock())


@pytest.mark.parametrize(("bar_s", "late_s"), [(60, 0), (3_600, 600), (86_400, 600)])
def test_missed_bars_fill_the_indicators_but_open_no_position(
    start: Callable[[str], Venue], bar_s: int, late_s: int
) -> None:
    venue = start("binance")
    book = book_with(
        "sma(3)", instruments=[venue.key], features={"bar_s": bar_s}, risk={"max_price_age_s": max(300, 2 * bar_s)}
    )
    feeds = implied_feeds(book, {}, venue.url)
    host = LiveBook(book, minute=int(minutes_of(venue.clock())) - 1)
    trust(*book.code)
    given = venue_histories(book, feeds, venue.clock(), "ann")
    host.send(*given)
    before = market_of(host).bars
    venue.run(8 * bar_s, bar_s // 4)
    venue.run(late_s, 60)
    *missed, newest = all_of(BarClosed, venue.listen(feeds, history_ends(given)))
    decided = host.send(*missed, *([newest] if late_s else []))
    assert market_of(host).bars == before + 8 + bool(late_s)
    assert not all_of(TradeApproved, decided)
    assert {each.reason for each in all_of(TradeRejected, decided)} == {"stale price"}

    venue.run(bar_s + 10 - venue.clock() // NS_PER_S % bar_s if late_s else 0, 10)
    since = {stream: end._replace(occurred_at=newest.occurred_at) for stream, end in history_ends(given).items()}
    prompt = all_of(BarClosed, venue.listen(feeds, since)) if late_s else [newest]
    assert only(TradeApproved, host.send(*prompt)).observed_at == venue.clock()


@pytest.mark.parametrize(("limit_s", "enters"), [(300, False), (1_200, True)])
def test_a_book_may_allow_for_a_delayed_feed(limit_s: int, enters: bool) -> None:
    host = LiveBook(book_with("sma(1)", risk={"max_price_age_s": limit_s}))
    closed = bar(1, 100.0)
    late = replace(
        closed, observed_at=closed.occurred_at + (limit_s - 250) * NS_PER_S + (0 if enters else 11 * NS_PER_S)
    )
    assert bool(all_of(TradeApproved, host.send(late))) == enters


def test_a_perpetual_gets_the_funding_since_its_history(start: Callable[[str], Venue]) -> None:
    venue = start("binanceusdm")
    book = make_book([venue.key])
    feeds = implied_feeds(book, {}, venue.url)
    given = venue_histories(book, feeds, venue.clock(), "ann")
    venue.simulation.engine.pay_funding(venue.key, Decimal("0.0003"))
    venue.run(20)
    assert only(FundingSettled, venue.listen(feeds, history_ends(given), (FundingSettled, QuoteTicked))).rate == 0.0003


def test_mistakes_are_found_before_the_start(start: Callable[[str], Venue], caplog: pytest.LogCaptureFixture) -> None:
    venue = start("kraken")

    def check(book: Book) -> None:
        check_feeds(book, implied_feeds(book, {}, venue.url))

    with pytest.raises(FeedError, match=r"did you mean BTC/USD\?") as mistyped:
        check(make_book(["BTX/USD@kraken"]))
    assert mistyped.value.exit_code == 2
    check(make_book([venue.key]))
    assert caplog.messages == []
    check(make_book([{"id": venue.key, "tick_size": "0.001"}]))
    assert ["tick_size" in message for message in caplog.messages] == [True]


def test_sampled_quotes_are_few_and_end_with_the_newest() -> None:
    listener = Listener(open_feed("b", ExchangeFeed(exchange="kraken", symbols=("A/B",))))
    clock = Clock()
    listener.sink._now = clock
    quotes = Quotes(
        {"A/B": "A/B@x"}, listener.sink, {"A/B@x": InstrumentWatch(listener.sink, "A/B@x", 60)}, Traits(), every_s=0.01
    )

    async def scenario() -> None:
        for bid in range(1, 100):
            quotes.process({"symbol": "A/B", "bid": bid, "ask": 100})
        clock.now += NS_PER_S
        task = asyncio.create_task(quotes.sample())
        await listener.until(lambda: len(listener.events) > 1, task, "the held quote")

    asyncio.run(scenario())
    assert [quote.bid for quote in all_of(QuoteTicked, listener.events)] == [1, 99]
