"""`quorum attribution`: where the profit of a run came from."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.output import print_json

if TYPE_CHECKING:
    from quorum.replay.report.attribution.tables import Attribution

BAR_CHARS = 10


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("attribution")(attribution)


def attribution(
    run: Annotated[Path, typer.Argument(help="Folder of a run.")],
    by: Annotated[
        list[str] | None,
        typer.Option(
            help="Only this table: source, model, instrument, regime, side, holding or hour. Repeat for each."
        ),
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON instead of the tables.")] = False,
) -> None:
    """Show where the profit of a run came from.

    Splits it into market, timing, sizing and costs, and by model, instrument, regime, side, holding time and hour. Each
    table adds up to the change in equity. Reads the log and replays nothing. See docs/explaining.md.

    Example: quorum attribution runs/btc --by source --by side
    """
    from msgspec.structs import replace

    from quorum.replay.difference.changes import one_of
    from quorum.replay.report.attribution.tables import TITLES, attribute
    from quorum.replay.report.compare import Finished

    keys = [one_of(TITLES, key, "table") for key in by or TITLES]
    finished = Finished.read(run)
    found = attribute(finished.results())
    found = replace(found, by={key: found.by[key] for key in keys}, notes=[*finished.caveats, *found.notes])
    if as_json:
        print_json(found)
    else:
        _print(found)


def _print(found: Attribution) -> None:
    from rich.table import Column, Table

    from quorum.cli.console import Console
    from quorum.replay.formats import signed
    from quorum.replay.report.attribution.tables import TITLES

    figures = (Column(heading, justify="right", no_wrap=True) for heading in ("Trades", found.currency))
    table = Table(Column(overflow="fold"), *figures, Column(no_wrap=True))
    for key, parts in found.by.items():
        table.add_row(TITLES[key], style="bold")
        most = max((abs(part.pnl) for part in parts), default=0) or 1
        for part in parts:
            length = round(BAR_CHARS * part.pnl / most)
            bar = f"{'█' * -length:>{BAR_CHARS}}│{'█' * length}"
            table.add_row(f"  {part.name}", f"{part.trades:,}" if part.trades else "", signed(part.pnl), bar)
        table.add_section()
    table.add_row("Each adds up to", "", signed(found.profit), style="bold")
    Console().print(table)
    sys.stdout.writelines(f"{note}\n" for note in found.notes)
