"""A position is closed or gets its stop back, whatever becomes of the market order that should close it."""

from collections.abc import Sequence
from decimal import Decimal

import pytest

from quorum.schemas.venue import OrderReport, Placement, Refusal
from quorum.testkit.venue.faults import Fault
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case
from tests.support.agents.executor.triggered_stops import KINDS, fail, kinds, seconds_with_stop
from tests.support.agents.executor.without_log import assert_logged, cut_off, fill, stand_by
from tests.support.tiers import all_pairs

D = Decimal
FAILURES = ["lost", "busy", "invalid"]
failures = pytest.mark.parametrize("how", FAILURES)


def beyond_its_stop(case: Case) -> Case:
    """Open a position without a stop, and move the price below where `case.stop` will ask for one."""
    case.order()
    case.engine.set_price(BTC, D(89))
    return case


def strike_the_close(case: Case, fault: Fault) -> None:
    def striking(placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        if placements[0].order_type == "market" and not case.faults.struck:
            case.faults.inject(fault, "place")
        return place(placements)

    place = case.venue.place
    vars(case.venue)["place"] = striking


@all_pairs({"kind": KINDS, "how": FAILURES, "restarts": [False, True]})
def test_a_triggered_stop_returns_with_the_price(kind: str, how: str, restarts: bool) -> None:
    case = beyond_its_stop(Case(kind))
    fail(case, how)
    case.stop()
    case.run(3)
    if restarts:
        case.restart()
    case.move(100)
    assert seconds_with_stop(case, 120) >= 90
    case.run(240, 2)
    assert "stop" in case.differences()
    del vars(case.venue)["place"]
    case.run(80, 2)
    assert (case.held(), case.stops()) == (D(0), [])


@kinds
@failures
@pytest.mark.parametrize("role", ["exit", "take_profit"])
def test_the_stop_rests_between_the_tries_of_an_exit_or_a_target(kind: str, how: str, role: str) -> None:
    case = Case(kind).long()
    fail(case, how)
    target = {"order_type": "take_profit", "trigger_price": D(99), "protects": "entry"}
    case.exit("close", role=role, **target if role == "take_profit" else {})
    case.run(20)
    assert seconds_with_stop(case, 120) >= 90


@pytest.mark.parametrize("kind", ["spot", "perpetual"])
@failures
def test_a_triggered_stop_returns_without_the_log(kind: str, how: str) -> None:
    case = Case(kind)
    case.change(in_flight_s=70)
    fail(beyond_its_stop(case.able()), how)
    case.stop()
    assert case.driver
    stand_by(case, case.driver.standby, 30)
    case.engine.set_price(BTC, D(100))
    stand_by(case, case.driver.standby, 2)
    assert case.stops() == [(2, 90)]
    case.engine.set_price(BTC, D(89))
    case.restart()
    assert_logged(case)
    assert not case.held()


@kinds
@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "delayed", "late_visibility"])
@pytest.mark.parametrize("is_watched", [False, True])
def test_a_close_in_doubt_is_repeated_at_once_and_trades_once(kind: str, fault: Fault, is_watched: bool) -> None:
    case = beyond_its_stop(Case(kind).able(has_unique_ids=kind == "margin"))
    case.run(3)
    if is_watched:  # the venue is too busy to say that the price has passed
        fail(case, "busy", "stop")
    strike_the_close(case, fault)
    case.stop()
    case.run(6 if is_watched else 1)
    assert not case.held()
    assert_logged(case)
    assert (len(case.engine.fills), case.stops()) == (2, [])


@pytest.mark.parametrize(("kind", "coins"), [("margin", 0), ("spot", 5)])
def test_a_close_is_not_repeated_where_both_could_trade(kind: str, coins: int) -> None:
    case = beyond_its_stop(Case(kind, coins, other_holdings={BTC: D(coins)}))
    strike_the_close(case, "delayed")
    case.stop()
    assert_logged(case)
    assert case.held() == coins


@pytest.mark.parametrize("kind", ["spot", "perpetual"])
@pytest.mark.parametrize("fault", ["delayed", "late_visibility"])
def test_a_close_is_not_repeated_if_the_owner_has_just_bought(kind: str, fault: Fault) -> None:
    case = beyond_its_stop(Case(kind))
    case.engine.trade_manually(BTC, "buy", D(2))
    strike_the_close(case, fault)
    case.stop()
    case.run(60)
    assert case.held() == 2


@pytest.mark.parametrize("fault", ["delayed", "late_visibility"])
def test_an_exit_is_not_repeated_where_its_fill_frees_its_id(fault: Fault) -> None:
    case = Case("margin").able(has_unique_ids=True, reuses_ids=True, locks_position=True).long()
    case.engine.unique_ids = "open"
    case.engine.trade_manually(BTC, "buy", D(2))
    case.run(15)
    strike_the_close(case, fault)
    case.exit()
    case.run(60)
    assert case.held() == 2


@pytest.mark.parametrize("fault", ["delayed", "late_visibility"])
def test_a_close_is_not_repeated_if_coins_have_just_been_deposited(fault: Fault) -> None:
    case = beyond_its_stop(Case())
    case.transfer("BTC", 2)
    strike_the_close(case, fault)
    case.stop()
    case.run(60)
    assert case.held() == 2


@pytest.mark.parametrize("kind", ["spot", "perpetual"])
def test_a_triggered_stop_does_not_wait_for_a_lost_exit(kind: str) -> None:
    case = Case(kind).long()
    strike_the_close(case, "lost_before")
    case.exit()
    case.engine.set_price(BTC, D(89))
    case.run(3)
    assert not case.held()
    assert_logged(case)


@kinds
def test_a_triggered_stop_does_not_wait_for_the_lost_close_of_another_entry(kind: str) -> None:
    case = Case(kind)
    case.order("second")
    strike_the_close(beyond_its_stop(case), "lost_before")
    case.stop()
    case.stop("other", protects="second")
    case.run(3)
    assert case.held() <= 2
    assert_logged(case)
    assert not case.held()


@pytest.mark.parametrize(("how", "has_log"), [("busy", True), ("busy", False), ("invalid", False)])
@pytest.mark.parametrize("seconds", [17, 30, 600])
def test_a_missing_stop_is_tried_every_second_but_not_for_ever(how: str, has_log: bool, seconds: int) -> None:
    case = Case("perpetual")
    standby = cut_off(case)
    tries = fail(case, how, "stop")
    fill(case)
    if has_log:
        case.restart()
    case.run(seconds) if has_log else stand_by(case, standby, seconds)
    assert min(seconds - 2, 60) <= len(tries) <= 60 + seconds / 8


@kinds
def test_restarts_do_not_hide_that_an_exit_keeps_getting_lost(kind: str) -> None:
    case = Case(kind).long()
    fail(case, "lost")
    case.exit()
    case.run(30)
    for _ in range(5):
        case.restart()
        case.run(14)
        assert case.stops() == [(2, 90)]
    case.run(15)
    assert "stop" in case.differences()
