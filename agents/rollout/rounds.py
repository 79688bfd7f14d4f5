"""Scores a model on trial (the candidate) against the model that it would replace (the incumbent), in rounds.

A round is the questions asked at one time, scored like any other calls. Rounds less than a horizon apart see much the
same price move, so together they count as one outcome. Asking more often therefore adds no false certainty.
"""

from collections.abc import Iterator

from quorum.agents.desk import Desk
from quorum.agents.rollout.trials import (
    NEXT_STAGE,
    change_stage,
    incumbent_of,
    promotion_objection,
    schedule_next_scoring,
)
from quorum.agents.state.consensus import Call, InstrumentCalls, Voting
from quorum.agents.state.rollout import RolloutState, Round, Trial, TrialQuestion
from quorum.agents.state.track_record import (
    TrackRecord,
    TrialOutcome,
    accuracy_facts,
    describe_accuracy,
    why_deteriorated,
    why_unreliable,
)
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.rollout import VOTING, CandidateScored, ModelStageChanged, Performance, Stage
from quorum.schemas.events.verdicts import QuestionAsked, VerdictGiven


def add_question(desk: Desk, asked: QuestionAsked) -> None:
    """Add a question to the current scoring round of each model on trial that it is put to."""
    for model in asked.models:
        trial = desk.rollout.trials.get(model)
        if trial is None:
            continue

        # Questions that are open at the same time form one round.
        if not trial.open_rounds or asked.observed_at >= trial.open_rounds[-1].first_deadline_at:
            _open_scoring_round(desk, model, trial, asked)
        current_round = trial.open_rounds[-1]
        current_round.questions[asked.question] = TrialQuestion(asked.instrument, asked.deadline_at)
        current_round.last_deadline_at = max(current_round.last_deadline_at, asked.deadline_at)
        schedule_next_scoring(desk.rollout)


