"""Stop entries, limit exits, levels that move or go, and several entries at once."""

from collections import Counter
from decimal import Decimal
from typing import Any

import pytest

from quorum.agents.executor.messages import BookPause, Halt, Kill
from quorum.market.calendar import calendars
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import NO_ROOM, OPPOSED, REMOVED, PositionAdjusted
from tests.support.agents.builders import BTC, make_book
from tests.support.agents.executor.case import Case, every_kind
from tests.support.agents.executor.simulation import Session

D = Decimal
either_side = pytest.mark.parametrize("kind", ["perpetual", "margin", "future with OCO"])


def stop_entry(case: Case, name: str = "entry", at: int = 105, **fields: Any) -> None:
    case.order(name, order_type="stop", trigger_price=D(at), **fields)


def target(case: Case, name: str, at: int, **fields: Any) -> None:
    case.exit(name, role="take_profit", order_type="take_profit", trigger_price=D(at), protects="entry", **fields)


@every_kind
def test_a_stop_entry_outlasts_its_place_by_and_a_restart(kind: str) -> None:
    case = Case(kind)
    case.exit("stop", role="stop", order_type="stop", trigger_pct=D(10), protects="entry")
    stop_entry(case, place_by=case.engine.clock() + 5 * NS_PER_S)
    case.move(104)
    assert (case.last(), case.engine.orders) == ("OrderAccepted", {})
    case.restart()
    case.move(110)
    assert (case.held(), case.stops()) == (D(2), [(2, 99)])


def test_a_stop_entry_meets_the_limits_at_the_price_that_triggers_it() -> None:
    case = Case(max_order_notional=D(250))
    stop_entry(case, "bounded", max_notional=D(210))
    stop_entry(case)
    case.move(200)
    assert 200 < case.held() * 200 <= 210
    assert "max_order_notional" in case.last()


def test_a_purchase_keeps_to_its_max_cost_at_the_price_that_triggers_it() -> None:
    case = Case()
    stop_entry(case, max_cost=D(210))
    case.move(200)
    assert 200 < case.held() * 200 <= 210


def test_a_stop_entry_with_a_limit_rests_after_a_gap() -> None:
    case = Case()
    stop_entry(case, limit_price=D(106))
    case.move(110)
    assert not case.held()
    case.move(103)
    assert case.held() == 2


@either_side
@pytest.mark.parametrize(("at", "end", "held"), [(95, f"OrderCanceled {OPPOSED}", 2), (90, "OrderFilled", -2)])
def test_a_stop_entry_reverses_a_position_only_at_its_stop(kind: str, at: int, end: str, held: int) -> None:
    case = Case(kind).long()
    stop_entry(case, "down", at, side="sell")
    case.move(at)
    assert (case.last("down"), case.held()) == (end, D(held))


@either_side
def test_entries_do_not_rest_on_both_sides(kind: str) -> None:
    case = Case(kind)
    case.order(limit_price=D(95))
    case.order("short", side="sell", limit_price=D(105))
    assert "OrderRejected an entry on the other side rests" in case.last("short")


@every_kind
def test_limit_exits_leave_the_stop_in_place_until_their_price_comes(kind: str) -> None:
    case = Case(kind).long()
    case.exit("near", limit_price=D(105), quantity=D(1))
    case.exit("far", limit_price=D(110), quantity=D(1))
    assert (case.last("far"), case.stops()) == ("OrderAccepted", [(2, 90)])
    case.move(105, "0.5")
    case.move(100)
    assert case.stops() == [(D("1.5"), 90)]
    case.move(106)
    assert (case.last("near"), case.stops()) == ("OrderFilled", [(1, 90)])
    case.move(80)
    assert (case.held(), case.last("far")) == (D(0), "OrderCanceled nothing is left to close")


@every_kind
def test_a_limit_exit_rests_while_there_is_no_stop_and_makes_way_for_an_exit(kind: str) -> None:
    case = Case(kind)
    case.order()
    case.exit("limit", limit_price=D(105))
    assert case.stops() == [(2, None)]
    case.stop()
    assert case.stops() == [(2, 90)]
    case.cancel("stop", REMOVED)
    assert case.stops() == [(2, None)]
    case.exit(quantity=D(1))
    assert case.stops() == [(1, None)]
    case.move(106)
    assert (case.held(), case.differences()) == (D(0), [])


@every_kind
def test_resting_orders_delay_no_entry_no_exit_and_no_kill(kind: str) -> None:
    case = Case(kind).long()
    case.exit("limit", limit_price=D(120))
    stop_entry(case, "up")
    case.order("rung", limit_price=D(95))
    case.exit(quantity=D(1))
    assert (case.last("rung"), case.held()) == ("OrderAccepted", D(1))
    assert case.driver
    case.driver.submit(Kill(case.engine.clock()))
    case.run(15)
    assert (case.held(), case.engine.resting, case.last("up")) == (D(0), {}, "OrderCanceled kill switch")


