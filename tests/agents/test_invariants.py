"""Each invariant, broken on purpose: one alert is raised, and entries stop until an operator resumes the book."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorum.agents.common.order import MAX_ATTEMPTS
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, TradeRejected
from quorum.schemas.events.operations import AlertRaised
from tests.agents.answers import filled, proposal, rejected
from tests.agents.builders import BTC, ETH, clock, resume
from tests.agents.scene import Scene, all_of, only
from tests.agents.trading import approve_entry, approve_exit, order_scene, orders_in


def unknown_order(_: Scene, key: str = BTC) -> Event:
    return filled(approve_entry(order_scene(), "buy", "10", minutes=0.5, key=key)["entry"], 100)


def entry_beyond_its_quantity(scene: Scene) -> Event:
    return filled(approve_entry(scene, "buy", "10")["entry"], 100, "11")


def exit_that_opens(scene: Scene) -> Event:
    entry = approve_entry(scene, "buy", "10")["entry"]
    scene.desk.apply(filled(entry, 100))
    return filled(approve_exit(scene, "sell", "10"), 100, "11")


def stop_that_opens(scene: Scene) -> Event:
    return filled(approve_entry(scene, "buy", "10")["stop"], 90)


def lost_stop(scene: Scene) -> Event:
    orders = approve_entry(scene, "buy", "10")
    scene.desk.apply(filled(orders["entry"], 100, "4"))
    stop = orders["stop"]
    for _ in range(MAX_ATTEMPTS - 1):
        stop = orders_in(scene.desk.apply(rejected(stop)))["stop"]
    scene.desk.apply(rejected(stop))
    scene.desk.apply(filled(orders["target"], 120, "4"))
    scene.desk.apply(resume(1))  # losing the stop has halted the book; now it is flat, and the entry fills late
    return filled(orders["entry"], 100, "5", number=1)


def lost_cash(scene: Scene) -> Event:
    entry = approve_entry(scene, "buy", "10")["entry"]
    scene.desk.portfolio.state.cash += 1
    return filled(entry, 100)


def price_from_nowhere(scene: Scene) -> Event:
    return filled(approve_exit(scene, "sell", "10", minutes=1.2), 1_000_000)


@pytest.mark.parametrize(
    ("break_invariant", "reason"),
    [
        (price_from_nowhere, "an order filled at 1000000 while the price was 100"),
        (unknown_order, "an order filled that the book does not know, and what it opened may have no stop"),
        (entry_beyond_its_quantity, "an entry of 10 led to a position of 11"),
        (exit_that_opens, "an order that may only reduce led to a position of -1"),
        (stop_that_opens, "an order that may only reduce led to a position of -10"),
        (lost_stop, "the venue keeps no stop for a position of 5"),
        (lost_cash, "cash and positions do not add up to the fills"),
    ],
)
def test_a_broken_invariant_raises_one_alert_and_blocks_entries_until_resumed(
    break_invariant: Callable[[Scene], Event], reason: str
) -> None:
    scene = order_scene()
    answers = scene.desk.apply(break_invariant(scene))  # not by the scene, which checks the same invariants
    text = f"{BTC}: {reason}; nothing is opened until an operator resumes the book"
    assert [alert.severity for alert in all_of(AlertRaised, answers) if alert.text == text] == ["critical"]
    tripped = only(BreakerTripped, answers)
    assert (tripped.rule, tripped.key, tripped.until) == ("invariant", "book", 0)

    second = scene.desk.apply(unknown_order(scene, ETH))
    assert all_of(BreakerTripped, second) == []
    assert [alert for alert in all_of(AlertRaised, second) if "resumes the book" in alert.text] == [], "one is enough"
    assert all_of(BreakerReset, scene.desk.apply(clock(10_000))) == [], "no time lifts it"
    refusal = only(TradeRejected, scene.desk.apply(proposal(4, "short", 100.0, ETH)))
    assert (refusal.reason, refusal.limit) == ("breaker", "invariant")
    assert only(BreakerReset, scene.desk.apply(resume(5))).rule == "invariant"
