"""Entries share the room under the limits. Equity is 100,000, and prices are 100."""

from typing import Any

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.targets import Leg, Target
from tests.support.agents.answers import stated, wants, wants_weights
from tests.support.agents.builders import BTC, ETH, bar, clock
from tests.support.agents.pretrade import SOL, outcome, scene_with
from tests.support.agents.scene import all_of, only
from tests.support.agents.trading import fill_all, rejection_of, set_position

ALL_IN = {"order_pct": 100}
GROSS = {"max_exposure_pct": 20}
MAJORS = {"groups": {"majors": {"instruments": [BTC, ETH], "max_exposure_pct": 4}}}


def together(*sizes: float) -> Event:
    """Return targets for BTC, ETH and SOL, in tenths of a full position."""
    legs = zip((BTC, ETH, SOL), sizes, strict=False)
    return stated(1, *(Target(instrument=key, legs=(Leg(size=size / 10),)) for key, size in legs))


@pytest.mark.parametrize(
    ("risk", "sizes", "expected"),
    [
        (GROSS, (3, 1), [150, 50]),
        (GROSS, (1, -3), [50, 150]),
        (GROSS | {"max_position_pct": 15}, (9, 1), [120, 80]),
        (GROSS | {"max_order_notional": 15_000}, (9, 1), [120, 80]),
        (GROSS | MAJORS, (3, 1, 2), [30, 10, 160]),
        ({"max_net_exposure_pct": 20}, (3, 1, -1), [150, 50, 100]),
        ({"min_cash_pct": 80}, (3, 1), [150, 50]),
    ],
    ids=str,
)
def test_entries_share_room_in_proportion_to_what_they_can_use(
    risk: dict[str, Any], sizes: tuple[float, ...], expected: list[int]
) -> None:
    assert [
        each.quantity for each in all_of(TradeApproved, scene_with(ALL_IN | risk).send(together(*sizes)))
    ] == expected


def test_an_add_asks_only_for_what_it_lacks_and_may_hold() -> None:
    scene = scene_with(ALL_IN | GROSS | {"max_position_pct": 15})
    fill_all(scene, scene.send(together(1)))
    assert [each.quantity for each in all_of(TradeApproved, scene.send(together(9, 1.5)))] == [25, 75]


def test_spare_room_is_shared_for_higher_prices_at_the_fills() -> None:
    answers = scene_with(ALL_IN | {"max_exposure_pct": 50}).send(together(3, -1))
    assert [each.max_notional for each in all_of(TradeApproved, answers)] == [37_500, 12_500]


def test_room_for_one_smallest_order_is_not_split_into_shares_too_small_to_trade() -> None:
    answers = scene_with(ALL_IN | {"max_exposure_pct": 6}, {"min_notional": "5000"}).send(together(1, 1))
    assert only(TradeApproved, answers).quantity == 50
    refusal = only(TradeRejected, answers)
    assert (refusal.reason, refusal.limit_value, refusal.value) == ("too small", "6", "1000")
    assert [(each.limit, each.value) for each in refusal.checks] == [("max_exposure_pct", "10")]


@pytest.mark.parametrize(
    ("side", "terms", "quantity"),
    [
        ("long", {"limit": 80}, 100),
        ("long", {"trigger": 125}, 80),
        ("short", {"limit": 125}, 80),
        ("short", {"trigger": 80}, 100),
    ],
    ids=str,
)
def test_an_entry_counts_at_its_own_price_if_that_is_higher(side: str, terms: dict[str, Any], quantity: int) -> None:
    scene = scene_with({"order_pct": 20, "max_position_pct": 10, "max_exposure_pct": 15})
    assert only(TradeApproved, scene.send(wants(1, side, **terms))).quantity == quantity
    assert only(TradeApproved, scene.send(wants(1, "long", ETH))).quantity == 50


@pytest.mark.parametrize(("exit_fills", "expected"), [(True, "100"), (False, "50 max_exposure_pct")])
def test_an_entry_waits_three_bars_for_an_exit_that_makes_room(exit_fills: bool, expected: str) -> None:
    scene = scene_with({"max_exposure_pct": 15})
    set_position(scene, "long", key=ETH)
    closing = scene.send(wants(1, "flat", ETH))
    assert outcome(scene.send(wants(1, "long"))) == "waiting for an exit to make room: max_exposure_pct"
    assert not all_of(TradeApproved, scene.send(clock(3.99)))
    assert outcome(fill_all(scene, closing) if exit_fills else scene.send(clock(4))) == expected


