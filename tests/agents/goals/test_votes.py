"""How a vote sizes an entry, how long an entry waits for one, and which weights a vote starts from."""

from typing import Any

import pytest

from quorum.agents.goals.votes import expected_weights
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import verdict, vote, wants_weights
from tests.support.agents.builders import BTC, bar, clock, pause
from tests.support.agents.manual import request
from tests.support.agents.scene import Scene, all_of
from tests.support.agents.stating import ask, holding, leg, reach, trades


@pytest.mark.parametrize(("mode", "expected"), [("consensus", ["exit 100"]), ("advisory", [])])
def test_hold_exits_closes_a_position_unless_the_vote_only_advises(mode: str, expected: list[str]) -> None:
    scene = holding(models=3, strategy={"mode": mode, "hold_exits": True})
    scene.send(vote(1, "BUY"))
    reach(scene, leg(1))
    assert trades(scene.send(vote(2, "HOLD"))) == expected


def asked(**risk: Any) -> Scene:
    """Return a book whose voters have just been asked, at minute 10, and have 5 seconds to answer."""
    scene = holding(models=3, analysts={"every_min": 5, "deadline_s": 5}, risk=risk)
    scene.market([100.0] * 9, start=2)
    return scene


@pytest.mark.parametrize(("max_age_s", "waits_s"), [(300, 5), (4, 3)])
def test_an_entry_waits_for_the_vote_until_its_deadline_or_until_the_price_is_almost_stale(
    max_age_s: int, waits_s: int
) -> None:
    scene = asked(max_price_age_s=max_age_s)
    assert not trades(ask(scene, leg(1)) + scene.send(clock(10 + (waits_s - 0.1) / 60)))
    assert trades(scene.send(clock(10 + waits_s / 60))) == ["entry 50"]


def test_neither_a_manual_trade_nor_a_resting_entry_waits_for_the_vote() -> None:
    assert trades(asked(manual_trades=True).send(request(10, "long"))) == ["entry 100"]
    assert trades(ask(asked(), leg(1, 90))) == ["entry 50 at 90"]


@pytest.mark.parametrize(("action", "expected"), [("BUY", ["entry 100"]), ("SELL", [])])
def test_an_entry_overnight_waits_for_a_vote_that_comes_before_the_open(action: str, expected: list[str]) -> None:
    calendars = {"brief": {"sessions": ["00:00-01:00"]}}
    analysts = {"deadline_s": 5, "every_min": 1440}
    scene = holding(0, {"calendar": "brief"}, models=3, analysts=analysts, calendars=calendars)
    scene.market([100.0] * 5, start=56)
    events = scene.send(clock(70)) + ask(scene, leg(1))
    questions = all_of(VerdictRequested, scene.send(clock(1425)))
    assert not trades(scene.emitted)
    events += scene.send(*(verdict(each, action) for each in questions))
    assert trades(events) == expected


@pytest.mark.parametrize("side", [1, -1])
@pytest.mark.parametrize(
    ("weight", "at", "is_paused", "expected"),
    [
        (0.5, None, False, 0.5),
        (0.5, None, True, 0.2),
        (0.1, None, True, 0.1),
        (0.5, "close", False, 0.5),
        (0.5, "close", True, 0.2),
    ],
)
def test_expected_weights_count_a_rebalance_as_done_except_for_blocked_increases(
    side: int, weight: float, at: str | None, expected: float, *, is_paused: bool
) -> None:
    scene = holding()
    reach(scene, leg(side * 0.2), unit="weight")
    if is_paused:
        scene.send(pause(1))
    ask(scene, leg(side * weight, at=at), unit="weight")
    assert expected_weights(scene.desk) == pytest.approx({BTC: side * expected})


def test_an_expected_weight_drifts_with_the_price() -> None:
    scene = holding()
    reach(scene, leg(0.25), unit="weight")
    scene.send(bar(2, 200.0))
    assert expected_weights(scene.desk) == pytest.approx({BTC: 0.4})


@pytest.mark.parametrize("weight", [0.3, -0.3])
def test_a_weight_is_expected_before_its_entry_is_approved(weight: float) -> None:
    scene = holding()
    scene.record(wants_weights(1, {BTC: weight}))
    assert expected_weights(scene.desk) == {BTC: weight}
