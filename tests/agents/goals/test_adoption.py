"""Which targets are valid, and which orders a new target causes. A full position is 100 units at 100."""

from typing import Any

import pytest

from quorum.agents.goals.adoption import with_inherited_levels
from quorum.agents.goals.validation import why_legs_invalid
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.targets import Leg, Target
from tests.support.agents.answers import accepted, canceled, expired, filled, rejected, stated
from tests.support.agents.builders import BTC, bar, clock, pause, resume, target_book
from tests.support.agents.derivatives import FAR, NEAR, future
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.stating import ask, holding, leg, reach, stops, trades
from tests.support.agents.trading import fill_all, orders_in

both_sides = pytest.mark.parametrize("side", [1, -1])


@pytest.mark.parametrize(
    ("legs", "problem"),
    [
        ([leg(0.5, reduces=True)], "exit_with_wrong_prices"),
        ([leg(0.5, 110, 105, reduces=True)], "exit_with_wrong_prices"),
        ([leg(0, trigger=90)], "exit_with_wrong_prices"),
        ([leg(1, at="open"), leg(0, 110)], "auction_beside_price"),
        ([leg(1, at="open"), leg(2, trigger=110)], "auction_beside_price"),
        ([leg(1, at="open"), leg(0, at="open")], "two_legs_for_one_time"),
        ([leg(1), leg(0.5)], "two_market_legs"),
        ([leg(0), leg(0, 110)], "flat_twice"),
        ([leg(0.5, 90), leg(-0.5, 110)], "legs_on_both_sides"),
        ([leg(0.5), leg(-0.5, trigger=90)], "legs_on_both_sides"),
        ([leg(1, 90), leg(1, 80)], "position_twice"),
        ([leg(1), leg(0, 110), leg(0, 120)], "position_twice"),
        ([leg(1, stop=90, stop_pct=5)], "level_twice"),
        ([leg(1, take_profit=110, take_profit_pct=5)], "level_twice"),
        ([leg(1, stop_pct=100)], "level_out_of_range"),
        ([leg(1, trail_pct=1e-20)], "level_out_of_range"),
        ([leg(-0.5, take_profit_pct=100)], "level_out_of_range"),
        ([leg(1, take_profit_pct=10_001)], "level_out_of_range"),
    ],
)
def test_a_contradiction_between_legs_is_named(legs: list[Leg], problem: str) -> None:
    assert why_legs_invalid(tuple(legs)).code == problem


@pytest.mark.parametrize(
    "legs",
    [
        [leg(1), leg(0, 110)],
        [leg(-1), leg(0, 90)],
        [leg(0), leg(-1, 110)],
        [leg(0), leg(1, trigger=110), leg(-1, trigger=90)],
        [leg(1), leg(0, at="close"), leg(-1, at="open")],
        [leg(0.5, stop=90, take_profit_pct=10_000)],
        [leg(0, 110, take_profit_pct=200)],
        [leg(-1, stop_pct=99.999999, take_profit=90)],
    ],
)
def test_legs_that_fit_together_are_valid(legs: list[Leg]) -> None:
    assert not why_legs_invalid(tuple(legs))


@pytest.mark.parametrize(
    ("earlier", "later", "expected"),
    [
        ([leg(0.5, stop=90)], leg(0.25, take_profit=120), leg(0.25, stop=90, take_profit=120)),
        ([leg(-0.5, stop=110)], leg(-1), leg(-1, stop=110)),
        ([leg(1, stop=90)], leg(-0.5), leg(-0.5)),
        ([leg(1, stop=90)], leg(0), leg(0)),
        ([leg(1, stop=90)], leg(0, 110), leg(0, 110, stop=90)),
        ([leg(1, stop=90)], leg(0.5, 110, reduces=True), leg(0.5, 110, reduces=True)),
        ([leg(0.5, 110, reduces=True, stop=99)], leg(1), leg(1)),
        ([leg(0.25, 95, stop=80), leg(0.5, stop=90)], leg(1), leg(1, stop=90)),
        ([leg(-1, 110, stop=130), leg(-0.5, 105, stop=120)], leg(-1), leg(-1, stop=120)),
    ],
)
def test_omitted_levels_come_from_the_first_entry_on_their_side(earlier: list[Leg], later: Leg, expected: Leg) -> None:
    completed = with_inherited_levels(
        Target(instrument=BTC, legs=tuple(earlier)), Target(instrument=BTC, legs=(later,))
    )
    assert completed.legs == (expected,)


# At the market


@both_sides
@pytest.mark.parametrize(
    ("size", "expected"), [(0.5999, []), (0.6, ["entry 10"]), (0.401, []), (0.4, ["exit 10"]), (0, ["exit 50"])]
)
def test_a_change_below_min_resize_pct_is_not_traded(side: int, size: float, expected: list[str]) -> None:
    scene = holding(side * 0.5, exits={"min_resize_pct": 10.0})
    assert trades(ask(scene, leg(side * size))) == expected


