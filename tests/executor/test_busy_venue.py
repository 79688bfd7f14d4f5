"""A position keeps its stop while the venue puts orders off or loses them."""

from __future__ import annotations

from contextlib import suppress
from decimal import Decimal

import pytest

from quorum.testkit.venue.engine import RejectedError
from tests.agents.builders import BTC
from tests.executor.test_duties import Case
from tests.executor.test_triggered_stops import fail, kinds, seconds_with_stop
from tests.executor.test_without_log import assert_logged

D = Decimal
roles = pytest.mark.parametrize("role", ["exit", "target"])


def close(case: Case, role: str) -> None:
    target = {"order_type": "take_profit", "trigger_price": D(99), "protects": "entry"}
    case.exit("close", role=role, **target if role == "target" else {})


def assert_closes(case: Case, left: int = 0) -> None:
    del vars(case.venue)["place"]
    case.run(12)
    assert (case.held(), case.stops(), case.last("close")) == (D(left), [], "OrderFilled")


@roles
@pytest.mark.parametrize("kind", ["spot", "perpetual"])
def test_a_stop_outlasts_a_busy_venue_that_goes_on_to_take_only_cancels(kind: str, role: str) -> None:
    case = Case(kind).long()
    fail(case, "busy")
    close(case, role)
    case.run(30)
    fail(case, "busy", "stop")
    assert seconds_with_stop(case, 60) == 60
    assert_closes(case)


@roles
@pytest.mark.parametrize("kind", ["spot", "margin"])
def test_a_stop_that_locks_the_position_makes_room_only_twice(kind: str, role: str) -> None:
    case = Case(kind).able(locks_position=kind == "margin").long()
    case.run(60, 10)
    fail(case, "busy")
    close(case, role)
    assert seconds_with_stop(case, 200) == 200
    assert len(case.engine.orders) == 4
    assert_closes(case)


@pytest.mark.parametrize(("kind", "coins"), [("margin", 0), ("spot", 5)])
def test_a_stop_that_could_trade_beside_the_exit_leaves_and_returns_at_once(kind: str, coins: int) -> None:
    case = Case(kind, coins, other_holdings={BTC: D(coins)}).long()
    tries = fail(case, "busy")
    close(case, "exit")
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
