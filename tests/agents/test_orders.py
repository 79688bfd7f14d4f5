"""Every order state transition, which finished orders are remembered, and what cancels a working entry."""

from __future__ import annotations

from decimal import Decimal
from itertools import product
from typing import get_args

import pytest

from quorum.agents.common.order import TRANSITIONS, Order, Status
from quorum.agents.common.snapshot import pack
from quorum.agents.desk import Desk
from quorum.agents.orders.lifecycle import MAX_DONE
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, KillSwitchPulled, RulesChanged
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)
from quorum.schemas.events.operations import AlertRaised
from tests.agents.answers import accepted, canceled, expired, filled, rejected
from tests.agents.builders import BTC, ETH, kill, make_input, pause, rules
from tests.agents.scene import Scene, all_of, cancels, kinds
from tests.agents.trading import approve_entry, order_scene, working

VENUE = (OrderAccepted, OrderRejected, OrderFilled, OrderCanceled, OrderExpired)
OPEN: tuple[Status, ...] = ("requested", "accepted", "partly_filled")


def venue_event(kind: type[Event], order: OrderRequested) -> Event:
    if kind is OrderFilled:
        return filled(order, 100, "1", number=99)
    makers = {OrderAccepted: accepted, OrderRejected: rejected, OrderCanceled: canceled, OrderExpired: expired}
    return makers[kind](order)


def bring_to(scene: Scene, order: OrderRequested, status: Status) -> None:
    """Bring an order of quantity 10 to a status, with event ids other than those of `venue_event`."""
    ways: dict[Status, list[Event]] = {
        "requested": [],
        "accepted": [accepted(order)],
        "partly_filled": [filled(order, 100, "4")],
        "filled": [filled(order, 100)],
        "canceled": [canceled(order)],
        "rejected": [rejected(order)],
        "expired": [expired(order)],
    }
    for number, event in enumerate(ways[status]):
        scene.send(type(event)(**{f: getattr(event, f) for f in event.__struct_fields__} | {"id": f"way-{number}"}))
    assert status_of(scene.desk, order) == status


def record_of(desk: Desk, order: OrderRequested) -> Order:
    record = desk.orders.state.known(order.id)
    assert record is not None
    return record


def status_of(desk: Desk, order: OrderRequested) -> Status:
    return record_of(desk, order).status


def complaints(answers: list[Event]) -> list[str]:
    """Return the alerts that ask to reconcile the executor."""
    alerts = all_of(AlertRaised, answers)
    assert {alert.severity for alert in alerts} <= {"critical"}
    return [alert.text for alert in alerts if alert.text.endswith("reconcile the executor")]


# State transitions


@pytest.mark.parametrize(("status", "kind"), list(product(get_args(Status), VENUE)))
def test_an_order_follows_the_transition_table_or_raises_an_alert(status: Status, kind: type[Event]) -> None:
    scene = order_scene()
    order = approve_entry(scene, "buy", "10")["entry"]
    bring_to(scene, order, status)
    before, held = pack(record_of(scene.desk, order)), scene.desk.portfolio.state.quantity(0)
    assert scene.desk.orders.state.sides[0] == (status in (*OPEN, "filled"))
    broken = complaints(scene.send(venue_event(kind, order)))
    if (status, kind) in TRANSITIONS:
        assert status_of(scene.desk, order) == TRANSITIONS[status, kind]
        assert broken == []
    else:
        assert f"the order is {status}" in broken[0]
        assert status_of(scene.desk, order) == status
        assert kind is OrderFilled or pack(record_of(scene.desk, order)) == before
    if kind is OrderFilled:
        assert scene.desk.portfolio.state.quantity(0) == held + 1, "money moved all the same"
        assert working(scene, "stop", "target") == {"stop": "sell", "target": "sell"}, "and is protected"


@pytest.mark.parametrize("status", OPEN)
def test_a_complete_fill_ends_the_order(status: Status) -> None:
    scene = order_scene()
    order = approve_entry(scene, "buy", "10")["entry"]
    bring_to(scene, order, status)
    scene.send(filled(order, 100, "6" if status == "partly_filled" else "10", number=99))
    assert status_of(scene.desk, order) == "filled"
    assert working(scene, "entry") == {}


@pytest.mark.parametrize("kind", VENUE)
def test_an_event_for_an_unknown_order_raises_an_alert(kind: type[Event]) -> None:
    scene, other = order_scene(), order_scene()
    answers = scene.send(venue_event(kind, approve_entry(other, "buy", "10")["entry"]))
    assert "the book knows no such order" in complaints(answers)[0]
    assert len(all_of(PositionChanged, answers)) == (kind is OrderFilled), "money moved all the same"


