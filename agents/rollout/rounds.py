"""Scores a model on trial (the candidate) against the model that it would replace (the incumbent), in rounds.

A round is the questions asked at one time, scored over one horizon. Rounds less than a horizon apart see much the same
price move, so together they count as one outcome. Asking more often therefore adds no false certainty.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorum.agents.desk import Desk, InstrumentState
from quorum.agents.ingestion.late_bars import are_bars_due
from quorum.agents.rollout import stages
from quorum.agents.rollout.stages import NEXT, incumbent_of, objection_to, reset_due
from quorum.agents.state.consensus import FRESH_NS
from quorum.agents.state.rollout import Round, Trial, TrialQuestion
from quorum.agents.state.track_record import TrackRecord, TrialOutcome, accuracy_of, deterioration, silence
from quorum.market.bars import BAR_POLL_NS
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.corporate_actions import CorporateActionApplied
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
        weight = min(1.0, instrument.clock.age(trial.asked_at, now) / _horizon(desk, instrument))
        trial.asked_at = now
        trial.rounds.append(
            Round(incumbent=incumbent_of(desk, model), deadline_at=event.deadline_at, ends_at=now, weight=weight)
        )

    last = trial.rounds[-1]
    last.ends_at = max(last.ends_at, _horizon_end(desk, instrument, trial.asked_at))
    last.questions[event.question] = TrialQuestion(event.instrument, event.deadline_at)
    last.due = max(last.due, event.deadline_at)
    reset_due(desk)


def _horizon(desk: Desk, instrument: InstrumentState) -> int:
    """Return the horizon in ns. It is at least one of the feed's bars, since no shorter move can be seen."""
    row = instrument.market.row
    bar_ns = 0
    if row:
        kind, _, _, _, _, values, _ = row
        bar_ns = int(values[5]) if kind == BAR else 0
    return max(desk.book.rollout.horizon_min * NS_PER_MIN, bar_ns)


def _horizon_end(desk: Desk, instrument: InstrumentState, start: int) -> int:
    """Return when a horizon is measured. One that ends with a session waits for the next, as a live bar comes late."""
    end = instrument.clock.after(start, _horizon(desk, instrument))
    return instrument.calendar.opens_at(end) if instrument.calendar else end


def record_verdict(desk: Desk, event: VerdictGiven) -> None:
    """Record the first timely answer of a model on trial, or of the model that it would replace, for later scoring.

    An answer given at a stale price counts as HOLD: nobody could trade at that price, and the model may know a newer
    one.
    """
    if not desk.rollout.trials:
        return

    for name, trial in desk.rollout.trials.items():
        asked = next((each for each in reversed(trial.rounds) if event.question in each.questions), None)
        if asked is None or event.model not in (name, asked.incumbent):
            continue
        question = asked.questions[event.question]
        if event.observed_at > question.deadline_at or event.model in question.answers:
            continue

        instrument = desk.instruments[question.instrument]
        market = instrument.market
        is_stale = instrument.clock.age(market.priced_at, desk.now) > desk.book.risk.max_price_age_s * NS_PER_S
        action, _ = desk.voting.consensus.counted(event, desk.book)
        side = 0 if is_stale else SIDES[action]
        question.answers[event.model] = side, market.price

        # A BUY or SELL is scored after the horizon. If its price is not fresh, it starts at the next one.
        if side and desk.now - market.priced_at > FRESH_NS:
            question.unstarted[event.id] = event.model
        asked.due = max(asked.due, asked.ends_at if side else 0)
    reset_due(desk)


def adjust_prices(desk: Desk, event: CorporateActionApplied) -> None:
    """Adjust the start prices of trial models' unscored predictions for a split or a dividend."""
    rounds = (asked for trial in desk.rollout.trials.values() for asked in trial.rounds)
    for question in (question for asked in rounds for question in asked.questions.values()):
        if question.instrument == event.key:
            question.answers = {
                model: (side, price * event.factor) for model, (side, price) in question.answers.items()
            }


def on_timer(desk: Desk) -> Iterator[ModelStageChanged]:
    """Score the trial models' predictions whose horizon has ended, and yield the resulting changes of their rollout
    stage.
    """
    if not desk.rollout.trials:
        return
    _start_answers(desk)

    for name, trial in desk.rollout.trials.items():
        while trial.rounds and trial.rounds[0].due <= desk.now:
            oldest = trial.rounds[0]
            if are_bars_due(desk, (each.instrument for each in oldest.questions.values())):
                oldest.due = desk.now + BAR_POLL_NS
            else:
                yield from _close(desk, name, trial, trial.rounds.pop(0))
    reset_due(desk)


def _start_answers(desk: Desk) -> None:
    """Replace each answer's old price by the next tradable one, and extend its round to a whole horizon."""
    rounds = (asked for trial in desk.rollout.trials.values() for asked in trial.rounds)
    waiting = [(asked, each) for asked in rounds for each in asked.questions.values() if each.unstarted]

    # The consensus agent scores the same verdicts, so its predictions have their starting prices.
    predictions = (each for own in desk.voting.outcomes.of.values() for each in own.open)
    started = {each.id: each for each in predictions if not each.awaits} if waiting else {}

    for asked, question in waiting:
        for prediction in [started[each] for each in question.unstarted if each in started]:
            model = question.unstarted.pop(prediction.id)
            side, _ = question.answers[model]
            question.answers[model] = side, prediction.price
            asked.due = max(asked.due, _horizon_end(desk, desk.instruments[question.instrument], prediction.started_at))
            reset_due(desk)


def _close(desk: Desk, name: str, trial: Trial, ended: Round) -> Iterator[ModelStageChanged]:
    """Add a round to a candidate's track record, and then demote, stop or promote it if the record calls for that."""
    record = trial.record
    questions = ended.questions.values()

    # If the incumbent has not answered either, the miss is excused as an outage.
    has_answered = all(name in each.answers for each in questions)
    if has_answered or all(ended.incumbent in each.answers for each in questions):
        record.attend(has_answered=has_answered)

    # A round against an earlier incumbent counts for the accuracy, but not for the comparison.
    results = [_outcome(desk, each, name, ended.incumbent) for each in questions]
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


def _outcome(desk: Desk, question: TrialQuestion, name: str, incumbent: str) -> TrialOutcome:
    """Return the result of a question at the current price."""
    price = desk.instruments[question.instrument].market.price

    # An answer that is missing, or that never got its starting price, counts as HOLD.
    answers = {model: each for model, each in question.answers.items() if model not in question.unstarted.values()}
    side, start = answers.get(name, (0, price))
    incumbent_side, incumbent_start = answers.get(incumbent, (0, price))

    # A move is 1 for up and -1 for down. Each model's counts from the price at its own answer.
    move = (price > start) - (price < start)
    incumbent_move = (price > incumbent_start) - (price < incumbent_start)
    return TrialOutcome(question.instrument, side, move, incumbent_side * incumbent_move)


def _demote(desk: Desk, name: str, stage: Stage, reason: str) -> Iterator[ModelStageChanged]:
    yield stages.move(desk, name, stage, reason)
    fate = "is no longer asked" if stage == "stopped" else "has lost its vote"
    desk.alert("warning", f"{name} {fate}: {reason}")
