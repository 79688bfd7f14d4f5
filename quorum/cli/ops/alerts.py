"""`quorum ops alerts`: shows where a routes file sends alerts, and tests its channels."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated, get_args

import typer

from quorum.cli.options import refuse_options
from quorum.cli.printing import fail, print_table, say
from quorum.display.choices import one_of
from quorum.schemas.errors import QuorumError


def alerts(
    ctx: typer.Context,
    path: Annotated[Path, typer.Argument(metavar="ROUTES.yaml", help="Channels, routes and quiet hours.")],
    book: Annotated[str, typer.Option(help="Show the routes of this book.")] = "",
    test: Annotated[bool, typer.Option("--test", help="Send a test alert to each channel.")] = False,
    channel: Annotated[str, typer.Option(help="With --test: only this channel.")] = "",
) -> None:
    """Show where each kind of alert would go now, or test the channels.

    Needs no Kafka, and secrets only for --test. A test ignores quiet hours, and exits with 1 if a channel fails. In
    PagerDuty it opens an incident, which you must resolve. See docs/operations.md.

    \b
    Examples:
      quorum ops alerts examples/alerts.yaml
      quorum ops alerts alerts.yaml --test --channel team
    """
    if test:
        refuse_options(ctx, "--test", "book")
        _send_test(path, channel)
    else:
        refuse_options(ctx, "showing routes without --test", "channel")
        _show_routes(path, book)


def _show_routes(path: Path, book: str) -> None:
    from quorum.connectors.alerts.routes import load_routes
    from quorum.schemas.events.notices import NoticeKind, Severity
    from quorum.streams.alerts.outbox import notice_of

    routes, now = load_routes(path), time.time_ns()
    rows = []
    for kind in get_args(NoticeKind):
        cells = []
        for notice in (notice_of("", kind, severity, "", at=now, book=book) for severity in get_args(Severity)):
            names = [f"{name}{' (held)' * routes.holds(notice, name, now)}" for name in routes.channels_for(notice)]
            cells.append(", ".join(names) or "nobody")
        rows.append((kind, *cells))
    print_table(("kind", *get_args(Severity)), rows)


def _send_test(path: Path, channel: str) -> None:
    from quorum.connectors.alerts.channels import open_channel
    from quorum.connectors.alerts.message import message_of
    from quorum.connectors.alerts.routes import load_routes
    from quorum.connectors.alerts.transports import in_time
    from quorum.streams.alerts.outbox import notice_of

    routes, now, failed = load_routes(path), time.time_ns(), False
    notice = notice_of(f"test/{now}", "other", "warning", "This is a test of the channel. Nothing is wrong.", at=now)
    for name in [one_of(routes.channels, channel, "channel")] if channel else routes.channels:
        try:
            in_time(open_channel(routes.channels[name]))(message_of(notice, now))
            say(f"{name}: accepted; check that it has arrived")
        except QuorumError as error:
            say(f"{name}: FAILED: {error}")
            failed = True
    if failed:
        fail()
