"""The venue fails, or an operator changes something, while a trade is under way."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.control import BookResumed, TradeConfirmed
from quorum.schemas.events.decisions import BreakerTripped, ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import accepted, filled, wants
from tests.support.agents.builders import bar, clock, make_input, minutes_of, quote, rules
from tests.support.agents.position import TRAIL, Position, sent
from tests.support.agents.running import WIDE, Stage
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import orders_in, refuse_all, risk_scene, set_position

PERPETUAL = "BTC/USDT:USDT@x"


def refuse(scene: Scene, answers: list[Event]) -> list[Event]:
    """Reject an order three times, restart, and return the desk's answers to the last rejection."""
    refuse_all(scene, answers)
    answers = refuse_all(scene, scene.send(clock(minutes_of(scene.desk.decision_due_at))))
    scene.restart()
    return answers


@pytest.mark.parametrize("fills", [True, False])
@pytest.mark.parametrize(
    ("target", "limits", "needed"),
    [
        ("long", {}, 60_000),
        ("short", {}, 60_000),
        ("long", {"max_initial_margin_pct": 75}, 80_000),
        ("long", {"max_maintenance_margin_pct": 4}, 75_000),
        ("short", {"min_liquidation_distance_pct": 20}, 63_600),
    ],
)
def test_only_free_margin_is_paid_out(target: str, limits: dict[str, Any], needed: int, *, fills: bool) -> None:
    contract = {"id": PERPETUAL, "leverage": 5, "maintenance_margin_pct": 1}
    stage = Stage(
        contract, cash=100_000, venue={"taker_bps": 0}, risk=WIDE | {"order_pct": 300, "max_position_pct": 400} | limits
    )
    answers = stage.send(wants(1, target, PERPETUAL))
    stage.fill(answers if fills else [])
    assert all_of(BookChangeRefused, stage.change(2, contract, cash=needed - 1))
    assert all_of(BookChanged, stage.change(3, contract, cash=needed))


def test_a_lost_stop_halts_the_book_and_is_requested_until_the_venue_takes_it() -> None:
    position = Position({})
    answers: list[Event] = [position.stop]
    for price in (103, 106):
        assert only(BreakerTripped, refuse(position, answers)).rule == "invariant"
        answers = position.resized(50, price)
        assert sent(answers) == ["rule stop 90"]
        position.command(BookResumed)
        stop = only(OrderRequested, answers)
        assert stop.protects == position.entry.id
    position.send(accepted(stop))
    assert sent(position.resized(75, 109)) == ["stop 90", "entry 50"]


def test_a_lost_stop_is_forgotten_with_its_position() -> None:
    position = Position({})
    refuse(position, [position.stop])
    set_position(position, "flat", 4)
    assert position.entry.id not in {order.protects for order in all_of(OrderRequested, position.command(BookResumed))}


def test_a_confirmation_obeys_a_lowered_order_pct() -> None:
    scene = risk_scene(confirm_above_notional=1000)
    asked = only(ConfirmationRequested, scene.send(wants(1, "long"), rules(1, order_pct=2)))
    scene.restart()
    answers = scene.send(make_input(TradeConfirmed, 1, "book", operator="ann", confirmation=asked.id))
    assert (asked.quantity, only(TradeApproved, answers).quantity) == (Decimal(100), Decimal(20))


def test_a_collar_that_is_turned_on_reads_quotes() -> None:
    answers = risk_scene().send(rules(1, collar_last_bps=10), quote(2, 99.0, 101.0, 1), wants(2, "long"))
    assert only(TradeRejected, answers).limit == "collar_last_bps"


def test_exits_wait_for_an_atr_that_was_reset_under_their_entry() -> None:
    stage = Stage(exits=TRAIL, strategy={"stop_atr": 5}, features={"bar_s": 300})
    stage.send(*(bar(m, 100.0, 102.0, 98.0, interval_s=300) for m in (5, 10, 15)))
    orders = orders_in(stage.send(wants(15, "long")))
    stage.change(15, features={"bar_s": 60})
    assert (
        only(AlertRaised, stage.send(accepted(orders["stop"]), filled(orders["entry"], 100))).code == "atr_not_measured"
    )
    assert [sent(stage.send(bar(m, 101.0, 102.0, 100.0))) for m in (16, 17, 18)] == [[], [], ["trailing stop 91"]]


def test_a_failed_scale_out_is_made_after_a_pause() -> None:
    position = Position({})
    refuse(position, position.at(99, volume=20.0))
    assert [position.trade_at(99, volume=20.0) for _ in range(3)] == [["scale out 60"], [], []]
