"""Hostile markets with random pre-trade checks. `python -m benchmarks.hostile --styles --checks` tries more."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.risk import Group
from tests.simulation.breakers import ignored_actions, with_breakers
from tests.simulation.checker import violations
from tests.simulation.hostile import Scenario, run, styled_scenario_of, with_exits, with_restarts
from tests.simulation.pretrade import with_checks
from tests.simulation.sessions import with_calendar
from tests.simulation.test_styles import came_of

pytestmark = pytest.mark.slow

SEEDS = range(15)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("varied", [with_checks, with_calendar])
def test_the_checks_hold_in_bulk_and_event_by_event_with_restarts(
    seed: int, varied: Callable[[Scenario], Scenario]
) -> None:
    scenario, events = finished = run(varied(styled_scenario_of(seed)))
    assert violations(scenario.book, events) == []
    assert with_restarts(finished, every=31) == events


@pytest.mark.parametrize(
    ("limits", "fault"),
    [
        ({"max_net_exposure_pct": 0.1}, "beyond the net exposure"),
        ({"groups": {"a": Group(instruments=("A/USD",), max_exposure_pct=0.1)}}, "beyond a group's exposure"),
        ({"max_open_orders": 1}, "too many open orders"),
        ({"collar_last_bps": 0.1}, "filled outside the collar"),
        ({"hours": {"x": TradingHours(sessions=("00:00-00:01",))}}, "filled while closed or restricted"),
    ],
)
def test_the_checker_finds_a_limit_that_was_not_applied(limits: dict[str, Any], fault: str) -> None:
    runs = ((replace(each.book, risk=replace(each.book.risk, **limits)), log) for each, log in map(came_of, range(30)))
    assert any(found.text == fault for book, log in runs for found in violations(book, log))


def test_a_fill_in_the_last_bar_of_a_session_is_in_time_even_if_the_bar_comes_late() -> None:
    scenario, events = run(with_checks(with_exits(styled_scenario_of(93))))
    assert violations(scenario.book, events) == []


@pytest.mark.parametrize("seed", range(5))
def test_checks_exits_and_breakers_hold_together(seed: int) -> None:
    finished = run(with_checks(with_breakers(with_exits(styled_scenario_of(seed)))))
    assert [*violations(finished.scenario.book, finished.events), *ignored_actions(finished)] == []
