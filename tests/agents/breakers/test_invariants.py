"""Each invariant, broken on purpose: an alert is raised, and entries stop until an operator resumes the book."""

from collections.abc import Callable

import pytest

from quorum.agents.step import step
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import filled, rejected, wants
from tests.support.agents.builders import BTC, ETH, bar, clock, minutes_of, resume
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import enter, leave, order_scene, refuse_all


def unknown_order(_: Scene, key: str = BTC) -> Event:
    return filled(enter(order_scene(), minutes=0.5, key=key)["entry"], 100)


def entry_beyond_its_quantity(scene: Scene) -> Event:
    return filled(enter(scene)["entry"], 100, "11")


def exit_that_opens(scene: Scene) -> Event:
    entry = enter(scene)["entry"]
    scene.send(filled(entry, 100))
    return filled(leave(scene), 100, "11")


def stop_that_opens(scene: Scene) -> Event:
    return filled(enter(scene)["stop"], 90)


def lost_stop(scene: Scene) -> Event:
    orders = enter(scene)
    refuse_all(scene, [*scene.send(filled(orders["entry"], 100, "4")), orders["stop"]])
    return rejected(only(OrderRequested, scene.send(clock(1.1))))


def fill_after_lost_stop(scene: Scene) -> Event:
    orders = enter(scene)
    refuse_all(scene, [orders["stop"]])
    assert orders["entry"].id in cancels(scene.emitted)
    return rejected(only(OrderRequested, scene.send(filled(orders["entry"], 100, "5", 1.1))))


def price_from_nowhere(scene: Scene) -> Event:
    scene.send(filled(enter(scene)["entry"], 1_000))
    return bar(2, 100.0)


@pytest.mark.parametrize(
    ("break_invariant", "reason"),
    [
        (price_from_nowhere, "fill_far_from_market"),
        (unknown_order, "unknown_order_filled"),
        (entry_beyond_its_quantity, "fill_exceeds_order"),
        (exit_that_opens, "fill_exceeds_order"),
        (stop_that_opens, "exit_opened_position"),
        (lost_stop, "stop_lost"),
        (fill_after_lost_stop, "stop_lost"),
    ],
)
def test_a_broken_invariant_raises_an_alert_and_blocks_entries_until_resumed(
    break_invariant: Callable[[Scene], Event], reason: str
) -> None:
    scene = order_scene()
    answers = scene.send(break_invariant(scene))
    alerts = [alert for alert in all_of(AlertRaised, answers) if alert.facts.get("reason") == reason]
    assert [(alert.key, alert.code, alert.severity) for alert in alerts] == [(BTC, "halted", "critical")]
    tripped = only(BreakerTripped, answers)
    assert (tripped.rule, tripped.key, tripped.until) == ("invariant", "book", 0)

    second = scene.send(unknown_order(scene, ETH))
    assert all_of(BreakerTripped, second) == []
    assert all_of(BreakerReset, scene.send(clock(10_000))) == [], "no time lifts it"
    refusal = only(TradeRejected, scene.send(wants(4, "short", ETH)))
    assert (refusal.reason, refusal.limit) == ("breaker", "invariant")
    assert only(BreakerReset, scene.send(resume(5))).rule == "invariant"


def test_accounts_that_do_not_add_up_halt_the_book_at_the_next_mark() -> None:
    desk = order_scene().desk
    desk.accounts.cash += 1
    answers = step(desk, clock(minutes_of(desk.accounts.mark_at)))  # not by the scene, which checks the same
    assert only(AlertRaised, answers).facts["reason"] == "accounts_unbalanced"
    assert only(BreakerTripped, answers).rule == "invariant"
