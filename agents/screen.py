"""Asks a cheap model first, and the other models only if it sees a reason to act.

If the screening model is confident in HOLD, or abstains, the question ends with `QuestionScreened`. In all other cases,
including failure, silence and doubt, the other models are asked. The screen can therefore save calls but never create a
signal.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.consensus import electorate
from quorum.agents.rollout.agent import Rollout
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import QuestionScreened
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven, VerdictRequested


class ScreenState(State, kw_only=True):
    """`due` is the next deadline of the screening model."""

    asked: dict[str, VerdictRequested]
    """Questions that the screening model has not answered yet, by question id."""


class Screen(Agent[ScreenState]):
    """Filters the questions of a book that names a screening model."""

    name = "screen"

    def __init__(self, book: Book, rollout: Rollout) -> None:
        """Start without open questions."""
        super().__init__(book, ScreenState(asked={}))
        settings = book.analysts
        self._screen, self._rollout = settings.screen, rollout
        self._others = tuple([model for model in settings.models if model != settings.screen])
        self._deadline = settings.deadline_s * NS_PER_S

    def adapt(self, before: Book) -> None:
        """Drop questions about instruments that have left the book, or all questions if the electorate has changed."""
        is_same, asked = electorate(before) == electorate(self.book), self.state.asked
        kept = {key: request for key, request in asked.items() if is_same and request.instrument in self.index_of}
        self.state.asked = kept
        self.state.due = min([request.deadline_at for request in kept.values()], default=NEVER)

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for questions, verdicts and the clock."""
        return {
            VerdictRequested: self.on_verdict_requested,
            VerdictGiven: self.on_verdict_given,
            VerdictFailed: self.on_verdict_failed,
            ClockTicked: self.on_clock_ticked,
        }

    def on_verdict_requested(self, event: VerdictRequested) -> Iterable[Event]:
        """Remember a question to the screening model."""
        if event.model == self._screen:
            self.state.asked[event.question] = event
            self.state.due = min(self.state.due, event.deadline_at)
        return ()

    def on_verdict_given(self, event: VerdictGiven) -> Iterable[Event]:
        """End the question if there is nothing to do. Ask the other models if there may be, or if this one is late."""
        request = self._answered(event)
        if request is None:
            return ()
        if not ends_question(event, request, self.book.analysts.screen_confidence):
            return self._ask_others(event, request)
        screened = QuestionScreened(
            id="",
            key=event.instrument,
            occurred_at=0,
            observed_at=0,
            instrument=event.instrument,
            question=event.question,
            model=event.model,
            confidence=event.confidence,
            spared=self._others,
        )
        return (self.derive(screened, event),)

    def on_verdict_failed(self, event: VerdictFailed) -> Iterable[Event]:
        """Ask the other models, since a failed screening rules nothing out."""
        request = self._answered(event)
        return () if request is None else self._ask_others(event, request)

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Ask the other models if the screening model has missed its deadline."""
        now = event.observed_at
        if now < self.state.due:
            return ()
        silent = [request for request in self.state.asked.values() if request.deadline_at <= now]
        for request in silent:
            self._forget(request.question)
        return [asked for request in silent for asked in self._ask_others(event, request)]

    def _answered(self, event: VerdictGiven | VerdictFailed) -> VerdictRequested | None:
        """Return the question that a verdict of the screening model answers, or None if there is none."""
        request = self.state.asked.get(event.question) if event.model == self._screen else None
        if request is not None:
            self._forget(event.question)
        return request

    def _forget(self, question: str) -> None:
        state = self.state
        del state.asked[question]
        state.due = min([request.deadline_at for request in state.asked.values()], default=NEVER)

    def _ask_others(self, cause: Event, request: VerdictRequested) -> list[Event]:
        """Send the same question to the other models. Their deadline counts from the original request."""
        drafts = self._rollout.requests(replace(request, deadline_at=request.observed_at + self._deadline))
        return [self.derive(draft, cause) for draft in drafts]


def ends_question(verdict: VerdictGiven, request: VerdictRequested, min_confidence: float) -> bool:
    """Return whether the screening model's verdict is on time, and is an abstention or a confident HOLD."""
    is_sure = not verdict.confidence or verdict.confidence >= min_confidence
    return verdict.action == "HOLD" and is_sure and verdict.observed_at <= request.deadline_at
