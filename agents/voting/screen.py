"""Asks a cheap model first, and the other models only if it sees a reason to act.

If the screening model is confident in HOLD, or abstains, the question ends with `QuestionScreened`. In all other cases,
including failure, silence and doubt, the other models are asked. The screen can therefore save calls but never create a
signal.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.voting import voting_setup
from quorum.agents.voting.agent import Voting
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import QuestionScreened
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven, VerdictRequested


def adapt(voting: Voting, before: Book) -> None:
    """Drop questions about instruments that have left the book, or all if the voting setup has changed."""
    is_same, asked = voting_setup(before) == voting_setup(voting.book), voting.state.screen.asked
    kept = {key: request for key, request in asked.items() if is_same and request.instrument in voting.index_of}
    voting.state.screen.asked = kept
    voting.state.screen.due = min([request.deadline_at for request in kept.values()], default=NEVER)


def on_verdict_requested(voting: Voting, event: VerdictRequested) -> Iterable[Event]:
    """Remember a question to the screening model."""
    if event.model == voting.screen:
        voting.state.screen.asked[event.question] = event
        voting.state.screen.due = min(voting.state.screen.due, event.deadline_at)
    return ()


def on_verdict_given(voting: Voting, event: VerdictGiven) -> Iterable[Event]:
    """End the question if there is nothing to do. Ask the other models if there may be, or if this one is late."""
    request = _answered(voting, event)
    if request is None:
        return ()
    if not ends_question(event, request, voting.book.analysts.screen_confidence):
        return _ask_others(voting, event, request)
    screened = QuestionScreened(
        id="",
        key=event.instrument,
        occurred_at=0,
        observed_at=0,
        instrument=event.instrument,
        question=event.question,
        model=event.model,
        confidence=event.confidence,
        spared=tuple([name for name in voting.book.analysts.models if name != voting.screen]),
    )
    return (voting.derive(screened, event),)


def on_verdict_failed(voting: Voting, event: VerdictFailed) -> Iterable[Event]:
    """Ask the other models, since a failed screening rules nothing out."""
    request = _answered(voting, event)
    return () if request is None else _ask_others(voting, event, request)


def on_clock_ticked(voting: Voting, event: ClockTicked) -> Iterable[Event]:
    """Ask the other models if the screening model has missed its deadline."""
    now = event.observed_at
    if now < voting.state.screen.due:
        return ()
    silent = [request for request in voting.state.screen.asked.values() if request.deadline_at <= now]
    for request in silent:
        _forget(voting, request.question)
    return [asked for request in silent for asked in _ask_others(voting, event, request)]


def _answered(voting: Voting, event: VerdictGiven | VerdictFailed) -> VerdictRequested | None:
    """Return the question that a verdict of the screening model answers, or None if there is none."""
    request = voting.state.screen.asked.get(event.question) if event.model == voting.screen else None
    if request is not None:
        _forget(voting, event.question)
    return request


def _forget(voting: Voting, question: str) -> None:
    state = voting.state.screen
    del state.asked[question]
    state.due = min([request.deadline_at for request in state.asked.values()], default=NEVER)


def _ask_others(voting: Voting, cause: Event, request: VerdictRequested) -> list[Event]:
    """Send the same question to the other models. Their deadline counts from the original request."""
    return voting.requests(cause, replace(request, deadline_at=request.observed_at + voting.deadline))


def ends_question(verdict: VerdictGiven, request: VerdictRequested, min_confidence: float) -> bool:
    """Return whether the screening model's verdict is on time, and is an abstention or a confident HOLD."""
    is_sure = not verdict.confidence or verdict.confidence >= min_confidence
    return verdict.action == "HOLD" and is_sure and verdict.observed_at <= request.deadline_at
