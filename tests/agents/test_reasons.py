"""A trade's reason begins with its cause, and gives the time of any figure from an earlier bar."""

from typing import Any

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeProposed
from tests.support.agents.builders import clock
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import fill_all
from tests.support.agents.vetoes import answer, scene_of, step
from tests.support.strategies.rules import rule_file

RULE = rule_file("return LONG if price > 100 else FLAT", "price=close")


def voting_scene(mode: str, **strategy: Any) -> Scene:
    return scene_of(RULE, strategy={"mode": mode, **strategy})


def vote_at(scene: Scene, minute: int, action: str, close: float) -> list[Event]:
    asked = step(scene, minute, close)
    return asked + answer(scene, asked, action, minute + 0.01)


def long_on_a_vote(mode: str, **strategy: Any) -> Scene:
    scene = voting_scene(mode, **strategy)
    fill_all(scene, vote_at(scene, 5, "BUY", 101.0))
    assert scene.held() > 0
    return scene


def test_an_entry_that_a_later_vote_sets_off_dates_the_rules_figures() -> None:
    scene = voting_scene("consensus")
    step(scene, 2, 101.0)
    vote, rule = only(TradeProposed, vote_at(scene, 5, "BUY", 107.0)).reason.split("; ")
    assert vote.startswith("1 of 1 models say BUY")
    assert "as of" not in vote
    assert rule.endswith("price 101 (as of 2024-01-01 00:02 UTC)")


def test_an_entry_that_the_rule_sets_off_dates_the_vote() -> None:
    scene = voting_scene("consensus")
    vote_at(scene, 5, "BUY", 99.0)
    rule, vote = only(TradeProposed, step(scene, 7, 101.0)).reason.split("; ")
    assert rule.endswith("price 101")
    assert vote.endswith("(as of 2024-01-01 00:05 UTC)")


@pytest.mark.parametrize("mode", ["advisory", "consensus"])
def test_an_exit_by_the_rule_cites_no_vote(mode: str) -> None:
    proposal = only(TradeProposed, step(long_on_a_vote(mode), 7, 99.0))
    assert (proposal.reason, proposal.consensus) == ("mine.py wants flat: price 99", "")


def test_an_exit_by_the_vote_does_not_cite_the_rule() -> None:
    proposal = only(TradeProposed, vote_at(long_on_a_vote("consensus"), 10, "SELL", 102.0))
    assert proposal.reason.startswith("1 of 1 models say SELL")
    assert "wants long" not in proposal.reason
    assert proposal.consensus


def test_an_exit_after_an_overriding_vote_has_expired_says_so() -> None:
    scene = voting_scene("override", override_confidence=0.1, bias_ttl_min=2)
    fill_all(scene, vote_at(scene, 5, "BUY", 99.0))
    [proposal] = all_of(TradeProposed, step(scene, 6, 99.0) + scene.send(clock(8)))
    assert proposal.reason.startswith("the vote no longer overrides the strategy; mine.py wants flat")
