"""A live book gets history, bars and corporate actions from Alpaca, and then has the indicators of a backtest."""

import json
from datetime import date, timedelta
from decimal import Decimal
from typing import Any

import ccxt
import pytest
from msgspec.structs import replace

from quorum.agents.settings import new_desk
from quorum.agents.step import step
from quorum.connectors.feeds.alpaca import AlpacaStocks
from quorum.connectors.feeds.from_instruments import implied_feeds
from quorum.connectors.feeds.market_events import bar_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.targets import TargetsStated
from quorum.streams.ops.feed_history import history_ends, venue_histories
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.workers.feeds.feed_kinds import open_feed
from quorum.streams.workers.feeds.feed_runner import FeedRunnerSink, newest_events
from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.broker import Broker, stock, time_on
from quorum.testkit.venue.faults import Faults
from quorum.user_code.trust import trust
from tests.support.agents.builders import make_book
from tests.support.connectors.feeds.faulty_venue import VirtualTime
from tests.support.streams.transports.embedded.rig import Rig, running

KEY = "A@alpaca"
CLOSES = [100, 103, 101, 104, 99, 102, 26, 27, 25, 26, 27]
DAYS = [date(2024, 6, 3) + timedelta(n) for n in range(len(CLOSES) + 1)]
SPLIT_DAY = 6
DIVIDENDS = {4: 2, 8: 1}
RULE = """
from quorum import LONG, Want, rule
from quorum.indicators import adjusted_close, roc

@rule
def wanted(bar, last, gain=roc(10, of=adjusted_close)):
    return Want(LONG, stop_pct=gain)
"""


class Market:
    """The test venue, which answers the feed's requests without a server."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = time_on(DAYS[0])
        self.lists_actions = True
        self.broker = broker = Broker([stock("A")], {"USD": Decimal(0)}, lambda: self.now)
        broker.split(KEY, DAYS[SPLIT_DAY], 4)
        for day, amount in DIVIDENDS.items():
            broker.dividend(KEY, DAYS[day], Decimal(amount), DAYS[day] + timedelta(30))
        self.api = Alpaca(broker, Faults(broker))
        monkeypatch.setattr(AlpacaStocks, "fetch2", self.answer)
        monkeypatch.setattr(AlpacaStocks, "milliseconds", lambda _: self.now // NS_PER_MS)
        monkeypatch.setattr("quorum.connectors.feeds.exchange.PAUSE_S", 0)

    async def answer(self, path: str, _api: object, _method: str, query: dict[str, Any], *_: object) -> object:
        if "actions" in path and not self.lists_actions:
            raise ccxt.ExchangeNotAvailable("503")
        if "actions" in path:
            read = self.api.corporate_actions
        elif "bars" in path:
            read = self.api.bars
        else:
            read = self.api.quotes
        return json.loads(json.dumps(read(query), default=str))

    def morning_of(self, day: int) -> int:
        for past, close in zip(DAYS[:day], CLOSES, strict=False):
            if self.now < time_on(past, 15):
                self.now = time_on(past, 15)
                self.broker.set_price(KEY, Decimal(close))
        self.now = time_on(DAYS[day], 8)
        return self.now


def feeds_of(book: Book) -> dict[str, Any]:
    implied: Any = implied_feeds(book, {}, "http://127.0.0.1")["alpaca"]
    return {"alpaca": replace(implied, publish=("bars",))}


def start_feed(rig: Rig, book: Book, ends: Any) -> None:
    feed = open_feed("alpaca", feeds_of(book)["alpaca"])
    sink = FeedRunnerSink(rig.send, FeedMeter("a", []), lambda: rig.now)
    sink.resume(ends, ())
    sink.resume(*newest_events(rig.log, feed.streams))
    VirtualTime().run(feed.run(sink, dict(sink.since)), 40)
    rig.settle()


def undisturbed() -> list[Event]:
    events: list[Event] = []
    for n, close in enumerate(CLOSES):
        at = time_on(DAYS[n])
        terms: Any = {"id": str(n), "key": KEY, "occurred_at": at, "observed_at": at}
        events += [CorporateActionTaken(**terms, action="split", per_share=4.0)] if n == SPLIT_DAY else []
        events += (
            [CorporateActionTaken(**terms, action="dividend", per_share=float(DIVIDENDS[n]))] if n in DIVIDENDS else []
        )
        events.append(bar_of([at // NS_PER_DAY * 86_400_000, *[close] * 4, 1], KEY, NS_PER_DAY, 0))
    return events


@pytest.mark.parametrize("first_day", range(3, 11))
def test_whenever_it_starts_and_after_a_downtime_each_action_has_counted_once(
    first_day: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = Code.of("gain.py", RULE)
    trust(code)
    book = make_book([KEY], 0, currency="USD", features={"bar_s": 86_400}, strategy={"rule": code})
    market = Market(monkeypatch)
    backtest = new_desk(book, began_at=1)
    for seq, event in enumerate(undisturbed(), 1):
        step(backtest, replace(event, seq=seq))
    with running(book, market.morning_of(first_day)) as rig:
        (history,) = venue_histories(book, feeds_of(book), rig.now, "ann")
        rig.send(history)
        rig.settle()
        start_feed(rig, book, history_ends([history]))
        rig.now = market.morning_of(len(CLOSES))
        rig.restart()
        start_feed(rig, book, {})
        desk = rig.host.trading.desk.running.desk
        assert desk
        live, expected = (
            (x.bars, x.price, x.ema_slow, x.atr)
            for x in (desk.instrument_list[0].market, backtest.instrument_list[0].market)
        )
        assert live == pytest.approx(expected, rel=1e-12)
        total_return = 4 * 27 / 100 * 104 / (104 - 2) * 27 / (27 - 1) - 1
        levels = rig.entries(TargetsStated)[-1].targets[0].legs[0].levels
        assert (levels and levels.stop_pct) == pytest.approx(100 * total_return)
        assert not rig.events(BreakerTripped)


def test_without_the_list_a_book_warms_up_on_bars_that_alpaca_has_adjusted(monkeypatch: pytest.MonkeyPatch) -> None:
    book = make_book([KEY], 0, currency="USD", features={"bar_s": 86_400})
    market = Market(monkeypatch)
    market.lists_actions = False
    (history,) = venue_histories(book, feeds_of(book), market.morning_of(8), "ann")
    assert ([bar.close for bar in history.bars[-2:]], history.adjusted_until) == ([25.5, 26], market.now)


def test_a_bar_of_several_days_is_in_the_shares_of_its_close(monkeypatch: pytest.MonkeyPatch) -> None:
    book = make_book([KEY], 0, currency="USD", features={"bar_s": 3 * 86_400})
    market = Market(monkeypatch)
    with running(book, market.morning_of(4)) as rig:
        ends = history_ends(venue_histories(book, feeds_of(book), rig.now, "ann"))
        rig.now = market.morning_of(8)
        start_feed(rig, book, ends)
        assert [(bar.open, bar.close) for bar in rig.entries(BarClosed)] == [(103, 104), (99 / 4, 26)]
