"""Splits and dividends take their places among a stock's prices, whatever their source does."""

import asyncio
from collections.abc import Sequence
from datetime import date
from typing import Any
from unittest.mock import AsyncMock

import pytest

from quorum.connectors.feeds.alpaca import AlpacaStocks
from quorum.connectors.feeds.corporate_actions import ActionGate, Announced
from quorum.connectors.feeds.market_events import bar_of
from quorum.connectors.feeds.protocol import SplitFinding, price_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.zones import day_of
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.workers.feeds.feed_runner import FeedAlert, FeedRunnerSink
from quorum.testkit.venue.broker import time_on
from tests.support.connectors.feeds.faulty_venue import VirtualTime

MON, TUE, WED, THU = (date(2024, 6, day) for day in (3, 4, 5, 6))
SPLIT = Announced("A", WED, "split", 4)
DIVIDEND = Announced("A", WED, "dividend", 0.5)


class Stock:
    """A stock that closed at 100 on Monday."""

    def __init__(self, *listed: Announced) -> None:
        self.listed = [*listed]
        self.is_down = False
        self.now = 0
        self.events = list[Event]()
        self.alerts = list[FeedAlert]()
        self.finding: SplitFinding | None = "no shares"
        meter = FeedMeter("stock", [])
        self.sink = FeedRunnerSink(
            self.events.append, meter, lambda: self.now, self.alerts.append, lambda *_: self.finding
        )
        self.restart()
        assert self.at(MON, 21, bars={MON: 100}) == [100]

    def restart(self, **options: bool) -> None:
        self.gate = ActionGate("the broker", {"A": "A@x"}, **options)

    async def fetch(self, _symbols: Sequence[str], _since: date) -> list[Announced]:
        if self.is_down:
            raise OSError("503")
        return self.listed

    def at(self, day: date, hour: int, quote: float = 0, bars: dict[date, float] | None = None) -> list[object]:
        """Connect at an hour in New York, deliver prices, and return what is published."""
        self.now = now = time_on(day, hour, 1)
        self.events.clear()
        sink = self.gate.before(self.sink, self.sink.since)
        for opened, close in (bars or {}).items():
            sink.put(bar_of([day_of(str(opened)) * 86_400_000, *[close] * 4, 1], "A@x", NS_PER_DAY, now))
        if quote:
            sides: dict[str, Any] = {"bid": float(quote), "ask": float(quote), "bid_size": 1.0, "ask_size": 1.0}
            sink.put(QuoteTicked(id=str(now), key="A@x", occurred_at=now - NS_PER_S, observed_at=now, **sides))
        VirtualTime().run(self.gate.run(self.fetch, lambda _: True), 30)
        return [(x.action, x.per_share) if isinstance(x, CorporateActionTaken) else price_of(x) for x in self.events]

    @property
    def severities(self) -> list[str]:
        return [each.alert.severity for each in self.alerts]


def test_actions_are_published_once_at_midnight_with_their_last_figures() -> None:
    stock = Stock(SPLIT._replace(per_share=2))
    assert stock.at(TUE, 23) == []
    stock.listed = [DIVIDEND, SPLIT, SPLIT, DIVIDEND, DIVIDEND._replace(per_share=0.1)]
    assert stock.at(WED, 0) == [("split", 4), ("dividend", 0.6)]
    stock.restart()
    assert (stock.at(WED, 10, 25), stock.alerts) == ([25], [])


@pytest.mark.parametrize(("tuesday", "may_be_adjusted"), [(104, False), (104, True), (26, True)])
def test_after_a_downtime_they_come_between_the_missed_bars(tuesday: float, may_be_adjusted: bool) -> None:
    stock = Stock(SPLIT, DIVIDEND._replace(ex_date=THU))
    stock.restart(has_adjusted_bars=may_be_adjusted)
    assert stock.at(THU, 10, 28, {TUE: tuesday, WED: 27}) == [104, ("split", 4), 27, ("dividend", 0.5), 28]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_bar_that_its_split_has_overtaken_comes_in_the_new_shares(restarts: bool) -> None:
    stock = Stock(SPLIT)
    assert stock.at(WED, 0) == [("split", 4)]
    if restarts:
        stock.restart()
    assert stock.at(WED, 1, bars={TUE: 104}) == [26]


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("ratio", [4, 1.5, 0.1])
def test_a_price_that_looks_like_a_split_waits_for_it(is_down: bool, ratio: float) -> None:
    stock = Stock()
    stock.is_down = is_down
    stock.restart()
    assert stock.at(WED, 10, 101 / ratio) == stock.at(WED, 11, 102 / ratio) == []
    stock.listed = [SPLIT._replace(per_share=ratio)]
    stock.is_down = False
    assert (stock.at(WED, 12, 102 / ratio), stock.severities) == ([("split", ratio), 102 / ratio], ["critical", "info"])


