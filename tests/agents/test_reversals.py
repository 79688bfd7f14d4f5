"""Exits and reversals: the exit covers the position and working entries, and the new side is sized as from flat."""

from __future__ import annotations

from decimal import Decimal

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from tests.agents.answers import canceled, filled, proposal
from tests.agents.builders import BTC, bar, kill, pause
from tests.agents.scene import all_of, cancels, kinds, only
from tests.agents.trading import orders_in, rejection_of, risk_scene, set_position

SIDES = [("long", "short"), ("short", "long")]
CLOSING = {"long": "sell", "short": "buy"}


@pytest.mark.parametrize(("held", "target"), SIDES)
def test_a_reversal_is_an_exit_plus_an_entry_sized_as_from_flat(held: str, target: str) -> None:
    scene = risk_scene(max_exposure_pct=10.0)
    quantity = set_position(scene, held)
    answers = scene.send(proposal(1.1, target, 100.0, conviction=0.7))
    assert kinds(answers) == ["TradeApproved", "OrderRequested"] * 2
    close, entry = all_of(TradeApproved, answers)
    assert close.side == entry.side == CLOSING[held]
    assert close.proposal == entry.proposal
    assert (close.reduce_only, close.quantity, close.max_notional) == (True, Decimal(100), None)
    assert (entry.reduce_only, entry.quantity, [clamp.limit for clamp in entry.clamps]) == (
        False,
        Decimal(70),
        ["conviction"],
    )
    orders = orders_in(answers)
    assert (orders["exit"].reduce_only, orders["entry"].reduce_only) == (True, False)
    assert scene.desk.orders.state.sides[0] == (1 if target == "long" else -1)
    scene.send(filled(orders["exit"], 100), filled(orders["entry"], 100))
    assert scene.desk.portfolio.state.quantity(0) == quantity * Decimal("-0.7")


@pytest.mark.parametrize(("held", "target"), SIDES)
def test_a_reversals_entry_can_fill_before_its_exit(held: str, target: str) -> None:
    scene = risk_scene()
    set_position(scene, held)
    orders = orders_in(scene.send(proposal(1.1, target, 100.0, conviction=0.3)))
    answers = scene.send(filled(orders["entry"], 100), filled(orders["exit"], 100, "70"), canceled(orders["exit"]))
    assert kinds(answers) == ["PositionChanged"] * 2
    assert scene.desk.portfolio.state.quantity(0) == 0, "what is short of the new side is proposed again"
    assert scene.desk.orders.state.sides[0] == 0


@pytest.mark.parametrize("filled_by_then", ["0", "40"])
@pytest.mark.parametrize("target", ["flat", "short"])
def test_an_exit_cancels_a_working_entry_and_covers_its_fills(filled_by_then: str, target: str) -> None:
    """The exit closes any part of the entry that fills before the venue has canceled it."""
    scene = risk_scene()
    entry = only(OrderRequested, scene.send(proposal(1, "long", 100.0)))
    if filled_by_then != "0":
        scene.send(filled(entry, 100, filled_by_then))
    answers = scene.send(proposal(1.1, target, 100.0))
    assert cancels(answers) == {entry.id}
    close = orders_in(answers)["exit"]
    assert (close.side, close.quantity, close.reduce_only) == ("sell", Decimal(100), True)
    assert scene.desk.orders.state.sides[0] == (-1 if target == "short" else 0)


def test_a_position_covered_by_a_working_exit_is_not_closed_again() -> None:
    scene = risk_scene()
    set_position(scene, "long")
    close = only(OrderRequested, scene.send(proposal(1.1, "flat", 100.0)))
    assert rejection_of(scene.send(proposal(1.2, "flat", 100.0)))[0] == "already flat"
    scene.send(filled(close, 100, "60"))
    assert rejection_of(scene.send(proposal(1.3, "flat", 100.0)))[0] == "already flat"
    entry = only(OrderRequested, scene.send(proposal(1.4, "short", 100.0)))
    assert (entry.role, entry.quantity) == ("entry", Decimal(100))


def test_a_side_is_not_reentered_before_its_old_position_is_closed() -> None:
    scene = risk_scene()
    set_position(scene, "long")
    close = only(OrderRequested, scene.send(proposal(1.1, "flat", 100.0)))
    scene.send(filled(close, 100, "99"))
    assert rejection_of(scene.send(proposal(1.2, "long", 100.0)))[0] == "the old position is still closing"
    scene.send(filled(close, 100, "1", number=1))
    assert only(OrderRequested, scene.send(proposal(1.3, "long", 100.0))).role == "entry"


def test_a_side_is_not_reentered_while_its_canceled_entry_may_still_fill() -> None:
    scene = risk_scene()
    entry = only(OrderRequested, scene.send(proposal(1, "long", 100.0)))
    close = orders_in(scene.send(proposal(1.1, "flat", 100.0)))["exit"]
    scene.send(canceled(close))
    assert rejection_of(scene.send(proposal(1.2, "long", 100.0)))[0] == "the old position is still closing"
    scene.send(canceled(entry))
    assert only(OrderRequested, scene.send(proposal(1.3, "long", 100.0))).role == "entry"


@pytest.mark.parametrize("halt", [pause(1), kill(1)], ids=["paused", "killed"])
@pytest.mark.parametrize(("held", "target"), [("long", "flat"), ("short", "flat"), *SIDES])
def test_a_halted_book_can_exit_but_not_reverse(halt: Event, held: str, target: str) -> None:
    scene = risk_scene()
    set_position(scene, held)
    answers = scene.send(halt)
    if halt.id.startswith("BookPaused"):
        answers = scene.send(proposal(9000, target, 100.0))
        assert [refusal.reason for refusal in all_of(TradeRejected, answers)] == ["paused"] * (target != "flat")
    approval = only(TradeApproved, answers)
    assert (approval.side, approval.quantity, approval.reduce_only) == (CLOSING[held], Decimal(100), True)
    assert (approval.stop_price, approval.target_price, approval.max_notional) == (None, None, None)


def test_a_reversal_too_small_to_open_only_closes() -> None:
    scene = risk_scene(100.0, {"id": BTC, "min_notional": "500"})
    set_position(scene, "long")
    answers = scene.send(proposal(1.1, "short", 100.0, conviction=0.01))
    assert only(TradeApproved, answers).reduce_only
    assert only(TradeRejected, answers).limit == "min_notional"
    assert orders_in(answers)["exit"].quantity == 100


def test_an_exit_closes_the_whole_position_even_beyond_every_limit() -> None:
    scene = risk_scene(max_position_pct=10.0, max_order_notional=10_000.0)
    set_position(scene, "long")
    scene.send(bar(2, 1_000.0))
    assert only(OrderRequested, scene.send(proposal(2, "flat", 1_000.0))).quantity == 100
