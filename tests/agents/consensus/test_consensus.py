"""How verdicts become one signal, when a question is settled, and which answers do not count."""

from collections.abc import Callable, Sequence
from itertools import permutations, product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.consensus import tally
from quorum.agents.state.accuracy import vote_weights
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, TradeProposed
from quorum.schemas.events.verdicts import (
    VerdictRequested,
)
from tests.support.agents.answers import as_logged, no_verdict, verdict
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book
from tests.support.agents.consensus import (
    Kind,
    Outcome,
    accuracies,
    answer,
    asked_scene,
    settled,
    state_of,
)
from tests.support.agents.scene import Scene, all_of, kinds, only


def open_questions(scene: Scene) -> int:
    return len(scene.desk.voting.tally.open_questions)


# k of n votes


@pytest.mark.parametrize("models", [1, 2, 3, 5])
def test_consensus_is_reached_with_the_kth_agreeing_model(models: int) -> None:
    for agree in range(1, models + 1):
        for action in ("BUY", "SELL", "HOLD"):
            scene, requests = asked_scene(models, agree)
            for request in requests[: agree - 1]:
                assert scene.send(verdict(request, action)) == []
            reached = only(ConsensusReached, scene.send(verdict(requests[agree - 1], action)))
            assert (reached.action, reached.agree, reached.of) == (action, agree, models)
            assert [vote.failure for vote in reached.votes[agree:]] == ["not waited for"] * (models - agree)
            assert [vote.model for vote in reached.votes] == [f"m{i}" for i in range(models)]


def test_a_split_vote_fails_as_a_disagreement_and_trades_nothing() -> None:
    scene, requests = asked_scene(4, 3)
    for request, action in zip(requests[:3], ("BUY", "BUY", "SELL"), strict=True):
        assert scene.send(verdict(request, action)) == []
    answers = scene.send(verdict(requests[3], "SELL"))
    assert kinds(answers) == ["ConsensusFailed"]
    failed = only(ConsensusFailed, answers)
    assert (failed.reason, failed.instrument) == ("disagreement", BTC)
    assert [vote.action for vote in failed.votes] == ["BUY", "BUY", "SELL", "SELL"]
    assert scene.market([101.0, 102.0], 16) == []


def test_an_unwinnable_vote_fails_only_after_every_model_has_answered() -> None:
    """The last answer decides whether it was a disagreement, an abstention or an outage."""
    for last, reason in (("BUY", "disagreement"), ("fail", "no_quorum"), ("abstain", "abstained")):
        scene, requests = asked_scene(3, 3)
        assert scene.send(verdict(requests[0], "BUY"), verdict(requests[1], "SELL")) == []
        assert settled(scene.send(answer(requests[2], last))) == (reason, "failed")  # type: ignore[arg-type]
        assert open_questions(scene) == 0


@pytest.mark.parametrize(("confidence", "action"), [(0.6, "BUY"), (0.59, "HOLD")])
def test_a_vote_below_the_minimum_confidence_counts_as_hold(confidence: float, action: str) -> None:
    scene, requests = asked_scene(2, 2, consensus={"min_confidence": 0.6})
    scene.send(verdict(requests[0], action, confidence=0.9))
    assert settled(scene.send(verdict(requests[1], "BUY", confidence=confidence))) == (action, "agreed")


def test_consensus_takes_the_mean_confidence_and_the_most_cautious_levels() -> None:
    lower = (90.0, 95.0)
    upper = (120.0, 110.0)
    for action, stops, targets in (("BUY", lower, upper), ("SELL", upper, lower)):
        scene, requests = asked_scene(4, 3)
        ballots = ((0.3, 0.5, stops[0], targets[0]), (0.6, None, stops[1], targets[1]), (0.9, 0.2, None, None))
        scene.send(verdict(requests[3], "HOLD", stop_price=1.0, size_hint=0.01))
        for request, (confidence, size, stop, target) in zip(requests, ballots, strict=False):
            levels = {"stop_price": stop, "target_price": target, "size_hint": size}
            answers = scene.send(verdict(request, action, confidence=confidence, **levels))
        reached = only(ConsensusReached, answers)
        assert reached.confidence == pytest.approx(0.6)
        assert (reached.size_hint, reached.stop_price, reached.target_price) == (0.2, stops[1], targets[1])


