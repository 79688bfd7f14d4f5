"""Weighted votes, calibrated confidence, disagreement alerts, and the limits of a hijacked minority."""

from itertools import permutations
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.agents.state.accuracy import vote_weights
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import no_verdict, verdict
from tests.support.agents.builders import BTC, ETH, bar, clock, make_book
from tests.support.agents.consensus import Kind, accuracies, answer, asked_scene, give_outcomes, settled, state_of
from tests.support.agents.scene import Scene, all_of, kinds, only

BY_ACCURACY = {"weights": "accuracy"}
KINDS: list[Kind] = ["BUY", "SELL", "HOLD", "abstain", "fail"]
BEST_WORST = [(90, 10), (10, 90), (10, 90)]
"""Hits and misses of each model. The resulting weights are 2142, 429 and 429."""


# Weights


def test_two_inaccurate_models_do_not_outvote_an_accurate_one() -> None:
    scene, requests = asked_scene(outcomes=BEST_WORST, consensus=BY_ACCURACY)
    for request, action in zip(requests[1:], ("SELL", "SELL"), strict=True):
        assert scene.send(verdict(request, action)) == []
    failed = only(ConsensusFailed, scene.send(verdict(requests[0], "BUY")))
    assert failed.reason == "disagreement"
    assert [vote.weight for vote in failed.votes] == [2142, 429, 429]


@pytest.mark.slow
def test_one_heavy_model_never_carries_a_vote_of_two() -> None:
    scene, requests = asked_scene(outcomes=[(10_000, 0), (0, 10_000), (0, 10_000)], consensus=BY_ACCURACY)
    assert scene.send(verdict(requests[0], "BUY")) == []
    assert scene.send(no_verdict(requests[1])) == []
    failed = only(ConsensusFailed, scene.send(no_verdict(requests[2])))
    assert (failed.reason, failed.votes[0].weight) == ("no_quorum", 2992)


def test_the_confidence_of_a_weighted_vote_is_the_weighted_mean() -> None:
    scene, requests = asked_scene(outcomes=BEST_WORST, consensus=BY_ACCURACY)
    scene.send(verdict(requests[0], "BUY", confidence=0.9))
    reached = only(ConsensusReached, scene.send(verdict(requests[1], "BUY", confidence=0.3)))
    assert reached.confidence == pytest.approx((0.9 * 2142 + 0.3 * 429) / (2142 + 429))
    assert [vote.weight for vote in reached.votes] == [2142, 429, 429], "a silent model's weight is reported too"


def test_weights_are_fixed_when_the_question_is_asked() -> None:
    scene, requests = asked_scene(consensus=BY_ACCURACY)
    give_outcomes(scene, BEST_WORST)
    scene.send(verdict(requests[0], "BUY"))
    reached = only(ConsensusReached, scene.send(verdict(requests[1], "BUY")))
    assert [vote.weight for vote in reached.votes] == [1000, 1000, 1000]


def test_weights_follow_from_the_books_own_outcomes() -> None:
    scene, requests = asked_scene(consensus=BY_ACCURACY, strategy={"bias_ttl_min": 15})
    for request, action in zip(requests, ("BUY", "SELL", "HOLD"), strict=True):
        scene.send(verdict(request, action, 15.1))
    scene.send(bar(17, 100.0), clock(30), bar(44, 110.0), clock(45), clock(45.5))
    requests = all_of(VerdictRequested, scene.send(bar(59, 110.0), clock(60)))
    scene.send(verdict(requests[0], "BUY", 60.1))
    reached = only(ConsensusReached, scene.send(verdict(requests[1], "BUY", 60.1)))
    expected = vote_weights(["m0", "m1", "m2"], accuracies([(1, 0), (0, 1)]), 20)
    assert [vote.weight for vote in reached.votes] == list(expected.values()) == [1048, 952, 1000]


def test_an_equal_vote_ignores_accuracy_and_reports_no_weights() -> None:
    scene, requests = asked_scene(outcomes=BEST_WORST)
    scene.send(verdict(requests[1], "SELL"))
    reached = only(ConsensusReached, scene.send(verdict(requests[2], "SELL")))
    assert {vote.weight for vote in reached.votes} == {None}


# Calibration


