"""Combines the verdicts on a question into one signal once enough models agree, or the deadline passes.

Only a model's first verdict counts, and only if it is on time. Failures and abstentions are not votes. If too few
models take a side because some have failed, the fallback model's vote decides, provided that it took one. It never
replaces a model that abstains. A question fails only after every model has answered or the deadline has passed, so the
order of the answers does not matter.

Votes may be weighted by measured accuracy. An action then wins if its models weigh more than `agree` - 1/2 equal votes.
If `agree` is 2 or more, at least two models must agree. See docs/voting.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from math import fsum
from typing import Literal

import msgspec
from msgspec.structs import replace

from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.rules.accuracy import EQUAL, NO_OUTCOMES, WHOLE, Accuracy, calibrated, weights_of
from quorum.agents.rules.levels import levels_of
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


class OpenQuestion(msgspec.Struct, kw_only=True):
    """A question that is waiting for verdicts."""

    instrument: str
    deadline_at: int
    models: list[str]
    votes: dict[str, Vote]
    verdicts: dict[str, VerdictGiven]
    weights: dict[str, int] = {}
    """Weight of each model's vote when the question was asked; empty if all votes weigh the same."""
    price: float = 0.0
    """Price of the instrument, as shown in the question."""
    atr: float = 0.0


class ConsensusState(State, kw_only=True):
    """Open questions by id, in the order in which they were asked."""

    open: dict[str, OpenQuestion]
    accuracy: dict[str, Accuracy] = msgspec.field(default_factory=dict)
    """Measured accuracy by model, if votes depend on it."""
    screening: dict[str, VerdictGiven | VerdictFailed | None] = msgspec.field(default_factory=dict)
    """Questions that only the screening model has been asked, if it also votes, with its answer or None."""
    alerted_at: dict[str, int] = msgspec.field(default_factory=dict)
    """Time of the last disagreement alert by instrument, in ns."""


