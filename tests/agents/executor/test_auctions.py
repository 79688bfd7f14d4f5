"""Orders for the open and the close at a broker. Each auction takes place 15 minutes after the case begins."""

from typing import Any

import pytest

from quorum.agents.executor.messages import Kill
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import Auction
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case, D
from tests.support.agents.executor.invariants import check_placements

BROKERS = pytest.mark.parametrize("rules", [{}, {"locks_position": True, "is_one_sided": True}], ids=["ib", "alpaca"])
CUTOFF_S = {"open": 120, "close": 600}


class Broker(Case):
    def __init__(self, auction: Auction = "close", rules: dict[str, bool] | None = None, **account: Any) -> None:
        super().__init__("margin", **account)
        self.able(**{"has_auctions": True, "has_unique_ids": True} | (rules or {}))
        self.at = self.engine.clock() + 900 * NS_PER_S
        self.auction = auction
        self.timed: dict[str, Any] = {"auction": auction, "place_from": self.at - 30 * NS_PER_S * (auction == "close")}
        self.engine.later((900 - CUTOFF_S[auction]) * NS_PER_S, lambda: setattr(self.engine, "cut_off", auction))

    def until(self, seconds_before: int) -> None:
        self.run((self.at - self.engine.clock()) // NS_PER_S - seconds_before, 5)

    def cross(self, price: int, depth: D | None = None) -> None:
        self.until(0)
        self.engine.hold_auction(BTC, self.auction, D(price), depth)
        self.run(15)
        check_placements(self.orders, self.fills, self.engine)

    def traded(self) -> list[tuple[str, Any, Any]]:
        return [(fill.side, fill.quantity, fill.price) for fill in self.engine.fills]


def leaving(auction: Auction = "close", rules: dict[str, bool] | None = None, quantity: int = 2) -> Broker:
    case = Broker(auction, rules)
    case.long().exit(quantity=D(quantity), **case.timed)
    return case


@BROKERS
@pytest.mark.parametrize("auction", CUTOFF_S)
@pytest.mark.parametrize("trouble", ["", "lost_before", "lost_after", PlacementStarted, PlacementChanged])
def test_an_entry_trades_once_in_its_auction_and_gets_its_stop(auction: Auction, rules: Any, trouble: Any) -> None:
    case = Broker(auction, rules)
    case.stop()
    case.dies_after = lambda event: type(event) is trouble
    if trouble in ("lost_before", "lost_after"):
        case.faults.inject(trouble, "place")
    case.order(**case.timed)
    case.dies_after = lambda _: False
    for seconds in 800, 20:
        case.restart()
        case.until(seconds)
    case.restart()
    case.cross(102)
    assert (case.traded(), case.stops(), case.differences()) == ([("buy", 2, 102)], [(2, 90)], [])


@pytest.mark.parametrize(("price", "held"), [(101, 2), (102, 0)])
@pytest.mark.parametrize("limit", ["max_notional", "max_order_notional", "max_position_notional"])
def test_the_limits_hold_at_the_price_of_the_auction(limit: str, price: int, held: int) -> None:
    own: dict[str, Any]
    own, account = ({limit: D(203)}, {}) if limit == "max_notional" else ({}, {limit: D(203)})
    case = Broker("close", None, **account)
    case.order(**case.timed, **own)
    case.cross(price)
    assert (case.held(), case.last(), case.engine.resting) == (D(held), "OrderFilled" if held else "OrderExpired", {})


@BROKERS
def test_a_stop_rests_until_shortly_before_the_cut_off(rules: Any) -> None:
    case = leaving(rules=rules)
    case.until(725)
    assert case.stops() == [(2, 90)]
    case.until(590)
    case.restart()
    case.move(80)
    assert case.stops() == [(2, None)]
    case.cross(85)
    assert (case.traded()[1:], case.stops(), case.differences()) == ([("sell", 2, 85)], [], [])


@BROKERS
@pytest.mark.parametrize("cause", ["stop", "kill"])
def test_an_exit_leaves_the_auction_while_it_can(rules: Any, cause: str) -> None:
    case = leaving(rules=rules)
    case.until(690)
    assert case.driver
    if cause == "kill":
        case.driver.submit(Kill(case.engine.clock()))
    price = 89 if cause == "stop" else 99
    case.move(price)
    case.cross(70)
    assert case.traded()[1:] == [("sell", 2, price)]


@pytest.mark.parametrize(("auction", "held", "stops"), [("close", 1, [(1, 90)]), ("open", 0, [])])
def test_what_an_auction_leaves_is_sold_only_in_an_open_market(auction: Auction, held: int, stops: Any) -> None:
    case = leaving(auction)
    case.cross(101, D(1))
    assert (case.held(), case.stops()) == (D(held), stops)


def test_a_partial_exit_leaves_the_stop_in_place() -> None:
    case = leaving(quantity=1)
    case.until(35)
    assert case.stops() == [(2, 90)]
    case.cross(101)
    assert (case.traded()[1:], case.stops()) == ([("sell", 1, 100)], [(1, 90)])


def test_a_reversal_is_done_before_the_close() -> None:
    case = leaving()
    case.order("short", side="sell", **case.timed)
    case.until(0)
    assert case.held() == -2


@pytest.mark.parametrize(("role", "rest"), [("exit", 0), ("entry", 1)])
def test_a_late_cancel_is_reported_and_the_rest_is_closed_at_once(role: str, rest: int) -> None:
    case = Broker()
    case.order()
    (case.exit if role == "exit" else case.order)("late", quantity=D(1), **case.timed)
    case.until(500)
    case.cancel("late")
    case.exit("all")
    assert case.held() == 1 - rest
    case.cross(101)
    assert (case.held(), case.differences()) == (D(rest), ["order"])


@pytest.mark.parametrize("why", ["venue", "account", "late", "refused", "price"])
def test_without_its_auction_an_entry_trades_just_before_the_close(why: str) -> None:
    case = Broker(rules={"has_auctions": why != "venue"}, auctions=why != "account")
    case.engine.cut_off = "close" if why == "refused" else None
    case.move(89 if why == "price" else 100)
    case.until(605 if why == "late" else 880)
    case.stop()
    case.order(**case.timed)
    case.move(100)
    case.until(35)
    assert not case.engine.orders
    case.until(15)
    assert (case.held(), case.differences()) == (D(2), ["market"] * (why == "refused"))


@pytest.mark.parametrize("was_sent", [False, True])
def test_nothing_is_left_for_the_next_day(was_sent: bool) -> None:
    case = Broker(auctions=was_sent)
    case.order(**case.timed)
    case.advance(900)
    case.engine.catch_up()
    case.engine.cut_off = None
    case.until(-320)
    assert (case.held(), case.engine.resting, case.last()) == (D(0), {}, "OrderExpired")
