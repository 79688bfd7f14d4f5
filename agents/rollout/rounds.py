"""Scores a model on trial (the candidate) against the model that it would replace (the incumbent), in rounds.

A round is the questions asked at one time, scored like any other calls. Rounds less than a horizon apart see much the
same price move, so together they count as one outcome. Asking more often therefore adds no false certainty.
"""

from collections.abc import Iterator

from quorum.agents.desk import Desk
from quorum.agents.rollout import stages
from quorum.agents.rollout.stages import NEXT, incumbent_of, objection_to, reset_due
from quorum.agents.state.consensus import Prediction, Predictions
from quorum.agents.state.rollout import Round, Trial, TrialQuestion
from quorum.agents.state.track_record import TrackRecord, TrialOutcome, accuracy_of, deterioration, silence
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.rollout import VOTING, CandidateScored, ModelStageChanged, Stage
from quorum.schemas.events.verdicts import QuestionAsked, VerdictGiven


def add_question(desk: Desk, event: QuestionAsked) -> None:
    """Register a question for scoring, for each model on trial that is asked."""
    for model in event.models:
        if model in desk.rollout.trials:
            _add_question(desk, event, model)


def _add_question(desk: Desk, event: QuestionAsked, model: str) -> None:
    """Open a candidate's round, or add a question to one that has just begun."""
    trial = desk.rollout.trials[model]
    now = event.observed_at
    instrument = desk.instruments[event.instrument]

    # A round that begins less than a horizon after the last one counts as only that share of an outcome.
    if not trial.rounds or now >= trial.rounds[-1].deadline_at:
        horizon_min = max(desk.book.strategy.bias_ttl_min, desk.bar_s // 60)  # no shorter move can be seen
        weight = min(1.0, instrument.clock.age(trial.asked_at, now) / (horizon_min * NS_PER_MIN))
        trial.asked_at = now
        trial.rounds.append(Round(incumbent=incumbent_of(desk, model), deadline_at=event.deadline_at, weight=weight))

    last = trial.rounds[-1]
    last.questions[event.question] = TrialQuestion(event.instrument, event.deadline_at)
    last.due = max(last.due, event.deadline_at)
    reset_due(desk)


def record_verdict(desk: Desk, event: VerdictGiven) -> None:
    """Record the first timely answer of a model on trial, or of the model that it would replace.

    Call this once the answer is recorded as a call.
    """
    for name, round_, question in _places_of(desk, event.question):
        is_rival = event.model in (name, round_.incumbent)
        if not is_rival or event.observed_at > question.deadline_at or event.model in question.sides:
            continue

        action, _ = desk.voting.consensus.counted(event, desk.book)
        question.sides[event.model] = SIDES[action]
        # The round waits for the outcome of a BUY or a SELL. An answer that was used again has no new call.
        calls = desk.voting.outcomes.of.get(question.instrument, Predictions()).open
        if action != "HOLD" and calls and calls[-1].id == event.id:
            question.running[event.id] = event.model
        reset_due(desk)


def record_outcome(desk: Desk, call: Prediction) -> None:
    """Record how the price has moved over a call. One that was superseded counts as a HOLD."""
    for _, _, question in _places_of(desk, call.question):
        if model := question.running.pop(call.id, None):
            move = call.return_pct if call.is_scored else 0.0
            question.moves[model] = (move > 0.0) - (move < 0.0)
            reset_due(desk)


def _places_of(desk: Desk, question_id: str) -> Iterator[tuple[str, Round, TrialQuestion]]:
    """Yield each model on trial that was asked a question, with the round and its record of the question."""
    for name, trial in desk.rollout.trials.items():
        for round_ in trial.rounds:
            if question_id in round_.questions:
                yield name, round_, round_.questions[question_id]


def on_timer(desk: Desk) -> Iterator[ModelStageChanged]:
    """Close the rounds whose calls all have their outcomes, and yield the changes of stage that follow."""
    if not desk.rollout.trials:
        return
    for name, trial in desk.rollout.trials.items():
        while trial.rounds and trial.rounds[0].closes_at <= desk.now:
            yield from _close(desk, name, trial, trial.rounds.pop(0))
    reset_due(desk)


def _close(desk: Desk, name: str, trial: Trial, ended: Round) -> Iterator[ModelStageChanged]:
    """Add a round to a candidate's track record, and then demote, stop or promote it if the record calls for that."""
    record = trial.record
    questions = ended.questions.values()

    # If the incumbent has not answered either, the miss is excused as an outage.
    has_answered = all(name in each.sides for each in questions)
    if has_answered or all(ended.incumbent in each.sides for each in questions):
        record.attend(has_answered=has_answered)

    # A round against an earlier incumbent counts for the accuracy, but not for the comparison.
    results = [_outcome(each, name, ended.incumbent) for each in questions]
    added = record.add(results, ended.weight)
    if ended.incumbent == incumbent_of(desk, name):
        record.compare(results, ended.weight)
        trial.in_stage += added

    performance = record.performance()
    objection = objection_to(desk, name)
    desk.emit(
        CandidateScored,
        desk.book.name,
        desk.cause,
        model=name,
        incumbent=ended.incumbent,
        stage=trial.stage,
        performance=performance,
        objection=objection,
    )

    settings = desk.book.rollout
    # A voting model that gets worse or falls silent loses its vote. Any that is clearly too inaccurate is stopped.
    if trial.stage in VOTING and (worse := deterioration(record, settings)):
        yield from _demote(desk, name, "shadow", worse)
        trial.record = TrackRecord()  # its good past says nothing about what it has become
    elif trial.stage in VOTING and (silent := silence(record)):
        yield from _demote(desk, name, "shadow", silent)
    elif performance.high < settings.min_accuracy:
        reason = f"{accuracy_of(performance)} is clearly below {settings.min_accuracy:.1%}"
        yield from _demote(desk, name, "stopped", reason)
        trial.rounds.clear()
    elif not objection and settings.auto_promote and not trial.is_held_back:
        yield stages.move(desk, name, NEXT[trial.stage], f"{accuracy_of(performance)} allows it")
    elif not objection and not trial.is_announced:
        trial.is_announced = True
        text = f"{name} may be promoted; see `quorum models list --candidates {desk.book.name}`"
        desk.alert("info", text)


def _outcome(question: TrialQuestion, name: str, incumbent: str) -> TrialOutcome:
    """Return the result of a question. An answer that is missing counts as HOLD."""
    incumbent_gain = question.sides.get(incumbent, 0) * question.moves.get(incumbent, 0)
    return TrialOutcome(question.instrument, question.sides.get(name, 0), question.moves.get(name, 0), incumbent_gain)


def _demote(desk: Desk, name: str, stage: Stage, reason: str) -> Iterator[ModelStageChanged]:
    yield stages.move(desk, name, stage, reason)
    fate = "is no longer asked" if stage == "stopped" else "has lost its vote"
    desk.alert("warning", f"{name} {fate}: {reason}")
