"""Puts a question to the models, and notes whose answers are awaited."""

from msgspec.structs import replace

from quorum.agents.consensus import second_round, tally
from quorum.agents.consensus.briefing import briefed
from quorum.agents.desk import Desk
from quorum.agents.rollout import rounds
from quorum.agents.rollout.stages import panel_of
from quorum.schemas.base import derived_id
from quorum.schemas.events.verdicts import QuestionAsked


def ask(desk: Desk, draft: QuestionAsked) -> None:
    """Send a question to the models that it names.

    If it names none, ask the cheap screening model first, or else all.
    """
    if _is_in_backlog(desk, draft):  # it has waited for a search of documents
        return
    if draft.models:
        _send(desk, draft)
    elif screen := desk.book.analysts.screen:
        state = desk.voting.screen
        state.asked[draft.question] = _send(desk, replace(draft, models=(screen,)))
        state.due = min(state.due, draft.deadline_at)
    else:
        ask_panel(desk, draft)


def ask_panel(desk: Desk, draft: QuestionAsked) -> None:
    """Send a question to all models except the screening model, and mark those whose answers are measured but do not
    vote.
    """
    _, asked, shadows = panel_of(desk, draft.question)
    draft = replace(draft, models=asked, shadows=tuple([name for name in asked if name in shadows]))
    if desk.book.consensus.second_round:
        half_ns = max(0, draft.deadline_at - desk.now) // 2  # the second round gets half of the time
        asked_first = _send(desk, draft, reserved_ns=half_ns)
        second_round.expect(desk, asked_first)
    else:
        _send(desk, draft)


def _send(desk: Desk, draft: QuestionAsked, reserved_ns: int = 0) -> QuestionAsked:
    """Emit a question. Its id does not depend on the book's trades, so a what-if with other limits asks the same.

    The models must answer `reserved_ns` before the vote ends.
    """
    sent = replace(briefed(desk.book, draft), deadline_at=draft.deadline_at - reserved_ns)
    if _is_in_backlog(desk, draft):  # the screen was asked before the outage, so the vote ends without answers
        tally.expect_votes(desk, draft)
        return sent

    asked = desk.publish(sent, derived_id(draft.question, ",".join(draft.models), desk.now))
    # An analysis that a person has requested is neither voted on nor scored.
    if not asked.is_analysis:
        rounds.add_question(desk, asked)
        tally.expect_votes(desk, draft)
    return asked


def _is_in_backlog(desk: Desk, draft: QuestionAsked) -> bool:
    """Return whether the book is catching up after an outage. A vote would then cost money, and open no position."""
    return desk.now < desk.breakers.catching_up_until and draft.trigger != "request"
