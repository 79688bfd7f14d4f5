"""Hostile markets with a memory of similar trades, in every style and with routing."""

from __future__ import annotations

from functools import cache

import pytest

from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.trades import TradeClosed, TradesRecalled
from tests.agents.scene import all_of
from tests.simulation.checker import violations
from tests.simulation.hostile import Run, run, styled_scenario_of, with_memory, with_restarts
from tests.tiers import sampled

pytestmark = pytest.mark.slow

SEEDS = range(16)


@cache
def came_of(seed: int) -> Run:
    return run(with_memory(styled_scenario_of(seed)))


def held_back(events: list[Event]) -> set[str]:
    return {e.cause for e in all_of(TradesRecalled, events) if e.win_rate is not None and e.win_rate < 0.5}


@pytest.mark.parametrize("seed", SEEDS)
def test_no_entry_passes_the_gate_and_every_invariant_holds(seed: int) -> None:
    scenario, events = came_of(seed)
    assert violations(scenario.book, events) == []
    assert not held_back(events) & {e.proposal for e in all_of(TradeApproved, events) if not e.reduce_only}
    for event in (*all_of(TradeClosed, events), *all_of(TradesRecalled, events)):
        check(event)


@pytest.mark.parametrize("seed", sampled(SEEDS, 3))
def test_single_events_with_restarts_recall_the_same_trades(seed: int) -> None:
    assert with_restarts(came_of(seed), every=23) == came_of(seed).events


def test_the_seeds_hold_entries_back() -> None:
    assert sum(bool(held_back(came_of(seed).events)) for seed in SEEDS) >= 3
