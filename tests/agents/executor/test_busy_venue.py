"""A position keeps its stop while the venue puts orders off or loses them."""

from contextlib import suppress
from decimal import Decimal
from itertools import cycle
from typing import Any, get_args

import pytest

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.venue import Refusal
from quorum.streams.workers.executor.live_executor import _problem_of
from quorum.testkit.venue.engine import RejectedError
from quorum.testkit.venue.faults import Call, FaultError
from tests.support.agents.builders import BTC, ETH
from tests.support.agents.executor.case import Case
from tests.support.agents.executor.triggered_stops import fail, kinds, seconds_with_stop
from tests.support.agents.executor.without_log import assert_logged

D = Decimal
PRIVATE = set(get_args(Call)) - {"public"}


def close(case: Case, role: str) -> None:
    target = {"order_type": "take_profit", "trigger_price": D(99), "protects": "entry"}
    case.exit("close", role=role, **target if role == "take_profit" else {})


def assert_closes(case: Case, left: int = 0) -> None:
    del vars(case.venue)["place"]
    case.run(12)
    assert (case.held(), case.stops(), case.last("close")) == (D(left), [], "OrderFilled")


@pytest.mark.parametrize(("kind", "coins"), [("margin", 0), ("spot", 0), ("spot", 5)])
@pytest.mark.parametrize("role", ["exit", "take_profit"])
def test_a_stop_that_makes_room_returns_at_once(kind: str, coins: int, role: str) -> None:
    case = Case(kind, coins, other_holdings={BTC: D(coins)}).long()
    tries = fail(case, "busy")
    close(case, role)
    assert seconds_with_stop(case, 200) == 200
    assert sum(each.status == "canceled" for each in case.engine.orders.values()) == len(tries)
    assert_closes(case, coins)


@kinds
def test_no_exit_follows_a_stop_that_has_traded_between_two_tries(kind: str) -> None:
    case = Case(kind).long()
    fail(case, "busy")
    close(case, "exit")
    case.run(3)
    del vars(case.venue)["place"]
    case.engine.set_price(BTC, D(89))
    case.engine.trade_manually(BTC, "buy", D(2))
    assert_logged(case)
    assert case.held() == 2


@pytest.mark.parametrize("kind", ["spot", "perpetual"])
@pytest.mark.parametrize("seconds", [5, 30])
@pytest.mark.parametrize("then", ["nothing", "restart", "all arrive"])
def test_a_stop_rests_soon_after_an_overload_and_the_lost_ones_do_no_harm(kind: str, seconds: int, then: str) -> None:
    case = Case(kind)
    case.change(in_flight_s=70)
    case.able().order()
    lost = fail(case, "lost", "stop")
    case.stop()
    case.run(seconds)
    del vars(case.venue)["place"]
    case.run(len(lost))
    assert case.stops() == [(2, 90)]
    assert len(lost) <= 9
    if then == "restart":
        case.restart()
    for placement in lost if then == "all arrive" else ():
        with suppress(RejectedError):
            case.engine.submit([placement])
    case.run(180, 3)
    assert_logged(case)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])


def put_off(kind: str) -> Case:
    case = Case(kind).long()
    case.run(60, 10)
    fail(case, "busy")
    close(case, "exit")
    case.run(5)
    del vars(case.venue)["place"]
    return case


def ration(case: Case, *calls: str, every_s: int = 1) -> None:
    """Have the venue serve one of these calls at a time."""
    run = case.faults.run
    free_at = 0

    def rationed(call: Any, action: Any) -> Any:
        nonlocal free_at
        if call in calls:
            if case.engine.clock() < free_at:
                raise FaultError("rate_limit")
            free_at = case.engine.clock() + every_s * NS_PER_S
        return run(call, action)

    vars(case.faults)["run"] = rationed


@kinds
@pytest.mark.parametrize("role", ["exit", "take_profit"])
@pytest.mark.parametrize("every_s", [2, 5, 8])
def test_a_position_closes_although_each_cancel_uses_up_the_rate_limit(kind: str, role: str, every_s: int) -> None:
    case = Case(kind).long()
    case.run(60, 10)
    ration(case, "place", "cancel", every_s=every_s)
    close(case, role)
    case.run(60)
    assert (case.held(), case.stops()) == (D(0), [])


@kinds
@pytest.mark.parametrize("every_s", [3, 5, 10, 15])
def test_polls_leave_a_shared_rate_limit_to_an_exit(kind: str, every_s: int) -> None:
    case = Case(kind).long()
    case.run(60, 10)
    ration(case, *PRIVATE, every_s=every_s)
    close(case, "exit")
    case.run(7 * every_s)
    assert case.held() == 0
    case.run(10 * every_s)
    assert (case.stops(), case.last("close")) == ([], "OrderFilled")