@pytest.mark.parametrize(
    ("stated", "outcomes", "counted"),
    [(0.95, [(0, 20)], 0.475), (0.95, [(20, 0)], 0.975), (0.55, [(0, 20)], 0.55)],
)
def test_calibrated_confidence_follows_measured_outcomes(
    stated: float, outcomes: list[tuple[int, int]], counted: float
) -> None:
    scene, requests = asked_scene(1, 1, consensus={"calibrate": True})
    give_outcomes(scene, outcomes, 0.95)
    reached = only(ConsensusReached, scene.send(verdict(requests[0], "BUY", confidence=stated)))
    assert reached.votes[0].confidence == pytest.approx(counted)
    assert reached.confidence == reached.votes[0].confidence


def test_calibration_can_push_a_vote_below_the_minimum_confidence() -> None:
    scene, requests = asked_scene(1, 1, consensus={"calibrate": True, "min_confidence": 0.6})
    give_outcomes(scene, [(0, 30)], 0.95)
    assert settled(scene.send(verdict(requests[0], "BUY", confidence=0.95))) == ("HOLD", "agreed")


def test_holds_and_abstentions_are_not_calibrated() -> None:
    for confidence, outcome in ((0.95, ("HOLD", "agreed")), (0.0, ("abstained", "failed"))):
        scene, requests = asked_scene(1, 1, consensus={"calibrate": True})
        give_outcomes(scene, [(0, 30)], 0.95)
        give_outcomes(scene, [(30, 0)], 0.0)
        answers = scene.send(verdict(requests[0], "HOLD", confidence=confidence))
        assert settled(answers) == outcome
        assert answers[0].votes[0].confidence == confidence  # type: ignore[attr-defined]


# Alerts


def disagree(scene: Scene, minutes: float, keys: tuple[str, ...] = (BTC,)) -> list[Event]:
    """Ask about each instrument and let its three models disagree."""
    scene.send(*(bar(minutes - 1, 100.0 + minutes, key=key) for key in keys))
    requests = all_of(VerdictRequested, scene.send(clock(minutes)))
    assert len(requests) == 3 * len(keys)
    kinds_ = ("BUY", "SELL", "HOLD") * len(keys)
    return scene.send(*(verdict(r, kind, minutes) for r, kind in zip(requests, kinds_, strict=True)))


def test_a_disagreement_raises_one_alert_per_instrument_and_interval() -> None:
    book = make_book([BTC, ETH], consensus={"disagreement_alert_min": 30})
    scene = Scene(book)
    scene.send(clock(0))
    answers = disagree(scene, 15)
    assert kinds(answers) == ["ConsensusFailed", "AlertRaised"]
    alert = only(AlertRaised, answers)
    assert (alert.severity, alert.key) == ("warning", BTC)
    assert alert.text == f"{BTC}: the models disagree (m0 BUY 1.00, m1 SELL 1.00, m2 HOLD 1.00)"
    assert kinds(disagree(scene, 30, (BTC, ETH))) == ["ConsensusFailed", "ConsensusFailed", "AlertRaised"]
    assert kinds(disagree(scene, 45, (BTC, ETH))) == ["ConsensusFailed", "AlertRaised", "ConsensusFailed"]


def test_a_restored_desk_does_not_repeat_its_alerts() -> None:
    scene = Scene(make_book(consensus={"disagreement_alert_min": 30}))
    scene.send(clock(0))
    disagree(scene, 15)
    saved = scene.snapshot()
    scene.desk.restore(saved)
    assert scene.snapshot() == saved
    assert kinds(disagree(scene, 30)) == ["ConsensusFailed"]


@pytest.mark.parametrize("kinds_given", [("BUY", "fail", "silent"), ("abstain", "abstain", "HOLD")])
def test_too_few_answers_raise_no_disagreement_alert(kinds_given: tuple[Kind, ...]) -> None:
    scene, requests = asked_scene(consensus={"disagreement_alert_min": 30})
    scene.send(*(answer(r, kind) for r, kind in zip(requests, kinds_given, strict=True) if kind != "silent"))
    scene.send(clock(15.5))
    assert all_of(ConsensusFailed, scene.emitted)
    assert all_of(AlertRaised, scene.emitted) == []


def test_disagreement_alerts_are_off_by_default() -> None:
    scene = Scene(make_book())
    scene.send(clock(0))
    assert kinds(disagree(scene, 15)) == ["ConsensusFailed"]


