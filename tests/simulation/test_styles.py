"""Hostile markets with every style and with routing. `python -m benchmarks.hostile --styles` tries more."""

from __future__ import annotations

from decimal import Decimal
from functools import cache

import pytest
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.schemas.base import Event
from quorum.schemas.events.control import BookPaused
from quorum.schemas.events.decisions import ScheduleEnded
from quorum.schemas.events.execution import OrderFilled, OrderRejected, OrderRequested
from tests.agents.scene import all_of
from tests.simulation.checker import violations
from tests.simulation.hostile import INPUTS, Run, run, styled_scenario_of
from tests.tiers import sampled

pytestmark = pytest.mark.slow

SEEDS = range(60)


@cache
def came_of(seed: int) -> Run:
    return run(styled_scenario_of(seed))


@pytest.mark.parametrize("seed", SEEDS)
def test_no_style_breaks_a_risk_invariant(seed: int) -> None:
    scenario, events = came_of(seed)
    assert violations(scenario.book, events) == []
    assert len({event.id for event in events}) == len(events)


@pytest.mark.parametrize("seed", sampled(range(15), 4))
def test_single_events_with_restarts_give_the_log_of_the_bulk_replay(seed: int) -> None:
    scenario, events = came_of(seed)
    desk, log = Desk(scenario.book), list[Event]()
    for entry in (event for event in events if type(event) in INPUTS):
        log += [entry, *desk.apply(entry)]
        if entry.seq % 7 == 0:
            saved, desk = desk.snapshot(), Desk(scenario.book)
            desk.restore(saved)
    assert log == events


def test_the_seeds_cover_the_ends_of_a_schedule_and_the_fees_of_both_venues() -> None:
    events = [event for seed in SEEDS for event in came_of(seed).events]
    reasons = {end.reason for end in all_of(ScheduleEnded, events)}
    assert {"filled", "its time is up", "stale price", "paused"} <= reasons
    assert any("post-only" in rejection.reason for rejection in all_of(OrderRejected, events))
    assert {fill.key for fill in all_of(OrderFilled, events) if fill.fee < 0} == {"A/USD@y"}


def test_the_checker_finds_a_child_that_is_too_large_or_follows_a_pause() -> None:
    scenario, events = came_of(3)
    child = next(order for order in all_of(OrderRequested, events) if order.role == "entry")
    before, at = events[: events.index(child)], child.observed_at
    pause = BookPaused(id="pause", key="hostile", occurred_at=at, observed_at=at, operator="ann")
    large = replace(child, quantity=child.quantity * Decimal(100))
    assert [found.kind for found in violations(scenario.book, [*before, pause, child])] == ["entry"]
    assert [found.kind for found in violations(scenario.book, [*before, large])] == ["beyond approval"]
