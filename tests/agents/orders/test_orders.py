"""Every answer of the venue in every state of an order, which orders are remembered, and what cancels an entry."""

from decimal import Decimal
from itertools import product
from typing import get_args
from unittest.mock import ANY

import pytest

from quorum.agents.orders.execution_reports import MAX_ENDED
from quorum.agents.state.orders import Orders
from quorum.ledger.order_states import TRANSITIONS, Status
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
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
from tests.support.agents.answers import accepted, canceled, expired, filled, rejected, wants
from tests.support.agents.builders import BTC, ETH, bar, kill, pause, rules
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import enter, order_scene, working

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
    assert is_working(scene, order) == (status in OPEN)


def is_working(scene: Scene, order: OrderRequested) -> bool:
    return order.id in scene.desk.instruments[order.instrument].orders.working


def complaints(answers: list[Event]) -> list[str]:
    return [alert.text for alert in all_of(AlertRaised, answers) if alert.severity == "critical"]


# State transitions


@pytest.mark.parametrize(("status", "kind"), list(product(get_args(Status), VENUE)))
def test_an_order_follows_the_transition_table_or_raises_an_alert(status: Status, kind: type[Event]) -> None:
    scene = order_scene()
    order = enter(scene)["entry"]
    bring_to(scene, order, status)
    held = scene.held()
    broken = complaints(scene.send(venue_event(kind, order)))
    assert is_working(scene, order) == (status in OPEN and kind in (OrderAccepted, OrderFilled))
    assert len(broken) == (status not in OPEN and (status, kind) not in TRANSITIONS)
    if kind is OrderFilled:
        assert scene.held() == held + 1, "money moved all the same"
        assert working(scene, "stop", "take_profit") == {"stop": "sell", "take_profit": "sell"}, "and is protected"


@pytest.mark.parametrize("status", OPEN)
def test_a_complete_fill_ends_the_order(status: Status) -> None:
    scene = order_scene()
    order = enter(scene)["entry"]
    bring_to(scene, order, status)
    scene.send(filled(order, 100, "6" if status == "partly_filled" else "10", number=99))
    assert not is_working(scene, order)
    assert working(scene, "entry") == {}


@pytest.mark.parametrize("kind", VENUE[1:])
def test_an_event_for_an_unknown_order_raises_an_alert(kind: type[Event]) -> None:
    scene = order_scene()
    other = order_scene()
    answers = scene.send(venue_event(kind, enter(other)["entry"]))
    assert "unknown" in complaints(answers)[0]
    assert len(all_of(PositionChanged, answers)) == (kind is OrderFilled), "money moved all the same"


def test_an_overfill_is_booked_and_raises_an_alert() -> None:
    scene = order_scene()
    answers = scene.send(filled(enter(scene)["entry"], 100, "11"))
    assert "a fill (buy 11) exceeds its order" in complaints(answers)[0]
    assert scene.held() == 11


def test_a_repeated_fill_is_booked_once() -> None:
    scene = order_scene()
    fill = filled(enter(scene)["entry"], 100, "4")
    scene.send(fill)
    assert scene.send(fill) == []
    assert (scene.held(), scene.desk.accounts.cash) == (Decimal(4), Decimal(99_600))


# Finished orders


def test_only_the_latest_finished_orders_are_remembered() -> None:
    scene = order_scene()
    ended = []
    for i in range(MAX_ENDED // 3 + 5):
        orders = [*enter(scene, minutes=1 + i / 1000).values()][::-1]
        scene.send(wants(1 + i / 1000, "flat"), *map(canceled, orders))
        ended += [order.id for order in orders]
    assert scene.desk.instruments[BTC].orders == Orders(ended=dict.fromkeys(ended[-MAX_ENDED:], ANY))


def test_an_entry_is_remembered_as_long_as_its_stop_is_working() -> None:
    """Otherwise a target ended by the venue could not be requested again, and the position would be closed."""
    scene = order_scene()
    orders = enter(scene)
    scene.send(filled(orders["entry"], 100))
    stop = orders["stop"]
    for i in range(MAX_ENDED + 1):
        old = stop
        stop = only(OrderRequested, scene.send(accepted(stop), wants(2, "long", stop=91 + i / 10)))
        scene.send(accepted(stop), canceled(old))
    assert len(scene.desk.instruments[BTC].orders.ended) == MAX_ENDED
    [again] = all_of(OrderRequested, scene.send(expired(orders["take_profit"])))
    assert (again.role, again.trigger_price, again.protects) == ("take_profit", Decimal(120), orders["entry"].id)


# What cancels a working entry


@pytest.mark.parametrize(
    ("halt", "reason", "instruments"),
    [
        (bar(2, 110.0), "flash_move", {BTC}),
        (bar(2, 110.0, key=ETH), "flash_move", {ETH}),
        (bar(2, 96.0), "drawdown", {BTC, ETH}),
        (pause(2), "paused", {BTC, ETH}),
        (kill(2), "kill switch", {BTC, ETH}),
        (rules(2, order_pct=5.0), "new limits", {BTC, ETH}),
    ],
    ids=["BTC halted", "ETH halted", "breaker", "pause", "kill switch", "rules"],
)
def test_a_halt_or_new_limits_cancel_working_entries(halt: Event, reason: str, instruments: set[str]) -> None:
    scene = order_scene(breakers={"flash_move_pct": 5, "max_drawdown_pct": 0.01})
    entries = {key: enter(scene, key=key)["entry"] for key in (BTC, ETH)}
    scene.send(filled(entries[BTC], 100, "4"))
    requests = [cancel for cancel in all_of(CancelRequested, scene.send(halt)) if cancel.reason == reason]
    assert {cancel.order for cancel in requests} == {entries[key].id for key in instruments}
    assert working(scene, "stop", "take_profit") == {"stop": "sell", "take_profit": "sell"}, (
        "what has filled stays protected"
    )


def test_requests_a_cancel_only_once_per_entry() -> None:
    scene = order_scene()
    entry = enter(scene)["entry"]
    assert cancels(scene.send(pause(2))) == {entry.id}
    assert cancels(scene.send(kill(3))) == set()
    assert len(cancels(scene.send(canceled(entry)))) == 2, "its stop and its target"


def test_a_filled_entry_is_not_canceled() -> None:
    scene = order_scene()
    scene.send(filled(enter(scene)["entry"], 100))
    assert cancels(scene.send(pause(2), rules(3, order_pct=5.0))) == set()


@pytest.mark.parametrize("change", [{"order_pct": 0.0}, {"unheard_of": 5.0}])
def test_rejected_limits_cancel_no_entries(change: dict[str, float]) -> None:
    scene = order_scene()
    enter(scene)
    assert cancels(scene.send(rules(2, **change))) == set()
