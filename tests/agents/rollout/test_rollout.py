"""A candidate to replace m0 earns its vote, loses it, or is stopped. The market zigzags predictably."""

from collections.abc import Callable
from typing import Any

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from quorum.agents.rollout.trials import successor_of
from quorum.agents.running import RunningBook
from quorum.agents.state.track_record import TrackRecord, TrialOutcome, accuracy_margin, why_not_promotable
from quorum.projection.wording.describe import describe
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.decisions import BreakerTripped, ConsensusFailed, ConsensusReached, TradeProposed
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.rollout import CandidateScored, DemotionRequested, ModelStageChanged, PromotionRequested
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import no_verdict, verdict
from tests.support.agents.builders import BTC, ETH, bar, clock, make_book, make_input
from tests.support.agents.scene import all_of, only

Habit = Callable[[int], str | None]
"""A model's answer in a step, or None if it fails."""
STEP = 15
BOTH = [{"model": name, "replaces": "m0"} for name in ("new", "newer")]


def right(step: int) -> str:
    return "BUY" if step % 2 == 0 else "SELL"


def wrong(step: int) -> str:
    return right(step + 1)


def holds(step: int) -> str:
    return "HOLD"


def fails(step: int) -> None:
    return None


def book_of(*instruments: str, rollout: dict[str, Any] | None = None, capped: str = "", **sections: Any) -> Book:
    settings = {"candidates": [{"model": "new", "replaces": "m0"}], "min_outcomes": 30}
    strategy = {"bias_ttl_min": STEP} | sections.get("strategy", {})
    book = make_book(instruments or (BTC,), **(sections | {"models": 3, "strategy": strategy}))
    models = {name: {"kind": "trend"} for name in ("m0", "m1", "m2", "new", "newer")} | sections.get("models", {})
    settings |= {"max_drawdown": 6} | (rollout or {})
    settings = settings if settings["candidates"] else {}
    budget = {"budget": {"models": {capped: {"per_day_usd": 1}}}} if capped else {}
    return parse_book(msgspec.to_builtins(book) | {"models": models, "rollout": settings} | budget)


class Session:
    """A running book that is asked every 15 minutes. It is restored from its snapshot after every step."""

    def __init__(self, book: Book, price: Callable[[int], float] = lambda step: 100.0 + step % 2) -> None:
        self.running = RunningBook("book", book)
        self.step = 0
        self.emitted = list[Event]()
        self._price = price
        self._seq = 0
        self.send(clock(-1))

    def send(self, event: Event) -> list[Event]:
        self._seq += 1
        answers = self.running.process(replace(event, seq=self._seq))
        self.emitted += answers
        return answers

    def ask(self) -> list[VerdictRequested]:
        assert self.running.desk is not None
        self.running.restore(self.running.snapshot())
        for instrument in self.running.desk.book.instruments:
            first, close = self._price(self.step - 1), self._price(self.step)
            prices = {"open": first, "high": max(first, close), "low": min(first, close)}
            self.send(bar(self.step * STEP, close, key=instrument.id, interval_s=60 * STEP, **prices))
        self.step += 1
        return all_of(VerdictRequested, self.send(clock((self.step - 1) * STEP)))

    def play(self, steps: int, **habits: Habit) -> list[Event]:
        """Ask and answer. By default m1 is right and the others hold, so m0 or its replacement decides."""
        first = len(self.emitted)
        habits = {"m1": right} | habits
        for _ in range(steps):
            for request in reversed(self.ask()):
                action = habits.get(request.model, holds)(self.step - 1)
                self.send(verdict(request, action) if action else no_verdict(request))
            self.send(clock((self.step - 1) * STEP))
        return self.emitted[first:]

    def command(self, kind: type[Event], **fields: Any) -> list[Event]:
        event = make_input(kind, (self.step - 1) * STEP, "book", operator="ann", **fields)
        return self.send(replace(event, id=f"command-{len(self.emitted)}"))

    def promote(self, model: str = "new") -> list[Event]:
        return self.command(PromotionRequested, model=model)

    def change(self, book: Book) -> list[Event]:
        return self.command(BookChangeRequested, settings=settings_of(book))

    def bias(self) -> ConsensusReached | None:
        assert self.running.desk is not None
        return self.running.desk.instruments[BTC].signal.vote


