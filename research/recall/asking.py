"""Prices and asks the questions of a memory test, through the cassette and within the book's budget."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from quorum.replay.cassette.ask import Recording, recorded_run
from quorum.replay.cassette.find import Estimate, Span, estimate_of
from quorum.replay.cassette.gateway import Asked, load_asked, parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.settings import Reached
from quorum.research.recall.arms import Plan
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import Action, VerdictGiven, VerdictRequested

SIDES: dict[Action, int] = {"BUY": 1, "SELL": -1, "HOLD": 0}


def estimate(book: Book, plans: Sequence[Plan], cassette: Path) -> list[Estimate]:
    """Return the cost of the questions that the cassette does not answer, by model. No model is asked."""
    recorded = load_asked(cassette).recorded
    return [estimate_of(book, plan.model, _unanswered(book, plan, recorded), recorded) for plan in plans]


def ask(
    book: Book,
    plans: Sequence[Plan],
    span: Span,
    cassette: Path,
    on_asked: Callable[[Reached], None],
    stopping: threading.Event,
) -> Asked:
    """Ask and record what the cassette does not answer. Raises as `replay.cassette.find.record_span` does.

    The book's Python voters are run, so it must not come from a log.
    """
    known = load_asked(cassette)
    models = tuple(plan.model for plan in plans if _unanswered(book, plan, known.recorded))
    if not models:
        return known
    tested = replace(book, analysts=replace(book.analysts, models=models, screen=""))  # others need no API key
    with Recording(tested, cassette, f"memory-{recorded_run(book, *span[:3])}") as recording:
        asked = recording.asked
        recording.ask([each for plan in plans for each in _unanswered(book, plan, asked.recorded)], on_asked, stopping)
        return recording.finish(stopping)


def votes_of(book: Book, plan: Plan, recorded: RecordedVerdicts) -> dict[str, int]:
    """Return 1, -1 or 0 by request id, without invalid answers. A vote that the book would not count is 0."""
    parameters, least = parameters_of(book)[plan.model], book.consensus.min_confidence
    return {
        request.id: SIDES[verdict.action] if verdict.confidence and verdict.confidence >= least else 0
        for request in plan.requests()
        if isinstance(verdict := recorded.find(request, parameters), VerdictGiven)
    }


def _unanswered(book: Book, plan: Plan, recorded: RecordedVerdicts) -> list[VerdictRequested]:
    parameters = parameters_of(book)[plan.model]
    return list({each.id: each for each in plan.requests() if recorded.find(each, parameters) is None}.values())
