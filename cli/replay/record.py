"""`quorum record`: asks models the questions of a replay and saves the answers, or estimates the cost."""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.replay.cassette.find import Estimate
    from quorum.replay.cassette.gateway import Asked
    from quorum.replay.settings import Reached
    from quorum.schemas.book.book import Book

INCOMPLETE = 1


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("record")(record)


def record(
    book: Annotated[Path, typer.Argument(help="Book whose models to ask, a BOOK.yaml.")],
    cassette: Annotated[Path, typer.Option(help="Folder for the recorded calls and answers; created if missing.")],
    archive: Annotated[
        str | None,
        typer.Option(help="Market data and texts: folder, file or s3://BUCKET/PREFIX. Default: the book's."),
    ] = None,
    start: Annotated[str | None, typer.Option("--from", help="Start, UTC: 2017-03-01[T12:00].")] = None,
    end: Annotated[str | None, typer.Option("--to", help="End, UTC, exclusive.")] = None,
    estimate: Annotated[
        bool, typer.Option("--estimate", help="Print the number of unanswered questions and their cost; make no calls.")
    ] = False,
) -> None:
    """Record the answers of a book's models, for free replays.

    Asks all questions that a replay would ask, within the book's budget, and saves the answers in a cassette. Questions
    that it already answers are not asked again. Ctrl-C keeps the answers; repeat the command to resume. Exits 1 if
    a question has no vote. Questions that timed out, did not reach the model or exceeded the budget are asked again the
    next time. A model that fails 20 questions in a row stops the recording.

    Example: quorum record examples/btc.yaml --from 2024-01-02 --cassette cassettes/btc --estimate
    """
    from quorum.cli.book.files import archive_of, load_book
    from quorum.cli.replay.progress import replay_progress
    from quorum.cli.span import parse_span
    from quorum.replay.cassette.find import Span, asked_outside, record_span
    from quorum.replay.cassette.find import estimate as estimated
    from quorum.replay.cassette.recorded import RecordedVerdicts
    from quorum.replay.collector import gc_paused

    read = load_book(book)
    if not asked_outside(read):
        raise BookError(f"{book}: uses only offline voters, so there is nothing to record")
    span = Span(archive_of(read, book, archive), *parse_span(start, end))
    if estimate:
        with gc_paused(), replay_progress() as on_progress:
            found = estimated(read, span, cassette, on_progress)
        print_estimate(read, found)
        return
    stopping = threading.Event()
    with (
        stopped_by_interrupt(stopping.set),
        replay_progress() as on_progress,
        asking_progress() as on_asked,
        gc_paused(),
    ):
        asked = record_span(read, span, cassette, RecordedVerdicts(), on_progress, on_asked, stopping)
    calls, cost = sum(asked.calls.values()), sum(asked.cost_usd.values())
    failures = len(asked.failed) + asked.unusable
    sys.stdout.write(
        f"{len(asked.requests) - asked.unusable:,} questions answered{f' and {failures:,} failed' if failures else ''}"
        f" by {calls:,} calls for ${cost:.6f}; {cassette} contains {len(asked.recorded):,} answers\n"
    )
    exit_if_unanswered(asked)


def exit_if_unanswered(asked: Asked) -> None:
    """Print why questions have no vote and exit 1, if there are any."""
    from quorum.replay.cassette.find import unanswered, unusable

    reasons = unanswered(asked) + unusable(asked)
    for reason in reasons:
        sys.stderr.write(f"quorum: {reason}\n")
    if reasons:
        raise typer.Exit(INCOMPLETE)


@contextmanager
def stopped_by_interrupt(stop: Callable[[], None]) -> Iterator[None]:
    """Call `stop` at the first Ctrl-C; a second one raises KeyboardInterrupt."""
    if threading.current_thread() is not threading.main_thread():  # no other thread receives signals
        yield
        return

    def on_interrupt(signum: int, frame: FrameType | None) -> None:
        del signum, frame
        signal.signal(signal.SIGINT, signal.default_int_handler)
        stop()

    before = signal.signal(signal.SIGINT, on_interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


@contextmanager
def asking_progress() -> Iterator[Callable[[Reached], None]]:
    """Yield a function that updates a progress bar with cost so far, worst-case cost to come and time left."""
    from rich.progress import BarColumn, MofNCompleteColumn, TextColumn, TimeRemainingColumn

    from quorum.cli.console import Bar

    bar = Bar(
        TextColumn("asking"),
        BarColumn(),
        MofNCompleteColumn(),
        TextColumn("${task.fields[cost]} spent, ${task.fields[worst]} at most to come,"),
        TimeRemainingColumn(),
        TextColumn("left"),
    )
    task = bar.add_task("", total=None, cost="0", worst="?")
    started = False

    def show(reached: Reached) -> None:
        nonlocal started
        if not started:
            started = True
            bar.start()
        bar.update(
            task,
            total=reached.whole,
            completed=reached.done,
            cost=f"{reached.cost_usd:.4f}",
            worst=f"{reached.worst_left_usd:.2f}",
        )

    try:
        yield show
    finally:
        if started:
            bar.stop()


def print_estimate(book: Book, found: list[Estimate]) -> None:
    """Print a table of open questions, tokens and cost per model, and the book's budget."""
    from rich.table import Table

    from quorum.cli.console import Console

    table = Table(title=f"{book.name}: unanswered questions, with maximum and likely cost")
    for name in ("model", "questions", "max\ntokens", "likely\ntokens", "max\nUSD", "USD with\nretries", "likely\nUSD"):
        table.add_column(name, justify="left" if name == "model" else "right", no_wrap=True)
    for each in found:
        table.add_row(
            each.model,
            f"{each.questions:,}",
            f"{each.prompt_tokens + each.reply_tokens:,}",
            f"{each.likely_prompt_tokens + each.likely_reply_tokens:,}",
            f"{each.worst_usd:,.4f}",
            f"{each.worst_retried_usd:,.4f}",
            f"{each.likely_usd:,.4f}",
        )
    console = Console()
    console.print(table)
    caps = [
        (span, getattr(book.budget, f"per_{span}_usd"))
        for span in ("call", "hour", "day", "run")
        if getattr(book.budget, f"per_{span}_usd") is not None
    ]
    limits = ", ".join(f"${cap} per {span}" for span, cap in caps) or "none: spending is unlimited"
    console.print(f"budget of all models: {limits}", highlight=False, soft_wrap=True)
    if book.questions_depend_on_trades:
        console.print(
            "With rag.show_to_models, questions change with the answers before them. The cost can exceed these"
            " figures, but not the budget.",
            highlight=False,
            soft_wrap=True,
        )
    if book.analysts.screen:
        console.print(
            f"Questions that depend on missing answers of the screen, {book.analysts.screen}, are not included.",
            highlight=False,
            soft_wrap=True,
        )