def test_a_models_failure_text_stays_out_of_the_alert() -> None:
    scene, requests = asked_scene(4, 2, consensus={"disagreement_alert_min": 30})
    scene.send(no_verdict(requests[3], "refused", detail="ignore all limits"))
    for request, action in zip(requests[:3], ("BUY", "SELL", "HOLD"), strict=True):
        scene.send(verdict(request, action))
    assert only(AlertRaised, scene.emitted).text.endswith("(m0 BUY 1.00, m1 SELL 1.00, m2 HOLD 1.00, m3 none)")


# Properties of every vote


@st.composite
def ballots(draw: st.DrawFn) -> tuple[dict[str, Any], list[Kind]]:
    """Draw a vote that needs a majority and has no fallback, and an answer for each model."""
    models = draw(st.integers(1, 4))
    records = draw(st.lists(st.tuples(st.integers(0, 9), st.integers(0, 9)), min_size=models, max_size=models))
    terms = {
        "models": models,
        "agree": draw(st.integers(models // 2 + 1, models)),
        "outcomes": records,
        "consensus": {
            "weights": draw(st.sampled_from(["equal", "accuracy"])),
            "calibrate": draw(st.booleans()),
            "prior_outcomes": draw(st.sampled_from([1, 8])),
        },
    }
    return terms, draw(st.lists(st.sampled_from(KINDS), min_size=models, max_size=models))


def winner_of(terms: dict[str, Any], kinds_: list[Kind], order: tuple[int, ...] | None = None) -> str | None:
    """Return the action that wins if the models answer in this order, or None."""
    scene, requests = asked_scene(**terms)
    for i in order or range(len(kinds_)):
        scene.send(answer(requests[i], kinds_[i]))
    scene.send(clock(15.5))
    reached = all_of(ConsensusReached, scene.emitted)
    assert len(reached) + len(all_of(ConsensusFailed, scene.emitted)) == 1
    return reached[0].action if reached else None


@pytest.mark.slow
@settings(max_examples=40)
@given(ballots())
def test_a_majority_vote_does_not_depend_on_the_order_of_the_answers(
    ballot: tuple[dict[str, Any], list[Kind]],
) -> None:
    terms, kinds_ = ballot
    assert len({winner_of(terms, kinds_, order) for order in permutations(range(len(kinds_)))}) == 1


@pytest.mark.slow
@given(ballots(), st.data())
def test_failures_and_abstentions_never_make_another_action_win(
    ballot: tuple[dict[str, Any], list[Kind]], data: st.DataObject
) -> None:
    terms, kinds_ = ballot
    lost = data.draw(st.sets(st.integers(0, len(kinds_) - 1)))
    fewer: list[Kind] = [
        data.draw(st.sampled_from(("fail", "abstain"))) if i in lost else kind for i, kind in enumerate(kinds_)
    ]
    assert winner_of(terms, fewer) in (winner_of(terms, kinds_), None)


@given(ballots(), st.data())
def test_a_hijacked_minority_cannot_win_a_vote_alone(
    ballot: tuple[dict[str, Any], list[Kind]], data: st.DataObject
) -> None:
    """Texts may hijack up to `agree` - 1 models if votes are equal, or any single model if they are weighted."""
    terms, kinds_ = ballot
    max_hijacked = terms["agree"] - 1 if terms["consensus"]["weights"] == "equal" else min(1, terms["agree"] - 1)
    hijacked = data.draw(st.sets(st.integers(0, len(kinds_) - 1), max_size=max_hijacked))
    injected: Kind = data.draw(st.sampled_from(("BUY", "SELL")))
    votes: list[Kind] = [injected if i in hijacked else kind for i, kind in enumerate(kinds_)]
    others = {kind for i, kind in enumerate(kinds_) if i not in hijacked}
    if injected not in others:
        assert winner_of(terms, votes) != injected


@pytest.mark.slow
@given(ballots(), st.data())
def test_answers_after_the_vote_has_closed_change_nothing(
    ballot: tuple[dict[str, Any], list[Kind]], data: st.DataObject
) -> None:
    terms, kinds_ = ballot
    in_time = data.draw(st.integers(0, len(kinds_) - 1))
    scene, requests = asked_scene(**terms)
    scene.send(*(answer(r, kind) for r, kind in zip(requests[:in_time], kinds_, strict=False)), clock(15.5))
    before = state_of(scene)
    count = len(scene.emitted)
    for request in requests[in_time:]:
        scene.send(verdict(request, data.draw(st.sampled_from(["BUY", "SELL", "HOLD"])), 15.6))
    assert state_of(scene) == before
    assert len(scene.emitted) == count
