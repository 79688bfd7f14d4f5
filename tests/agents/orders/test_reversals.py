"""Exits and reversals: the exit covers whatever has filled, and the new side is sized as from flat."""

from decimal import Decimal

import pytest

from quorum.agents.policy.sizing import SIDE_OF
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import canceled, filled, wants
from tests.support.agents.builders import BTC, bar, kill, pause
from tests.support.agents.scene import all_of, cancels, kinds, only
from tests.support.agents.trading import fill_all, orders_in, risk_scene, set_position, targets

SIDES = [("long", "short"), ("short", "long")]
CLOSING = {"long": "sell", "short": "buy"}


@pytest.mark.parametrize(("held", "target"), SIDES)
def test_a_reversal_is_an_exit_plus_an_entry_sized_as_from_flat(held: str, target: str) -> None:
    scene = risk_scene(max_exposure_pct=10.0)
    quantity = set_position(scene, held)
    answers = scene.send(wants(1.1, 0.7 * SIDE_OF[target]))
    assert kinds(answers) == ["PositionWanted", *["TradeProposed", "TradeApproved", "OrderRequested"] * 2]
    close, entry = all_of(TradeApproved, answers)
    assert close.side == entry.side == CLOSING[held]
    assert (close.reduce_only, close.quantity, close.max_notional) == (True, Decimal(100), None)
    assert (entry.reduce_only, entry.quantity, [clamp.limit for clamp in entry.clamps]) == (
        False,
        Decimal(70),
        ["fraction"],
    )
    orders = orders_in(answers)
    assert (orders["exit"].reduce_only, orders["entry"].reduce_only) == (True, False)
    scene.send(filled(orders["exit"], 100), filled(orders["entry"], 100))
    assert scene.held() == quantity * Decimal("-0.7")


@pytest.mark.parametrize(("held", "target"), SIDES)
def test_a_reversals_entry_can_fill_before_its_exit(held: str, target: str) -> None:
    scene = risk_scene()
    set_position(scene, held)
    orders = orders_in(scene.send(wants(1.1, 0.3 * SIDE_OF[target])))
    answers = scene.send(filled(orders["entry"], 100), filled(orders["exit"], 100, "70"), canceled(orders["exit"]))
    assert scene.held() == 0
    fill_all(scene, answers)
    assert scene.held() == 30 * SIDE_OF[target], "what is short of the new side is entered"


@pytest.mark.parametrize("filled_by_then", ["0", "40"])
@pytest.mark.parametrize("target", ["flat", "short"])
def test_an_exit_cancels_a_working_entry_and_covers_its_fills(filled_by_then: str, target: str) -> None:
    """An exit closes any part of the entry that fills before the venue has canceled it."""
    scene = risk_scene()
    entry = only(OrderRequested, scene.send(wants(1, "long")))
    if filled_by_then != "0":
        scene.send(filled(entry, 100, filled_by_then))
    answers = scene.send(wants(1.1, target))
    assert cancels(answers) == {entry.id}
    assert "entry" not in orders_in(answers)
    answers += scene.send(filled(entry, 100, "25", number=1), canceled(entry))
    assert sum(x.quantity for x in all_of(OrderRequested, answers) if x.reduce_only) == Decimal(filled_by_then) + 25
    fill_all(scene, answers)
    assert scene.held() == 100 * SIDE_OF[target]


def test_a_position_covered_by_a_working_exit_is_not_closed_again() -> None:
    scene = risk_scene()
    set_position(scene, "long")
    close = only(OrderRequested, scene.send(wants(1.1, "flat")))
    assert targets(scene.send(wants(1.2, "flat"))) == []
    scene.send(filled(close, 100, "60"))
    assert targets(scene.send(wants(1.3, "flat"))) == []
    entry = only(OrderRequested, scene.send(wants(1.4, "short")))
    assert (entry.role, entry.quantity) == ("entry", Decimal(100))


def test_a_side_is_not_reentered_before_its_old_position_is_closed() -> None:
    scene = risk_scene()
    set_position(scene, "long")
    close = only(OrderRequested, scene.send(wants(1.1, "flat")))
    scene.send(filled(close, 100, "99"))
    assert targets(scene.send(wants(1.2, "long"))) == []
    assert only(OrderRequested, scene.send(filled(close, 100, "1", number=1))).role == "entry"


def test_a_side_is_not_reentered_while_its_canceled_entry_may_still_fill() -> None:
    scene = risk_scene()
    entry = only(OrderRequested, scene.send(wants(1, "long")))
    scene.send(wants(1.1, "flat"))
    assert targets(scene.send(wants(1.2, "long"))) == []
    assert only(OrderRequested, scene.send(canceled(entry))).role == "entry"


@pytest.mark.parametrize("halt", [pause(1), kill(1)], ids=["paused", "killed"])
@pytest.mark.parametrize(("held", "target"), [("long", "flat"), ("short", "flat"), *SIDES])
def test_a_halted_book_can_exit_but_not_reverse(halt: Event, held: str, target: str) -> None:
    scene = risk_scene()
    set_position(scene, held)
    answers = scene.send(halt)
    if halt.id.startswith("BookPaused"):
        answers = scene.send(wants(9000, target))
        assert [refusal.reason for refusal in all_of(TradeRejected, answers)] == ["paused"] * (target != "flat")
    approval = only(TradeApproved, answers)
    assert (approval.side, approval.quantity, approval.reduce_only) == (CLOSING[held], Decimal(100), True)
    assert (approval.stop_price, approval.take_profit_price, approval.max_notional) == (None, None, None)


def test_a_reversal_too_small_to_open_only_closes() -> None:
    scene = risk_scene(100.0, {"id": BTC, "min_notional": "500"})
    set_position(scene, "long")
    answers = scene.send(wants(1.1, -0.01))
    assert only(TradeApproved, answers).reduce_only
    assert only(TradeRejected, answers).limit == "min_notional"
    assert orders_in(answers)["exit"].quantity == 100


def test_an_exit_closes_the_whole_position_even_beyond_every_limit() -> None:
    scene = risk_scene(max_position_pct=10.0, max_order_notional=10_000.0)
    set_position(scene, "long")
    scene.send(bar(2, 1_000.0))
    assert only(OrderRequested, scene.send(wants(2, "flat"))).quantity == 100