def test_an_overfill_is_booked_and_raises_an_alert() -> None:
    scene = order_scene()
    answers = scene.send(filled(approve_entry(scene, "buy", "10")["entry"], 100, "11"))
    assert "11 of 10 filled" in complaints(answers)[0]
    assert scene.desk.portfolio.state.quantity(0) == 11


def test_a_repeated_fill_is_booked_once() -> None:
    scene = order_scene()
    fill = filled(approve_entry(scene, "buy", "10")["entry"], 100, "4")
    scene.send(fill)
    before = scene.snapshot()
    assert scene.send(fill) == []
    assert scene.snapshot() == before


# Finished orders


def test_only_the_latest_finished_orders_are_remembered() -> None:
    scene = order_scene()
    ended = []
    for i in range(MAX_DONE // 3 + 5):
        orders = approve_entry(scene, "buy", "10", minutes=1 + i / 1000)
        for order in orders.values():
            scene.send(rejected(order))
            ended.append(order.id)
    assert list(scene.desk.orders.state.done) == ended[-MAX_DONE:]
    assert not scene.desk.orders.state.working


def test_an_entry_is_remembered_as_long_as_its_stop_is_working() -> None:
    """Otherwise a target ended by the venue could not be requested again, and the position would be closed."""
    scene = order_scene()
    orders = approve_entry(scene, "buy", "10")
    scene.send(filled(orders["entry"], 100))
    for i in range(MAX_DONE):
        for order in approve_entry(scene, "buy", "10", minutes=2 + i / 1000, key=ETH).values():
            scene.send(rejected(order))
    assert len(scene.desk.orders.state.done) == MAX_DONE + len(scene.desk.orders.state.working) == MAX_DONE + 2
    [again] = all_of(OrderRequested, scene.send(expired(orders["target"])))
    assert (again.role, again.trigger_price, again.protects) == ("target", Decimal(120), orders["entry"].id)


# What cancels a working entry


def tripped(key: str) -> BreakerTripped:
    return make_input(BreakerTripped, 2, key, rule="flash_move", limit=1.0, value=2.0, until=0)


@pytest.mark.parametrize(
    ("halt", "reason", "instruments"),
    [
        (tripped(BTC), "breaker flash_move", {BTC}),
        (tripped(ETH), "breaker flash_move", {ETH}),
        (tripped("book"), "breaker flash_move", {BTC, ETH}),
        (pause(2), "paused", {BTC, ETH}),
        (kill(2), "kill switch", {BTC, ETH}),
        (rules(2, order_pct=5.0), "new limits", {BTC, ETH}),
    ],
    ids=["BTC halted", "ETH halted", "breaker", "pause", "kill switch", "rules"],
)
def test_a_halt_or_new_limits_cancel_working_entries(
    halt: BreakerTripped | BookPaused | KillSwitchPulled | RulesChanged, reason: str, instruments: set[str]
) -> None:
    scene = order_scene()
    entries = {key: approve_entry(scene, "buy", "10", key=key)["entry"] for key in (BTC, ETH)}
    scene.send(filled(entries[BTC], 100, "4"))
    requests = [cancel for cancel in all_of(CancelRequested, scene.send(halt)) if cancel.reason == reason]
    assert {cancel.order for cancel in requests} == {entries[key].id for key in instruments}
    heading = dict(zip((BTC, ETH), scene.desk.orders.state.sides, strict=True))
    assert heading == {BTC: 0 if reason == "kill switch" else 1, ETH: int(ETH not in instruments)}
    assert working(scene, "stop", "target") == {"stop": "sell", "target": "sell"}, "what has filled stays protected"


def test_requests_a_cancel_only_once_per_entry() -> None:
    scene = order_scene()
    entry = approve_entry(scene, "buy", "10")["entry"]
    assert cancels(scene.send(pause(2))) == {entry.id}
    assert cancels(scene.send(kill(3))) == set()
    assert kinds(scene.send(canceled(entry))) == ["CancelRequested"] * 2, "its stop and its target"


def test_a_filled_entry_is_not_canceled() -> None:
    scene = order_scene()
    scene.send(filled(approve_entry(scene, "buy", "10")["entry"], 100))
    assert cancels(scene.send(pause(2), rules(3, order_pct=5.0))) == set()


@pytest.mark.parametrize("change", [{"order_pct": 0.0}, {"unheard_of": 5.0}])
def test_rejected_limits_cancel_no_entries(change: dict[str, float]) -> None:
    scene = order_scene()
    approve_entry(scene, "buy", "10")
    assert cancels(scene.send(rules(2, **change))) == set()
