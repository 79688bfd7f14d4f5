"""A round: the questions of one moment, answered by a candidate and an incumbent, and measured over one horizon.

Every question is measured. Rounds that are less than a horizon apart see much the same move, so they share one outcome:
asking more often does not make a record look more certain.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorum.agents.common.frame import BAR
from quorum.agents.common.records import SEEN_INTERVAL_NS, SEEN_KIND
from quorum.agents.rollout.agent import NEXT, Question, Rollout, Round, Trial
from quorum.agents.rollout.record import Outcome, TrackRecord, accuracy_of, deterioration, silence
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.rollout import VOTING, CandidateScored, Stage
from quorum.schemas.events.verdicts import QuestionAsked, VerdictGiven


def on_question_asked(rollout: Rollout, event: QuestionAsked) -> Iterable[Event]:
    """Add the question to the rounds of the candidates that it asks."""
    for model in event.models:
        if model in rollout.state.trials:
            _add_question(rollout, event, model)
    return ()


def _add_question(rollout: Rollout, event: QuestionAsked, model: str) -> None:
    """Open a candidate's round, or add a question to one that has just begun."""
    trial, now = rollout.state.trials[model], event.observed_at
    k = rollout.index_of[event.instrument]
    if not trial.rounds or now >= trial.rounds[-1].deadline_at:
        weight, trial.asked_at = min(1.0, rollout.view.clocks[k].age(trial.asked_at, now) / _horizon(rollout, k)), now
        trial.rounds.append(
            Round(incumbent=rollout.incumbent(model), deadline_at=event.deadline_at, ends_at=now, weight=weight)
        )
    last = trial.rounds[-1]
    last.ends_at = max(last.ends_at, _horizon_end(rollout, k, trial.asked_at))
    last.questions[event.question] = Question(event.instrument, event.deadline_at)
    last.due = max(last.due, event.deadline_at)
    rollout.reset_due()


def _horizon(rollout: Rollout, k: int) -> int:
    """Return the horizon in ns. It is at least one of the feed's bars, since no shorter move can be seen."""
    seen = rollout.view.market.seen
    bar_ns: int = seen.item(k, SEEN_INTERVAL_NS) if seen.item(k, SEEN_KIND) == BAR else 0
    return max(rollout.book.rollout.horizon_min * NS_PER_MIN, bar_ns)


def _horizon_end(rollout: Rollout, k: int, start: int) -> int:
    """Return when a horizon is measured. One that ends with a session waits for the next, as a live bar comes late."""
    end = rollout.view.clocks[k].after(start, _horizon(rollout, k))
    return calendar.opens_at(end) if (calendar := rollout.view.calendars[k]) else end


def on_verdict(rollout: Rollout, event: VerdictGiven) -> Iterable[Event]:
    """Record the first answer of a candidate or an incumbent if it is on time, as the vote would count it.

    An answer at a stale price counts as HOLD: nobody could trade it, and the model may know the present price.
    """
    view = rollout.view
    for name, trial in rollout.state.trials.items():
        asked = next((each for each in reversed(trial.rounds) if event.question in each.questions), None)
        if asked is None or event.model not in (name, asked.incumbent):
            continue
        question = asked.questions[event.question]
        if event.observed_at <= question.deadline_at and event.model not in question.answers:
            k = view.index_of[question.instrument]
            is_stale = view.price_age(k, event.observed_at) > view.book.risk.max_price_age_s * NS_PER_S
            side = 0 if is_stale else SIDES[view.voting.consensus.counted(event, view.book)[0]]
            question.answers[event.model] = side, view.price(k)
            if side and view.has_old_price(k, event.observed_at):
                question.unstarted[event.id] = event.model
            asked.due = max(asked.due, asked.ends_at if side else 0)
    rollout.reset_due()
    return ()


def on_action_applied(rollout: Rollout, event: ActionApplied) -> Iterable[Event]:
    """Restate the prices of the answers that are not scored yet."""
    rounds = (asked for trial in rollout.state.trials.values() for asked in trial.rounds)
    for question in (question for asked in rounds for question in asked.questions.values()):
        if question.instrument == event.key and event.action != "delisting":
            question.answers = {model: (side, at * event.factor) for model, (side, at) in question.answers.items()}
    return ()


