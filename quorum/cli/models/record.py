"""`quorum models record`: asks models the questions of a replay and saves the answers, or estimates the cost."""

import threading
from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.model_spending import confirm_recording, print_estimate
from quorum.cli.options import Archive, End, Overrides, Start, Yes
from quorum.cli.printing import fail, say, warn
from quorum.runs.time_span import parse_span
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.errors import BookError


def record(
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="Book whose models to ask.")],
    cassette: Annotated[
        Path | None, typer.Option(help="Folder for the calls and answers. Default: the book's replay.cassette.")
    ] = None,
    overrides: Overrides = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
    estimate: Annotated[
        bool, typer.Option("--estimate", help="Print the number of unanswered questions and their cost; make no calls.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Record the answers of a book's models, so that backtests can reuse them for free.

    The command asks every question that a backtest would ask, within the book's budget, and saves the answers in a
    folder called a cassette. Questions that are already answered there are skipped. Beyond $1, you confirm the price
    first, unless you have written a budget. Ctrl-C keeps the answers so far, and the same command resumes.

    Questions that timed out, did not reach the model or exceeded the budget are asked again the next time. The
    recording stops if a model fails 20 questions in a row. The exit code is 1 if a question is left without a vote.

    Example: quorum models record btc.yaml --from 2024-01-02 --cassette cassettes/btc --estimate
    """
    from quorum.archive.reader.archive import open_archive
    from quorum.books.files import cassette_of, load_book
    from quorum.connectors.models.running_costs import unbudgeted
    from quorum.replay.cassette.batches import submitted
    from quorum.replay.cassette.find_questions import ArchiveSpan, asked_outside, record_span, unanswered, unusable
    from quorum.replay.cassette.find_questions import estimate as estimated
    from quorum.replay.cassette.recorded import RecordedVerdicts
    from quorum.replay.progress import asking_progress, replay_progress
    from quorum.replay.settings import Sources
    from quorum.reports.measures.caveats.settings import of_text_keys
    from quorum.reports.measures.caveats.voters import of_versions, of_web_search

    read = load_book(book, overrides, archive)
    if not asked_outside(read):
        raise BookError(f"{book}: uses only offline voters, so there is nothing to record")
    if not (cassette := cassette or cassette_of(read, book)):
        raise BookError(f"{book}: names no cassette; add --cassette DIR, or set replay.cassette")
    sources = Sources.of(read, book, archive, parse_span(start, end), None, cassette=cassette)
    span = ArchiveSpan(sources.archive, sources.start_ns, sources.end_ns)
    source = open_archive(span.archive, read, span.start_ns, span.end_ns)
    warn(*of_text_keys(read, source), *of_web_search(read))
    if estimate:
        with gc_paused(), replay_progress() as on_progress:
            found = estimated(read, span, cassette, on_progress, source)
        print_estimate(read, found)
        if count := submitted(cassette):
            say(f"Questions that wait in a batch: {count:,}. They are priced here, but will not be sent again.")
        return
    if unbudgeted(read):
        confirm_recording([read], sources, cassette, yes=yes)
    stopping = threading.Event()
    with replay_progress() as on_progress, asking_progress(stopping.set) as on_asked, gc_paused():
        asked = record_span(read, span, cassette, RecordedVerdicts(), on_progress, on_asked, stopping, opened=source)
    calls = sum(asked.calls.values())
    cost = sum(asked.cost_usd.values())
    in_all = f" (${asked.run_usd:.6f} with earlier attempts)" if asked.run_usd > cost else ""
    failures = len(asked.failed) + asked.unusable
    say(
        f"{len(asked.requests) - asked.unusable:,} questions answered{f' and {failures:,} failed' if failures else ''}"
        f" by {calls:,} calls for ${cost:.6f}{in_all}; {cassette} contains {len(asked.recorded):,} answers"
    )
    warn(*of_versions(asked.coverage))
    if reasons := unanswered(asked) + unusable(asked):
        fail(*reasons)
