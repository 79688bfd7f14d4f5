"""Stops and take-profits are requested with the entry, kept until the position is closed, and retried if they fail."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.running import outstanding_by_instrument
from quorum.ledger.order_states import TRIGGERED_LOT_TOO_SMALL
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import CancelRequested, OrderRequested, OrderRole
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import accepted, canceled, expired, filled, rejected, wants
from tests.support.agents.builders import BTC, ETH, clock, minutes_of, pause
from tests.support.agents.scene import Scene, all_of, cancels, kinds, only
from tests.support.agents.trading import (
    enter,
    fill_all,
    leave,
    order_scene,
    orders_in,
    set_position,
    working,
)

ENDS = [rejected, canceled, expired]


def holding() -> tuple[Scene, dict[OrderRole, OrderRequested]]:
    """Return a scene with a position of 10, and the orders of its entry."""
    scene = order_scene()
    orders = enter(scene)
    scene.send(filled(orders["entry"], 100))
    return scene, orders


# With the entry


@pytest.mark.parametrize(("side", "closing", "level"), [("long", "sell", 95.0), ("short", "buy", 105.0)])
def test_an_entry_is_requested_together_with_its_stop_and_target(side: str, closing: str, level: float) -> None:
    scene = order_scene()
    answers = scene.send(wants(1, side, stop=level, take_profit_pct=2.5))
    stop, target, entry = all_of(OrderRequested, answers)  # the entry comes last, when the others are known
    assert [order.order_type for order in (entry, stop, target)] == ["market", "stop", "take_profit"]
    assert (entry.protects, entry.reduce_only) == ("", False)
    assert (stop.trigger_price, stop.trigger_distance) == (Decimal(level), None)
    assert (target.trigger_price, target.trigger_pct) == (None, Decimal("2.5"))
    for order in (stop, target):
        assert (order.side, order.quantity, order.reduce_only) == (closing, Decimal(10), True)
        assert (order.protects, order.approval) == (entry.id, entry.approval)


def test_an_entry_without_a_stop_still_has_its_target() -> None:
    assert set(enter(order_scene(), stop=None)) == {"entry", "take_profit"}


def test_partial_fills_do_not_request_stop_and_target_again() -> None:
    scene = order_scene()
    entry = enter(scene)["entry"]
    answers = scene.send(accepted(entry), *(filled(entry, 100, "2.5", number=i) for i in range(4)))
    assert kinds(answers) == ["PositionChanged"] * 4


@pytest.mark.parametrize("end", [canceled, expired])
def test_a_partly_filled_entry_keeps_its_stop_and_target_when_it_ends(end: Any) -> None:
    scene = order_scene()
    entry = enter(scene, "short")["entry"]
    answers = scene.send(filled(entry, 100, "4"), end(entry))
    assert (cancels(answers), orders_in(answers)["entry"].quantity) == (set(), Decimal(6))
    assert working(scene, "stop", "take_profit") == {"stop": "buy", "take_profit": "buy"}


@pytest.mark.parametrize("end", ENDS)
def test_an_entry_that_ends_unfilled_cancels_its_stop_and_target(end: Any) -> None:
    scene = order_scene()
    orders = enter(scene)
    answers = scene.moment(end(orders["entry"]), wants(1, "flat"))
    assert cancels(answers) == {orders["stop"].id, orders["take_profit"].id}
    assert kinds(scene.send(canceled(orders["stop"]), canceled(orders["take_profit"]))) == []
    assert not outstanding_by_instrument(scene.desk)[BTC].orders


# Until the position is closed


@pytest.mark.parametrize(("hit", "other"), [("stop", "take_profit"), ("take_profit", "stop")])
def test_stop_and_target_cancel_each_other_once_the_position_is_closed(hit: OrderRole, other: OrderRole) -> None:
    scene, orders = holding()
    answers = scene.send(filled(orders[hit], 90, "3"))
    assert cancels(answers) == set()
    left = [orders[other], *all_of(OrderRequested, answers)]
    answers = scene.send(filled(orders[hit], 90, "7", number=1))
    assert {each.reason for each in all_of(CancelRequested, answers)} == {"position closed"}
    assert cancels(answers) == {order.id for order in left}
    assert kinds(scene.send(*map(canceled, left))) == []
    assert not outstanding_by_instrument(scene.desk)[BTC].orders


@pytest.mark.parametrize("hit", ["stop", "take_profit"])
def test_a_stop_or_target_fill_cancels_the_rest_of_its_entry(hit: OrderRole) -> None:
    scene = order_scene()
    orders = enter(scene)
    scene.send(filled(orders["entry"], 100, "6"))
    request = only(CancelRequested, scene.send(filled(orders[hit], 90, "2")))
    assert request.order == orders["entry"].id


def test_a_stop_fill_cancels_no_orders_in_other_instruments() -> None:
    scene = order_scene()
    orders = {key: enter(scene, key=key) for key in (BTC, ETH)}
    scene.send(*(filled(entry_orders["entry"], 100) for entry_orders in orders.values()))
    assert cancels(scene.send(filled(orders[ETH]["stop"], 90))) == {orders[ETH]["take_profit"].id}


def test_stop_and_target_stay_until_a_working_exit_is_filled() -> None:
    scene, orders = holding()
    close = leave(scene)
    assert cancels(scene.send(accepted(close), filled(close, 100, "9"))) == set()
    assert cancels(scene.send(filled(close, 100, "1", number=1))) == {orders["stop"].id, orders["take_profit"].id}


@pytest.mark.parametrize("first", ["exit", "entry"])
def test_a_reversal_cancels_only_the_old_sides_stop_and_target(first: str) -> None:
    scene, old = holding()
    close = leave(scene)
    new = enter(scene, "short", minutes=2)
    scene.send(filled(close, 100, "5"))
    order, other = (close, new["entry"]) if first == "exit" else (new["entry"], close)
    assert cancels(scene.send(filled(order, 100, "5" if order is close else "10", number=1))) - {close.id} == {
        old["stop"].id,
        old["take_profit"].id,
    }
    if first == "exit":
        scene.send(filled(other, 100))
    else:  # half of the entry has closed the old position
        fill_all(scene, scene.send(canceled(close)))
    assert scene.held() == -10
    assert working(scene, "stop", "take_profit") == {"stop": "buy", "take_profit": "buy"}


@pytest.mark.parametrize("first", ["0", "4"])
@pytest.mark.parametrize("stop_is_gone", [False, True])
def test_a_fill_after_the_cancel_is_booked_and_protected(first: str, stop_is_gone: bool) -> None:
    scene = order_scene()
    orders = enter(scene)
    if first != "0":
        scene.send(filled(orders["entry"], 100, first))
    asked_to_cancel = cancels(scene.moment(canceled(orders["entry"]), pause(1)))
    assert len(asked_to_cancel) == (2 if first == "0" else 0)
    if stop_is_gone:
        scene.send(*(canceled(order) for order in orders.values() if order.id in asked_to_cancel))
    answers = scene.send(filled(orders["entry"], 100, "5", number=1))
    assert scene.held() == Decimal(first) + 5
    assert working(scene, "stop", "take_profit") == {"stop": "sell", "take_profit": "sell"}
    assert only(AlertRaised, answers).code == "filled_after_end"


# Orders that the venue ends


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("role", ["stop", "take_profit", "exit"])
def test_a_closing_order_that_keeps_failing_is_requested_ever_more_slowly_and_raises_an_alert(
    role: OrderRole, end: Any
) -> None:
    scene, orders = holding()
    order = leave(scene) if role == "exit" else orders[role]
    waits_s = list[float]()
    alerts = []
    for _ in range(4):
        answers = scene.send(end(order))
        alerts.append([(alert.severity, alert.key) for alert in all_of(AlertRaised, answers)])
        again = only(
            OrderRequested, answers + scene.send(clock(minutes_of(scene.desk.decision_due_at))) if waits_s else answers
        )
        for name in ("role", "side", "quantity", "trigger_price", "protects", "reduce_only"):
            assert getattr(again, name) == getattr(order, name)
        waits_s.append((again.observed_at - order.observed_at) / NS_PER_S)
        order = again
    assert waits_s == [0, 2, 4, 8]
    assert alerts[:3] == [[], [], [] if role == "take_profit" else [("critical", BTC)]]


@pytest.mark.parametrize("role", ["stop", "take_profit"])
def test_a_level_that_is_too_small_to_trade_alone_closes_the_whole_position(role: OrderRole) -> None:
    scene = order_scene()
    set_position(scene, 0.9, stop=90.0, take_profit=120.0)
    add = enter(scene)
    answers = scene.send(filled(add["entry"], 100), replace(canceled(add[role]), reason=TRIGGERED_LOT_TOO_SMALL))
    assert orders_in(answers)["exit"].quantity == 10
    assert not all_of(OrderRequested, fill_all(scene, answers))


def test_an_exit_is_retried_for_the_unfilled_quantity() -> None:
    scene, _ = holding()
    close = leave(scene)
    again = only(OrderRequested, scene.send(filled(close, 100, "3"), canceled(close)))
    assert (again.role, again.quantity) == ("exit", Decimal(7))


def test_a_stop_rejected_before_the_entry_fills_is_retried_at_once() -> None:
    scene = order_scene()
    orders = enter(scene)
    again = only(OrderRequested, scene.send(rejected(orders["stop"])))
    assert (again.role, again.trigger_price) == ("stop", Decimal(90))


@pytest.mark.parametrize("end", ENDS)
def test_closing_orders_are_not_retried_once_the_position_is_closed(end: Any) -> None:
    scene, orders = holding()
    close = leave(scene)
    scene.send(filled(orders["take_profit"], 120))
    assert scene.send(end(orders["stop"]), end(close)) == []