@pytest.mark.parametrize("every_s", [5, 10, 15])
def test_a_fill_is_found_and_gets_its_stop_under_a_shared_rate_limit(every_s: int) -> None:
    case = Case()
    case.stop()
    case.order(limit_price=D(99))
    ration(case, *PRIVATE, every_s=every_s)
    case.run(95)
    case.move(98)
    case.run(10 * every_s)
    assert case.stops() == [(2, 90)]


@pytest.mark.parametrize("call", ["cancel", "orders"])
def test_a_call_that_is_always_throttled_does_not_hide_a_fill(call: str) -> None:
    case = Case().long()
    ration(case, call, every_s=1000)
    vars(case.faults)["run"](call, bool)
    case.engine.set_price(BTC, D(89))
    close(case, "exit")
    case.run(30)
    assert case.last("stop") == "OrderFilled"


@kinds
def test_a_venue_that_takes_only_cancels_raises_an_alert_and_the_stop_returns_with_it(kind: str) -> None:
    case = Case(kind).long()
    fail(case, "busy")
    takes_stops = case.venue.place
    fail(case, "busy", "stop")
    close(case, "exit")
    case.run(3)
    assert case.driver
    assert _problem_of(case.driver)
    case.run(40)
    assert "stop" in case.differences()
    case.run(100)
    vars(case.venue)["place"] = takes_stops
    case.run(12)
    assert case.stops() == [(2, 90)]


def test_an_exit_that_is_never_served_does_not_keep_the_stop_away() -> None:
    case = Case("spot").long()
    place = case.venue.place
    is_busy = cycle([True, False])
    vars(case.venue)["place"] = lambda legs: Refusal(kind="busy", reason="no") if next(is_busy) else place(legs)
    fail(case, "busy")
    close(case, "exit")
    case.run(40)
    assert seconds_with_stop(case, 100) >= 85


def test_a_returning_stop_does_not_use_up_the_rate_limit() -> None:
    case = put_off("spot")
    ration(case, "place")
    case.run(20)
    assert (case.held(), case.stops()) == (D(0), [])


def test_reads_before_a_reduce_only_exit_do_not_use_up_the_rate_limit() -> None:
    case = put_off("perpetual")
    ration(case, *PRIVATE)
    case.run(60)
    assert (case.held(), case.stops()) == (D(0), [])


@kinds
@pytest.mark.parametrize("broken", ["trades", "place", "cancel"])
def test_the_executor_reports_a_problem_for_as_long_as_failed_calls_leave_work_undone(kind: str, broken: str) -> None:
    def failing(call: Any, action: Any) -> Any:
        if call == broken:
            raise FaultError("error")
        return run(call, action)

    case = Case(kind)
    case.stop()
    case.order(limit_price=D(99))
    run = case.faults.run
    vars(case.faults)["run"] = failing
    case.cancel("entry") if broken == "cancel" else case.move(98)
    case.run(10)
    assert case.driver
    for _ in range(150):
        case.run(1)
        assert _problem_of(case.driver)
    assert any(each.halts for each in case.written(DifferenceFound))
    del vars(case.faults)["run"]
    case.run(180, 3)
    assert not _problem_of(case.driver)


@pytest.mark.parametrize(("is_throttled", "gap_s"), [(False, 10), (True, 20)])
def test_a_stop_that_was_put_off_is_tried_again_while_the_exit_keeps_its_turn(is_throttled: bool, gap_s: int) -> None:
    case = Case().long()
    fail(case, "busy")
    takes_stops = case.venue.place
    fail(case, "busy", "stop")
    if is_throttled:
        case.faults.inject("rate_limit", "orders")
    close(case, "exit")
    case.run(3)
    vars(case.venue)["place"] = takes_stops
    assert seconds_with_stop(case, 60) >= 60 - gap_s


def test_a_throttled_cancel_does_not_delay_a_stop_in_another_instrument() -> None:
    case = Case(bases=("BTC", "ETH"))
    case.order("other", instrument=ETH, key=ETH, limit_price=D(99), expires_at=case.engine.clock() + 5 * NS_PER_S)
    case.stop()
    case.order(limit_price=D(99))
    ration(case, "cancel", every_s=1000)
    vars(case.faults)["run"]("cancel", bool)
    case.run(10)
    case.engine.set_price(BTC, D(98))
    case.restart()
    case.run(3)
    assert case.stops() == [(2, 90)]
