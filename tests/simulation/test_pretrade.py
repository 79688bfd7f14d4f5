"""Hostile markets with random pre-trade checks. `python -m benchmarks.hostile --styles --checks` tries more."""

from __future__ import annotations

import pytest

from quorum.agents.pipeline import Desk
from quorum.schemas.base import Event
from tests.simulation.checker import violations
from tests.simulation.hostile import INPUTS, run, styled_scenario_of
from tests.simulation.pretrade import with_checks

SEEDS = range(15)


@pytest.mark.parametrize("seed", SEEDS)
def test_the_checks_hold_in_bulk_and_event_by_event_with_restarts(seed: int) -> None:
    scenario, events = run(with_checks(styled_scenario_of(seed)))
    assert violations(scenario.book, events) == []
    desk, log = Desk(scenario.book), list[Event]()
    for entry in (event for event in events if type(event) in INPUTS):
        log += [entry, *desk.apply(entry)]
        if entry.seq % 31 == 0:
            saved, desk = desk.snapshot(), Desk(scenario.book)
            desk.restore(saved)
    assert log == events


def test_the_checker_finds_every_kind_of_fault_in_runs_without_the_checks() -> None:
    runs = (run(styled_scenario_of(seed)) for seed in SEEDS)
    found = (each for scenario, events in runs for each in violations(with_checks(scenario).book, events))
    assert len({each.text for each in found if each.kind == "pre-trade"}) == 5
