"""Combines the verdicts on a question into one signal once enough models agree, or the deadline passes.

Only a model's first verdict counts, and only if it is on time. Failures and abstentions are not votes. If too few
models take a side because some have failed, the fallback model's vote decides, provided that it took one. It never
replaces a model that abstains. A question fails only after every model has answered or the deadline has passed, so the
order of the answers does not matter.

Votes may be weighted by measured accuracy. An action then wins if its models weigh more than `agree` - 1/2 equal votes.
If `agree` is 2 or more, at least two models must agree. See docs/voting.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import fsum
from typing import Literal

from msgspec.structs import replace

from quorum.agents.common.accuracy import EQUAL, WHOLE, Accuracy, weights_of
from quorum.agents.common.levels import levels_of
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.voting import OpenQuestion, takes_side, voting_setup
from quorum.agents.voting.agent import Voting
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, QuestionScreened, Vote
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.rollout import VOTING, ModelStageChanged
from quorum.schemas.events.verdicts import Action, PricePart, VerdictFailed, VerdictGiven, VerdictRequested
from quorum.schemas.fields import as_name

ACTIONS: tuple[Action, ...] = ("BUY", "SELL", "HOLD")
SILENT = "no answer by the deadline"
NOT_NEEDED = "not waited for"
DEMOTED = "lost its vote"


def adapt(voting: Voting, before: Book) -> None:
    """Drop questions about instruments that have left the book, or all if the voting setup has changed."""
    state = voting.state.consensus
    if voting_setup(before) != voting_setup(voting.book):
        state.open.clear()
        state.screening.clear()
    state.open = {key: question for key, question in state.open.items() if question.instrument in voting.index_of}
    state.due = min([question.deadline_at for question in state.open.values()], default=NEVER)


def on_outcome_measured(voting: Voting, event: OutcomeMeasured) -> Iterable[Event]:
    """Update a model's accuracy. Open questions keep their weights."""
    if voting.book.consensus.learns and event.model in voting.measured:
        voting.state.consensus.accuracy.setdefault(event.model, Accuracy()).add(event)
    return ()


def on_verdict_requested(voting: Voting, event: VerdictRequested) -> Iterable[Event]:
    """Open the question, or add a model to it. A question to the screening model is not opened yet."""
    if event.shadow:
        return ()
    if event.model == voting.screen:
        if voting.screen_votes:
            voting.state.consensus.screening[event.question] = None
        return ()
    question = voting.state.consensus.open.get(event.question) or _opened(voting, event)
    question.models.append(event.model)
    return ()


def _opened(voting: Voting, event: VerdictRequested) -> OpenQuestion:
    """Open a question, and count the screening model's answer if that model has a vote."""
    state = voting.state.consensus
    question = OpenQuestion(
        instrument=event.instrument, deadline_at=event.deadline_at, models=[], votes={}, verdicts={}
    )
    for part in event.prompt:
        if type(part) is PricePart and part.instrument == event.instrument:
            question.price, question.atr = part.close, part.atr
    if voting.book.consensus.weights == "accuracy":
        question.weights = weights_of(
            voting.view.panel(event.question).voters, state.accuracy, voting.book.consensus.prior_outcomes
        )
    state.open[event.question] = question
    state.due = min(state.due, event.deadline_at)
    if voting.screen_votes:
        question.models.append(voting.screen)
        answer = state.screening.pop(event.question, None)
        if answer is not None and _waiting_for(voting, answer) is question:
            _count(voting, answer, question)
    return question


def on_question_screened(voting: Voting, event: QuestionScreened) -> Iterable[Event]:
    """Discard the screening model's answer, since there will be no vote."""
    voting.state.consensus.screening.pop(event.question, None)
    return ()


def on_model_stage_changed(voting: Voting, event: ModelStageChanged) -> Iterable[Event]:
    """Strike a model that has lost its vote from the open questions. The others decide them."""
    if event.stage in VOTING:
        return ()
    model = event.model
    struck = [(key, each) for key, each in voting.state.consensus.open.items() if model in each.models]
    for _, question in struck:
        question.votes[model] = _no_vote(question, model, DEMOTED)
    return [result for key, question in struck for result in _settle(voting, event, key, question)]


