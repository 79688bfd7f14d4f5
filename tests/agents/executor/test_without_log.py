"""Stops while the log does not answer, with one executor and with one on each side of a partition. Time is virtual."""

from collections.abc import Sequence
from unittest.mock import Mock

import pytest

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.errors import VenueError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.placements import PlacementStarted
from quorum.schemas.venue import OrderReport, Placement, Refusal
from quorum.testkit.venue.faults import Fault
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case
from tests.support.agents.executor.simulation import Session
from tests.support.agents.executor.without_log import D, assert_logged, cut_off, fill, stand_by


@pytest.fixture(params=["spot", "spot with OCO", "perpetual", "margin"])
def case(request: pytest.FixtureRequest) -> Case:
    case = Case(request.param)
    case.engine.unique_ids = "none"
    return case.able(locks_position=True) if request.param == "margin" else case


@pytest.mark.parametrize("is_hit", [False, True])
@pytest.mark.parametrize("forgets", [False, True])
def test_a_stop_follows_every_fill_and_is_logged_afterwards(case: Case, is_hit: bool, forgets: bool) -> None:
    standby = cut_off(case)
    for _ in range(8):
        fill(case, "0.25")
        stand_by(case, standby)
        assert (sum(left for left, _ in case.stops()), {at for _, at in case.stops()}) == (case.held(), {90})
        assert len(case.stops()) <= 4
    if is_hit:
        case.engine.set_price(BTC, D(89))
    stand_by(case, standby, 600)
    if forgets:
        case.engine.forget()
    placed = len(case.engine.orders)
    stops = case.stops()
    case.restart()
    assert_logged(case)
    assert (len(case.engine.orders), case.stops()) == (placed, stops)
    assert sum(each.quantity for each in case.written(OrderFilled) if each.order == "stop") == 2 * is_hit


def test_stops_that_were_resized_in_a_short_outage_are_no_failures(case: Case) -> None:
    case.change(lookup_s=1)
    case.restart()
    standby = cut_off(case)
    for _ in range(8):
        fill(case, "0.25")
        stand_by(case, standby, 2)
    assert sum(order.status == "canceled" for order in case.engine.orders.values()) >= 3
    case.restart()
    assert_logged(case)
    assert case.held() == 2


@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "delayed", "late_visibility", "rate_limit"])
def test_a_fault_leaves_one_stop_that_is_found_afterwards(case: Case, fault: Fault) -> None:
    standby = cut_off(case)
    case.faults.inject(fault, "place")
    fill(case)
    stand_by(case, standby, 30)
    assert case.stops() == [(2, 90)]
    case.restart()
    assert_logged(case)
    is_repeat_taken = fault == "delayed" and case.markets[BTC].has_reduce_only  # elsewhere, one locks the other out
    assert len(case.engine.orders) == 2 + is_repeat_taken


def test_a_stop_that_waited_for_the_log_is_not_sent_as_well(case: Case) -> None:
    def stall(events: Sequence[Event]) -> None:
        if any(isinstance(each, PlacementStarted) and each.order == "stop" for each in events) and case.driver:
            stand_by(case, case.driver.standby, 1)
            assert case.stops() == [(2, 90)]

    case.stall = stall
    assert_logged(case.long())
    assert len(case.engine.orders) == 2


def test_a_log_that_is_only_slow_lets_entries_and_exits_pass(case: Case) -> None:
    assert case.driver
    standby = case.driver.standby
    case.stall = lambda _: stand_by(case, standby, 2)
    case.long().exit()
    assert_logged(case)
    assert [each.placement.order_type for each in case.engine.orders.values()] == ["market", "stop", "market"]


def test_the_stop_returns_if_the_log_fails_before_its_exit(case: Case) -> None:
    case.long()
    assert case.driver
    standby = case.driver.standby
    case.dies_before = lambda event: isinstance(event, PlacementStarted)
    case.exit()
    stand_by(case, standby, 6)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])


@pytest.mark.parametrize(("kind", "coins"), [("margin", 0), ("future with OCO", 0), ("spot", 5)])
def test_nothing_is_placed_where_a_second_stop_could_trade_too_much(kind: str, coins: int) -> None:
    case = Case(kind, coins, other_holdings={BTC: D(coins)})
    standby = cut_off(case)
    fill(case)
    stand_by(case, standby)
    assert not case.stops()


