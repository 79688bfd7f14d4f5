"""Asking ahead in batches changes no event in hostile markets, whatever else the book does."""

from __future__ import annotations

from typing import cast

import pytest
from msgspec.structs import replace

from quorum.replay.cassette.ahead import ask_ahead
from quorum.replay.cassette.gateway import ReplayGateway, Sourced
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.schemas.base import Event
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.schemas.topics import TOPIC_OF
from tests.simulation.breakers import with_breakers
from tests.simulation.hostile import INPUTS, RandomModels, Scenario, logged, managed_scenario_of, scenario_of
from tests.simulation.pretrade import with_checks
from tests.tiers import sized

pytestmark = pytest.mark.slow


class RandomGateway(ReplayGateway):
    """Counts the answers of `RandomModels`."""

    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario.book, RecordedVerdicts(), {})
        self._models = RandomModels(scenario.seed)

    def peek(self, request: VerdictRequested) -> Sourced:
        return cast("Verdict", replace(self._models.answer(request), book=request.book)), "asked"


def by_topic(events: list[Event]) -> dict[str, list[Event]]:
    topics: dict[str, list[Event]] = {}
    for event in events:
        topics.setdefault("journal" if type(event) in INPUTS else TOPIC_OF[type(event)], []).append(event)
    return topics


def applied_in(seed: int) -> int:
    """Assert that a seed gives the same log and coverage in batches, and return how many questions were applied."""
    scenario = scenario_of(seed) if seed % 3 == 0 else managed_scenario_of(seed)
    scenario = scenario._replace(backlogs=[])  # no archive contains them
    scenario = with_checks(with_breakers(scenario)) if seed % 5 == 0 else scenario
    single, batched = RandomGateway(scenario), RandomGateway(scenario)
    if (ahead := ask_ahead(scenario.book, batched, are_logged=True)) is None:
        return 0
    assert by_topic(logged(scenario, batched, ahead)) == by_topic(logged(scenario, single)), f"seed {seed}"
    assert batched.coverage == single.coverage
    return ahead.applied


def test_batches_change_no_event_in_hostile_markets() -> None:
    assert sum(map(applied_in, range(sized(60, nightly=150)))) > sized(80, nightly=200)