def on_answer(voting: Voting, event: VerdictGiven | VerdictFailed) -> Iterable[Event]:
    """Count a vote, or record that a model gave no usable answer."""
    if event.model == voting.screen and event.question in voting.state.consensus.screening:
        voting.state.consensus.screening[event.question] = event
        return ()
    question = _waiting_for(voting, event)
    if question is None:
        return ()
    _count(voting, event, question)
    return _settle(voting, event, event.question, question)


def _count(voting: Voting, event: VerdictGiven | VerdictFailed, question: OpenQuestion) -> None:
    """Record an answer as a vote."""
    weight = question.weights.get(event.model)
    if type(event) is VerdictFailed:
        failure = as_name(f"{event.reason}: {event.detail}" if event.detail else event.reason)
        question.votes[event.model] = Vote(
            model=event.model, action="HOLD", confidence=0.0, verdict=event.id, failure=failure, weight=weight
        )
    elif type(event) is VerdictGiven:
        action, confidence = voting.state.consensus.counted(event, voting.book)
        levels, ignored = levels_of(event, question.price, question.atr)
        question.votes[event.model] = Vote(
            model=event.model,
            action=action,
            confidence=confidence,
            verdict=event.id,
            weight=weight,
            ignored=ignored if action != "HOLD" else "",
        )
        question.verdicts[event.model] = replace(event, **levels) if ignored else event


def _waiting_for(voting: Voting, event: VerdictGiven | VerdictFailed) -> OpenQuestion | None:
    """Return the question that an answer belongs to, or None if it is late, unsolicited or the model's second."""
    question = voting.state.consensus.open.get(event.question)
    if question is None or event.observed_at > question.deadline_at:
        return None
    if event.model not in question.models or event.model in question.votes:
        return None
    return question


def on_clock_ticked(voting: Voting, event: ClockTicked) -> Iterable[Event]:
    """Close every question whose deadline has passed."""
    now = event.observed_at
    if now < voting.state.consensus.due:
        return ()
    over = [(key, question) for key, question in voting.state.consensus.open.items() if now >= question.deadline_at]
    return [result for key, question in over for result in _settle(voting, event, key, question, time_is_up=True)]


def _settle(
    voting: Voting, cause: Event, question_id: str, question: OpenQuestion, *, time_is_up: bool = False
) -> Sequence[Event]:
    """Close the question and return its result as soon as the result is certain."""
    result = _result(voting, cause, question_id, question, time_is_up=time_is_up)
    if result:
        _close(voting, question_id, question)
    return result


def _result(
    voting: Voting, cause: Event, question_id: str, question: OpenQuestion, *, time_is_up: bool
) -> Sequence[Event]:
    """Return the agreed action, else the fallback model's, else the failure; nothing while more answers matter."""
    taken: list[str] = []
    agreeing: dict[Action, list[str]] = {}
    for vote in question.votes.values():
        if takes_side(vote):
            taken.append(vote.model)
            agreeing.setdefault(vote.action, []).append(vote.model)
    for action in ACTIONS:
        if action in agreeing and _suffice(voting, question, agreeing[action]):
            return (_reached(voting, cause, question_id, question, action),)
    waiting = [] if time_is_up else [model for model in question.models if model not in question.votes]
    fallback = voting.book.consensus.fallback
    if fallback in taken and not _suffice(voting, question, taken + waiting):
        down = [vote.model for vote in _all_votes(question, SILENT) if vote.failure and vote.model not in waiting]
        if _suffice(voting, question, taken + down):
            return (_reached(voting, cause, question_id, question, question.votes[fallback].action, only=fallback),)
    return () if waiting else _failed(voting, cause, question_id, question, answered=_suffice(voting, question, taken))


def _suffice(voting: Voting, question: OpenQuestion, models: Sequence[str]) -> bool:
    """Return whether these models carry a vote if they agree: by number, or by weight if votes are weighted."""
    needed = voting.book.consensus.agree
    if voting.book.consensus.weights != "accuracy":
        return len(models) >= needed
    weight = sum([question.weights.get(model, 0) for model in models], WHOLE)
    return len(models) >= min(2, needed) and 2 * weight > (2 * needed - 1) * EQUAL