# Deadlines


@pytest.mark.parametrize("answered", [0, 1])
def test_too_few_answers_by_the_deadline_give_no_signal(answered: int) -> None:
    scene, requests = asked_scene()
    scene.send(*(verdict(request, "BUY", 15.2) for request in requests[:answered]))
    assert scene.desk.decision_due_at == at(15.5)
    assert scene.send(clock(15.49)) == []
    answers = scene.send(clock(15.5))
    assert kinds(answers) == ["ConsensusFailed"]
    failed = only(ConsensusFailed, answers)
    assert failed.reason == "no_quorum"
    assert [bool(vote.failure) for vote in failed.votes] == [False] * answered + [True] * (3 - answered)
    assert {vote.failure for vote in failed.votes[answered:]} == {"no answer by the deadline"}
    assert scene.market([101.0, 102.0, 103.0], 16) == []


def test_an_answer_counts_at_the_deadline_but_not_after_it() -> None:
    scene, requests = asked_scene()
    scene.send(verdict(requests[0], "BUY", 15.1))
    assert settled(scene.send(verdict(requests[1], "BUY", 15.5))) == ("BUY", "agreed")
    scene, requests = asked_scene()
    scene.send(verdict(requests[0], "BUY", 15.1))
    before = state_of(scene)
    assert scene.record(verdict(requests[1], "BUY", 15.51)) == []
    assert scene.record(no_verdict(requests[2], minutes=15.51)) == []
    assert state_of(scene) == before
    assert settled(scene.send(clock(16))) == ("no_quorum", "failed")


@pytest.mark.parametrize("action", ["SELL", "BUY"])
@pytest.mark.parametrize("decided", ["by vote", "by time"])
def test_a_verdict_after_the_decision_changes_nothing(decided: str, action: str) -> None:
    scene, requests = asked_scene()
    if decided == "by vote":
        scene.send(*(verdict(request, "BUY", 15.1) for request in requests[:2]))
    scene.send(clock(15.5))
    before = state_of(scene)
    assert scene.send(*(verdict(r, action, 15.6, id=f"late-{r.model}", confidence=1.0) for r in requests)) == []
    assert scene.send(no_verdict(requests[2], minutes=15.7)) == []
    assert state_of(scene) == before
    assert all_of(ConsensusReached, scene.market([101.0, 99.0], 16)) == []


def test_questions_on_two_instruments_are_voted_on_separately() -> None:
    scene = Scene(make_book([BTC, ETH], 2))
    scene.send(clock(0), bar(14, 100.0), bar(14, 10.0, key=ETH))
    requests = {r.key + r.model: r for r in all_of(VerdictRequested, scene.send(clock(15)))}
    scene.send(verdict(requests[f"{BTC}m0"], "BUY"), verdict(requests[f"{ETH}m1"], "BUY"))
    assert open_questions(scene) == 2
    assert only(ConsensusReached, scene.send(verdict(requests[f"{ETH}m0"], "BUY"))).instrument == ETH
    assert only(ConsensusFailed, scene.send(clock(15.5))).instrument == BTC
    assert scene.desk.voting.tally.due == NEVER


# Answers that do not count


def test_failures_and_abstentions_do_not_count_as_hold() -> None:
    for kind, reason in (("fail", "no_quorum"), ("abstain", "abstained")):
        scene, requests = asked_scene()
        for request, vote in zip(requests, ("HOLD", kind, kind), strict=True):
            answers = scene.send(answer(request, vote))  # type: ignore[arg-type]
        assert settled(answers) == (reason, "failed")
        assert all_of(TradeProposed, scene.emitted) == []


