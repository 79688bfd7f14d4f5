"""The screening model is asked first. The other models are asked unless it ends the question."""

from typing import Any

import pytest

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.book.parse import parse_book
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, QuestionScreened
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import no_verdict, verdict
from tests.support.agents.builders import BTC, ETH, at, backlog, bar, clock, make_book, tweet
from tests.support.agents.scene import Scene, all_of, kinds, only

OUTSIDE = {"screen": "m2", "models": ["m0", "m1"]}
VOTER = {"screen": "m2"}


def screened(analysts: dict[str, Any], **sections: Any) -> tuple[Scene, VerdictRequested]:
    """Return a book that has asked its screen at minute 15, with 10 s for the screen and 30 s in total."""
    scene = Scene(make_book(analysts=analysts, **sections))
    scene.send(clock(0), bar(14, 100.0))
    answers = scene.send(clock(15))
    assert kinds(answers) == ["QuestionAsked"]
    request = only(VerdictRequested, answers)
    assert (request.model, request.deadline_at) == ("m2", at(15 + 10 / 60))
    return scene, request


def models_of(requests: list[VerdictRequested]) -> list[str]:
    return [request.model for request in requests]


@pytest.mark.parametrize("analysts", [OUTSIDE, VOTER])
@pytest.mark.parametrize("confidence", [0.0, 0.6, 1.0])
def test_a_confident_hold_or_an_abstention_ends_the_question(analysts: dict[str, Any], confidence: float) -> None:
    scene, request = screened(analysts)
    answers = scene.send(verdict(request, "HOLD", 15.1, confidence=confidence))
    assert kinds(answers) == ["QuestionScreened"]
    event = only(QuestionScreened, answers)
    assert (event.question, event.instrument, event.model) == (request.question, BTC, "m2")
    assert (event.confidence, event.spared) == (confidence, ("m0", "m1"))
    assert scene.desk.decision_due_at > at(16), "nothing is waited for"
    assert scene.send(clock(16), verdict(request, "BUY", 16.1, id="again")) == []


@pytest.mark.parametrize(("action", "confidence"), [("HOLD", 0.59), ("BUY", 0.0), ("BUY", 1.0), ("SELL", 0.9)], ids=str)
def test_an_unsure_screen_or_one_with_a_side_passes_on_the_same_question(action: str, confidence: float) -> None:
    scene, request = screened(OUTSIDE)
    asked = all_of(VerdictRequested, scene.send(verdict(request, action, 15.05, confidence=confidence)))
    assert models_of(asked) == ["m0", "m1"]
    for one in asked:
        assert (one.prompt, one.prompt_sha256, one.question) == (
            request.prompt,
            request.prompt_sha256,
            request.question,
        )
        assert (one.observed_at, one.deadline_at) == (at(15.05), at(15.5)), "time runs from the first question"
    scene.send(verdict(asked[0], "SELL", 15.2))
    reached = only(ConsensusReached, scene.send(verdict(asked[1], "SELL", 15.3)))
    assert (reached.action, reached.agree, reached.of) == ("SELL", 2, 2)


def test_a_failed_silent_or_late_screen_passes_the_question_on() -> None:
    for when, event in (
        (15.05, lambda request: no_verdict(request, minutes=15.05)),
        (15.2, lambda _: clock(15.2)),
        (15.2, lambda request: verdict(request, "HOLD", 15.2)),
    ):
        scene, request = screened(OUTSIDE)
        asked = all_of(VerdictRequested, scene.send(event(request)))
        assert models_of(asked) == ["m0", "m1"]
        assert {(one.observed_at, one.deadline_at) for one in asked} == {(at(when), at(15.5))}
        assert scene.send(verdict(request, "HOLD", 15.3, id="late")) == []
        assert only(ConsensusFailed, scene.send(clock(15.5))).reason == "no_quorum"


def test_a_clock_tick_is_due_at_the_screens_deadline() -> None:
    scene, request = screened(OUTSIDE)
    assert scene.desk.decision_due_at == request.deadline_at
    assert scene.send(clock(15.16)) == []
    assert len(scene.send(clock(15.17))) == 1
    assert scene.desk.voting.screen.due == NEVER


# A screen that also votes


def test_a_voting_screen_is_asked_once_and_its_vote_counts() -> None:
    scene, request = screened(VOTER)
    asked = all_of(VerdictRequested, scene.send(verdict(request, "BUY", 15.05, confidence=0.8)))
    assert models_of(asked) == ["m0", "m1"]
    reached = only(ConsensusReached, scene.send(verdict(asked[0], "BUY", 15.2, confidence=0.6)))
    assert [(vote.model, vote.action) for vote in reached.votes] == [("m2", "BUY"), ("m0", "BUY"), ("m1", "HOLD")]
    assert (reached.agree, reached.of) == (2, 3)
    assert reached.confidence == pytest.approx(0.7)


