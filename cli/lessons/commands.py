"""`quorum nightly` and `quorum lessons`: learn from a book's losses, read the evidence, and decide on it."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.live.control import BOOK, OPERATOR, REASON, WAIT, envelope, send
from quorum.schemas.errors import QuorumError

LESSON = typer.Argument(metavar="LESSON", help="The lesson's ID, or a unique prefix.")
commands = typer.Typer(name="lessons", no_args_is_help=True, rich_markup_mode=None)


def register(app: typer.Typer) -> None:
    """Add the command and the command group."""
    app.command("nightly")(nightly)
    app.add_typer(commands, help="Show win rates and lessons; approve or dismiss them.")


def nightly(
    book: Annotated[str, typer.Argument(metavar="BOOK", help="A live book's name, a BOOK.yaml, or a run's path.")],
    archive: Annotated[str | None, typer.Option(help="For a BOOK.yaml: its archive. Default: the book's.")] = None,
    start: Annotated[str | None, typer.Option("--from", help="For a BOOK.yaml: start, UTC.")] = None,
    end: Annotated[str | None, typer.Option("--to", help="For a BOOK.yaml: end, UTC, exclusive.")] = None,
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 30.0,
) -> None:
    """Learn from a book's losses, and propose lessons.

    A lesson is a rule to refuse entries, found on earlier trades and tested on later ones. A live book with
    `lessons.learn: true` reviews its trades now, and its lessons wait for `quorum lessons approve` unless it trusts
    them. Exit codes: those of `quorum control pause`.

    A BOOK.yaml is backtested first, and a run is read from its log. Neither needs Kafka or changes anything: lessons
    are printed as settings to paste. See docs/lessons.md.

    Example: quorum nightly my

    Example: quorum nightly examples/btc.yaml
    """
    from quorum.cli.lessons import printing, sources
    from quorum.schemas.events.lessons import ReviewRequested

    if sources.is_path(book) and not Path(book).is_dir():
        printing.print_search(sources.of_backtest(Path(book), archive, start, end))
    elif archive or start or end:
        raise QuorumError("--archive, --from and --to apply to a BOOK.yaml; omit them for a run or a live book")
    elif sources.is_path(book):
        printing.print_search(sources.of_run(Path(book)))
    else:
        seq = send(ReviewRequested(**envelope(book, "review", operator)), wait_s)
        printing.print_review(sources.review_steps(book, seq))


@commands.command("show")
def show(
    book: Annotated[str, typer.Argument(metavar="BOOK", help="A live book's name, or a run's path, such as ./run.")],
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Show win rates by condition, and each lesson's evidence.

    Conditions are the side, regime, weekday, hour and indicator pattern at the entry, and the models that voted for it.

    Example: quorum lessons show runs/btc
    """
    from quorum.cli.lessons import printing, sources

    history = sources.of_run(Path(book)) if sources.is_path(book) else sources.of_live(book)
    (printing.print_history_json if as_json else printing.print_history)(history)


@commands.command("approve")
def approve(
    book: Annotated[str, BOOK],
    lesson: Annotated[str, LESSON],
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Put a lesson in force until it expires.

    Risk then refuses the strategy's entries under its conditions. Exit codes: those of `quorum control pause`.

    Example: quorum lessons approve my 3fa9 --reason "thin market at night"
    """
    from quorum.cli.lessons.sources import lesson_id
    from quorum.schemas.events.lessons import LessonApproved

    meant = lesson_id(book, lesson)
    send(LessonApproved(**envelope(book, "approve", operator), lesson=meant, reason=reason), wait_s)


@commands.command("dismiss")
def dismiss(
    book: Annotated[str, BOOK],
    lesson: Annotated[str, LESSON],
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Decline a waiting lesson, or end one that is in force.

    It is not proposed again for `lessons.ttl_days`.
    """
    from quorum.cli.lessons.sources import lesson_id
    from quorum.schemas.events.lessons import LessonDismissed

    meant = lesson_id(book, lesson)
    send(LessonDismissed(**envelope(book, "dismiss", operator), lesson=meant, reason=reason), wait_s)
