"""What commands that call models share: the estimate and the exit code."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import typer

if TYPE_CHECKING:
    from quorum.replay.cassette.find import Estimate
    from quorum.replay.cassette.gateway import Asked
    from quorum.schemas.book.book import Book

INCOMPLETE = 1


def exit_if_unanswered(asked: Asked) -> None:
    """Print why questions have no vote and exit 1, if there are any."""
    from quorum.replay.cassette.find import unanswered, unusable

    reasons = unanswered(asked) + unusable(asked)
    for reason in reasons:
        sys.stderr.write(f"quorum: {reason}\n")
    if reasons:
        raise typer.Exit(INCOMPLETE)


def print_estimate(book: Book, found: list[Estimate]) -> None:
    """Print a table of open questions, tokens and cost per model, and the book's budget."""
    from rich.table import Table

    from quorum.console import Console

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
