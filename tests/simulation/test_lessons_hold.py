"""In hostile markets, lessons refuse what they name, break no risk invariant, and survive restarts."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from quorum.schemas.book.lessons import LessonSettings
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from tests.agents.scene import all_of
from tests.simulation.checker import violations
from tests.simulation.hostile import run, scenario_of, styled_scenario_of, with_restarts

pytestmark = pytest.mark.slow

EAGER = LessonSettings(learn=True, trust=True, every_hours=1, min_trades=5, max_p_value=1.0, avoid=(("side=short",),))


def test_lessons_hold_in_hostile_markets() -> None:
    reasons: set[str] = set()
    for scenario in (make(seed) for seed in range(3) for make in (scenario_of, styled_scenario_of)):
        book = replace(scenario.book, lessons=EAGER)
        _, events = finished = run(scenario._replace(book=book))
        assert violations(book, events) == []
        assert all(each.side == "buy" or each.reduce_only or each.request for each in all_of(TradeApproved, events))
        reasons |= {each.reason for each in all_of(TradeRejected, events)}
        assert with_restarts(finished, every=23) == events
    assert "losing pattern" in reasons
