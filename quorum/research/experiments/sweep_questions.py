"""Asks a sweep's models before its backtests, once for all books that lead to the same questions."""

import threading
from collections.abc import Callable, Sequence

import msgspec

from quorum.agents.consensus.prompt import instruction_of
from quorum.replay.cassette.find_questions import ArchiveSpan, asked_outside, check_answered, record_span
from quorum.replay.cassette.gateway import parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.settings import Progress, Reached, Sources
from quorum.schemas.book.book import Book
from quorum.schemas.book.costs import Fees
from quorum.schemas.codec import encode
from quorum.schemas.events.verdicts import NOTHING


def asks(book: Book) -> bool:
    """Return whether a book has models that must be asked before its replay."""
    return book.on_unrecorded == "ask" and bool(asked_outside(book))


def asking_books(books: Sequence[Book]) -> list[Book]:
    """Return one book for each set of questions that a sweep may put to outside models."""
    asking = (book for book in books if book.on_unrecorded == "ask" and parameters_of(book))
    return list({question_settings(book): book for book in asking}.values())


def ask_models(
    books: Sequence[Book],
    sources: Sources,
    on_progress: Callable[[Progress], None],
    on_asked: Callable[[Reached], None],
    stopping: threading.Event,
) -> list[str]:
    """Ask the models all questions of a sweep that have no recorded answer, and save the answers in the cassette.

    Return caveats: what the models cost, and whether the combinations were asked different questions. Combinations that
    lead to the same questions ask them once, and `per_run_usd` caps all of them together. Raises the errors of
    `record_span`, and QuorumError if a question stays unanswered, because runs that miss some answers cannot be
    compared.
    """
    from quorum.replay.cassette.ask_models import recorded_run  # noqa: PLC0415 - imports model clients

    distinct = asking_books(books)
    if sources.cassette is None or not distinct:
        return []
    recorded = RecordedVerdicts.load(sources.verdicts) if sources.verdicts else RecordedVerdicts()
    span = ArchiveSpan(sources.archive, sources.start_ns, sources.end_ns)
    run = recorded_run(distinct[0], *span[:3])
    usd = NOTHING
    for book in distinct:
        ends = book is distinct[-1]
        asked = record_span(book, span, sources.cassette, recorded, on_progress, on_asked, stopping, run=run, ends=ends)
        check_answered(book, asked)
        usd = asked.run_usd  # the books share one recording
    paid = f"Models cost ${usd:,.4f} in this sweep; returns are before these costs."
    varied = (
        f"The settings may change the questions in {len(distinct):,} ways, so rows can differ by their answers alone."
    )
    return [paid] * bool(usd) + [varied] * (len(distinct) > 1)


def question_settings(book: Book) -> bytes:
    """Return the settings that determine which questions are asked. Limits and stops usually do not."""
    if book.questions_depend_on_trades or book.questions_follow_rule:
        return encode(book)
    costs = [getattr(book.venue, name) for name in (*Fees.__struct_fields__, "fees")], book.instruments
    shown = {"horizon": book.strategy.bias_ttl_min, "costs": costs, "rule": book.strategy.rule}
    weighted = book.votes_on_weights and book.instruments
    terms = (
        instruction_of(book),
        book.documents,
        weighted,
        book.execution.at == "same_close",
        [(each.name, each.traded, each.member) for each in book.instruments],
        {name: value for name, value in shown.items() if book.shows(name)},
    )
    return msgspec.json.encode((book.name, book.features, book.text, book.analysts, book.models, book.consensus, terms))