@every_kind
def test_a_target_and_a_stop_move_away_from_the_market(kind: str) -> None:
    case = Case(kind)
    target(case, "old", 105)
    case.long()
    target(case, "new", 110, replaces="old", exit_kind="rule_take_profit")
    case.exit("wide", role="stop", order_type="stop", trigger_price=D(80), protects="entry", replaces="stop")
    assert case.last("new") == case.last("wide") == "OrderAccepted"
    case.cancel("old")
    case.cancel("stop")
    case.move(85)
    case.move(107)
    assert (case.held(), case.stops()[0]) == (D(2), (2, 80))
    case.move(110)
    assert (case.held(), case.last("new")) == (D(0), "OrderFilled")


@every_kind
def test_rungs_fill_in_any_order_and_keep_their_own_stops(kind: str) -> None:
    case = Case(kind)
    for name, limit, quantity in (("low", 96, 2), ("high", 98, 1)):
        case.exit(f"{name} stop", role="stop", order_type="stop", trigger_distance=D(5), protects=name)
        case.order(name, limit_price=D(limit), quantity=D(quantity))
    case.move(98)
    case.move(96)
    assert case.stops() == [(1, 93), (2, 91)]
    case.move(92)
    assert (case.held(), case.stops()) == (D(2), [(2, 91)])


@pytest.mark.slow
def test_sessions_with_ladders_keep_every_invariant() -> None:
    counts: Counter[str] = Counter()
    for seed in range(20):
        session = Session(seed, ladders=True)
        try:
            session.run()
        except AssertionError as error:
            pytest.fail(f"{error}; see `python -m benchmarks.executor --ladders --first {seed} --seeds 1`")
        counts += session.counts
    assert all(counts[name] for name in ("stop entries", "limit_exit", "rule_stop", "rule_take_profit", "adds"))


@pytest.mark.parametrize("halt", [BookPause, Kill])
def test_a_halt_withdraws_entries_without_waiting_for_the_desk(halt: type[Halt]) -> None:
    case = Case()
    stop_entry(case)
    case.order("resting", limit_price=D(95))
    assert case.driver
    case.driver.submit(halt(case.engine.clock()))
    case.move(110)
    assert not case.engine.fills
    assert not case.engine.open_orders()
    case.order("after the resume")
    assert case.held() == 2


@pytest.mark.parametrize("closer", ["take_profit", "market", "limit", "limit before the add"])
def test_a_resting_add_makes_way_for_an_exit_in_a_one_sided_market(closer: str) -> None:
    case = Case("margin").able(locks_position=True, is_one_sided=True)
    case.order()
    if closer == "limit before the add":
        case.exit(limit_price=D(102))
    case.order("add", limit_price=D(95))
    if closer == "take_profit":
        target(case, "exit", 102)
    elif closer == "limit":
        case.exit(limit_price=D(102))
    case.move(101)
    assert case.last("add") == "OrderAccepted"
    if closer == "market":
        case.exit()
    case.move(103)
    assert (case.last("exit"), case.held(), case.differences()) == ("OrderFilled", D(0), [])


def test_an_entry_that_the_account_cannot_pay_for_is_reported() -> None:
    case = Case(max_order_notional=D(10**6), max_position_notional=D(10**6))
    case.order(quantity=D(110))
    case.order("smaller")
    assert (case.held(), case.differences()) == (D(2), ["balance"])


@pytest.mark.parametrize("resting", [0, 50])
def test_the_last_purchase_of_a_fully_invested_account_is_cut_to_its_balance(resting: int) -> None:
    case = Case(max_order_notional=D(10**6), max_position_notional=D(10**6))
    if resting:
        case.order("resting", quantity=D(resting), limit_price=D("99.9"))
    case.order(quantity=D(100 - resting), max_notional=D(20_000))
    assert 99.5 < case.held() + resting < 100
    for name in ("rest", "crumb"):
        case.order(name, quantity=D("0.5"), max_notional=D(20_000))
    assert (case.last("crumb"), case.differences()) == (f"OrderCanceled {NO_ROOM}", [])


@pytest.mark.parametrize(("terms", "answer"), [({}, "OrderCanceled"), ({"limit_price": D(95)}, "OrderAccepted")])
def test_an_entry_that_would_pay_its_target_is_not_sent(terms: dict[str, Any], answer: str) -> None:
    case = Case()
    target(case, "take_profit", 99)
    case.order(**terms)
    assert case.last().split()[0] == answer


def test_a_quote_outside_the_sessions_triggers_nothing() -> None:
    case = Case("margin").long()
    book = make_book([{"id": BTC, "calendar": "day"}], 0, calendars={"day": {"sessions": ["00:02-16:00"]}})
    assert case.driver
    [case.driver.state.instruments[BTC].calendar] = calendars(book)
    target(case, "take_profit", 110)
    case.move(120)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])
    case.run(120)
    assert not case.held()


def test_a_limit_exit_writes_off_dust_only_at_its_price() -> None:
    case = Case().long()
    case.exit(quantity=D("1.96"), limit_price=D(100))
    case.run(12)
    case.exit("last", quantity=case.held(), limit_price=D(105))
    case.move(104)
    assert (case.last("last"), case.written(PositionAdjusted)) == ("OrderAccepted", [])
    case.move(105)
    assert [each.quantity for each in case.written(PositionAdjusted)] == [D("-0.04")]