def _open_scoring_round(desk: Desk, candidate: str, trial: Trial, first_question: QuestionAsked) -> None:
    """Begin a new round of questions on which a model on trial is scored."""
    now = first_question.observed_at
    clock = desk.instruments[first_question.instrument].clock

    # A round that begins less than a horizon after the last one sees much the same price move. So it counts as only
    # that share of an outcome.
    vote_lifetime_min = desk.book.strategy.bias_ttl_min  # a call is scored over the time for which a vote holds
    horizon_min = max(vote_lifetime_min, desk.bar_s // 60)  # no move shorter than a bar can be seen
    since_last_round_ns = clock.age(trial.last_round_at, now)
    weight = min(1.0, since_last_round_ns / (horizon_min * NS_PER_MIN))

    trial.last_round_at = now
    incumbent = incumbent_of(desk, candidate)
    trial.open_rounds.append(Round(incumbent=incumbent, first_deadline_at=first_question.deadline_at, weight=weight))


def record_verdict_for_trials(book: Book, voting: Voting, rollout: RolloutState, verdict: VerdictGiven) -> None:
    """Record the first timely answer of a model on trial, or of the model that it would replace.

    The verdict must already have been recorded as a call.
    """
    for candidate, open_round, question in _rounds_with_question(rollout, verdict.question):
        is_compared = verdict.model in (candidate, open_round.incumbent)
        is_late = verdict.observed_at > question.deadline_at
        has_answered_before = verdict.model in question.side_by_model
        if not is_compared or is_late or has_answered_before:
            continue

        action, _ = voting.tally.effective_answer(verdict, book.consensus)
        question.side_by_model[verdict.model] = SIDES[action]

        # The scoring round is put off until a BUY or a SELL has its outcome. A reused answer has made no new call, so
        # no outcome will come.
        open_calls = voting.outcomes.calls.get(question.instrument, InstrumentCalls()).open
        has_made_call = bool(open_calls) and open_calls[-1].id == verdict.id
        if action != "HOLD" and has_made_call:
            question.unscored_calls[verdict.id] = verdict.model
        schedule_next_scoring(rollout)


def record_outcome(rollout: RolloutState, call: Call) -> None:
    """Record the direction of the price over a finished call, in each scoring round that waits for it."""
    for _, _, question in _rounds_with_question(rollout, call.question):
        model = question.unscored_calls.pop(call.id, None)
        if not model:
            continue

        # A call that was superseded before its start has no score. Like a HOLD, it is neither right nor wrong.
        return_pct = call.return_pct if call.is_scored else 0.0
        question.price_direction_by_model[model] = (return_pct > 0.0) - (return_pct < 0.0)  # 1 up, -1 down

        # A round is scored once all its calls have outcomes, and this may have been the last.
        schedule_next_scoring(rollout)


def _rounds_with_question(rollout: RolloutState, question_id: str) -> Iterator[tuple[str, Round, TrialQuestion]]:
    """Yield each model on trial that was asked a question, with the round and its record of the question."""
    for candidate, trial in rollout.trials.items():
        for open_round in trial.open_rounds:
            if question_id in open_round.questions:
                yield candidate, open_round, open_round.questions[question_id]


def on_timer(desk: Desk) -> Iterator[ModelStageChanged]:
    """Score the trial models' rounds whose calls all have outcomes, and yield the promotions and demotions."""
    if not desk.rollout.trials:
        return
    for candidate, trial in desk.rollout.trials.items():
        while trial.open_rounds and trial.open_rounds[0].closes_at <= desk.now:
            yield from _close_scoring_round(desk, candidate, trial, trial.open_rounds.pop(0))
    schedule_next_scoring(desk.rollout)


def _close_scoring_round(desk: Desk, candidate: str, trial: Trial, finished: Round) -> Iterator[ModelStageChanged]:
    """Add a round to a trial model's track record, emit its score, and yield the change of stage that it earns.

    A scoring round is the questions that were asked together. Its weight is the share of one independent outcome that
    it counts as: less than 1 if it follows the last round so closely that both see much the same price move.
    """
    record = trial.record
    questions = finished.questions.values()

    # If the incumbent has not answered either, the miss is excused as an outage.
    has_answered = all(candidate in question.side_by_model for question in questions)
    has_incumbent_answered = all(finished.incumbent in question.side_by_model for question in questions)
    if has_answered or has_incumbent_answered:
        record.record_attendance(has_answered=has_answered)

    # A round against an earlier incumbent counts for the accuracy, but not for the comparison.
    results = [_question_result(question, candidate, finished.incumbent) for question in questions]
    new_outcomes = record.add(results, finished.weight)
    if finished.incumbent == incumbent_of(desk, candidate):
        record.compare_with_incumbent(results, finished.weight)
        trial.weighted_outcomes_in_rollout_stage += new_outcomes

    performance = record.performance()
    objection = promotion_objection(desk, candidate)
    desk.emit(
        CandidateScored,
        desk.book.name,
        desk.cause,
        model=candidate,
        incumbent=finished.incumbent,
        stage=trial.stage,
        performance=performance,
        objection=str(objection or ""),
    )
    yield from _review_stage(desk, candidate, trial, performance, is_promotable=not objection)


def _review_stage(
    desk: Desk, candidate: str, trial: Trial, performance: Performance, *, is_promotable: bool
) -> Iterator[ModelStageChanged]:
    """Demote, stop or promote a model on trial if its track record calls for that, and yield the change."""
    settings = desk.book.rollout

    # A model that gets worse or falls silent loses its vote. In the stage `shadow`, it is still asked and scored.
    if trial.stage in VOTING:
        if reason := why_deteriorated(trial.record, settings.max_drawdown):
            yield from _demote(desk, candidate, "shadow", reason)
            trial.record = TrackRecord()  # its good past says nothing about what it has become
            return
        if reason := why_unreliable(trial.record):
            yield from _demote(desk, candidate, "shadow", reason)
            return

    # The trial ends if even the upper end of the accuracy's confidence interval is too low.
    if performance.high < settings.min_accuracy:
        reason = Problem("accuracy_too_low", min_accuracy=settings.min_accuracy, **accuracy_facts(performance))
        yield from _demote(desk, candidate, "stopped", reason)
        trial.open_rounds.clear()
        return

    if not is_promotable:
        return
    if settings.auto_promote and not trial.is_demoted_by_operator:
        yield change_stage(desk, candidate, NEXT_STAGE[trial.stage], f"{describe_accuracy(performance)} allows it")
    elif not trial.is_announced_promotable:
        trial.is_announced_promotable = True
        desk.alert("model_promotable", model=candidate, book=desk.book.name)


def _question_result(question: TrialQuestion, candidate: str, incumbent: str) -> TrialOutcome:
    """Return how a model on trial and its incumbent did on one question. A missing answer counts as HOLD."""
    return TrialOutcome(
        instrument=question.instrument,
        side=question.side_by_model.get(candidate, 0),
        move=question.price_direction_by_model.get(candidate, 0),
        incumbent_score=question.side_by_model.get(incumbent, 0) * question.price_direction_by_model.get(incumbent, 0),
    )


def _demote(desk: Desk, candidate: str, stage: Stage, reason: Problem) -> Iterator[ModelStageChanged]:
    """Move a model on trial to a lower stage, yield that change, and then alert the operators."""
    yield change_stage(desk, candidate, stage, str(reason))
    desk.alert("model_stopped" if stage == "stopped" else "model_lost_vote", model=candidate, reason=reason)