def test_a_failed_consensus_gives_the_reason_for_each_missing_vote() -> None:
    scene, requests = asked_scene()
    scene.send(no_verdict(requests[0], "refused", detail="no opinion on markets"), no_verdict(requests[1], "timeout"))
    failed = only(ConsensusFailed, scene.send(clock(15.5)))
    assert [vote.failure for vote in failed.votes] == [
        "refused: no opinion on markets",
        "timeout",
        "no answer by the deadline",
    ]


@pytest.mark.parametrize("change", [{"model": "m9"}, {"question": "another"}, {"id": "again", "action": "BUY"}])
def test_ignores_uninvited_models_unknown_questions_and_repeated_votes(change: dict[str, Any]) -> None:
    scene, requests = asked_scene()
    scene.send(verdict(requests[0], "BUY"))
    before = state_of(scene)
    assert scene.send(verdict(requests[0], **({"id": "stray", "action": "BUY"} | change))) == []
    assert state_of(scene) == before
    assert settled(scene.send(clock(16))) == ("no_quorum", "failed")


@pytest.mark.parametrize(
    ("agree", "ballot", "outcome"),
    [
        (2, ("BUY", "abstain", "abstain"), ("abstained", "failed")),
        (2, ("SELL", "abstain", "abstain"), ("abstained", "failed")),
        (3, ("BUY", "abstain", "fail"), ("abstained", "failed")),
        (2, ("SELL", "fail", "silent"), ("SELL", "fallback")),
        (2, ("BUY", "abstain", "fail"), ("BUY", "fallback")),
    ],
)
def test_the_fallback_replaces_only_models_that_are_down(agree: int, ballot: Sequence[Kind], outcome: Outcome) -> None:
    scene, requests = asked_scene(3, agree, consensus={"fallback": "m0"})
    answers = [answer(request, kind) for request, kind in zip(requests, ballot, strict=True) if kind != "silent"]
    assert settled(scene.send(*answers, clock(16))) == outcome


# Order of the answers


@pytest.mark.parametrize("fallback", ["", "m0"])
@pytest.mark.parametrize("agree", [2, 3])
def test_the_outcome_does_not_depend_on_the_order_of_the_answers(agree: int, fallback: str) -> None:
    """Being first never turns an abstention into an outage, or the fallback's vote into a trade."""
    scene, requests = asked_scene(3, agree, consensus={"fallback": fallback})
    kinds_: tuple[Kind, ...] = ("BUY", "SELL", "HOLD", "abstain", "fail", "silent")
    scene.send(clock(15.5))
    for ballot in product(kinds_, repeat=3):
        outcomes = set()
        for order in permutations(range(3)):
            tally.expect_votes(scene.desk, as_logged(*requests))
            answers = [answer(requests[i], ballot[i]) for i in order if ballot[i] != "silent"]
            emitted = [event for vote in answers for event in tally.count_answer(scene.desk, vote)]
            outcomes.add(settled([*emitted, *tally.close_due(scene.desk)]))
        assert len(outcomes) == 1, ballot
        if not {"fail", "silent"} & set(ballot):
            assert outcomes != {("no_quorum", "failed")}, ballot


# The whole rule, checked against every way in which a vote could continue