def test_an_entry_whose_fill_would_get_no_stop_is_canceled_if_the_outage_lasts() -> None:
    case = Case("margin")
    standby = cut_off(case)
    for status in ("open", "canceled"):
        stand_by(case, standby, 6)
        assert case.engine.orders[1].status == status
    case.restart()
    assert_logged(case)


def test_the_rest_of_an_entry_makes_way_for_the_stop_in_a_one_sided_market() -> None:
    case = Case("margin").able(locks_position=True, is_one_sided=True)
    standby = cut_off(case)
    fill(case, "1")
    stand_by(case, standby)
    assert (case.engine.orders[1].status, case.stops()) == ("canceled", [(1, 90)])
    case.restart()
    assert_logged(case)


def test_a_passed_stop_leads_to_no_market_order_and_is_placed_when_it_can_be(case: Case) -> None:
    standby = cut_off(case)
    case.engine.set_price(BTC, D(80))
    stand_by(case, standby, 60)
    assert len(case.engine.orders) == 1
    case.engine.set_price(BTC, D(95))
    stand_by(case, standby)
    assert case.stops() == [(2, 90)]


@pytest.mark.parametrize("first", ["cut off", "successor", "both"])
@pytest.mark.parametrize("end", ["exit", "stop"])
def test_executors_on_both_sides_of_a_partition_leave_one_stop(case: Case, first: str, end: str) -> None:
    def race(placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        del vars(case.venue)["place"]
        stand_by(case, standby, 1)
        return case.venue.place(placements)

    standby = cut_off(case)
    case.restart()
    case.run(1)
    fill(case)
    if first == "cut off":
        stand_by(case, standby)
    elif first == "both":
        vars(case.venue)["place"] = race
    for _ in range(3):
        case.run(12)
        stand_by(case, standby)
    assert case.stops() == [(2, 90)]
    case.exit() if end == "exit" else case.move(89)
    stand_by(case, standby)
    assert_logged(case)
    assert (case.held(), case.stops()) == (D(0), [])


def test_a_stop_that_someone_cancels_is_left_to_them(case: Case) -> None:
    standby = cut_off(case)
    fill(case)
    stand_by(case, standby)
    case.engine.cancel(*case.engine.open_orders())
    stand_by(case, standby, 30)
    assert not case.stops()


@pytest.mark.slow
def test_sessions_with_partitions() -> None:
    seeds = (0, 1, 2, 3, 4, 5, 10, 15, 27, 47, 62, 107, 122, 132, 322, 367, 950)
    sessions = [Session(seed, partitions=True) for seed in seeds]
    for session in sessions:
        session.run()
    assert any(session.counts["unlogged stops"] for session in sessions)


@pytest.mark.parametrize("is_hit", [False, True])
def test_two_cut_off_executors_share_no_id_although_the_venue_forgets_the_first(case: Case, is_hit: bool) -> None:
    first = cut_off(case)
    case.restart()
    case.run(1)
    assert case.driver
    second = case.driver.standby
    fill(case)
    stand_by(case, first)
    case.restart()
    case.run(1)
    case.engine.cancel(case.engine.orders[2])
    case.engine.forget()
    stand_by(case, second)
    assert case.stops() == [(2, 90)]
    case.engine.set_price(BTC, D(89 if is_hit else 100))
    case.restart()
    assert_logged(case)
    assert (len(case.engine.orders), case.held()) == (3, D(0 if is_hit else 2))


def test_a_stop_that_is_refused_closes_the_position_although_the_log_is_slow(case: Case) -> None:
    assert case.driver
    standby = case.driver.standby
    case.refuse("stop")
    case.stall = lambda _: stand_by(case, standby, 1)
    case.long().run(60)
    assert (case.held(), case.differences()) == (D(0), ["stop"])


def test_the_id_of_a_stop_that_was_never_seen_is_not_used_again(case: Case) -> None:
    standby = cut_off(case)
    case.faults.inject("lost_after", "place")
    fill(case)
    stand_by(case, standby, 1)
    case.engine.cancel(case.engine.orders[2])
    case.engine.forget()
    stand_by(case, standby, 30)
    case.restart()
    assert_logged(case)
    assert case.stops() == [(2, 90)]


def test_a_stop_that_seemed_forgotten_does_not_count_for_more_than_it_covers(case: Case) -> None:
    standby = cut_off(case)
    for _ in range(2):
        fill(case, "1")
        stand_by(case, standby)
    case.engine.orders[2].forgotten = True
    case.restart()
    case.run(1)
    case.engine.orders[2].forgotten = False
    assert_logged(case)
    assert sum(left for left, _ in case.stops()) == case.held() == 2


def test_a_standby_that_crashes_is_reported_and_carries_on(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    def crash(placements: Sequence[Placement]) -> None:
        del vars(case.venue)["place"]
        case.venue.place(placements)
        fill(case, "1")
        raise KeyError

    noted = Mock()
    monkeypatch.setattr("quorum.streams.supervisor.restart_loop.note_crash", noted)
    standby = cut_off(case)
    health = Mock()
    end = case.engine.clock() + 30 * NS_PER_S
    vars(case.venue)["place"] = crash
    fill(case, "1")
    standby.supervised(health, Mock(is_set=lambda: case.engine.clock() > end, wait=lambda _: case.advance(1)))
    noted.assert_called_once_with("standby")
    health.restarting.assert_called_once_with("standby", "crashed with KeyError")
    assert case.stops() == [(1, 90), (1, 90)]
    case.restart()
    assert_logged(case)


def test_a_listed_stop_is_logged_although_lookups_fail(case: Case) -> None:
    standby = cut_off(case)
    fill(case)
    stand_by(case, standby)
    vars(case.venue)["find"] = Mock(side_effect=VenueError("down"))
    case.restart()
    case.run(120)
    assert_logged(case)
    assert case.stops() == [(2, 90)]


def test_a_stop_that_arrives_after_its_order_has_ended_is_logged_and_canceled() -> None:
    case = Case("perpetual")
    standby = cut_off(case)
    case.faults.inject("delayed", "place", seconds=9)
    fill(case)
    stand_by(case, standby, 1)
    case.restart()
    case.exit()
    case.cancel("stop")
    case.run(60)
    assert_logged(case)
    late = case.engine.orders[len(case.engine.orders)]
    assert (late.placement.order_type, late.status) == ("stop", "canceled")


def test_a_stop_that_the_venue_has_forgotten_is_logged_by_the_process_that_sent_it(case: Case) -> None:
    driver = case.driver
    standby = cut_off(case)
    fill(case)
    stand_by(case, standby)
    case.engine.cancel(case.engine.orders[2])
    case.engine.forget()
    case.driver = driver
    assert_logged(case)
    assert case.stops() == [(2, 90)]


def hidden_stop(kind: str) -> Case:
    """Have a predecessor place a stop that the venue does not show for 4 s, and start its successor."""
    case = Case(kind)
    standby = cut_off(case)
    fill(case)
    case.faults.inject("late_visibility", "place", seconds=4)
    while not case.faults.struck:
        stand_by(case, standby, 1)
    case.restart()
    return case


@pytest.mark.parametrize("price", [89, 100])
def test_a_predecessors_stop_that_shows_after_the_exit_is_logged_and_canceled(price: int) -> None:
    case = hidden_stop("perpetual")
    case.exit()
    case.cancel("stop")
    case.move(price)
    assert not case.stops()
    assert_logged(case)


def test_a_predecessors_stop_that_locks_the_coins_before_it_is_listed_halts_nothing() -> None:
    case = hidden_stop("spot")
    assert_logged(case)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])


@pytest.mark.parametrize("is_named", [False, True])
def test_an_entry_that_cannot_be_looked_up_makes_no_stranger_of_its_unlogged_stop(is_named: bool) -> None:
    case = Case("perpetual")
    case.faults.inject("lost_after", "place")
    standby = cut_off(case)
    fill(case)
    stand_by(case, standby)
    broken = ["find"] if is_named else ["find", "client_id"]
    vars(case.venue).update(dict.fromkeys(broken, Mock(side_effect=VenueError("down"))))
    case.restart()
    case.run(40)
    assert len(case.written(OrderFilled)) == is_named
    for name in broken:
        del vars(case.venue)[name]
    assert_logged(case)
    assert case.stops() == [(2, 90)]
