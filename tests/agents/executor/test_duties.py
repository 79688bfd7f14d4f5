"""Duties, limits and reconciliation, one case at a time. Orders are scripted, as a faulty desk might send them."""

from decimal import Decimal
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from quorum.agents.executor import apply
from quorum.agents.executor.orders import with_checksum
from quorum.agents.settings import with_new_settings
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated
from quorum.streams.workers.executor.driver import compare
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.builders import BTC, ETH
from tests.support.agents.executor.case import Case, D, every_kind
from tests.support.agents.executor.world import ACCOUNT, Clock, World, market_of


@every_kind
def test_a_stop_grows_with_its_entry_at_its_distance_from_the_first_fill(kind: str) -> None:
    case = Case(kind)
    case.exit("stop", role="stop", order_type="stop", trigger_distance=D(7), protects="entry")
    case.move(100, "0.4")
    case.order()
    assert case.stops() == [(D("0.4"), 93)]
    for price in (101, 102, 103):
        case.move(price, "0.4")
    assert case.stops() == [(D("0.4"), 93), (D("0.4"), 93), (D("0.8"), 93)]


@pytest.mark.parametrize("fault", ["lost_before", "delayed"])
@pytest.mark.parametrize("kind", ["perpetual", "spot", "margin"])
def test_a_stop_without_an_answer_is_not_waited_for(kind: str, fault: Any) -> None:
    case = Case(kind).able(has_unique_ids=kind == "margin")
    case.order()
    case.faults.inject(fault, "place")
    case.stop()
    for seconds in (1, 30):
        case.run(seconds)
        assert (case.stops(), case.differences()) == ([(2, 90)], [])


@every_kind
def test_a_take_profit_cancels_the_rest_of_its_entry(kind: str) -> None:
    case = Case(kind)
    case.stop()
    case.exit("take_profit", role="take_profit", order_type="take_profit", trigger_price=D(110), protects="entry")
    case.order(limit_price=D(99))
    case.move(99, "1")
    assert len(case.stops()) == (2 if "OCO" in kind else 1)
    case.move(110)
    assert (case.held(), case.engine.resting, case.last()) == (
        Decimal(0),
        {},
        "OrderCanceled its take-profit has triggered",
    )


@every_kind
def test_each_entry_keeps_its_own_stop_and_the_desk_can_replace_one(kind: str) -> None:
    case = Case(kind).long()
    case.stop("near", 95, "second")
    case.order("second")
    case.stop("raised", 92)
    case.cancel("stop", "moved")
    case.move(94)
    assert (case.held(), case.stops(), case.last("stop")) == (Decimal(2), [(2, 92)], "OrderCanceled moved")


@every_kind
def test_an_exit_never_reverses_and_the_stop_covers_what_it_leaves(kind: str) -> None:
    case = Case(kind).long()
    case.exit("half", quantity=D(1))
    assert (case.stops(), case.last("stop")) == ([(1, 90)], "OrderAccepted")
    case.exit(quantity=D(5))
    assert (case.held(), case.stops()) == (Decimal(0), [])


@pytest.mark.parametrize("kind", ["spot", "margin", "future with OCO"])
def test_an_exit_waits_until_its_stop_has_left_the_venue(kind: str) -> None:
    case = Case(kind, 5 * (kind == "spot"), other_holdings={BTC: D(5)}).long()
    before = case.held()
    case.faults.inject("lost_before", "cancel", times=4)
    case.exit()
    case.run(5)
    assert [case.held(), case.stops()] == [before, [(2, 90)]]
    case.run(60)
    assert [case.held(), case.stops()] == [before - 2, []]


def test_an_exit_notices_a_manual_close_where_the_venue_has_no_reduce_only() -> None:
    case = Case("margin").long()
    case.engine.trade_manually(BTC, "sell", D(2))
    case.exit()
    case.run(8)
    assert (case.held(), case.stops()) == (Decimal(0), [])


