"""`quorum ledger`: what each voter of a run earned, net of its bill."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.output import print_json
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.replay.report.ledger import Step, VoterLedger


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("ledger")(ledger)


def ledger(
    run: Annotated[Path, typer.Argument(help="Folder of a run.")],
    orders: Annotated[
        str | None, typer.Option(metavar="VOTER", help="List the orders that this voter changed.")
    ] = None,
    silent: Annotated[
        list[str] | None,
        typer.Option(metavar="VOTER", help="With --orders: another voter that abstains. Repeat for each."),
    ] = None,
    archive: Annotated[str | None, typer.Option(help="The run's archive, if it has moved or is in a bucket.")] = None,
    workers: Annotated[int, typer.Option(min=1, help="Number of processes; each loads the archive into memory.")] = 1,
    keep: Annotated[bool, typer.Option(help="Write ledger.json to the run, and add the ledger to its report.")] = True,
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON instead of the table.")] = False,
) -> None:
    """Show what each voter earned, net of its API bill.

    Replays the run for every combination of voters while the others abstain: 8 replays for 3 voters, 256 for 8. A
    voter's share is what it adds on average (its Shapley value), and the shares add up to the profit. Answers come from
    the run, so no model is paid. See docs/explaining.md.

    Example: quorum ledger runs/btc; quorum ledger runs/btc --orders trend
    """
    from quorum.cli.replay.progress import fetch_progress
    from quorum.connectors.store.protocol import place_of
    from quorum.experiments.ledger.shares import ledger_of, step_of
    from quorum.replay.report.compare import Finished
    from quorum.replay.report.ledger import Step, keep_ledger
    from quorum.replay.rundir import LEDGER, REPORT

    if silent and not orders:
        raise BookError("--silent selects the other voters for --orders; add --orders VOTER")
    finished, place = Finished.read(run), place_of(archive) if archive else None
    replays = 2 + bool(silent) if orders else 2 ** len(finished.book.analysts.models)
    found: Step | VoterLedger
    with fetch_progress(f"{replays:,} replays", replays) as advance:
        if orders:
            found = step_of(finished, orders, silent or (), place, advance)
        else:
            found = ledger_of(finished, place, workers, advance)
    if as_json:
        print_json(found)
    elif isinstance(found, Step):
        _print_orders(found)
    else:
        _print_ledger(found)
    if keep and not isinstance(found, Step):
        keep_ledger(found, run)
        if not as_json:
            kept = run / (REPORT if (run / REPORT).is_file() else LEDGER)
            sys.stdout.write(f"For the orders behind each share, use --orders VOTER or open {kept}\n")


def _print_ledger(found: VoterLedger) -> None:
    from rich.box import HORIZONTALS
    from rich.table import Column, Table

    from quorum.cli.console import Console
    from quorum.replay.report.ledger import HEADINGS

    figures = (Column(heading, justify="right", overflow="fold") for heading in HEADINGS[1:])
    table = Table(
        Column(HEADINGS[0], overflow="fold"),
        *figures,
        box=HORIZONTALS,
        padding=(0, 1, 0, 0),
        show_edge=False,
        title=f"What each voter earned, {found.currency}",
    )
    for line in (*found.lines, found.total):
        table.add_row(line.label, *line.cells(), end_section=line is found.lines[-1])
    Console().print(table)
    sys.stdout.writelines(f"{note}\n" for note in found.notes())


def _print_orders(step: Step) -> None:
    """Print one line per order, however narrow the terminal is, so that ids stay whole."""
    from quorum.replay.report.ledger import ORDER_HEADINGS

    rows = [ORDER_HEADINGS, *(order.cells() for order in step.orders)] if step.orders else []
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    sys.stdout.writelines("  ".join(map(str.ljust, row, widths)).rstrip() + "\n" for row in rows)
    sys.stdout.write(f"{step.sentence}\n")