def test_an_entry_neither_waits_for_an_exit_that_rests_nor_is_topped_up_later() -> None:
    scene = scene_with({"max_exposure_pct": 15})
    set_position(scene, "long", key=ETH)
    answers = scene.send(wants(1, "flat", ETH, limit=120), wants(1, "long"))
    assert outcome(answers) == "50 max_exposure_pct"
    fill_all(scene, answers)
    assert not all_of(TradeApproved, scene.send(bar(2, 50.0, key=ETH), bar(2, 100.0), bar(3, 100.0)))


@pytest.mark.parametrize(
    ("kind", "size", "expected"),
    [
        ({"min_notional": "1000"}, 0.525, ("too small", "min_notional", "1000", "500")),
        ({"lot_size": "20"}, 0.55, ("too small", "lot_size", "20", "0")),
    ],
)
def test_an_add_that_is_too_small_is_refused_once(kind: dict[str, str], size: float, expected: tuple[str, ...]) -> None:
    scene = scene_with({"order_pct": 20}, kind)
    set_position(scene, 0.5)
    assert rejection_of(scene.send(wants(1, size), bar(2, 100.0), bar(70, 100.0))) == expected


def test_less_than_a_lot_on_top_of_ten_is_only_rounding() -> None:
    scene = scene_with({"order_pct": 20}, {"lot_size": "10"})
    set_position(scene, 0.5)
    answers = scene.send(wants(1, 0.525))
    assert not all_of(TradeRejected, answers)
    assert not all_of(TradeApproved, answers)


def test_a_ladder_asks_for_no_more_than_its_instrument_may_hold() -> None:
    scene = scene_with(ALL_IN | GROSS | {"max_position_pct": 15})
    ladder = Target(instrument=BTC, legs=(Leg(size=0.1), Leg(size=0.9, limit=80.0)))
    answers = scene.send(stated(1, ladder, Target(instrument=ETH, legs=(Leg(size=0.1),))))
    assert [each.quantity for each in all_of(TradeApproved, answers)] == [100, 20, 80]


def test_entries_share_margin_in_proportion_to_their_notionals() -> None:
    scene = scene_with(ALL_IN | {"max_initial_margin_pct": 2}, {"kind": "perpetual", "leverage": 10})
    assert [each.quantity for each in all_of(TradeApproved, scene.send(together(3, 1)))] == [150, 50]


@pytest.mark.parametrize(
    ("risk", "terms", "is_placed"),
    [({}, {}, True), ({}, {"limit": 101}, True), ({}, {"trigger": 99}, False), ({"collar_last_bps": 100}, {}, False)],
)
def test_the_smallest_order_is_measured_at_the_price_that_the_venue_sees(
    risk: dict[str, Any], terms: dict[str, Any], is_placed: bool
) -> None:
    scene = scene_with(risk | {"order_quantity": "100"}, {"min_notional": "10000"})
    assert bool(all_of(TradeApproved, scene.send(wants(1, "short", **terms)))) == is_placed


@pytest.mark.parametrize(("event", "rest"), [(wants_weights(1, {BTC: 0.1}), [40]), (wants(1, "long"), [])])
def test_only_a_weight_enters_what_the_limit_on_one_order_has_left(event: Event, rest: list[int]) -> None:
    scene = scene_with({"max_order_notional": 6_000}, names=[BTC])
    answers = scene.send(event)
    assert outcome(answers) == "60 max_order_notional"
    later = fill_all(scene, answers) + scene.send(bar(2, 100.0))
    assert [each.quantity for each in all_of(TradeApproved, later)] == rest


def test_a_weight_that_was_cut_for_lack_of_room_is_not_topped_up() -> None:
    scene = scene_with({"max_quantity": {BTC: 60}}, names=[BTC])
    later = fill_all(scene, scene.send(wants_weights(1, {BTC: 0.1}))) + scene.send(bar(2, 100.0))
    assert scene.held() == 60
    assert not all_of(TradeRejected, later)