@every_kind
def test_a_position_whose_stop_is_refused_is_closed(kind: str) -> None:
    case = Case(kind)
    case.refuse("stop")
    case.long().run(5)
    assert (case.held(), case.last("stop"), case.differences()) == (Decimal(0), "OrderFilled", ["stop"])


def test_the_stop_returns_after_a_refused_exit() -> None:
    case = Case().long()
    case.refuse("market")
    case.exit()
    assert case.stops() == [(2, 90)]
    case.run(5)
    assert (case.stops(), case.last("exit")) == ([(2, 90)], "OrderRejected no")


def test_a_stop_that_the_venue_leaves_resting_beyond_its_trigger_is_replaced_by_a_market_order() -> None:
    case = Case().long()
    case.engine.quotes[BTC] = replace(case.engine.quotes[BTC], bid=D(80))
    case.run(22)
    assert (case.held(), case.stops()) == (Decimal(0), [])


def test_an_empty_order_book_triggers_nothing() -> None:
    case = Case().long()
    case.engine.quotes[BTC] = replace(case.engine.quotes[BTC], bid=D(0))
    case.run(60)
    assert (case.held(), case.stops()) == (Decimal(2), [(2, 90)])


@pytest.mark.parametrize(
    ("fields", "answer"),
    [
        ({"instrument": ETH}, "does not list this instrument"),
        ({"side": "sell"}, "cannot sell short"),
        ({"quantity": D("0.01")}, "the venue's minimum"),
        ({"quantity": D("0.052")}, "could not be sold"),
        ({"quantity": D(500)}, "the balance is too low"),
        ({"limit_price": D("99.001")}, "tick size"),
        ({"limit_price": D(101), "post_only": True}, "would take"),
        ({"place_by": 1}, "OrderExpired"),
    ],
)
def test_an_entry_that_cannot_be_placed_is_answered(fields: dict[str, Any], answer: str) -> None:
    case = Case()
    case.stop()
    case.order(**fields)
    assert answer in case.last()
    assert not case.engine.orders


def test_an_entry_is_canceled_beyond_its_stop_cut_to_its_notional_and_expired_on_time() -> None:
    case = Case()
    case.stop(at=100)
    case.order()
    case.order("large", max_notional=D(150))
    case.order("resting", limit_price=D(95), expires_at=case.engine.clock() + 3 * NS_PER_S)
    case.run(3)
    assert case.last() == "OrderCanceled the price has passed its stop or take-profit"
    assert (case.held(), case.last("large")) == (
        D("1.497"),
        "OrderCanceled the rest would exceed max_notional or the balance",
    )
    assert (case.engine.resting, case.last("resting")) == ({}, "OrderExpired")


@pytest.mark.parametrize(
    ("limit", "value"),
    [("max_order_notional", 250), ("max_position_notional", 350), ("max_orders_per_day", 1), ("max_daily_loss", 9)],
)
def test_limits_survive_a_restart_and_let_exits_pass(limit: str, value: Any) -> None:
    case = Case(**{limit: value}).long()
    case.move(95)
    case.exit("half", quantity=D(1))
    case.restart()
    case.order("second", quantity=D(3))
    assert limit in case.last("second")
    case.exit()
    assert not case.held()
    case.advance(86_400)
    case.order("tomorrow")
    assert case.held() == 2


@pytest.mark.parametrize("price", [89, 150])
def test_a_trade_that_is_booked_days_later_does_not_count_for_todays_loss(price: int) -> None:
    case = Case("spot with OCO", max_daily_loss=10)
    case.exit("take_profit", role="take_profit", order_type="take_profit", trigger_price=D(150), protects="entry")
    case.long().driver = None
    case.move(price)
    case.advance(3 * 86_400)
    case.restart()
    case.move(100)
    case.order("second")
    assert case.last("second") == "OrderFilled"
    case.move(94)
    case.exit()
    case.restart()
    case.order("third")
    assert "max_daily_loss" in case.last("third")