def with_full_vote(book: Book | None = None) -> Session:
    session = Session(book or book_of())
    for _ in range(2):
        session.play(32, new=right)
        only(ModelStageChanged, session.promote())
    return session


def stages(events: list[Event]) -> list[str]:
    return [each.stage for each in all_of(ModelStageChanged, events)]


def voters(events: list[Event]) -> list[list[str]]:
    votes = [each for each in events if isinstance(each, ConsensusReached | ConsensusFailed)]
    return [sorted(vote.model for vote in each.votes) for each in votes]


@pytest.mark.parametrize("habit", [right, wrong, fails])
def test_a_candidate_in_shadow_mode_changes_no_vote_no_trade_and_no_breaker(habit: Habit) -> None:
    def decisions(book: Book) -> list[object]:
        events = Session(book).play(12, m0=right, m2=wrong, new=habit)
        return [
            describe(each) for each in events if isinstance(each, ConsensusReached | TradeProposed | BreakerTripped)
        ]

    sections: dict[str, Any] = {
        "consensus": {"weights": "accuracy"},
        "breakers": {"max_failed_verdicts_pct": 10, "rate_window": 10},
    }
    alone = decisions(book_of(rollout={"candidates": []}, **sections))
    assert len(alone) > 12
    assert decisions(book_of(**sections)) == alone


@pytest.mark.slow
def test_a_good_candidate_goes_from_shadow_mode_to_a_share_to_a_full_vote() -> None:
    session = Session(book_of())
    session.play(30, new=right)
    assert only(AlertRaised, session.promote()).facts["outcomes"] == 29
    assert only(AlertRaised, session.play(5, new=right)).code == "model_promotable"

    step = only(ModelStageChanged, session.promote())
    assert (step.stage, step.operator, step.performance.outcomes, step.performance.accuracy) == (
        "share",
        "ann",
        34,
        1.0,
    )
    assert only(AlertRaised, session.promote()).refuses  # a second click
    shared = voters(session.play(200, new=right))
    assert 25 < shared.count(["m1", "m2", "new"]) < 55
    assert shared.count(["m1", "m2", "new"]) + shared.count(["m0", "m1", "m2"]) == 200

    assert stages(session.promote()) == ["full"]
    events = session.play(3, new=right)
    assert voters(events) == 3 * [["m1", "m2", "new"]]
    assert {each.model for each in all_of(VerdictRequested, events) if each.shadow} == {"m0"}


def test_a_bad_candidate_is_stopped_and_no_longer_asked() -> None:
    session = Session(book_of(rollout={"auto_promote": True}))
    events = session.play(25, new=wrong)
    assert stages(events) == ["stopped"]
    assert all("new" not in each for each in voters(events))
    assert [each.model for each in session.ask()] == ["m0", "m1", "m2"]
    assert only(AlertRaised, session.promote()).facts["reason"] == "trial_stopped"


def test_a_candidate_that_deteriorates_is_demoted_at_its_drawdown_and_starts_again() -> None:
    session = with_full_vote()
    assert not stages(session.play(6, new=wrong))
    events = session.play(2, new=right)
    assert only(ModelStageChanged, events).performance.drawdown == 6
    assert only(AlertRaised, events).code == "model_lost_vote"
    assert voters(events) == 2 * [["m0", "m1", "m2"]]
    assert all_of(CandidateScored, events)[-1].performance.outcomes == 1


