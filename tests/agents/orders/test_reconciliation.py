"""Which working orders stay when the target changes, and when their successors are placed."""

from collections.abc import Iterable
from typing import Any

import pytest

from quorum.agents.orders.reconciliation import NOT_WANTED, awaits_exit_before_reentry
from quorum.agents.step import step
from quorum.schemas.base import Event
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.targets import Leg, Target
from tests.support.agents.answers import accepted, canceled, filled, stated, wants
from tests.support.agents.builders import BTC, bar, clock, target_book
from tests.support.agents.scene import Scene, all_of, cancels, journaled, only, tick_of
from tests.support.agents.trading import leave, order_scene, orders_in, set_position

both_sides = pytest.mark.parametrize("side", [1, -1])


def signed(answers: Iterable[Event]) -> list[float]:
    """Return the quantities of the requested orders, negative for a sale."""
    return [float(x.quantity if x.side == "buy" else -x.quantity) for x in all_of(OrderRequested, answers)]


@both_sides
@pytest.mark.parametrize(("left", "more"), [(0.6, []), (0.599, [0.01]), (0.5999, [0.001]), (0.2, [4]), (0, [6])])
def test_a_working_exit_stays_if_at_least_as_much_is_to_go(side: int, left: float, more: list[float]) -> None:
    scene = order_scene()
    set_position(scene, side)
    assert signed(scene.send(wants(2, side * 0.6))) == [-side * 4]
    answers = scene.send(wants(2, side * left), bar(2, 100.0))
    assert signed(answers) == [-side * quantity for quantity in more]
    assert not cancels(answers)


@both_sides
@pytest.mark.parametrize(("left", "closed"), [(0.5, 5), (0, 10)])
def test_an_exit_waits_until_the_cancel_of_a_limit_exit_is_confirmed(side: int, left: float, closed: int) -> None:
    scene = order_scene()
    set_position(scene, side)
    resting = only(OrderRequested, scene.send(wants(2, "flat", limit=100 + side * 10)))
    answers = scene.send(wants(2, side * left))
    assert only(CancelRequested, answers).reason == NOT_WANTED
    assert signed(answers) == []
    assert signed(scene.send(canceled(resting))) == [-side * closed]


@both_sides
def test_an_exit_that_would_close_too_much_is_replaced(side: int) -> None:
    scene = order_scene()
    set_position(scene, side)
    order = only(OrderRequested, scene.send(wants(2, side * 0.2)))
    assert cancels(scene.send(wants(2, side * 0.6))) == {order.id}
    assert signed(scene.send(canceled(order))) == [-side * 4]


@pytest.mark.parametrize("level", ["stop", "take_profit"])
def test_a_position_without_levels_can_be_given_one(level: str) -> None:
    scene = order_scene()
    set_position(scene, "long")
    price = 90 if level == "stop" else 120
    terms: dict[str, Any] = {level: price}
    assert only(OrderRequested, scene.send(wants(2, "long", **terms))).trigger_price == price


@both_sides
def test_each_step_of_a_ladder_of_exits_is_for_its_difference(side: int) -> None:
    scene = order_scene()
    set_position(scene, side)
    steps = ((0.7, 5), (0.2, 10), (0.0, 15))
    legs = tuple(Leg(size=side * size, limit=100.0 + side * gain, reduces=True) for size, gain in steps)
    assert signed(scene.send(stated(2, Target(instrument=BTC, legs=legs)))) == [-side * 3, -side * 5, -side * 2]


@both_sides
@pytest.mark.parametrize("kind", ["limit", "trigger"])
@pytest.mark.parametrize(("size", "quantity"), [(0.3, 3), (0.8, 8)])
def test_a_waiting_entry_is_replaced_whole_when_its_size_changes(
    side: int, kind: str, size: float, quantity: int
) -> None:
    scene = order_scene()
    terms: dict[str, Any] = {kind: 100 - side if kind == "limit" else 100 + side}
    entry = only(OrderRequested, scene.send(wants(1, side * 0.5, **terms)))
    answers = scene.send(wants(2, side * size, **terms))
    assert only(CancelRequested, answers).reason == NOT_WANTED
    assert not signed(answers)
    assert signed(scene.send(canceled(entry, 2))) == [side * quantity]


@both_sides
def test_what_a_market_entry_leaves_missing_is_entered_after_its_end(side: int) -> None:
    scene = order_scene()
    entry = only(OrderRequested, scene.send(wants(1, side * 0.4)))
    answers = scene.send(wants(2, side))
    assert not cancels(answers)
    assert not signed(answers)
    assert signed(scene.send(filled(entry, 100, minutes=2))) == [side * 6]


@pytest.mark.parametrize(("again", "waits"), [("long", True), ("short", False)])
def test_an_entry_awaits_its_own_exit_only_on_the_side_that_was_left(again: str, *, waits: bool) -> None:
    scene = order_scene()
    set_position(scene, "long")
    leave(scene)
    scene.send(wants(2, again, limit=95 if waits else 105))
    assert awaits_exit_before_reentry(scene.desk.instruments[BTC]) == waits


@both_sides
@pytest.mark.parametrize("stop_pct", [None, 10])
def test_a_stop_moves_one_step_at_a_time_and_the_old_one_goes_last(side: int, stop_pct: int | None) -> None:
    scene = order_scene()
    stop = None if stop_pct else 100 - side * 10
    orders = orders_in(scene.send(wants(1, side, stop=stop, stop_pct=stop_pct)))
    scene.send(accepted(orders["stop"]), filled(orders["entry"], 100))
    answers = scene.send(wants(2, side, stop=100 - side * 5), wants(2, side, stop=100 - side * 3))
    moved = only(OrderRequested, answers)
    assert moved.trigger_price == 100 - side * 5
    assert moved.replaces == orders["stop"].id
    assert not cancels(answers)
    answers = scene.send(accepted(moved))
    assert cancels(answers) == {orders["stop"].id}
    assert only(OrderRequested, answers).trigger_price == 100 - side * 3


def unwitnessed(scene: Scene, event: Event) -> list[Event]:
    """Send an event past the scene's invariants, which allow no exit without a position."""
    desk = scene.desk
    answers = step(desk, journaled(event, desk.book.name, desk.seq + 1))
    return answers + step(desk, journaled(tick_of(desk), desk.book.name, desk.seq + 1))


@both_sides
@pytest.mark.parametrize(("is_at_market", "fills"), [(True, True), (True, False), (False, False)])
def test_at_the_end_of_the_day_a_market_entry_gets_one_exit_before_its_fill_is_known(
    side: int, *, is_at_market: bool, fills: bool
) -> None:
    book = target_book(
        [{"id": BTC, "calendar": "own"}],
        calendars={"own": {"zone": "UTC", "sessions": ["00:00-01:00"]}},
        strategy={"flat_before_close_min": 10},
        risk={"order_quantity": "10"},
    )
    scene = Scene(book)
    scene.send(clock(0), bar(49, 100.0))
    entry = only(OrderRequested, scene.send(wants(49, side, limit=None if is_at_market else 100 - side)))
    answers = unwitnessed(scene, clock(50))
    exits = {order.id for order in all_of(OrderRequested, answers) if order.reduce_only}
    assert cancels(answers) == {entry.id}
    assert signed(answers) == [-side * 10] * is_at_market

    answers = unwitnessed(scene, wants(51, "flat"))
    assert not signed(answers)
    assert not cancels(answers)

    answers = unwitnessed(scene, filled(entry, 100) if fills else canceled(entry))
    assert not signed(answers)
    assert cancels(answers) == (set() if fills else exits)