def _close(voting: Voting, question_id: str, question: OpenQuestion) -> None:
    state = voting.state.consensus
    del state.open[question_id]
    if question.deadline_at <= state.due:
        state.due = min([q.deadline_at for q in state.open.values()], default=NEVER)


def _failed(
    voting: Voting, cause: Event, question_id: str, question: OpenQuestion, *, answered: bool
) -> Sequence[Event]:
    """Emit `ConsensusFailed`. The reason is `no_quorum` only if the models that failed could have made a quorum."""
    votes = _all_votes(question, SILENT)
    could_vote = [vote.model for vote in votes if vote.failure or takes_side(vote)]
    reason: Literal["disagreement", "no_quorum", "abstained"] = "disagreement"
    if not answered:
        reason = "no_quorum" if _suffice(voting, question, could_vote) else "abstained"
    failed = ConsensusFailed(
        id="",
        key=question.instrument,
        occurred_at=0,
        observed_at=0,
        instrument=question.instrument,
        question=question_id,
        reason=reason,
        votes=votes,
    )
    failure = voting.derive(failed, cause)
    if reason != "disagreement" or not _may_alert(voting, failure):
        return (failure,)
    text = f"{failure.instrument}: the models disagree ({', '.join(map(_in_words, votes))})"
    return failure, voting.emit(AlertRaised, cause, failure.instrument, severity="warning", text=text)


def _may_alert(voting: Voting, failed: ConsensusFailed) -> bool:
    """Return whether the book wants disagreement alerts and the last one is old enough."""
    every = voting.book.consensus.disagreement_alert_min
    now, last = failed.observed_at, voting.state.consensus.alerted_at.get(failed.instrument)
    if every is None or (last is not None and now - last < every * NS_PER_MIN):
        return False
    voting.state.consensus.alerted_at[failed.instrument] = now
    return True


def _reached(
    voting: Voting, cause: Event, question_id: str, question: OpenQuestion, action: Action, only: str = ""
) -> Event:
    """Emit the agreed action, with the weighted mean confidence and the most careful size, stop and target."""
    agreeing = [v for v in question.votes.values() if v.action == action and takes_side(v)]
    if only:
        agreeing = [v for v in agreeing if v.model == only]
    directed = [question.verdicts[v.model] for v in agreeing] if action != "HOLD" else []
    hints = [v.size_hint for v in directed if v.size_hint is not None]
    stops = [v.stop_price for v in directed if v.stop_price is not None]
    targets = [v.target_price for v in directed if v.target_price is not None]
    weights = [v.weight or 1 for v in agreeing]
    nearest_stop, nearest_target = (max, min) if action == "BUY" else (min, max)
    reached = ConsensusReached(
        id="",
        key=question.instrument,
        occurred_at=0,
        observed_at=0,
        instrument=question.instrument,
        question=question_id,
        action=action,
        confidence=fsum([v.confidence * w for v, w in zip(agreeing, weights, strict=True)]) / sum(weights, WHOLE),
        agree=len(agreeing),
        of=len(question.models),
        votes=_all_votes(question, NOT_NEEDED),
        fallback=bool(only),
        size_hint=min(hints) if hints else None,
        stop_price=nearest_stop(stops) if stops else None,
        target_price=nearest_target(targets) if targets else None,
    )
    return voting.derive(reached, cause)


def _in_words(vote: Vote) -> str:
    """Describe a vote without quoting text from the model."""
    if not takes_side(vote):
        return f"{vote.model} none"
    return f"{vote.model} {vote.action} {vote.confidence:.2f}"


def _all_votes(question: OpenQuestion, missing: str) -> tuple[Vote, ...]:
    """Return the votes in the order in which the models were asked. `missing` is the failure of a silent model."""
    votes = question.votes
    return tuple([votes[m] if m in votes else _no_vote(question, m, missing) for m in question.models])


def _no_vote(question: OpenQuestion, model: str, failure: str) -> Vote:
    weight = question.weights.get(model)
    return Vote(model=model, action="HOLD", confidence=0.0, verdict="", failure=failure, weight=weight)
