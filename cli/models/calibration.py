"""`quorum models calibration`: measures how reliable each model's confidence was, over one or more runs."""

from __future__ import annotations

import sys
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.schemas.errors import ArchiveError

if TYPE_CHECKING:
    from quorum.reports.measures.calibration import Calibration
    from quorum.reports.measures.scorecard import Score

PIPED_WIDTH = 160
"""Width of a table that is not printed to a terminal, in characters."""


class Split(StrEnum):
    """What a scorecard can be split by, besides the model."""

    INSTRUMENT = "instrument"
    TIMEFRAME = "timeframe"
    REGIME = "regime"


def calibration(
    runs: Annotated[list[Path], typer.Argument(metavar="RUN", help="Folders of runs, with full logs.")],
    by: Annotated[list[Split] | None, typer.Option(help="Split each model's row by this. Repeat to combine.")] = None,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print JSON: calibration by model, or the rows of --by.")
    ] = False,
) -> None:
    """Show how reliable each model's confidence was.

    Prints accuracy, profit factor, excursions, Brier score and reliability curve of each model and of the vote. A
    prediction is a BUY or SELL whose horizon has ended; it was right if the price moved that way. Several runs are
    evaluated together.

    Example: quorum models calibration runs/2017 runs/2022 --by regime --by timeframe
    """
    import msgspec

    from quorum.reports.measures.calibration import calibrations
    from quorum.reports.measures.scorecard import scorecard
    from quorum.schemas.events.accounting import OutcomeMeasured
    from quorum.storage.log import NOT_AUDITABLE
    from quorum.storage.rundir import RunDir

    read = [RunDir(run) for run in runs]
    for run in read:
        run.book()
        if run.log_mode() != "full":
            raise ArchiveError(
                f"{run.root}: {NOT_AUDITABLE[run.log_mode()].split(',')[0]}, so there are no outcomes; replay it"
            )
    outcomes = [outcome for run in read for outcome in run.events("portfolio", OutcomeMeasured)]
    found, card = calibrations(outcomes), scorecard(outcomes, [split.value for split in by or ()])
    if as_json:
        sys.stdout.write(msgspec.json.encode(card if by else found).decode() + "\n")
    elif found:
        _print(found, card)
    else:
        sys.stdout.write("no predictions to evaluate: no BUY or SELL has reached its horizon\n")


def _print(found: dict[str, Calibration], card: list[Score]) -> None:
    from rich import box
    from rich.table import Table
    from rich.text import Text

    from quorum.console import Console
    from quorum.reports.measures.scorecard import CAUTION, HEADINGS
    from quorum.schemas.events.accounting import VOTE_NAME

    shown = {"the vote" if name == VOTE_NAME else name: one for name, one in found.items()}
    console = Console(file=sys.stdout, highlight=False)
    console = console if console.is_terminal else Console(file=sys.stdout, highlight=False, width=PIPED_WIDTH)
    table = Table(box=box.SIMPLE, collapse_padding=True)
    for heading in ("model", *card[0].group, *HEADINGS):
        table.add_column(heading, justify="right" if heading in HEADINGS else "left", overflow="fold")
    for score in card:
        table.add_row(*map(Text, score.cells()))
    console.print(table, CAUTION)
    scores = Table("model", box=box.SIMPLE)
    for heading in ("n", "right", "stated", "Brier", "= reliability", "- resolution", "+ uncertainty"):
        scores.add_column(heading, justify="right", no_wrap=True)
    for name, one in shown.items():
        parts = [f"{value:.4f}" for value in (one.brier, one.reliability, one.resolution, one.uncertainty)]
        right = f"{one.hits / one.predictions:.1%}"
        scores.add_row(name, f"{one.predictions:,}", right, f"{one.mean_confidence:.1%}", *parts)
    console.print(scores)
    curve = Table("stated", box=box.SIMPLE, title="Hit rate by stated confidence", title_justify="left")
    for name in shown:
        curve.add_column(name, justify="right")
    for k, rows in enumerate(zip(*[one.bins for one in shown.values()], strict=True)):
        cells = [f"{row.hit_rate:.0%} of {row.predictions:,}" if row.hit_rate is not None else "" for row in rows]
        if any(cells):
            curve.add_row(f"{k * 10} to {(k + 1) * 10} %", *cells)
    console.print(curve)
