"""What follows from the venue's reports: retries, the lots of a position, and orders after a split."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import NO_CASH, OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import Leg, Target
from tests.support.agents.answers import accepted, canceled, expired, filled, rejected, stated, wants
from tests.support.agents.builders import BTC, at, bar, clock, kill, make_input, minutes_of
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import enter, leave, order_scene, orders_in, risk_scene, set_position


def test_a_refused_exit_is_retried_at_once_and_then_after_waits_that_double_up_to_a_minute() -> None:
    scene = order_scene()
    set_position(scene, "long")
    order = only(OrderRequested, scene.send(rejected(leave(scene))))
    for wait_s in 2, 4, 8, 16, 32, 60, 60:
        due = minutes_of(order.observed_at) + wait_s / 60
        assert not all_of(OrderRequested, scene.send(rejected(order), clock(due - 0.001)))
        order = only(OrderRequested, scene.send(clock(due + 1e-9)))


@pytest.mark.parametrize(("minute", "waits"), [(2.9, True), (3, False)])
def test_an_entry_that_lives_out_its_time_is_no_refusal(minute: float, *, waits: bool) -> None:
    scene = risk_scene(collar_last_bps=50, max_price_age_s=60)
    entry = only(OrderRequested, scene.send(wants(1, "long")))
    entry = only(OrderRequested, scene.send(rejected(entry)))
    assert entry.expires_at == at(3)
    answers = scene.send(bar(2, 100.0), expired(entry, minute))
    assert bool(all_of(OrderRequested, answers)) != waits


@pytest.mark.parametrize(("reason", "retried"), [(NO_CASH, []), ("", [6])])
def test_the_rest_of_an_entry_is_retried_unless_the_cash_has_run_out(reason: str, retried: list[int]) -> None:
    scene = order_scene()
    entry = enter(scene, stop=None, take_profit=None)["entry"]
    answers = scene.send(filled(entry, 100, "4"), replace(canceled(entry), reason=reason))
    assert [order.quantity for order in all_of(OrderRequested, answers)] == retried
    assert bool(scene.desk.instruments[BTC].orders.backoffs) == bool(retried)


def two_lots(scene: Scene, side: int) -> list[OrderRequested]:
    """Open 4 and then 6 more, and return the stop of each."""
    stops = []
    for size in 0.4, 1.0:
        orders = orders_in(scene.send(wants(1, side * size, stop=100 - side * 10)))
        scene.send(accepted(orders["stop"]), filled(orders["entry"], 100))
        stops.append(orders["stop"])
    return stops


@pytest.mark.parametrize("side", [1, -1])
@pytest.mark.parametrize(("left", "emptied"), [(0.7, 0), (0.6, 1), (0.1, 1), (0, 2)])
def test_an_exit_takes_from_the_oldest_lot_whose_stop_ends_with_it(side: int, left: float, emptied: int) -> None:
    scene = order_scene()
    stops = two_lots(scene, side)
    order = only(OrderRequested, scene.send(wants(2, side * left)))
    assert cancels(scene.send(filled(order, 100))) == {stop.id for stop in stops[:emptied]}


@pytest.mark.parametrize("side", [1, -1])
@pytest.mark.parametrize(("hit", "quantity", "rest"), [(0, "1", 6), (1, "1", 4), (1, "6", 4)])
def test_a_stop_closes_its_own_lot_and_an_exit_the_other(side: int, hit: int, quantity: str, rest: int) -> None:
    scene = order_scene()
    stops = two_lots(scene, side)
    answers = scene.send(filled(stops[hit], 100 - side * 10, quantity))
    assert only(OrderRequested, answers).quantity == rest
    assert not cancels(answers)


@pytest.mark.parametrize(("side", "stop", "profit"), [("long", 99, 132), ("short", 121, 88)])
def test_levels_in_percent_count_from_the_first_fill(side: str, stop: int, profit: int) -> None:
    scene = order_scene(breakers={"max_slippage_bps": 2000})
    orders = orders_in(scene.send(wants(1, side, stop_pct=10, take_profit_pct=20)))
    answers = scene.send(accepted(orders["stop"]), accepted(orders["take_profit"]), filled(orders["entry"], 110))
    assert not all_of(OrderRequested, answers), "the venue has fixed the same prices"
    again = orders_in(scene.moment(canceled(orders["stop"]), canceled(orders["take_profit"])))
    assert again["stop"].trigger_price == stop
    assert again["take_profit"].trigger_price == profit


def test_after_a_split_a_working_entry_is_expected_in_new_shares_at_the_new_price() -> None:
    scene = order_scene(breakers={"max_slippage_bps": 50})
    entry = enter(scene)["entry"]
    answers = scene.send(make_input(CorporateActionTaken, 1.5, BTC, action="split", per_share=4.0))
    assert not cancels(answers)
    trip = only(BreakerTripped, scene.send(filled(entry, "25.25", "40", 1.6)))
    assert (trip.rule, trip.value) == ("slippage", 100)


def test_a_split_rounds_an_entry_down_and_its_stop_up() -> None:
    scene = order_scene()
    orders = enter(scene)
    scene.send(make_input(CorporateActionTaken, 1.5, BTC, action="split", per_share=1 / 3), bar(2, 300.0))
    known = scene.desk.instruments[BTC].orders
    assert known.working[orders["entry"].id].open_quantity == Decimal("3.333")
    assert known.protective[orders["stop"].id].open_quantity == Decimal("3.334")


def test_a_fill_that_leaves_nothing_ends_its_order_and_the_rest_is_ordered_again() -> None:
    scene = order_scene()
    set_position(scene, "long")
    first = leave(scene)
    answers = scene.send(replace(filled(first, 100, "4"), leaves_quantity=Decimal(0)))
    assert only(OrderRequested, answers).quantity == 6
    assert not all_of(AlertRaised, scene.send(accepted(first))), "a venue may send its acceptance after the fill"


def test_no_exit_follows_one_whose_cancel_has_no_answer() -> None:
    scene = order_scene()
    set_position(scene, "long")
    first = leave(scene)
    answers = scene.send(wants(3, "long"), wants(4, "flat"), kill(5))
    assert first.id in cancels(answers)
    assert not all_of(OrderRequested, answers)
    assert only(OrderRequested, scene.send(canceled(first, 6))).quantity == 10


def test_a_kill_closes_at_once_what_a_resting_exit_leaves() -> None:
    scene = order_scene()
    legs = Leg(size=1.0), Leg(size=0.7, limit=110.0, reduces=True)
    entry = only(OrderRequested, scene.send(stated(1, Target(instrument=BTC, legs=legs, reason="test"))))
    resting = only(OrderRequested, scene.send(filled(entry, 100)))
    assert (resting.quantity, only(OrderRequested, scene.send(kill(2))).quantity) == (3, 7)
    assert only(OrderRequested, scene.send(canceled(resting, 3))).quantity == 3
