"""Entries as limit orders stay within their size, have stops, and end when they must."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.book.execution import ExecutionSettings
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import CancelRequested, OrderRequested, OrderRole
from tests.support.agents.answers import canceled, expired, filled, rejected, wants
from tests.support.agents.builders import (
    BTC,
    ETH,
    at,
    bar,
    clock,
    kill,
    pause,
    rules,
    target_book,
    trade,
)
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import RISING, fill_all, orders_in, scene_of


def started(
    style: str, target: str = "long", risk: dict[str, Any] | None = None, **execution: Any
) -> tuple[Scene, dict[OrderRole, OrderRequested]]:
    """Approve 100 units at 100 in minute 1, to rest for four minutes. Return the first entry and its levels."""
    execution = {"style": style, "lifetime_s": 240} | execution
    instrument = {"id": BTC, "lot_size": "1", "tick_size": "0.01", "min_notional": "1000"}
    scene = Scene(target_book([instrument, ETH], execution=execution, risk=risk or {}))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    return scene, orders_in(scene.send(wants(1, target, stop_pct=5.0, take_profit_pct=20.0)))


def step(scene: Scene, minute: int, price: float = 100.0) -> list[Event]:
    return scene.send(bar(minute, price), clock(minute))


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


def test_the_next_order_gets_only_the_room_that_is_left_by_then() -> None:
    scene, orders = started("post_only", risk={"max_exposure_pct": 12.0})
    assert only(TradeApproved, scene.send(rejected(orders["entry"]), wants(1, "long", ETH))).quantity == 100
    assert only(TradeApproved, step(scene, 2)).quantity == 20


def test_without_a_lifetime_a_limit_rests_for_five_bars() -> None:
    assert started("limit", lifetime_s=None)[1]["entry"].expires_at == at(6)


def test_an_entry_that_expires_partly_filled_leaves_a_smaller_position_with_its_stop() -> None:
    scene, first = started("limit")
    assert step(scene, 2, 101.0) == []  # it keeps its place in the queue
    answers = scene.send(filled(first["entry"], "99.99", "30", 2), expired(first["entry"], 5))
    answers += step(scene, 6) + step(scene, 7)
    assert (orders_in(answers), cancels(answers), scene.held()) == ({}, set(), Decimal(30))


def test_an_entry_that_expires_unfilled_is_sized_and_priced_again_with_the_next_bar() -> None:
    scene, first = started("limit")
    step(scene, 5, 101.0)
    assert not orders_in(scene.send(expired(first["entry"], 5), trade(5.5, 110.0, 1)))
    second = orders_in(step(scene, 6, 125.0))["entry"]
    assert (second.quantity, second.limit_price, second.expires_at) == (Decimal(80), Decimal("124.98"), at(10))


def test_a_fill_reported_after_its_expiry_is_protected_and_shrinks_the_rest() -> None:
    scene, first = started("limit")
    scene.send(expired(first["entry"], 5))
    second = orders_in(step(scene, 6, 101.0))["entry"]
    answers = scene.send(filled(first["entry"], "99.99", "30", 6))
    assert second.id in cancels(answers)
    assert orders_in(scene.send(canceled(second)))["entry"].quantity == 69  # 70 %, sized at 101
    assert orders_in(answers)["stop"].id not in cancels(answers)


def test_a_fill_reported_after_its_cancel_is_protected_and_a_surplus_is_closed() -> None:
    scene, first = started("limit")
    second = orders_in(scene.send(canceled(first["entry"], 2), bar(2, 100.0)))["entry"]
    answers = scene.send(filled(first["entry"], "99.99", "30", 2))
    assert cancels(answers) == {second.id}
    assert orders_in(answers)["stop"].protects == first["entry"].id
    answers = scene.send(filled(second, "99.99", "80"), filled(second, "99.99", "20", number=1))
    assert [f"{order.role} {order.quantity}" for order in all_of(OrderRequested, answers)] == ["exit 10", "exit 20"]
    fill_all(scene, answers)
    assert scene.held() == 100


def test_a_rejected_post_only_order_is_sent_again_with_each_bar_and_pauses_nothing() -> None:
    scene = scene_of("advisory", models=0, execution={"style": "post_only"})
    order = orders_in(scene.market(RISING))["entry"]
    for minute in range(5, 15):
        assert not orders_in(scene.send(rejected(order)))
        order = orders_in(step(scene, minute, 100.0 + minute))["entry"]


@pytest.mark.parametrize(
    ("event", "sent"),
    [
        (pause(1.5), []),
        (kill(1.5), ["sell 25"]),
        (rules(1.5, order_pct=5), ["buy 25"]),  # what is missing of 50
        (wants(1.5, "flat"), ["sell 25"]),
        (wants(1.5, "short"), ["sell 25", "sell 100"]),
    ],
)
def test_what_becomes_of_a_partly_filled_entry_that_the_book_cancels(event: Event, sent: list[str]) -> None:
    scene, orders = started("limit")
    answers = scene.send(filled(orders["entry"], "99.99", "25")) + scene.send(event)
    assert orders["entry"].id in cancels(answers)
    answers += scene.send(canceled(orders["entry"], 1.5))
    assert [f"{x.side} {x.quantity}" for x in all_of(OrderRequested, answers) if not x.protects] == sent


def test_a_fill_that_trips_a_breaker_ends_the_entry() -> None:
    scene, orders = started("limit")
    step(scene, 2)
    answers = scene.send(filled(orders["entry"], 40.0, "25", 2), bar(3, 100.0))
    assert only(CancelRequested, answers).reason == "invariant"


def test_new_settings_without_a_style_send_the_entry_at_once() -> None:
    scene, orders = started("post_only")
    scene.send(rejected(orders["entry"]), canceled(orders["stop"]), canceled(orders["take_profit"]))
    book = replace(scene.desk.book, execution=ExecutionSettings(), instruments=scene.desk.book.instruments[::-1])
    approval = only(TradeApproved, scene.change(book))
    assert (approval.instrument, approval.style, approval.limit_price) == (BTC, "", None)