@pytest.mark.parametrize(("size", "expected"), [(0.5, []), (0.8, ["exit 8"]), (1, ["entry 2.5"])])
def test_only_a_changed_size_is_measured_at_the_present_price(size: float, expected: list[str]) -> None:
    scene = holding(0.5)
    scene.send(bar(2, 200.0))  # a full position is now 10 % of 105,000, or 52.5 units
    assert trades(ask(scene, leg(size))) == expected


@pytest.mark.parametrize(("size", "expected"), [(1, []), (0.25, ["exit 25"])])
def test_a_weight_that_is_followed_by_a_fraction_counts_as_a_full_position(size: float, expected: list[str]) -> None:
    scene = holding()
    reach(scene, leg(0.05), unit="weight")
    assert trades(ask(scene, leg(size))) == expected


@pytest.mark.parametrize(("full", "expected"), [(100.0, []), (40.0, ["exit 30"]), (160.0, ["entry 30"])])
def test_the_same_size_of_another_full_quantity_is_traded(full: float, expected: list[str]) -> None:
    scene = holding(0.5, risk={"order_pct": None})
    reach(scene, leg(0.5), full_quantity=100.0)
    assert trades(ask(scene, leg(0.5), full_quantity=full)) == expected


@pytest.mark.parametrize(
    ("levels", "size", "expected"),
    [({}, 0.95, []), ({}, 0.9, ["exit 10"]), ({}, 0.01, ["exit 90"]), ({"stop": 50}, 0.01, ["exit 80"])],
)
@pytest.mark.parametrize("multiplier", [1, 4])
def test_neither_a_reduction_nor_its_rest_at_the_stop_is_below_the_minimum_notional(
    multiplier: int, levels: dict[str, Any], size: float, expected: list[str]
) -> None:
    future = {"kind": "perpetual", "multiplier": multiplier, "min_notional": 1_000 * multiplier}
    scene = holding(0, future, risk={"order_quantity": "100"})
    reach(scene, leg(1, **levels))
    assert trades(ask(scene, leg(size))) == expected


def test_an_exit_that_is_sent_again_keeps_the_reason_for_which_the_position_was_left() -> None:
    scene = holding(1)
    first = ask(scene, leg(0))
    ask(scene, leg(0))
    again = scene.send(expired(only(OrderRequested, first)), bar(2, 100.0))
    assert only(TradeProposed, again).reason == only(TradeProposed, first).reason


# Weights


@both_sides
@pytest.mark.parametrize(
    ("weight", "expected"), [(0.52, []), (0.521, ["entry 21"]), (0.48, []), (0.479, ["exit 21"]), (0, ["exit 500"])]
)
def test_a_weight_within_the_tolerance_is_not_traded(side: int, weight: float, expected: list[str]) -> None:
    scene = holding()
    reach(scene, leg(side * 0.5), unit="weight")
    assert trades(ask(scene, leg(side * weight), unit="weight", tolerance_pct=2.0)) == expected


@pytest.mark.parametrize(("price", "expected"), [(100.0, "exit 300"), (200.0, "exit 350"), (50.0, "exit 200")])
def test_a_reduction_of_a_weight_that_is_sent_again_is_sized_at_the_new_price(price: float, expected: str) -> None:
    scene = holding()
    reach(scene, leg(0.5), unit="weight")
    first = only(OrderRequested, ask(scene, leg(0.2), unit="weight"))
    moved = scene.send(bar(2, price))
    assert (trades(moved), cancels(moved)) == ([], set())
    assert trades(scene.send(expired(first, 2), bar(3, price))) == [expected]


def test_a_repeated_weight_keeps_its_working_entry_at_a_higher_price() -> None:
    scene = holding()
    ask(scene, leg(0.5), unit="weight")
    scene.send(bar(2, 101.0))
    assert not cancels(ask(scene, leg(0.5), unit="weight"))
    assert cancels(ask(scene, leg(0.2), unit="weight"))


# Legs that wait for a price


@pytest.mark.parametrize(
    ("held", "wanted", "expected"),
    [
        (0, leg(1, 99.996), "entry 100 at 99.99"),
        (0, leg(-1, 100.004), "entry 100 at 100.01"),
        (0, leg(1, trigger=100.004), "entry 100 at 100.01"),
        (0, leg(-1, trigger=99.996), "entry 100 at 99.99"),
        (1, leg(0, 100.004), "exit 100 at 100.01"),
        (-1, leg(-0.25, 99.996, reduces=True), "exit 75 at 99.99"),
    ],
)
def test_a_price_between_ticks_is_rounded_away_from_the_market(held: int, wanted: Leg, expected: str) -> None:
    assert trades(ask(holding(held, risk={"order_quantity": "100"}), wanted)) == [expected]