class Consensus(Agent[ConsensusState]):
    """Counts the votes."""

    name = "consensus"

    def __init__(self, book: Book, voters: Callable[[str], tuple[str, ...]]) -> None:
        """Start without open questions. `voters` returns who votes on a question, by its id."""
        super().__init__(book, ConsensusState(open={}))
        self._voters = voters
        settings = book.consensus
        self._is_weighted = settings.weights == "accuracy"
        self._prior = settings.prior_outcomes
        self._equal = EQUAL if self._is_weighted else 1
        self._least = min(2, settings.agree)
        """Minimum number of models that must agree, regardless of their weights."""
        screen = book.analysts.screen
        self._screen = screen
        self._screen_votes = screen in book.analysts.models
        self._measured = set(book.asked)

    def adapt(self, before: Book) -> None:
        """Drop questions about instruments that have left the book, or all questions if the electorate has changed."""
        state = self.state
        if electorate(before) != electorate(self.book):
            state.open.clear()
            state.screening.clear()
        state.open = {key: question for key, question in state.open.items() if question.instrument in self.index_of}
        state.due = min([question.deadline_at for question in state.open.values()], default=NEVER)

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for questions, verdicts and the clock, and for outcomes if votes depend on them."""
        handlers: dict[type[Event], Handler] = {
            VerdictRequested: self.on_verdict_requested,
            VerdictGiven: self.on_answer,
            VerdictFailed: self.on_answer,
            ClockTicked: self.on_clock_ticked,
            ModelStageChanged: self.on_model_stage_changed,
        }
        if self.book.consensus.learns:
            handlers[OutcomeMeasured] = self.on_outcome_measured
        if self._screen_votes:
            handlers[QuestionScreened] = self.on_question_screened
        return handlers

    def on_outcome_measured(self, event: OutcomeMeasured) -> Iterable[Event]:
        """Update a model's accuracy. Open questions keep their weights."""
        if event.model in self._measured:
            self.state.accuracy.setdefault(event.model, Accuracy()).add(event)
        return ()

    def on_verdict_requested(self, event: VerdictRequested) -> Iterable[Event]:
        """Open the question, or add a model to it. A question to the screening model is not opened yet."""
        if event.shadow:
            return ()
        if event.model == self._screen:
            if self._screen_votes:
                self.state.screening[event.question] = None
            return ()
        question = self.state.open.get(event.question) or self._opened(event)
        question.models.append(event.model)
        return ()

    def _opened(self, event: VerdictRequested) -> OpenQuestion:
        """Open a question, and count the screening model's answer if that model has a vote."""
        state = self.state
        question = OpenQuestion(
            instrument=event.instrument, deadline_at=event.deadline_at, models=[], votes={}, verdicts={}
        )
        for part in event.prompt:
            if type(part) is PricePart and part.instrument == event.instrument:
                question.price, question.atr = part.close, part.atr
        if self._is_weighted:
            question.weights = weights_of(self._voters(event.question), state.accuracy, self._prior)
        state.open[event.question] = question
        state.due = min(state.due, event.deadline_at)
        if self._screen_votes:
            question.models.append(self._screen)
            answer = state.screening.pop(event.question, None)
            if answer is not None and self._waiting_for(answer) is question:
                self._count(answer, question)
        return question

    def on_question_screened(self, event: QuestionScreened) -> Iterable[Event]:
        """Discard the screening model's answer, since there will be no vote."""
        self.state.screening.pop(event.question, None)
        return ()

    def on_model_stage_changed(self, event: ModelStageChanged) -> Iterable[Event]:
        """Strike a model that has lost its vote from the open questions. The others decide them."""
        if event.stage in VOTING:
            return ()
        model = event.model
        struck = [(key, each) for key, each in self.state.open.items() if model in each.models]
        for _, question in struck:
            question.votes[model] = _no_vote(question, model, DEMOTED)
        return [result for key, question in struck for result in self._settle(event, key, question)]

    def on_answer(self, event: VerdictGiven | VerdictFailed) -> Iterable[Event]:
        """Count a vote, or record that a model gave no usable answer."""
        if event.model == self._screen and event.question in self.state.screening:
            self.state.screening[event.question] = event
            return ()
        question = self._waiting_for(event)
        if question is None:
            return ()
        self._count(event, question)
        return self._settle(event, event.question, question)

    def _count(self, event: VerdictGiven | VerdictFailed, question: OpenQuestion) -> None:
        """Record an answer as a vote."""
        weight = question.weights.get(event.model)
        if type(event) is VerdictFailed:
            failure = as_name(f"{event.reason}: {event.detail}" if event.detail else event.reason)
            question.votes[event.model] = Vote(
                model=event.model, action="HOLD", confidence=0.0, verdict=event.id, failure=failure, weight=weight
            )
        elif type(event) is VerdictGiven:
            action, confidence = self.counted(event)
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

    def counted(self, event: VerdictGiven) -> tuple[Action, float]:
        """Return the action and confidence that a verdict counts as. Below the book's minimum, it counts as HOLD."""
        settings, confidence = self.book.consensus, event.confidence
        if settings.calibrate and event.action != "HOLD":  # HOLD predicts nothing to calibrate by
            confidence = calibrated(confidence, self.state.accuracy.get(event.model, NO_OUTCOMES), self._prior)
        return event.action if confidence >= settings.min_confidence else "HOLD", confidence

    def _waiting_for(self, event: VerdictGiven | VerdictFailed) -> OpenQuestion | None:
        """Return the question that an answer belongs to, or None if it is late, unsolicited or the model's second."""
        question = self.state.open.get(event.question)
        if question is None or event.observed_at > question.deadline_at:
            return None
        if event.model not in question.models or event.model in question.votes:
            return None
        return question

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Close every question whose deadline has passed."""
        now = event.observed_at
        if now < self.state.due:
            return ()
        over = [(key, question) for key, question in self.state.open.items() if now >= question.deadline_at]
        return [result for key, question in over for result in self._settle(event, key, question, time_is_up=True)]

    def _settle(
        self, cause: Event, question_id: str, question: OpenQuestion, *, time_is_up: bool = False
    ) -> Sequence[Event]:
        """Close the question and return its result as soon as the result is certain."""
        result = self._result(cause, question_id, question, time_is_up=time_is_up)
        if result:
            self._close(question_id, question)
        return result

    def _result(self, cause: Event, question_id: str, question: OpenQuestion, *, time_is_up: bool) -> Sequence[Event]:
        """Return the agreed action, else the fallback model's, else the failure; nothing while more answers matter."""
        taken: list[str] = []
        agreeing: dict[Action, list[str]] = {}
        for vote in question.votes.values():
            if takes_side(vote):
                taken.append(vote.model)
                agreeing.setdefault(vote.action, []).append(vote.model)
        for action in ACTIONS:
            if action in agreeing and self._suffice(question, agreeing[action]):
                return (self._reached(cause, question_id, question, action),)
        waiting = [] if time_is_up else [model for model in question.models if model not in question.votes]
        fallback = self.book.consensus.fallback
        if fallback in taken and not self._suffice(question, taken + waiting):
            down = [vote.model for vote in _all_votes(question, SILENT) if vote.failure and vote.model not in waiting]
            if self._suffice(question, taken + down):
                return (self._reached(cause, question_id, question, question.votes[fallback].action, only=fallback),)
        return () if waiting else self._failed(cause, question_id, question, answered=self._suffice(question, taken))

    def _suffice(self, question: OpenQuestion, models: Sequence[str]) -> bool:
        """Return whether these models carry a vote if they agree: by number, or by weight if votes are weighted."""
        needed = self.book.consensus.agree
        if not self._is_weighted:
            return len(models) >= needed
        weight = sum([question.weights.get(model, 0) for model in models], WHOLE)
        return len(models) >= self._least and 2 * weight > (2 * needed - 1) * self._equal

    def _close(self, question_id: str, question: OpenQuestion) -> None:
        state = self.state
        del state.open[question_id]
        if question.deadline_at <= state.due:
            state.due = min([q.deadline_at for q in state.open.values()], default=NEVER)

    def _failed(self, cause: Event, question_id: str, question: OpenQuestion, *, answered: bool) -> Sequence[Event]:
        """Emit `ConsensusFailed`. The reason is `no_quorum` only if the models that failed could have made a quorum."""
        votes = _all_votes(question, SILENT)
        could_vote = [vote.model for vote in votes if vote.failure or takes_side(vote)]
        reason: Literal["disagreement", "no_quorum", "abstained"] = "disagreement"
        if not answered:
            reason = "no_quorum" if self._suffice(question, could_vote) else "abstained"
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
        failure = self.derive(failed, cause)
        if reason != "disagreement" or not self._may_alert(failure):
            return (failure,)
        text = f"{failure.instrument}: the models disagree ({', '.join(map(_in_words, votes))})"
        return failure, self.emit(AlertRaised, cause, failure.instrument, severity="warning", text=text)

    def _may_alert(self, failed: ConsensusFailed) -> bool:
        """Return whether the book wants disagreement alerts and the last one is old enough."""
        every = self.book.consensus.disagreement_alert_min
        now, last = failed.observed_at, self.state.alerted_at.get(failed.instrument)
        if every is None or (last is not None and now - last < every * NS_PER_MIN):
            return False
        self.state.alerted_at[failed.instrument] = now
        return True

    def _reached(self, cause: Event, question_id: str, question: OpenQuestion, action: Action, only: str = "") -> Event:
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
        return self.derive(reached, cause)


def electorate(book: Book) -> tuple[object, ...]:
    """Return who votes in a book, and by which rules. If either changes, earlier votes no longer count."""
    return book.analysts.models, book.analysts.screen, book.consensus


def is_voided(signal: ConsensusReached, change: ModelStageChanged) -> bool:
    """Return whether a signal rests on a model that has now lost its vote."""
    backers = [vote.model for vote in signal.votes if vote.action == signal.action and takes_side(vote)]
    return change.stage not in VOTING and change.model in backers


def takes_side(vote: Vote) -> bool:
    """Return whether a vote counts: it is neither a failure nor an abstention."""
    return not vote.failure and (vote.action != "HOLD" or vote.confidence > 0.0)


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
