"""The breakers on one instrument: what they measure, and when they end."""

import pytest

from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import filled
from tests.support.agents.breakers import Stage
from tests.support.agents.builders import BTC, at, bar, clock, quote, target_book
from tests.support.agents.derivatives import FAR, NEAR, future
from tests.support.agents.scene import Scene, all_of, only


def test_a_contract_that_is_not_yet_current_may_be_silent() -> None:
    scene = Scene(target_book([future(NEAR, 600, roll_to=FAR), future(FAR, 900)], breakers={"max_data_gap_s": 90}))
    scene.send(clock(0), bar(1, 100.0, key=NEAR), bar(1, 100.0, key=FAR))
    trip = only(BreakerTripped, scene.send(clock(3)))
    assert (trip.key, trip.value) == (NEAR, 120)


@pytest.mark.parametrize(("action", "severity"), [("close", "critical"), ("stop", "warning"), ("alert", "warning")])
def test_the_worst_breach_of_a_moment_is_reported_and_is_critical_if_it_closes(action: str, severity: str) -> None:
    stage = Stage(max_spread_bps=50, responses={"spread": action})
    answers = stage.moment(quote(2, 99.0, 101.0, 1), quote(2, 99.5, 100.5, 2))
    assert only(BreakerTripped, answers).value == 200
    assert only(AlertRaised, answers).severity == severity


@pytest.mark.parametrize("side", ["long", "short"])
@pytest.mark.parametrize(("action", "is_extended"), [("close", True), ("stop", False), ("alert", False)])
def test_only_a_breaker_that_closes_outlasts_its_cooldown_while_a_position_is_open(
    side: str, action: str, *, is_extended: bool
) -> None:
    stage = Stage(flash_move_pct=5, responses={"flash_move": action})
    stage.send(filled(stage.order(1, side), 100), bar(2, 94.0))
    answers = stage.send(clock(12))
    assert [trip.until for trip in all_of(BreakerTripped, answers)] == [at(22)] * is_extended
    assert [reset.key for reset in all_of(BreakerReset, answers)] == [BTC] * (not is_extended)


def test_two_breakers_of_an_instrument_each_end_on_time_without_new_prices() -> None:
    stage = Stage(flash_move_pct=5, max_spread_bps=50)
    stage.send(bar(2, 94.0), quote(5, 93.0, 95.0, 1))
    for minute, rule in (12, "flash_move"), (15, "spread"):
        assert stage.desk.decision_due_at == at(minute)
        assert only(BreakerReset, stage.send(clock(minute))).rule == rule