@pytest.mark.parametrize(
    ("legs", "expected"),
    [
        ([leg(1, 80), leg(0.5, 90), leg(0.25, 95)], ["entry 50 at 80"]),
        ([leg(1, 80), leg(0.75, 90)], ["entry 25 at 90", "entry 25 at 80"]),
        ([leg(0.75), leg(1, 80)], ["entry 25", "entry 25 at 80"]),
        ([leg(0, 120), leg(0.2, 110, reduces=True)], ["exit 30 at 110", "exit 20 at 120"]),
        ([leg(0.75, 110, reduces=True)], []),
    ],
)
def test_each_step_of_a_ladder_trades_what_is_missing_of_it(legs: list[Leg], expected: list[str]) -> None:
    assert trades(ask(holding(0.5), *legs)) == expected


def test_a_step_below_the_position_is_placed_once_the_position_is_reduced_beneath_it() -> None:
    scene = holding(1)
    events = ask(scene, leg(0.25), leg(0.5, 90))
    assert trades(events + fill_all(scene, events)) == ["exit 75", "entry 25 at 90"]


@both_sides
def test_a_repeated_ladder_undoes_neither_a_filled_step_nor_its_stop(side: int) -> None:
    scene = holding()
    ladder = leg(side * 0.5, stop=100 - side * 20), leg(side, 100 - side * 5, stop=100 - side * 10)
    [step] = [each for each in all_of(OrderRequested, reach(scene, *ladder)) if each.limit_price]
    scene.send(*map(accepted, all_of(OrderRequested, scene.send(filled(step, 100)))))
    again = ask(scene, *ladder)
    assert (trades(again), stops(again), cancels(again)) == ([], [], set())


def test_a_repeated_limit_entry_keeps_its_order_after_the_price_has_moved() -> None:
    scene = holding()
    ask(scene, leg(1, 90, stop=80))
    scene.send(bar(2, 125.0))
    again = ask(scene, leg(1, 90, stop=80))
    assert (trades(again), cancels(again)) == ([], set())
    assert cancels(ask(scene, leg(1, 90, stop=85)))


@both_sides
@pytest.mark.parametrize("levels", [{}, {"take_profit_pct": 50}])
def test_stop_entries_that_are_moved_keep_the_stops_of_their_own_side(side: int, levels: dict[str, Any]) -> None:
    scene = holding()
    scene.send(pause(1))
    ask(scene, leg(1, trigger=110, stop=95), leg(-1, trigger=90, stop=105))
    ask(scene, leg(side, trigger=100 + side * 8, **levels))
    assert stops(scene.send(resume(1))) == [100 - side * 5]


@both_sides
def test_a_limit_entry_that_is_moved_keeps_its_stop(side: int) -> None:
    scene = holding()
    first = ask(scene, leg(side, 100 - side * 5, stop=100 - side * 20))
    moved = ask(scene, leg(side, 100 - side * 6))
    assert stops(moved + scene.send(canceled(orders_in(first)["entry"]))) == [100 - side * 20]


@pytest.mark.parametrize(
    ("wanted", "expected"), [(leg(0, 120, stop=95), [95]), (leg(0.5, 98, stop=95), [95]), (leg(1, 98, stop=95), [])]
)
def test_the_stop_of_a_waiting_leg_applies_to_the_position_once_that_leg_is_reached(
    wanted: Leg, expected: list[float]
) -> None:
    scene = holding()
    first = reach(scene, leg(0.5, stop=90))
    events = ask(scene, wanted) + ask(scene, wanted)
    moves = [each for each in all_of(OrderRequested, events) if each.protects == orders_in(first)["entry"].id]
    assert stops(moves) == expected


@both_sides
@pytest.mark.parametrize(("size", "expected"), [(0, "exit 100"), (0.25, "exit 75")])
def test_a_target_that_only_waits_for_a_price_does_not_take_back_an_exit(side: int, size: float, expected: str) -> None:
    scene = holding(side)
    order = only(OrderRequested, ask(scene, leg(side * size)))
    assert not cancels(ask(scene, leg(side * 0.1, 100 - side * 10)))
    assert trades(scene.send(rejected(order), bar(2, 100.0)))[0] == expected


@pytest.mark.parametrize(("wanted", "expected"), [(leg(0, 120), 10), (leg(1), 10), (leg(0), 0), (leg(-0.5), -5)])
def test_a_target_in_the_middle_of_a_roll_decides_what_the_next_contract_holds(wanted: Leg, expected: int) -> None:
    contracts = [future(NEAR, 30, roll_to=FAR), future(FAR, 9_000)]
    scene = Scene(target_book(contracts, risk={"order_quantity": "10", "max_position_pct": 100.0}))
    scene.send(clock(0), bar(1, 100.0, key=NEAR), bar(1, 100.0, key=FAR))
    fill_all(scene, scene.send(stated(1, Target(instrument=NEAR, legs=(leg(1),)))))
    closing = only(OrderRequested, scene.moment(bar(20, 100.0, key=NEAR), bar(20, 100.0, key=FAR)))
    fill_all(scene, scene.moment(filled(closing, 100), stated(20, Target(instrument=FAR, legs=(wanted,)))))
    assert scene.held(NEAR) == 0
    assert scene.held(FAR) == expected
