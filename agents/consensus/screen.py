"""Asks a cheap model first, and the other models only if it sees a reason to act.

If the screening model is confident in HOLD, or abstains, the question ends with `QuestionScreened`. In all other cases,
including failure, silence and doubt, the other models are asked. The screen can therefore save calls but never create a
signal.
"""

from msgspec.structs import replace

from quorum.agents.consensus.asking import ask_panel
from quorum.agents.desk import Desk
from quorum.agents.state.consensus import next_deadline, voting_setup
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import QuestionScreened
from quorum.schemas.events.verdicts import QuestionAsked, QuestionEvent, VerdictFailed, VerdictGiven


def adapt(desk: Desk, before: Book) -> None:
    """Drop questions about instruments that have left the book, or all if the voting setup has changed."""
    is_same = voting_setup(before) == voting_setup(desk.book)
    asked = desk.voting.screen.asked
    kept = {key: request for key, request in asked.items() if is_same and request.instrument in desk.instruments}
    desk.voting.screen.asked = kept
    desk.voting.screen.due = next_deadline(kept.values())


def record_answer(desk: Desk, event: VerdictGiven | VerdictFailed) -> None:
    """Handle the screening model's answer: end the question if it sees nothing to do, and otherwise ask the other
    models.

    The other models are also asked if the screening model failed or answered late.
    """
    settings = desk.book.analysts
    if event.model != settings.screen or event.question not in desk.voting.screen.asked:
        return

    request = _pop(desk, event.question)
    if isinstance(event, VerdictFailed) or not ends_question(event, request, settings.screen_confidence):
        _ask_others(desk, request)
        return

    # No vote follows, so the answer that was kept for it is dropped.
    desk.voting.consensus.screening.pop(event.question, None)
    desk.emit(
        QuestionScreened,
        event.instrument,
        event.id,
        instrument=event.instrument,
        question=event.question,
        model=event.model,
        confidence=event.confidence,
        spared=tuple([name for name in settings.models if name != settings.screen]),
    )


def pass_over_silence(desk: Desk) -> None:
    """Ask the other models if the screening model has missed its deadline."""
    for key in [key for key, request in desk.voting.screen.asked.items() if request.deadline_at <= desk.now]:
        _ask_others(desk, _pop(desk, key))


def _pop(desk: Desk, question: str) -> QuestionAsked:
    state = desk.voting.screen
    request = state.asked.pop(question)
    state.due = next_deadline(state.asked.values(), state.due)
    return request


def _ask_others(desk: Desk, request: QuestionAsked) -> None:
    """Send the same question to the other models. Their deadline counts from the original request."""
    ask_panel(desk, replace(request, deadline_at=request.observed_at + desk.book.analysts.deadline_s * NS_PER_S))


def ends_question(verdict: VerdictGiven, request: QuestionEvent, min_confidence: float) -> bool:
    """Return whether the screening model's verdict makes it unnecessary to ask the other models.

    That is so if it came in time, and is an abstention or a HOLD with at least `min_confidence`.
    """
    is_sure = not verdict.confidence or verdict.confidence >= min_confidence
    return verdict.action == "HOLD" and is_sure and verdict.observed_at <= request.deadline_at
