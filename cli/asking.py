"""What commands that call models share: the estimate, the progress bar, Ctrl-C and the exit code."""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import TYPE_CHECKING

import typer

if TYPE_CHECKING:
    from quorum.replay.cassette.find import Estimate
    from quorum.replay.cassette.gateway import Asked
    from quorum.replay.settings import Reached
    from quorum.schemas.book.book import Book

INCOMPLETE, INTERRUPTED = 1, 130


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
