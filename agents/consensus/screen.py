"""Asks a cheap model first, and the other models only if it sees a reason to act.

If the screening model is confident in HOLD, or abstains, the question ends with `QuestionScreened`. In all other cases,
including failure, silence and doubt, the other models are asked. The screen can therefore save calls but never create a
signal.
"""

from msgspec.structs import replace

from quorum.agents.consensus.asking import ask_panel
from quorum.agents.desk import Desk
from quorum.agents.state.consensus import ScreenState, earliest_deadline, voting_setup
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import QuestionScreened
from quorum.schemas.events.verdicts import QuestionAsked, QuestionEvent, VerdictFailed, VerdictGiven


def on_settings(desk: Desk, old_book: Book) -> None:
    """Drop the screening model's questions about instruments that have left the book, or all if the voting changed."""
    screen = desk.voting.screen
    if voting_setup(old_book) != voting_setup(desk.book):
        screen.unanswered = {}
    screen.unanswered = {
        question_id: question
        for question_id, question in screen.unanswered.items()
        if question.instrument in desk.instruments
    }
    screen.due = earliest_deadline(screen.unanswered.values())


def end_question_or_ask_voters(desk: Desk, answer: VerdictGiven | VerdictFailed) -> None:
    """End a question if the screening model sees nothing to do. Otherwise, or if it failed, ask the other models."""
    settings = desk.book.analysts
    screening_model = settings.screen
    if answer.model != screening_model or answer.question not in desk.voting.screen.unanswered:
        return

    question = _pop_question(desk.voting.screen, answer.question)
    if isinstance(answer, VerdictFailed) or not ends_question(answer, question, settings.screen_confidence):
        _ask_other_models(desk, question)
        return

    # No vote follows, so the answer that was kept for it is dropped.
    desk.voting.tally.screening_answers.pop(answer.question, None)
    desk.emit(
        QuestionScreened,
        answer.instrument,
        answer.id,
        instrument=answer.instrument,
        question=answer.question,
        model=answer.model,
        confidence=answer.confidence,
        spared=tuple([model for model in settings.models if model != screening_model]),
    )


def ask_voters_if_screening_timed_out(desk: Desk) -> None:
    """Ask the other models each question on which the screening model has missed its deadline."""
    screen = desk.voting.screen
    overdue = [question_id for question_id, question in screen.unanswered.items() if question.deadline_at <= desk.now]
    for question_id in overdue:
        _ask_other_models(desk, _pop_question(screen, question_id))


def _pop_question(screen: ScreenState, question_id: str) -> QuestionAsked:
    """Stop waiting for the screening model's answer to a question, and return the question."""
    question = screen.unanswered.pop(question_id)
    screen.due = earliest_deadline(screen.unanswered.values(), lower_bound=screen.due)
    return question


def _ask_other_models(desk: Desk, question: QuestionAsked) -> None:
    """Send the screening model's question to the other models. Their deadline counts from when it was first asked."""
    deadline_at = question.observed_at + desk.book.analysts.deadline_s * NS_PER_S
    ask_panel(desk, replace(question, deadline_at=deadline_at))


def ends_question(verdict: VerdictGiven, question: QuestionEvent, min_confidence: float) -> bool:
    """Return whether the screening model's verdict makes it unnecessary to ask the other models."""
    if verdict.action != "HOLD" or verdict.observed_at > question.deadline_at:
        return False
    is_abstention = verdict.confidence == 0.0
    return is_abstention or verdict.confidence >= min_confidence