def test_a_crash_passes_at_once_or_before_the_day_ends() -> None:
    assert Stock().at(WED, 10, 60) == [60]
    stock = Stock()
    assert (stock.at(WED, 15, 50), stock.at(WED, 16, 50)) == ([], [50])


@pytest.mark.parametrize(
    ("finding", "lists_ahead", "is_down", "passes"),
    [
        ("no split", False, False, True),
        ("no split", True, True, True),
        ("no shares", True, False, True),
        ("no shares", True, True, False),
        ("no shares", False, False, False),
        ("unconfirmed", True, False, False),
    ],
)
def test_a_fall_of_a_third_passes_if_the_share_count_or_a_brokers_list_rules_out_a_split(
    finding: SplitFinding, lists_ahead: bool, is_down: bool, passes: bool
) -> None:
    stock = Stock()
    stock.finding = finding
    stock.is_down = is_down
    stock.restart(lists_ahead=lists_ahead)
    assert stock.at(WED, 10, 66) == ([66] if passes else [])
    assert stock.severities[0] == ("warning" if passes else "critical")


def test_held_prices_go_on_once_the_doubt_is_settled() -> None:
    stock = Stock()
    stock.finding = None
    assert (stock.at(WED, 10, 66), stock.alerts) == ([], [])
    stock.finding = "unconfirmed"
    assert stock.at(WED, 11, 66) == []
    stock.finding = "no split"
    assert stock.at(WED, 12, 65) == [65]
    assert [(each.alert.severity, each.is_about_hold) for each in stock.alerts] == [("critical", True), ("info", True)]


def test_while_the_source_is_down_prices_go_on_and_its_last_list_stands() -> None:
    stock = Stock(SPLIT)
    stock.is_down = True
    assert (stock.at(WED, 10, 25), stock.severities) == ([("split", 4), 25], ["warning"])
    stock.listed = [SPLIT, DIVIDEND]
    stock.is_down = False
    assert stock.at(WED, 11) == [("dividend", 0.5)]


@pytest.mark.parametrize("revised", [DIVIDEND._replace(per_share=0.6), DIVIDEND._replace(ex_date=THU)])
def test_a_dividend_that_is_revised_after_it_was_booked_is_reported_and_not_paid_twice(revised: Announced) -> None:
    stock = Stock(DIVIDEND)
    assert stock.at(WED, 0) == [("dividend", 0.5)]
    stock.listed = [revised]
    assert (stock.at(WED, 10, 99), stock.at(THU, 10, 98), stock.severities) == ([99], [98], ["warning"])


def test_what_cannot_be_followed_is_reported_ahead_and_on_its_day() -> None:
    stock = Stock(Announced("A", WED, "spin off"))
    assert (stock.at(TUE, 10, 100), stock.at(WED, 10, 90), stock.severities) == ([100], [90], ["warning", "critical"])
    announced = stock.alerts[0].alert
    assert (announced.code, announced.facts["day"]) == ("unfollowed_action_announced", "2024-06-05")


def test_alpacas_kinds_are_read_from_all_pages() -> None:
    """The fields are those of alpaca-py's models."""
    day = {"ex_date": str(WED), "process_date": "2024-06-28"}
    first = {
        "reverse_splits": [day | {"symbol": "A", "new_rate": 1, "old_rate": 8}],
        "cash_dividends": [day | {"symbol": "A", "rate": 0.5}],
    }
    second = {
        "cash_mergers": [
            {"acquirer_symbol": a, "acquiree_symbol": b, "effective_date": str(THU)} for a, b in ("AB", "CA")
        ],
        "spin_offs": [day | {"source_symbol": "A", "new_symbol": "D"}],
        "name_changes": [{"old_symbol": "A", "new_symbol": new, "process_date": str(THU)} for new in "AE"],
    }
    venue = AlpacaStocks({}, ["A/USD"])
    venue.request = AsyncMock(
        side_effect=[{"corporate_actions": first, "next_page_token": "2"}, {"corporate_actions": second}]
    )
    assert [each[1:] for each in asyncio.run(venue.fetch_actions(["A/USD"], MON))] == [
        (WED, "split", 0.125),
        (WED, "dividend", 0.5),
        (THU, "cash merger", 0),
        (WED, "spin off (new symbol D)", 0),
        (THU, "name change (new symbol E)", 0),
    ]