def test_a_voting_screens_failure_is_a_failed_vote() -> None:
    scene, request = screened(VOTER, consensus={"agree": 3})
    asked = all_of(VerdictRequested, scene.send(no_verdict(request, "refused", 15.05)))
    failed = only(ConsensusFailed, scene.send(*(verdict(request, "BUY", 15.2) for request in asked)))
    assert (failed.reason, failed.votes[0].failure) == ("no_quorum", "refused")


def test_a_voting_screen_can_miss_its_own_deadline_and_still_vote() -> None:
    scene, request = screened(VOTER)
    asked = all_of(VerdictRequested, scene.send(clock(15.2)))
    scene.send(verdict(asked[0], "SELL", 15.25))
    assert only(ConsensusReached, scene.send(verdict(request, "SELL", 15.3))).agree == 2


def test_a_screen_outside_the_voting_models_has_no_vote() -> None:
    scene, request = screened(OUTSIDE)
    asked = all_of(VerdictRequested, scene.send(verdict(request, "BUY", 15.05)))
    assert scene.send(verdict(asked[0], "BUY", 15.2)) == []
    assert only(ConsensusFailed, scene.send(clock(15.5))).reason == "no_quorum"


# Several questions


def test_concurrent_questions_are_screened_separately() -> None:
    scene = Scene(make_book([BTC, ETH], analysts=OUTSIDE, text={"sources": []}))
    scene.send(clock(0), bar(14, 100.0), bar(14, 10.0, key=ETH))
    first, second = all_of(VerdictRequested, scene.send(clock(15)))
    [news] = all_of(VerdictRequested, scene.send(tweet(15.02, "Bitcoin: quiet markets everywhere")))
    assert {first.model, second.model, news.model} == {"m2"}
    assert kinds(scene.send(verdict(first, "HOLD", 15.05))) == ["QuestionScreened"]
    assert len(scene.send(verdict(second, "BUY", 15.06))) == 1
    assert {one.question for one in all_of(VerdictRequested, scene.send(clock(15.19)))} == {news.question}


@pytest.mark.parametrize("analysts", [OUTSIDE, VOTER])
@pytest.mark.parametrize("cut", range(4))
def test_a_restart_during_a_screened_question_changes_nothing(analysts: dict[str, Any], cut: int) -> None:
    def play(restore_at: int) -> list[bytes]:
        scene, request = screened(analysts)
        for step in range(4):
            if step == restore_at:
                saved = scene.snapshot()
                fresh = Scene(scene.desk.book)
                fresh.desk.restore(saved)
                assert fresh.snapshot() == saved
                scene.desk.restore(saved)
            if step == 0:
                asked = all_of(VerdictRequested, scene.send(verdict(request, "BUY", 15.05)))
            elif step < 3:
                scene.send(verdict(asked[step - 1], "BUY", 15.1 + step / 10))
            else:
                scene.send(clock(15.5))
        return [encode(event) for event in scene.emitted]

    assert play(cut) == play(-1)


# Settings


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"analysts": {"screen": "m9"}}, "model 'm9' is not in `models`, which contains m0, m1, m2"),
        (
            {"analysts": {"screen": "m0", "models": ["m0"]}, "consensus": {"agree": 1}},
            "no other model votes",
        ),
        ({"analysts": {"screen": "m0"}, "consensus": {"agree": 1}}, "'m0' would decide alone"),
        ({"analysts": {"screen": "m0", "screen_deadline_s": 30}}, "must be shorter than deadline_s"),
    ],
    ids=str,
)
def test_rejects_contradictory_screen_settings(changes: dict[str, Any], reason: str) -> None:
    with pytest.raises(BookError, match=r"analysts\.screen") as refused:
        make_book(**changes)
    assert reason in str(refused.value)


def test_rejects_a_model_named_consensus() -> None:
    with pytest.raises(BookError, match=r"models\.consensus"):
        parse_book(
            {
                "name": "b",
                "instruments": [{"id": BTC}],
                "analysts": {"models": ["consensus"]},
                "consensus": {"agree": 1},
                "models": {"consensus": {"kind": "trend"}},
            }
        )


def test_a_question_is_not_passed_on_while_the_book_catches_up() -> None:
    scene, request = screened(OUTSIDE)
    scene.send(backlog(15.01, 20))
    events = scene.send(verdict(request, "BUY", 15.05), clock(15.3), clock(16))
    assert all_of(VerdictRequested, events) == []
    assert only(ConsensusFailed, events).reason == "no_quorum"
