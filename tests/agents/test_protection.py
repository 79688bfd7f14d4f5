"""Stops and targets are requested with the entry, kept until the position is closed, and retried if they fail."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

import pytest

from quorum.agents.common.order import MAX_ATTEMPTS
from quorum.schemas.events.execution import CancelRequested, OrderRequested, OrderRole
from quorum.schemas.events.operations import AlertRaised
from tests.agents.answers import accepted, approval, canceled, expired, filled, rejected
from tests.agents.builders import BTC, ETH
from tests.agents.scene import Scene, all_of, cancels, kinds, only
from tests.agents.trading import approve_entry, approve_exit, order_scene, working

ENDS = [rejected, canceled, expired]


def holding(side: str = "buy") -> tuple[Scene, dict[OrderRole, OrderRequested]]:
    """Return a scene with a position of 10, and the orders of its entry."""
    scene = order_scene()
    orders = approve_entry(scene, side, "10")
    scene.send(filled(orders["entry"], 100))
    return scene, orders


# With the entry


@pytest.mark.parametrize(("side", "closing"), [("buy", "sell"), ("sell", "buy")])
def test_an_entry_is_requested_together_with_its_stop_and_target(side: str, closing: str) -> None:
    scene = order_scene()
    answers = scene.send(approval(1, side, "10", stop_price=Decimal(95), target_distance=Decimal("2.5")))
    stop, target, entry = all_of(OrderRequested, answers)  # the entry comes last, when the others are known
    assert [order.order_type for order in (entry, stop, target)] == ["market", "stop", "take_profit"]
    assert (entry.protects, entry.reduce_only) == ("", False)
    assert (stop.trigger_price, stop.trigger_distance) == (Decimal(95), None)
    assert (target.trigger_price, target.trigger_distance) == (None, Decimal("2.5"))
    for order in (stop, target):
        assert (order.side, order.quantity, order.reduce_only) == (closing, Decimal(10), True)
        assert (order.protects, order.approval) == (entry.id, entry.approval)


def test_an_entry_without_a_stop_still_has_its_target() -> None:
    assert set(approve_entry(order_scene(), "buy", "10", stop_price=None)) == {"entry", "target"}


def test_partial_fills_do_not_request_stop_and_target_again() -> None:
    scene = order_scene()
    entry = approve_entry(scene, "buy", "10")["entry"]
    answers = scene.send(accepted(entry), *(filled(entry, 100, "2.5", number=i) for i in range(4)))
    assert kinds(answers) == ["PositionChanged"] * 4


@pytest.mark.parametrize("end", [canceled, expired])
def test_a_partly_filled_entry_keeps_its_stop_and_target_when_it_ends(end: Any) -> None:
    scene = order_scene()
    entry = approve_entry(scene, "sell", "10")["entry"]
    assert kinds(scene.send(filled(entry, 100, "4"), end(entry))) == ["PositionChanged"]
    assert working(scene, "stop", "target") == {"stop": "buy", "target": "buy"}


@pytest.mark.parametrize("end", ENDS)
def test_an_entry_that_ends_unfilled_cancels_its_stop_and_target(end: Any) -> None:
    scene = order_scene()
    orders = approve_entry(scene, "buy", "10")
    answers = scene.send(end(orders["entry"]))
    assert kinds(answers) == ["CancelRequested"] * 2
    assert cancels(answers) == {orders["stop"].id, orders["target"].id}
    assert kinds(scene.send(canceled(orders["stop"]), canceled(orders["target"]))) == []
    assert not scene.desk.orders.state.working


# Until the position is closed


@pytest.mark.parametrize(("hit", "other"), [("stop", "target"), ("target", "stop")])
def test_stop_and_target_cancel_each_other_once_the_position_is_closed(hit: OrderRole, other: OrderRole) -> None:
    scene, orders = holding()
    assert cancels(scene.send(filled(orders[hit], 90, "3"))) == set()
    answers = scene.send(filled(orders[hit], 90, "7", number=1))
    assert only(CancelRequested, answers).reason == "position closed"
    assert cancels(answers) == {orders[other].id}
    assert kinds(scene.send(canceled(orders[other]))) == []
    assert not scene.desk.orders.state.working


@pytest.mark.parametrize("hit", ["stop", "target"])
def test_a_stop_or_target_fill_cancels_the_rest_of_its_entry(hit: OrderRole) -> None:
    scene = order_scene()
    orders = approve_entry(scene, "buy", "10")
    scene.send(filled(orders["entry"], 100, "6"))
    request = only(CancelRequested, scene.send(filled(orders[hit], 90, "2")))
    assert (request.order, request.reason) == (orders["entry"].id, f"its {hit} has traded")


def test_a_stop_fill_cancels_no_orders_in_other_instruments() -> None:
    scene = order_scene()
    orders = {key: approve_entry(scene, "buy", "10", key=key) for key in (BTC, ETH)}
    scene.send(*(filled(entry_orders["entry"], 100) for entry_orders in orders.values()))
    assert cancels(scene.send(filled(orders[ETH]["stop"], 90))) == {orders[ETH]["target"].id}


def test_stop_and_target_stay_until_a_working_exit_is_filled() -> None:
    scene, orders = holding()
    close = approve_exit(scene, "sell", "10")
    assert cancels(scene.send(accepted(close), filled(close, 100, "9"))) == set()
    assert cancels(scene.send(filled(close, 100, "1", number=1))) == {orders["stop"].id, orders["target"].id}


@pytest.mark.parametrize("first", ["exit", "entry"])
def test_a_reversal_cancels_only_the_old_sides_stop_and_target(first: str) -> None:
    scene, old = holding()
    close, new = approve_exit(scene, "sell", "10"), approve_entry(scene, "sell", "15", minutes=2)
    order, other = (close, new["entry"]) if first == "exit" else (new["entry"], close)
    assert cancels(scene.send(filled(order, 100))) == {old["stop"].id, old["target"].id}
    if first == "exit":
        scene.send(filled(other, 100))
    assert working(scene, "stop", "target") == {"stop": "buy", "target": "buy"}


@pytest.mark.parametrize("first", ["0", "4"])
@pytest.mark.parametrize("stop_is_gone", [False, True])
def test_a_fill_after_the_cancel_is_booked_and_protected(first: str, stop_is_gone: bool) -> None:
    scene = order_scene()
    orders = approve_entry(scene, "buy", "10")
    if first != "0":
        scene.send(filled(orders["entry"], 100, first))
    asked_to_cancel = cancels(scene.send(canceled(orders["entry"])))
    assert len(asked_to_cancel) == (2 if first == "0" else 0)
    if stop_is_gone:
        scene.send(*(canceled(order) for order in orders.values() if order.id in asked_to_cancel))
    answers = scene.send(filled(orders["entry"], 100, "5", number=1))
    assert scene.desk.portfolio.state.quantity(0) == Decimal(first) + 5
    assert working(scene, "stop", "target") == {"stop": "sell", "target": "sell"}
    assert all_of(AlertRaised, answers) == []


# Orders that the venue ends


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("role", ["stop", "target", "exit"])
def test_a_closing_order_that_keeps_failing_is_requested_three_times(role: OrderRole, end: Any) -> None:
    scene, orders = holding()
    order = approve_exit(scene, "sell", "10") if role == "exit" else orders[role]
    for _ in range(MAX_ATTEMPTS - 1):
        again = only(OrderRequested, scene.send(end(order)))
        assert again.id != order.id
        for name in ("role", "side", "quantity", "trigger_price", "protects", "approval", "reduce_only"):
            assert getattr(again, name) == getattr(order, name)
        order = again
    answers = scene.send(end(order))
    assert all_of(OrderRequested, answers) == []
    if role == "target":
        assert answers == [], "the stop still protects the position"
        return
    alert = only(AlertRaised, answers)
    assert (alert.severity, alert.key) == ("critical", BTC)
    assert alert.text == f"the {role} of {BTC} ended ({type(end(order)).__name__}), and the position is still open"


def test_an_exit_is_retried_for_the_unfilled_quantity() -> None:
    scene, _ = holding()
    close = approve_exit(scene, "sell", "10")
    again = only(OrderRequested, scene.send(filled(close, 100, "3"), canceled(close)))
    assert (again.role, again.quantity) == ("exit", Decimal(7))


def test_a_stop_rejected_before_the_entry_fills_is_retried_on_the_first_fill() -> None:
    scene = order_scene()
    orders = approve_entry(scene, "buy", "10")
    assert scene.send(rejected(orders["stop"])) == []
    again = only(OrderRequested, scene.send(filled(orders["entry"], 100, "1")))
    assert (again.role, again.trigger_price) == ("stop", Decimal(90))


@pytest.mark.parametrize("end", ENDS)
def test_closing_orders_are_not_retried_once_the_position_is_closed(end: Any) -> None:
    scene, orders = holding()
    close = approve_exit(scene, "sell", "10")
    scene.send(filled(orders["target"], 120))
    assert scene.send(end(orders["stop"]), end(close)) == []