def test_an_order_declared_lost_is_booked_if_it_fills_and_closed_if_no_goal_wants_it() -> None:
    case = Case()
    case.faults.inject("delayed", "place", seconds=40)
    case.want("long", max_quantity=D(2), stop_price=90.0)
    case.run(30)
    assert not case.working()
    case.run(60)
    assert [(each.side, each.quantity) for each in case.written(OrderFilled)] == [
        ("buy", Decimal(2)),
        ("sell", Decimal(2)),
    ]
    assert [case.booked(), case.held(), case.stops()] == [0, 0, []]


def test_a_lost_order_that_fills_beside_its_successor_leaves_the_goal_with_its_stop() -> None:
    case = Case()
    strategy = replace(case.desk.book.strategy, rule="external")
    risk = replace(case.desk.limits, order_quantity=D(2))
    case.desk = with_new_settings(case.desk, replace(case.desk.book, strategy=strategy, risk=risk))
    case.faults.inject("delayed", "place", seconds=40)
    target = Target(instrument=BTC, legs=(Leg(size=1.0, levels=Levels(stop=90.0)),))
    case.tell(TargetsStated, "book", targets=(target,), saw=case.desk.seq)
    case.run(120)
    assert [each.side for each in case.written(OrderFilled)] == ["buy", "buy", "sell"]
    assert [case.booked(), case.held(), case.stops()] == [2, 2, [(2, 90)]]


def test_a_book_starts_only_once_an_unknown_position_is_gone() -> None:
    case = Case(coins=1)
    case.order()
    case.run(10)
    assert case.last() == "OrderRejected book and venue differ: the book holds 0, the venue 1"
    assert case.open_breaker() == "invariant"
    case.engine.trade_manually(BTC, "sell", D(1))
    case.run(61)
    case.order("second")
    assert [fill.order for fill in case.written(OrderFilled)] == ["second"]


def test_an_order_that_the_log_lacks_blocks_entries_but_neither_stops_nor_exits() -> None:
    case = Case().long()
    case.engine.cancel(case.engine.orders[2])
    forgotten = replace(case.engine.orders[1].placement, id=with_checksum("book", "0" * 32))
    case.engine.submit([replace(forgotten, order_type="limit", limit_price=D(50))])
    case.restart()
    case.order("second")
    case.run(11)
    assert (case.differences(), case.held(), case.stops()) == (["order"], Decimal(2), [(2, 90)])
    case.exit()
    assert not case.held()


def test_stop_and_exit_shrink_to_the_coins_that_are_left() -> None:
    case = Case().long()
    case.engine.account.balances["BTC"] -= 1
    case.run(200)
    assert (case.differences(), case.stops()) == (["position"], [(1, 90)])
    case.exit()
    assert not case.held()


@pytest.mark.parametrize(("lasts_s", "reported"), [(5, []), (300, ["balance"])])
def test_a_difference_is_reported_once_and_only_if_it_lasts(lasts_s: int, reported: list[str]) -> None:
    case = Case("perpetual").long()
    case.engine.account.balances["USDT"] -= 50
    case.restart()
    case.run(lasts_s)
    case.engine.account.balances["USDT"] += 0 if reported else 50
    case.run(80)
    assert case.differences() == reported


def test_missing_trades_are_reported() -> None:
    case = Case()
    vars(case.venue)["trades"] = lambda *_: []
    case.long().run(80)
    assert (case.differences(), case.last()) == (["trades"], "OrderAccepted")


def test_comparing_shows_missed_fills_and_differences_and_changes_nothing() -> None:
    case = Case().long()
    case.driver = None
    case.order("unsent")
    case.move(89, "1")
    case.engine.account.balances["BTC"] -= 1
    found, missed = compare("book", case.account, case.venue, case.topics.read(), case.engine.clock)
    assert [each.text for each in found] == ["the book holds 1, the venue 0"]
    assert [event.order for event in missed if isinstance(event, OrderFilled)] == ["stop"]
    assert len(case.engine.orders) == 2


def test_calls_are_few_at_rest_and_in_an_outage() -> None:
    case = Case().long()
    calls: list[str] = []
    run = case.faults.run

    def counted(call: Any, action: Any) -> Any:
        calls.append(call)
        return run(call, action)

    vars(case.faults)["run"] = counted
    case.run(600)
    assert len(calls) - calls.count("public") <= 150
    calls.clear()
    case.faults.inject("maintenance", seconds=600)
    case.run(600)
    assert len(calls) <= 160