@pytest.mark.slow
@pytest.mark.parametrize(("habit", "steps", "reason"), [(holds, 13, "to the incumbent"), (fails, 4, "no answer")])
def test_a_candidate_that_falls_silent_loses_its_vote(habit: Habit, steps: int, reason: str) -> None:
    session = with_full_vote()
    assert not stages(session.play(steps - 1, new=habit, m0=right))
    assert reason in only(ModelStageChanged, session.play(1, new=habit, m0=right)).reason


@pytest.mark.slow
def test_an_outage_of_all_models_demotes_nobody() -> None:
    assert not stages(with_full_vote().play(10, new=fails, m0=fails))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("new", "m0", "price", "reason"),
    [
        (lambda _: "BUY", holds, lambda step: 100.0 + step, "a constant answer's 100.0%"),
        (lambda step: right(step + (step % 4 > 1)), holds, None, "not clearly above 50.0%"),
        (lambda step: right(step + (step % 9 == 0)), right, None, "behind the incumbent"),
        (lambda step: right(step) if step % 9 else None, holds, None, "no answer in 7 of 59 rounds"),
        (lambda step: right(step + (step > 54)), holds, None, "below its best"),
    ],
)
def test_a_promotion_is_refused(new: Habit, m0: Habit, price: Callable[[int], float] | None, reason: str) -> None:
    session = Session(book_of(), price) if price else Session(book_of())
    session.play(60, new=new, m0=m0)
    assert reason in only(AlertRaised, session.promote()).text


def test_overlapping_horizons_and_more_instruments_add_no_outcomes() -> None:
    book = book_of(BTC, ETH, strategy={"bias_ttl_min": 3 * STEP})
    last = all_of(CandidateScored, Session(book).play(31, new=right))[-1].performance
    assert (last.outcomes, last.accuracy) == (10, 1.0)


@pytest.mark.parametrize(("otherwise", "accuracy", "missed"), [(wrong, 0.375, 0), (fails, 1.0, 20)])
def test_questions_within_one_horizon_are_all_measured(otherwise: Habit, accuracy: float, missed: int) -> None:
    session = Session(book_of(strategy={"bias_ttl_min": 3 * STEP}))
    events = session.play(33, new=lambda step: otherwise(step) if step % 3 else right(step))
    performance = all_of(CandidateScored, events)[29].performance
    assert (round(performance.accuracy, 9), performance.missed) == (accuracy, missed)


@pytest.mark.parametrize(("confidence", "outcomes"), [(0.6, 1), (0.59, 0)])
def test_an_answer_that_the_vote_would_count_as_hold_is_no_outcome(confidence: float, outcomes: int) -> None:
    session = Session(book_of(consensus={"min_confidence": 0.6}))
    for request in session.ask():
        session.send(verdict(request, "BUY", confidence=confidence))
    assert only(CandidateScored, session.play(1)).performance.outcomes == outcomes


def test_a_constant_answer_is_chosen_for_each_instrument() -> None:
    record = TrackRecord()
    for _ in range(100):
        record.add(
            [
                TrialOutcome(BTC, side=1, move=1, incumbent_score=0),
                TrialOutcome(ETH, side=-1, move=-1, incumbent_score=0),
            ],
            1,
        )
    assert why_not_promotable(record, 100, book_of().rollout).code == "accuracy_like_constant"


@pytest.mark.slow
def test_a_lead_over_one_incumbent_does_not_count_against_the_next() -> None:
    def mostly(step: int) -> str:
        return right(step + (step % 9 == 0))

    session = Session(book_of(rollout={"candidates": BOTH}))
    for _ in range(2):
        session.play(40, new=right, newer=mostly)
        assert stages(session.promote())
    assert only(AlertRaised, session.promote("newer")).facts["outcomes"] == 0
    session.play(40, new=right, newer=mostly)
    assert only(AlertRaised, session.promote("newer")).facts["reason"] == "behind_incumbent"


