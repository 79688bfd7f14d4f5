"""`quorum ops worker`: runs one role of live trading."""

from __future__ import annotations

import shlex
import sys
from decimal import Decimal, InvalidOperation
from pathlib import Path
from typing import Annotated, Literal

import typer

from quorum.cli.live.alerting import run_alerts
from quorum.cli.live.live import (
    ArchiverOptions,
    ComprehendOptions,
    Every,
    Host,
    Lake,
    Name,
    Port,
    ProcessorOptions,
    Start,
    run_roles,
)
from quorum.cli.options import Overrides, refuse_options
from quorum.cli.venue.executing import AccountOptions, execute
from quorum.cli.venue.options import CannotWithdraw, Confirm, Shadow, Url, VenueName
from quorum.schemas.errors import QuorumError

WithComprehend = Annotated[
    bool, typer.Option("--comprehend", help="Also measure sentiment with Amazon Comprehend; costs money.")
]
PerDayUsd = Annotated[
    str, typer.Option(help="Spending cap for Comprehend per UTC day.", metavar="USD", show_default=False)
]


def worker(
    ctx: typer.Context,
    role: Annotated[
        Literal["sequencer", "desk", "gateway", "executor", "archiver", "alerts", "bars", "sentiment", "feed"],
        typer.Argument(help="Role to run."),
    ],
    subject: Annotated[
        str, typer.Argument(help="Feed, routes of alerts, or a book to trust.", metavar="[FEED|ROUTES.yaml|BOOK.yaml]")
    ] = "",
    name: Name = "",
    port: Port = 0,
    host: Host = "127.0.0.1",
    start: Start = "latest",
    lake: Lake = "",
    every_s: Every = 60.0,
    topics: Annotated[list[str] | None, typer.Option("--topics", help="Archive only this topic; repeatable.")] = None,
    feeds: Annotated[Path | None, typer.Option(help="File that defines the feeds.", metavar="FEEDS.yaml")] = None,
    comprehend: WithComprehend = False,
    per_day_usd: PerDayUsd = "",
    venue: VenueName = "",
    confirm: Confirm = "",
    url: Url = "",
    cannot_withdraw: CannotWithdraw = False,
    shadow: Shadow = False,
    overrides: Overrides = None,
) -> None:
    """Run one role of live trading, to spread it over machines.

    Workers of the same role share its work; a feed has one worker. Workers read from Kafka which books to run; `quorum
    books apply BOOK.yaml` starts one. A worker runs a book's Python files only if they are trusted on its machine: pass
    BOOK.yaml to trust the files that it names.

    The executor trades on paper. With --venue it trades one book's REAL MONEY instead (docs/venues.md), and exits with
    code 8 when another takes over.

    \b
    Examples:
      quorum ops worker executor real.yaml --venue binance
      quorum ops worker alerts alerts.yaml
      quorum ops worker desk --worker desk-1
      quorum ops worker gateway btc.yaml
      quorum ops worker archiver --lake s3://bucket/lake
      quorum ops worker bars --from earliest
      quorum ops worker sentiment --comprehend --per-day-usd 1
      quorum ops worker feed binance --feeds feeds.yaml
    """
    paid = _comprehend_options(role, comprehend, per_day_usd)
    if (venue or confirm or url or cannot_withdraw or shadow) and not (role == "executor" and subject and venue):
        raise QuorumError("the options of an account need `quorum ops worker executor BOOK.yaml --venue NAME`")
    _check_options(role, subject, feeds, lake, topics)
    _refuse_unused(ctx, role, subject, overrides)
    if role == "feed":
        from quorum.cli.ops.feeding import run_feed

        run_feed([subject] if subject else [], feeds, name, port, host)
    elif role == "alerts":
        run_alerts(Path(subject), name, port, host)
    elif role == "bars" or role == "sentiment":  # noqa: PLR1714 - type checkers narrow only this form
        run_roles((), name, port, host, start, ProcessorOptions(role, paid))
    elif role == "archiver":
        run_roles((), name, port, host, start, ArchiverOptions(lake, every_s, _known(topics or [])))
    elif venue:
        from quorum.storage.book.files import inspect_book

        account = AccountOptions(venue, url, confirm, cannot_withdraw, shadow)
        execute(inspect_book(Path(subject), overrides), account, name, port, host)
    else:
        if subject:
            _trust(Path(subject), overrides or [], role)
        run_roles((role,), name, port, host, start, None)


