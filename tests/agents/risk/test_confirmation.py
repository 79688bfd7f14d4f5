"""Trades that need a person's confirmation: confirmed under current limits, declined, expired or replaced."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import wants
from tests.support.agents.builders import BTC, ETH, at, bar, clock, confirm, decline, kill, pause, rules, trade
from tests.support.agents.scene import Scene, all_of, kinds, only
from tests.support.agents.trading import orders_in, refuse_all, rejection_of, risk_scene, set_position


def confirm_scene(*instruments: str, **risk: Any) -> Scene:
    return risk_scene(100.0, *instruments, confirm_above_notional=5_000.0, **risk)


def asked(
    scene: Scene, minutes: float = 1, target: str = "long", key: str = BTC, **other: Any
) -> ConfirmationRequested:
    return only(ConfirmationRequested, scene.send(wants(minutes, target, key, **other)))


def test_a_large_trade_waits_for_confirmation_and_is_approved_unchanged() -> None:
    scene = confirm_scene(max_position_pct=8.0)
    request = asked(scene, stop=90.0, take_profit_pct=12.0)
    assert (request.side, request.quantity, request.notional) == ("buy", Decimal(80), Decimal(8000))
    assert request.expires_at == at(6) == scene.desk.decision_due_at
    answers = scene.send(confirm(2, request.id))
    approval = only(TradeApproved, answers)
    assert (approval.proposal, approval.quantity, approval.stop_price) == (request.proposal, Decimal(80), Decimal(90))
    assert (approval.take_profit_distance, approval.max_notional) == (Decimal(12), Decimal(8000))
    assert [clamp.limit for clamp in approval.clamps] == ["max_position_pct"]
    assert set(orders_in(answers)) == {"entry", "stop", "take_profit"}
    assert not scene.desk.instruments[BTC].pending_approvals.confirmations


def test_small_trades_and_exits_need_no_confirmation() -> None:
    scene = confirm_scene()
    assert set_position(scene, 0.5) == 50
    scene.send(bar(2, 1000.0))
    assert only(OrderRequested, scene.send(wants(2, "flat"))).role == "exit"


def test_a_reversal_exits_at_once_and_only_its_entry_needs_confirmation() -> None:
    scene = confirm_scene()
    set_position(scene, 0.5)
    answers = scene.send(wants(1.1, "short"))
    assert [order.role for order in all_of(OrderRequested, answers)] == ["exit"]
    request = only(ConfirmationRequested, answers)
    assert (request.side, request.quantity) == ("sell", Decimal(100))
    entry = only(OrderRequested, scene.send(confirm(1.2, request.id)))
    assert (entry.role, entry.quantity) == ("entry", Decimal(100)), "whether the exit has filled by then or not"


def test_a_declined_trade_is_rejected() -> None:
    scene = confirm_scene()
    request = asked(scene)
    assert rejection_of(scene.send(decline(2, request.id))) == ("declined", "", "", "ann")
    assert only(AlertRaised, scene.send(confirm(2, request.id))).severity == "warning"
    assert scene.send(decline(3, request.id)) == []


def test_an_unconfirmed_trade_expires() -> None:
    scene = confirm_scene(max_price_age_s=10**6)
    request = asked(scene)
    assert scene.desk.decision_due_at == request.expires_at
    assert all_of(TradeRejected, scene.send(clock(5.99))) == []
    assert only(TradeRejected, scene.send(clock(6))).reason == "not confirmed in time"
    assert not scene.desk.instruments[BTC].pending_approvals.confirmations
    assert only(AlertRaised, scene.send(confirm(6.1, request.id))).code == "confirmation_refused"


@pytest.mark.parametrize(
    ("between", "reason"),
    [
        ([pause(1.5)], "paused"),
        (
            [trade(1.4, 100.0, 1), rules(1.5, max_orders_per_day=1), wants(1.6, "long", ETH)],
            "too many orders",
        ),
        ([clock(1.5)], "stale price"),
    ],
)
def test_a_confirmed_trade_must_pass_the_current_limits(between: list[Event], reason: str) -> None:
    scene = confirm_scene(BTC, ETH, max_price_age_s=60)
    request = asked(scene)
    scene.send(*between)
    if reason == "too many orders":
        scene.send(confirm(1.7, only(ConfirmationRequested, scene.emitted[-1:]).id))
    late = 2.5 if reason == "stale price" else 1.8
    assert rejection_of(scene.send(confirm(late, request.id)))[0] == reason


def test_a_confirmed_trade_is_cut_to_the_remaining_exposure() -> None:
    scene = confirm_scene(BTC, ETH, max_exposure_pct=15.0)
    first = asked(scene, key=BTC)
    second = asked(scene, key=ETH)
    assert only(TradeApproved, scene.send(confirm(1.5, first.id))).quantity == 100
    approval = only(TradeApproved, scene.send(confirm(1.6, second.id)))
    assert (approval.quantity, approval.clamps[-1].limit) == (Decimal(50), "max_exposure_pct")
    assert approval.max_notional == 5000, "the limit of now, not the one of when a person was asked"


def test_a_confirmed_trade_is_sized_at_the_current_price() -> None:
    scene = confirm_scene(max_position_pct=10.0)
    request = asked(scene)
    scene.send(bar(2, 125.0))
    approval = only(TradeApproved, scene.send(confirm(2, request.id)))
    assert (approval.quantity, approval.price) == (Decimal(80), Decimal(125))


def test_a_confirmed_reversal_waits_while_its_exit_is_refused() -> None:
    scene = confirm_scene()
    set_position(scene, 0.5)
    request = asked(scene, 1.1, "short")
    refuse_all(scene, scene.emitted[-3:])
    assert scene.send(confirm(1.11, request.id)) == []
    assert list(orders_in(scene.send(clock(1.2)))) == ["exit", "entry"]


def test_a_newer_proposal_replaces_one_awaiting_confirmation() -> None:
    scene = confirm_scene()
    first = asked(scene)
    assert scene.send(wants(1.05, "long")) == []
    answers = scene.send(wants(1.1, 0.9))
    assert kinds(answers) == ["TradeRejected", "TradeProposed", "ConfirmationRequested"]
    assert only(TradeRejected, answers).proposal == first.proposal
    assert only(AlertRaised, scene.send(confirm(1.2, first.id))).severity == "warning"
    only(OrderRequested, scene.send(confirm(1.2, only(ConfirmationRequested, answers).id)))


def test_the_kill_switch_rejects_trades_awaiting_confirmation() -> None:
    scene = confirm_scene()
    request = asked(scene)
    assert all_of(TradeRejected, scene.send(kill(2)))[0].proposal == request.proposal
    assert not scene.desk.instruments[BTC].pending_approvals.confirmations
