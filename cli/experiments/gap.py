"""`quorum gap`: splits the difference between a live session and its backtest by cause."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.output import print_json

if TYPE_CHECKING:
    from quorum.experiments.gap.chain import Gap


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("gap")(gap)


def gap(
    run: Annotated[Path, typer.Argument(help="Folder that `quorum export` wrote.", metavar="LIVE_RUN")],
    archive: Annotated[
        str | None, typer.Option(help="Archive or lake for the backtest. Without it, data is not measured.")
    ] = None,
    code: Annotated[
        list[Path] | None, typer.Option(help="Your copy of a Python file of the book, unless trusted. Repeat for each.")
    ] = None,
    html: Annotated[Path | None, typer.Option(help="Write a page with a waterfall and the changed orders.")] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print exact amounts and all changed orders.")] = False,
) -> None:
    """Show why a live book made more or less than its backtest.

    Replays lead from the backtest to the session, one change at a time: data, decisions, latency, fees, fills. The
    parts add up exactly. No paid model is called. See docs/comparing.md.

    Example: quorum export btc --out runs/live && quorum gap runs/live --archive archive --html gap.html
    """
    from quorum.cli.replay.progress import fetch_progress
    from quorum.connectors.files.code import read_code
    from quorum.connectors.store.protocol import place_of
    from quorum.experiments.gap.chain import split_gap
    from quorum.experiments.gap.page import write_gap
    from quorum.experiments.gap.steps import Step

    files = [read_code(path) for path in code or []]
    with fetch_progress("replays", len(Step)) as advance:
        found = split_gap(run, place_of(archive) if archive else None, files, advance)
    if as_json:
        print_json(found)
    else:
        _print(found)
    if html:
        write_gap(found, html)


def _print(found: Gap) -> None:
    from quorum.experiments.gap.page import headline, remarks, rows
    from quorum.replay.formats import moment

    lines = [f"{found.book}, {moment(found.start)} to {moment(found.end)} UTC", headline(found), ""]
    for row in rows(found):
        if row.orders is None:
            lines.append(f"{row.label:<12}{row.text:>14}")
        elif row.orders:
            first = moment(row.orders[0].at)
            lines.append(f"  {row.label:<34}{row.text:>12}   changed orders: {len(row.orders):,}, from {first}")
    sys.stdout.write("\n".join([*lines, "", *remarks(found), ""]))