@pytest.mark.parametrize("model", ["m0", "new"])
@pytest.mark.parametrize("change", [{"model_id": "gpt-4o"}, {"reasoning_effort": "high"}, {"max_concurrent": 2}])
def test_a_lead_survives_only_changes_that_leave_both_answers_alone(model: str, change: dict[str, Any]) -> None:
    hosted = {"kind": "openai", "model_id": "gpt-4o-mini"}
    session = Session(book_of(models={model: hosted}, capped=model))
    session.play(40, new=right)
    session.change(book_of(models={model: hosted | change}, capped=model))
    assert bool(stages(session.promote())) == ("max_concurrent" in change)


def test_only_an_operator_undoes_an_operators_demotion() -> None:
    session = Session(book_of(rollout={"auto_promote": True}))
    assert stages(session.play(40, new=right))
    session.command(DemotionRequested, model="new")
    assert not stages(session.play(40, new=right))
    assert stages(session.promote())


def test_a_call_weighs_the_same_however_many_others_the_candidate_makes() -> None:
    record = TrackRecord()
    right_call = TrialOutcome(BTC, side=1, move=1, incumbent_score=0)
    record.add([right_call, replace(right_call, instrument=ETH, side=0)], 1)
    record.add([replace(right_call, side=-1), replace(right_call, instrument=ETH, side=-1)], 1)
    assert record.performance().accuracy == pytest.approx(1 / 3)


def test_a_candidate_gets_no_credit_for_the_bar_in_which_it_answers() -> None:
    session = Session(book_of())
    session.send(bar(0, 100.0))
    for request in all_of(VerdictRequested, session.send(clock(5))):
        session.send(verdict(request, "BUY", 5))
    for event in bar(6, 120.0, low=100.0, open=100.0, interval_s=360), bar(7, 120.0), bar(6 + STEP, 110.0):
        session.send(event)
    scored = all_of(CandidateScored, session.send(clock(6 + STEP)))[0].performance
    assert (scored.outcomes, scored.accuracy) == (1, 0)


@pytest.mark.slow
def test_a_candidate_that_misses_most_rounds_but_never_three_loses_its_vote() -> None:
    session = with_full_vote()
    events = session.play(18, new=lambda step: None if step % 3 else right(step))
    assert "too many of the recent rounds" in only(ModelStageChanged, events).reason


def test_a_late_answer_is_a_missed_one() -> None:
    session = Session(book_of())
    for request in session.ask():
        session.send(verdict(request, "BUY", 1 if request.model == "new" else 0))
    performance = only(CandidateScored, session.play(1)).performance
    assert (performance.outcomes, performance.missed) == (0, 1)


def test_a_demotion_takes_the_vote_out_of_the_bias_and_of_open_questions() -> None:
    session = with_full_vote()
    session.play(1, new=right)
    assert session.bias() is not None
    requests = {each.model: each for each in session.ask()}
    session.send(verdict(requests["new"], "BUY"))
    assert stages(session.command(DemotionRequested, model="new")) == ["shadow"]
    assert session.bias() is None
    events = session.send(verdict(requests["m1"], "BUY")) + session.send(verdict(requests["m2"], "HOLD"))
    assert {vote.model: vote.failure for vote in only(ConsensusFailed, events).votes}["new"] == "lost its vote"
    assert only(AlertRaised, session.command(DemotionRequested, model="new")).facts["reason"] == "has_no_vote"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        (book_of(models={"new": {"kind": "vader"}}), ["shadow"]),
        (book_of(strategy={"bias_ttl_min": 60}), ["shadow"]),
        (book_of(analysts={"mask": True}), ["shadow"]),
        (book_of(rollout={"candidates": [{"model": "new", "replaces": "m2"}]}), ["shadow"]),
        (book_of(rollout={"candidates": []}), ["removed"]),
        (book_of(rollout={"share_pct": 50}, models={"new": {"kind": "trend", "latency_ms": 5}}), []),
    ],
)
def test_a_vote_belongs_to_one_version_that_replaces_one_voter(changed: Book, expected: list[str]) -> None:
    session = with_full_vote()
    session.play(1, new=right)
    assert stages(session.change(changed)) == expected
    assert (session.bias() is None) == bool(expected)
    assert ("new" in voters(session.play(1, new=right))[0]) != bool(expected)