def on_clock_ticked(rollout: Rollout, event: ClockTicked) -> list[Event]:
    """Close the rounds that are over, once their last bars are in, and act on the new records."""
    answers: list[Event] = []
    _start_answers(rollout)
    if event.observed_at >= rollout.state.due:
        for name, trial in rollout.state.trials.items():
            while trial.rounds and trial.rounds[0].due <= event.observed_at:
                asked = (rollout.index_of[each.instrument] for each in trial.rounds[0].questions.values())
                if again_at := rollout.view.live_bars_due(asked, event.observed_at):
                    trial.rounds[0].due = again_at
                else:
                    answers += _close(rollout, event, name, trial, trial.rounds.pop(0))
        rollout.reset_due()
    return answers


def _start_answers(rollout: Rollout) -> None:
    """Replace each answer's old price by the next tradable one, and extend its round to a whole horizon."""
    rounds = (asked for trial in rollout.state.trials.values() for asked in trial.rounds)
    waiting = [(asked, each) for asked in rounds for each in asked.questions.values() if each.unstarted]
    started = {each.id: each for each in rollout.view.voting.outcomes.open if not each.awaits} if waiting else {}
    for asked, question in waiting:
        for prediction in [started[each] for each in question.unstarted if each in started]:
            model = question.unstarted.pop(prediction.id)
            question.answers[model] = question.answers[model][0], prediction.price
            asked.due = max(asked.due, _horizon_end(rollout, prediction.index, prediction.started_at))
            rollout.reset_due()


def _close(rollout: Rollout, cause: Event, name: str, trial: Trial, ended: Round) -> Iterator[Event]:
    record, settings, questions = trial.record, rollout.book.rollout, ended.questions.values()
    has_answered = all(name in each.answers for each in questions)
    if has_answered or all(ended.incumbent in each.answers for each in questions):
        record.attend(has_answered=has_answered)
    results = [_outcome(rollout, each, name, ended.incumbent) for each in questions]
    added = record.add(results, ended.weight)
    if ended.incumbent == rollout.incumbent(name):
        record.compare(results, ended.weight)
        trial.in_stage += added
    now, against = record.performance(), rollout.objection(name)
    yield rollout.emit(
        CandidateScored,
        cause,
        model=name,
        incumbent=ended.incumbent,
        stage=trial.stage,
        performance=now,
        objection=against,
    )
    if trial.stage in VOTING and (worse := deterioration(record, settings)):
        yield from _demote(rollout, cause, name, "shadow", worse)
        trial.record = TrackRecord()  # its good past says nothing about what it has become
    elif trial.stage in VOTING and (silent := silence(record)):
        yield from _demote(rollout, cause, name, "shadow", silent)
    elif now.high < settings.min_accuracy:
        reason = f"{accuracy_of(now)} is clearly below {settings.min_accuracy:.1%}"
        yield from _demote(rollout, cause, name, "stopped", reason)
        trial.rounds.clear()
    elif not against and settings.auto_promote and not trial.is_held_back:
        yield rollout.move(cause, name, NEXT[trial.stage], f"{accuracy_of(now)} allows it")
    elif not against and not trial.is_announced:
        trial.is_announced = True
        text = f"{name} may be promoted; see `quorum models list --candidates {rollout.book.name}`"
        yield rollout.emit(AlertRaised, cause, severity="info", text=text)


def _outcome(rollout: Rollout, question: Question, name: str, incumbent: str) -> Outcome:
    """Return the result of a question at the current price."""
    price = rollout.view.price(rollout.index_of[question.instrument])
    answers = {model: each for model, each in question.answers.items() if model not in question.unstarted.values()}
    (side, own), (other_side, other) = (answers.get(model, (0, price)) for model in (name, incumbent))
    move, other_move = ((price > then) - (price < then) for then in (own, other))
    return Outcome(question.instrument, side, move, other_side * other_move)


def _demote(rollout: Rollout, cause: Event, name: str, stage: Stage, reason: str) -> Iterator[Event]:
    yield rollout.move(cause, name, stage, reason)
    fate = "is no longer asked" if stage == "stopped" else "has lost its vote"
    yield rollout.emit(AlertRaised, cause, severity="warning", text=f"{name} {fate}: {reason}")
