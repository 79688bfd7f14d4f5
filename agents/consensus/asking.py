"""Sends a question to the models, and opens the vote on it."""

from msgspec.structs import replace

from quorum.agents.consensus import second_round, tally
from quorum.agents.consensus.briefing import with_prompt_changes_per_model
from quorum.agents.desk import Desk
from quorum.agents.rollout import rounds
from quorum.agents.rollout.trials import panel_of
from quorum.schemas.base import derived_id
from quorum.schemas.events.verdicts import QuestionAsked


def ask(desk: Desk, draft: QuestionAsked) -> None:
    """Send a question to the models that it names. If it names none, ask the cheap screening model, or else all."""
    # An outage may have begun while the question waited for a document search.
    if _is_skipped_after_outage(draft, desk.now, desk.breakers.catching_up_until):
        return

    screening_model = desk.book.analysts.screen
    if draft.models:
        _send(desk, draft)
    elif screening_model:
        screen = desk.voting.screen
        screen.unanswered[draft.question] = _send(desk, replace(draft, models=(screening_model,)))
        screen.due = min(screen.due, draft.deadline_at)
    else:
        ask_panel(desk, draft)


def ask_panel(desk: Desk, draft: QuestionAsked) -> None:
    """Send a question to all models except the cheap screening model, for one or two rounds of voting.

    The *shadows* among them, such as models on trial, are asked and scored but have no vote.
    """
    panel = panel_of(desk, draft.question)
    shadows = tuple([model for model in panel.asked if model in panel.shadows])
    draft = replace(draft, models=panel.asked, shadows=shadows)

    if desk.book.consensus.second_round:
        second_round_ns = max(0, draft.deadline_at - desk.now) // 2  # each round gets half of the time
        first_round = _send(desk, draft, reserved_ns=second_round_ns)
        second_round.store_first_round(desk.voting.first_rounds, first_round)
    else:
        _send(desk, draft)


def _send(desk: Desk, draft: QuestionAsked, reserved_ns: int = 0) -> QuestionAsked:
    """Emit a question, start collecting votes on it, and return it as the models get it.

    The models must answer `reserved_ns` before the vote ends, which leaves that time for a second round.
    """
    question = replace(with_prompt_changes_per_model(desk.book, draft), deadline_at=draft.deadline_at - reserved_ns)

    # A question may have waited for the cheap screening model's answer, and the book may since have had an outage.
    # While it catches up, no model call is paid for. The vote is still opened, and ends without answers.
    if _is_skipped_after_outage(draft, desk.now, desk.breakers.catching_up_until):
        tally.expect_votes(desk, draft)
        return question

    # The id does not depend on the book's trades, so a what-if run with other limits finds the recorded answers.
    event_id = derived_id(draft.question, ",".join(draft.models), desk.now)
    asked = desk.publish(question, event_id)

    # An analysis that a person has requested is neither voted on nor scored.
    if not asked.is_analysis:
        rounds.add_question(desk, asked)
        tally.expect_votes(desk, draft)
    return asked


def _is_skipped_after_outage(draft: QuestionAsked, now: int, catching_up_until: int) -> bool:
    """Return whether a question is not sent because the book is catching up after an outage.

    A vote would then cost money, and open no position. A person's request is still answered.
    """
    return now < catching_up_until and draft.trigger != "request"