def test_the_state_stays_bounded_and_old_orders_are_not_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply, "MAX_REMEMBERED_REQUESTS", 8)
    monkeypatch.setattr(apply, "MAX_REMEMBERED_ENDED", 8)
    case = Case()
    for number in range(20):
        case.order(f"entry {number}")
        case.exit(f"exit {number}")
        case.advance(3600)
    case.orders += case.orders
    case.run(2)
    assert case.driver
    state = case.driver.state
    inst = case.driver.state.instruments[BTC]
    assert (
        max(
            len(state.seq_by_request_id),
            len(inst.ended_placements),
            len(inst.booked_at_by_event_id),
            len(inst.lots),
            len(inst.orders),
        )
        <= 8
    )
    assert len(case.engine.fills) == len(case.written(OrderFilled)) == 40


@every_kind
def test_orders_are_held_until_the_open_and_the_stop_stays_meanwhile(kind: str) -> None:
    case = Case(kind)
    case.stop()
    case.order(place_from=case.engine.clock() + 30 * NS_PER_S)
    case.restart()
    case.run(25)
    assert case.held() == 0
    case.run(10)
    case.exit(place_from=case.engine.clock() + 30 * NS_PER_S)
    case.run(25)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])
    case.run(10)
    assert (case.held(), case.stops()) == (D(0), [])


@pytest.mark.parametrize(("cancel_s", "differences"), [(7, []), (30, ["stop", "stop"])])  # the exit fails too
def test_a_stop_waits_a_while_for_the_cancel_of_an_entry_in_its_way(cancel_s: int, differences: list[str]) -> None:
    case = Case("margin")
    case.change(is_one_sided=True, lookup_s=1)
    case.restart()
    case.stop()
    case.order(limit_price=D(99))
    case.refuse("stop")
    vars(case.venue)["cancel"] = lambda *_: None
    case.engine.fill(case.engine.orders[1], D(1))
    case.run(cancel_s)
    del vars(case.venue)["place"]
    case.engine.cancel(case.engine.orders[1])
    case.run(12)
    assert (case.differences(), case.stops()) == (differences, [] if differences else [(1, 90)])


@pytest.mark.parametrize(("risk", "is_whole"), [({}, True), ({"max_order_delay_s": 10}, False)])
def test_the_default_delay_lets_a_basket_through_a_slow_venue(risk: dict[str, int], is_whole: bool) -> None:
    clock = Clock()
    markets = [market_of("spot", f"C{n}") for n in range(16)]
    engine = MatchingEngine(markets, {"USDT": D(10_000)}, clock)
    for market in markets:
        engine.set_price(market.instrument, D(100))
    venue = DirectVenue(engine)
    accounts = {"x": msgspec.to_builtins(replace(ACCOUNT, exchange="binance"))}
    world = World(engine, venue, clock.advance, risk=risk, accounts=accounts)
    run = venue.faults.run
    world.run(1)

    def slowly(call: Any, action: Any) -> Any:
        clock.advance(0.3)
        return run(call, action)

    vars(venue.faults)["run"] = slowly
    for market in markets:
        world.want("long", market.instrument, max_quantity=D(1), stop_price=90.0)
    assert world.driver
    for request in world.orders:
        world.driver.submit(request)
    for _ in range(400):
        world.driver.work()
        clock.advance(0.01)
    assert (len(engine.fills) == len(markets)) == is_whole, len(engine.fills)


def test_an_exit_past_its_place_by_expires_and_the_position_keeps_its_stop() -> None:
    case = Case()
    case.stop()
    case.order()
    case.run(5)
    case.exit(place_by=1)
    case.run(5)
    assert "OrderExpired" in case.last("exit")
    assert case.engine.position(BTC) > 0
    assert [order.placement.order_type for order in case.engine.resting.values()] == ["stop"]