def expected(
    replies: Sequence[tuple[int, Kind]], models: int, fallback: int | None, suffice: Callable[[Sequence[int]], bool]
) -> tuple[int, Outcome]:
    """Return after how many answers a question is settled, and its outcome.

    Tries every way in which the remaining models could vote. `suffice` returns whether the given models carry a vote.
    """

    def result(votes: dict[int, Kind]) -> Outcome:
        sides = {a: [model for model, kind in votes.items() if kind == a] for a in ("BUY", "SELL", "HOLD")}
        for action, agreeing in sides.items():
            if suffice(agreeing):
                return action, "agreed"
        decided_models = [model for agreeing in sides.values() for model in agreeing]
        if suffice(decided_models):
            return "disagreement", "failed"
        fallback_vote = votes.get(fallback, "silent") if fallback is not None else "silent"
        lost = [model for model in range(models) if votes.get(model, "silent") in ("silent", "fail")]
        if not suffice(decided_models + lost):
            return "abstained", "failed"
        return (fallback_vote, "fallback") if fallback_vote in sides else ("no_quorum", "failed")

    votes: dict[int, Kind] = {}
    for count, (model, kind) in enumerate(replies, start=1):
        votes[model] = kind
        missing = [m for m in range(models) if m not in votes]
        kinds_of_future: tuple[Kind, ...] = ("BUY", "SELL", "HOLD", "abstain", "fail")
        futures = {
            result(votes | dict(zip(missing, future, strict=True)))
            for future in product(kinds_of_future, repeat=len(missing))
        }
        now = result(votes)
        assert now is not None
        if now[1] == "agreed" or not missing or (now[1] == "fallback" and futures == {now}):
            return count, now
    return len(replies) + 1, result(votes)


@st.composite
def votes(draw: st.DrawFn) -> tuple[int, int, int | None, list[tuple[int, Kind]]]:
    models = draw(st.integers(1, 4))
    order = draw(st.permutations(range(models)))[: draw(st.integers(0, models))]
    kinds_: list[Kind] = ["BUY", "SELL", "HOLD", "abstain", "fail"]
    replies: list[tuple[int, Kind]] = [(model, draw(st.sampled_from(kinds_))) for model in order]
    return models, draw(st.integers(1, models)), draw(st.none() | st.integers(0, models - 1)), replies


@given(votes())
def test_a_question_is_settled_as_soon_as_its_outcome_is_certain(
    drawn: tuple[int, int, int | None, list[tuple[int, Kind]]],
) -> None:
    models, agree, fallback, replies = drawn
    scene, requests = asked_scene(models, agree, consensus={"fallback": "" if fallback is None else f"m{fallback}"})
    sure_after, outcome = expected(replies, models, fallback, lambda agreeing: len(agreeing) >= agree)
    settles(scene, requests, replies, sure_after, outcome)


@pytest.mark.slow
@given(votes(), st.lists(st.tuples(st.integers(0, 12), st.integers(0, 12)), min_size=4, max_size=4))
def test_a_weighted_question_is_settled_as_soon_as_its_outcome_is_certain(
    drawn: tuple[int, int, int | None, list[tuple[int, Kind]]], records: list[tuple[int, int]]
) -> None:
    models, agree, fallback, replies = drawn
    settings = {"weights": "accuracy", "prior_outcomes": 4, "fallback": "" if fallback is None else f"m{fallback}"}
    scene, requests = asked_scene(models, agree, consensus=settings, outcomes=records[:models])
    weights = list(vote_weights([f"m{i}" for i in range(models)], accuracies(records[:models]), 4).values())

    def suffice(agreeing: Sequence[int]) -> bool:
        heavy = sum(weights[i] for i in agreeing) > 1000 * (agree - 0.5)
        return heavy and len(agreeing) >= min(2, agree)

    settles(scene, requests, replies, *expected(replies, models, fallback, suffice))


def settles(
    scene: Scene,
    requests: list[VerdictRequested],
    replies: Sequence[tuple[int, Kind]],
    sure_after: int,
    outcome: Outcome,
) -> None:
    for count, (model, kind) in enumerate(replies, start=1):
        result = settled(scene.send(answer(requests[model], kind)))
        assert result == (outcome if count == sure_after else None)
    assert settled(scene.send(clock(15.5))) == (None if sure_after <= len(replies) else outcome)
    assert open_questions(scene) == 0


def test_all_answers_of_one_moment_count_in_any_order() -> None:
    confidences = set()
    for order in permutations((0.9, 0.9, 0.6)):
        scene, requests = asked_scene(3, 2)
        answers = [verdict(request, "BUY", confidence=each) for request, each in zip(requests, order, strict=True)]
        reached = only(ConsensusReached, scene.moment(*answers))
        confidences.add((reached.agree, round(reached.confidence, 9)))
    assert confidences == {(3, 0.8)}
