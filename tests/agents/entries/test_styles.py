"""Entries that take several orders stay within their size, have stops, and end when they must."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.book.execution import ExecutionSettings
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import CancelRequested, OrderRequested, OrderRole
from tests.agents.answers import canceled, expired, filled, rejected, wants
from tests.agents.builders import (
    BTC,
    ETH,
    at,
    backlog,
    bar,
    clock,
    kill,
    pause,
    rules,
    target_book,
)
from tests.agents.scene import Scene, all_of, cancels, only
from tests.agents.trading import RISING, fill_all, orders_in, scene_of


def started(
    style: str, target: str = "long", risk: dict[str, Any] | None = None, **execution: Any
) -> tuple[Scene, dict[OrderRole, OrderRequested]]:
    """Approve 100 units at 100 in minute 1, to be sent in four steps. Return the first entry and its levels."""
    execution = {"style": style, "steps": 4, "max_chase_bps": 300.0} | execution
    instrument = {"id": BTC, "lot_size": "1", "tick_size": "0.01", "min_notional": "1000"}
    scene = Scene(target_book([instrument, ETH], execution=execution, risk=risk or {}))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    return scene, orders_in(scene.send(wants(1, target, stop_pct=5.0, take_profit_pct=20.0)))


def step(scene: Scene, minute: int, price: float = 100.0) -> list[Event]:
    return scene.send(bar(minute, price), clock(minute))


def crossed(scene: Scene, limit: OrderRequested, quantity: str, price: float = 100.0) -> list[Event]:
    """Fill a part of a limit order, and return what follows when it expires."""
    scene.send(filled(limit, "99.99", quantity))
    return step(scene, 5, price) + scene.send(expired(limit, 5))


@pytest.mark.parametrize(
    ("style", "target", "limit", "post_only"),
    [("limit", "long", "99.99", False), ("post_only", "short", "100.01", True)],
)
def test_a_limit_rests_beside_the_price_until_the_end(style: str, target: str, limit: str, *, post_only: bool) -> None:
    entry = started(style, target)[1]["entry"]
    assert (entry.limit_price, entry.post_only, entry.expires_at) == (Decimal(limit), post_only, at(5))


@pytest.mark.parametrize("style", ["twap", "chase"])
def test_an_unknown_style_is_refused(style: str) -> None:
    with pytest.raises(BookError, match=r"execution\.style"):
        started(style)


@pytest.mark.parametrize(("quantity", "is_sent"), [("90", True), ("91", False)])
def test_the_rest_crosses_only_if_it_reaches_the_minimum(quantity: str, *, is_sent: bool) -> None:
    scene, orders = started("limit", then="cross")
    answers = crossed(scene, orders["entry"], quantity)
    assert ("entry" in orders_in(answers + step(scene, 6))) is is_sent


def test_the_rest_keeps_the_first_orders_max_notional_when_the_price_rises() -> None:
    scene, orders = started("limit", risk={"max_order_notional": 10_000.0}, then="cross")
    assert orders_in(crossed(scene, orders["entry"], "25", 110.0))["entry"].max_notional == 10_000, (
        "of the whole position"
    )


def test_the_next_order_gets_only_the_room_that_is_left_by_then() -> None:
    scene, orders = started("post_only", risk={"max_exposure_pct": 12.0})
    assert only(TradeApproved, scene.send(rejected(orders["entry"]), wants(1, "long", ETH))).quantity == 100
    assert only(TradeApproved, step(scene, 2)).quantity == 20


def test_the_rest_crosses_once_its_limit_has_ended_and_shares_its_stop_and_target() -> None:
    scene, first = started("post_only", then="cross")
    assert step(scene, 2, 101.0) == []  # it keeps its place in the queue
    assert not orders_in(step(scene, 5, 102.0) + scene.send(filled(first["entry"], "99.99", "30", 5)))
    answers = scene.send(expired(first["entry"], 5))
    second = orders_in(answers)
    assert (second["entry"].quantity, second["entry"].order_type) == (Decimal(70), "market")
    assert (second["stop"].trigger_price, second["target"].trigger_price) == (Decimal("94.99"), Decimal("119.99"))
    assert not cancels(answers)
    assert cancels(scene.send(expired(second["entry"], 6))) == {second["stop"].id, second["target"].id}


def test_a_fill_reported_after_its_expiry_is_protected_and_shrinks_the_rest() -> None:
    scene, first = started("limit", then="cross")
    step(scene, 5, 101.0)
    second = orders_in(scene.send(expired(first["entry"], 5)))["entry"]
    answers = scene.send(filled(first["entry"], "99.99", "30", 5))
    assert second.id in cancels(answers)
    assert orders_in(scene.send(canceled(second)))["entry"].quantity == 69  # 70 %, sized at 101
    assert orders_in(answers)["stop"].id not in cancels(answers)


def test_a_fill_reported_after_its_cancel_is_protected_and_a_surplus_is_closed() -> None:
    scene, first = started("limit")
    second = orders_in(scene.send(canceled(first["entry"], 2), wants(2, "long", stop_pct=5.0)))["entry"]
    answers = scene.send(filled(first["entry"], "99.99", "30", 2))
    assert cancels(answers) == {second.id}
    assert orders_in(answers)["stop"].protects == first["entry"].id
    answers = scene.send(filled(second, "99.99", "80"), filled(second, "99.99", "20", number=1))
    assert [f"{order.role} {order.quantity}" for order in all_of(OrderRequested, answers)] == ["exit 10", "exit 20"]
    fill_all(scene, answers)
    assert scene.held() == 100


@pytest.mark.parametrize(("minute", "price"), [(2, 104.0), (5, 101.0)])
@pytest.mark.parametrize(("then", "sent"), [("give_up", []), ("cross", ["market"])])
def test_repricing_is_bounded_in_distance_and_time(minute: int, price: float, then: str, sent: list[str]) -> None:
    scene, orders = started("post_only", then=then)
    answers = scene.send(rejected(orders["entry"])) + step(scene, minute, price)
    assert [order.order_type for order in all_of(OrderRequested, answers) if order.role == "entry"] == sent


def test_a_rejected_post_only_order_is_sent_again_with_the_next_step_and_pauses_nothing() -> None:
    scene = scene_of("advisory", models=0, execution={"style": "post_only", "steps": 2})
    first = orders_in(scene.market(RISING))["entry"]
    assert not orders_in(scene.send(rejected(first)))
    scene.send(rejected(orders_in(step(scene, 5, 103.0))["entry"]))
    assert not orders_in(step(scene, 6, 103.0))
    assert orders_in(step(scene, 7, 104.0))["entry"].approval != first.approval


@pytest.mark.parametrize(
    ("event", "sent"),
    [
        (clock(4), ["buy 75"]),
        (pause(1.5), []),
        (kill(1.5), ["sell 25"]),
        (backlog(1.5, 5), []),
        (rules(1.5, order_pct=5), ["buy 25"]),  # what is missing of 50
        (wants(1.5, "flat"), ["sell 25"]),
        (wants(1.5, "short"), ["sell 25", "sell 100"]),
        (clock(7), []),  # the price is stale
    ],
)
def test_what_becomes_of_a_partly_filled_schedule(event: Event, sent: list[str]) -> None:
    scene, orders = started("limit", steps=4, interval_s=180)
    scene.send(filled(orders["entry"], "99.99", "25"), expired(orders["entry"]))
    answers = all_of(OrderRequested, scene.send(event, clock(4.5)))
    assert [f"{order.side} {order.quantity}" for order in answers if not order.protects] == sent


def test_a_target_ends_the_schedule_and_its_stop_is_not_requested_again() -> None:
    scene, first = started("limit", then="cross")
    second = orders_in(crossed(scene, first["entry"], "25"))
    scene.send(filled(second["entry"], 100.0, "25"))
    assert second["entry"].id in cancels(scene.send(filled(first["target"], 120.0, "25", 5)))
    assert scene.send(canceled(first["stop"], 5)) == []  # the other leg of an OCO order
    assert orders_in(scene.send(canceled(second["stop"], 5)))["stop"].protects == second["entry"].id


def test_a_fill_that_trips_a_breaker_ends_the_schedule() -> None:
    scene, orders = started("limit")
    step(scene, 2)
    answers = scene.send(filled(orders["entry"], 40.0, "25", 2), bar(3, 100.0))
    assert only(CancelRequested, answers).reason == "invariant"


def test_new_settings_end_a_schedule_even_if_they_have_no_style() -> None:
    scene, orders = started("post_only")
    scene.send(rejected(orders["entry"]), canceled(orders["stop"]), canceled(orders["target"]))
    book = replace(scene.desk.book, execution=ExecutionSettings(), instruments=scene.desk.book.instruments[::-1])
    approval = only(TradeApproved, scene.change(book))
    assert (approval.instrument, approval.style, approval.limit_price) == (BTC, "", None)