def _refuse_unused(ctx: typer.Context, role: str, subject: str, overrides: list[str] | None) -> None:
    """Raise QuorumError if --set, --from or --every was given to a role that does not use it."""
    if overrides and (not subject or role in ("feed", "alerts")):
        raise QuorumError("--set changes the BOOK.yaml that a worker is given; name one, or omit --set")
    if role not in ("sequencer", "bars", "sentiment"):
        refuse_options(ctx, f"the role {role}", "start")
    if role != "archiver":
        refuse_options(ctx, f"the role {role}", "every_s")


def _check_options(role: str, subject: str, feeds: Path | None, lake: str, topics: list[str] | None) -> None:
    """Raise QuorumError if an option belongs to another role."""
    if subject and role in ("archiver", "bars", "sentiment"):
        raise QuorumError(
            f"unexpected argument {subject} for {role}; to start a book, run `quorum books apply BOOK.yaml`"
        )
    if role == "alerts" and not subject:
        raise QuorumError(
            "name the file with the routes: `quorum ops worker alerts ROUTES.yaml`; see docs/operations.md"
        )
    if feeds is not None and role != "feed":
        raise QuorumError(f"--feeds applies only to `quorum ops worker feed NAME`; omit it for {role}")
    if role == "archiver" and not lake:
        raise QuorumError("the archiver needs a lake; add --lake FOLDER or --lake s3://BUCKET/PREFIX")
    if role != "archiver" and (lake or topics):
        raise QuorumError(f"--lake and --topics apply only to the archiver; omit them for {role}")


def _trust(path: Path, overrides: list[str], role: str) -> None:
    """Trust the Python files of the book that was given to a worker."""
    from quorum.storage.book.files import load_book, trust_books

    book = load_book(path, overrides)
    if role == "executor" and book.accounts:
        raise QuorumError(f"the paper executor ignores books with accounts; add --venue {min(book.accounts)}")
    trust_books([book])
    files = ", ".join(map(str, book.code)) or "none"
    apply = shlex.join(["quorum", "books", "apply", str(path), *(f"--set={each}" for each in overrides)])
    sys.stdout.write(f"trusted Python files: {files}; to start or change the book, run `{apply}`\n")


def _comprehend_options(role: str, comprehend: bool, per_day_usd: str) -> ComprehendOptions | None:
    """Return the Comprehend client and its daily cap, or None if not requested. Raises QuorumError on bad options."""
    if not comprehend and not per_day_usd:
        return None
    usage = "quorum ops worker sentiment --comprehend --per-day-usd 1"
    if role != "sentiment" or not comprehend or not per_day_usd:
        raise QuorumError(f"--comprehend and --per-day-usd go together, and only for the sentiment worker: {usage}")
    try:
        usd = Decimal(per_day_usd)
    except InvalidOperation:
        usd = Decimal(0)
    if not usd.is_finite() or usd <= 0:
        raise QuorumError(f"--per-day-usd {per_day_usd!r} must be an amount above 0, as in `{usage}`")
    from quorum.connectors.models.comprehend import Comprehend

    return ComprehendOptions(Comprehend(), usd)


def _known(topics: list[str]) -> tuple[str, ...]:
    from quorum.schemas.topics import TOPICS

    names = [topic.name for topic in TOPICS]
    unknown = [topic for topic in topics if topic not in names]
    if unknown:
        raise QuorumError(f"{unknown[0]!r} is not a topic; the topics are {', '.join(names)}")
    return tuple(topics)
