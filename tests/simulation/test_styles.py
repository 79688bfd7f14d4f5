"""Hostile markets with every style and with routing. `python -m benchmarks.hostile --styles` tries more."""

from __future__ import annotations

from decimal import Decimal
from functools import cache

import pytest
from msgspec.structs import replace

from quorum.schemas.events.control import BookPaused
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderExpired, OrderFilled, OrderRejected, OrderRequested
from tests.agents.scene import all_of
from tests.simulation.checker import violations
from tests.simulation.hostile import Run, run, styled_scenario_of, with_restarts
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
    assert with_restarts(came_of(seed), every=7) == came_of(seed).events


def test_the_seeds_cover_the_ends_of_a_schedule_and_the_fees_of_both_venues() -> None:
    events = [event for seed in SEEDS for event in came_of(seed).events]
    styled = {each.id: each for each in all_of(TradeApproved, events) if each.style}
    children = {each.id for each in all_of(OrderRequested, events) if each.role == "entry" and each.approval in styled}
    assert {OrderFilled, OrderExpired} <= {type(each) for each in events if getattr(each, "order", "") in children}
    assert "paused" in {each.reason for each in all_of(CancelRequested, events) if each.order in children}
    assert "stale price" in {each.reason for each in all_of(TradeRejected, events)}
    assert any(each.limit_price is None for each in styled.values()), "a remainder crosses the spread"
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