@pytest.mark.slow
def test_the_next_version_must_beat_the_one_that_votes_and_hands_back_to_it() -> None:
    session = with_full_vote()
    assert stages(session.change(book_of(rollout={"candidates": BOTH, "auto_promote": True}))) == ["shadow"]
    events = session.play(70, new=right, newer=right)
    assert {each.incumbent for each in all_of(CandidateScored, events) if each.model == "newer"} == {"new"}
    assert (stages(events), voters(events)[-1]) == (["share", "full"], ["m1", "m2", "newer"])
    book = book_of(rollout={"candidates": BOTH})
    full = {"new", "newer"}
    assert [successor_of(book, name, full) for name in ("new", "newer")] == ["newer", ""]
    assert voters(session.play(8, new=right, newer=wrong))[-1] == ["m1", "m2", "new"]


def test_candidates_are_asked_only_after_the_screen() -> None:
    session = Session(book_of(analysts={"screen": "m2"}))
    [request] = session.ask()
    asked = all_of(VerdictRequested, session.send(verdict(request, "BUY")))
    assert [(each.model, each.shadow) for each in asked] == [("m0", False), ("m1", False), ("new", True)]


@pytest.mark.parametrize(
    ("candidate", "sections", "reason"),
    [
        ({"model": "nobody", "replaces": "m0"}, {}, "not in `models`"),
        ({"model": "m1", "replaces": "m0"}, {}, "asked already"),
        ({"model": "new", "replaces": "newer"}, {}, "not in `analysts.models`"),
        ({"model": "new", "replaces": "m0"}, {"consensus": {"fallback": "m0"}}, "the screen or the fallback"),
        ({"model": "new", "replaces": "m0"}, {"models": {"new": {"kind": "openai", "model_id": "x"}}}, "budget"),
    ],
)
def test_a_book_is_refused(candidate: dict[str, str], sections: dict[str, Any], reason: str) -> None:
    with pytest.raises(BookError, match=reason):
        book_of(rollout={"candidates": [candidate]}, **sections)


def test_the_interval_holds_although_it_is_checked_after_every_outcome() -> None:
    counts = np.arange(1, 5_001)
    accuracy = np.random.default_rng(0).integers(0, 2, (1_000, len(counts))).cumsum(axis=1) / counts

    def fooled(margins: np.ndarray) -> float:
        return float((accuracy - margins > 0.5)[:, 50:].any(axis=1).mean())

    assert fooled(np.array([accuracy_margin(n) for n in counts.tolist()])) <= 0.025
    assert fooled(1.96 * np.sqrt(0.25 / counts)) > 0.15


@pytest.mark.slow
def test_the_interval_holds_for_overlapping_rounds_at_irregular_times() -> None:
    """A model without skill keeps its side for a while, and abstains while its last answer is winning."""
    random = np.random.default_rng(0)
    horizon = 12
    times = np.flatnonzero(random.random(24_000) < 0.2)
    prices = random.normal(size=(400, 24_000 + horizon)).cumsum(axis=1)
    sides = np.cumprod(np.where(random.random((400, len(times))) < 0.05, -1, 1), axis=1)[:, 1:]
    answers = sides * np.diff(prices[:, times]) < 0
    weights = answers * np.minimum(1, np.diff(times) / horizon)
    hits = (weights * (sides * (prices[:, times[1:] + horizon] - prices[:, times[1:]]) > 0)).cumsum(axis=1)[:, 300::50]
    outcomes = weights.cumsum(axis=1)[:, 300::50]
    assert (hits / outcomes - np.vectorize(accuracy_margin)(outcomes) > 0.5).any(axis=1).mean() <= 0.025


def test_an_unchanged_price_is_no_outcome() -> None:
    record = TrackRecord()
    assert not record.add([TrialOutcome(BTC, side=1, move=0, incumbent_score=0)], 1.0)
    assert record == TrackRecord()
