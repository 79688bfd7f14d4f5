"""`quorum models calibration`: measures how reliable each model's confidence was, over one or more runs."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.printing import print_json, print_table, say
from quorum.display.choices import one_of
from quorum.schemas.errors import ArchiveError

if TYPE_CHECKING:
    from quorum.reports.measures.calibration import Calibration
    from quorum.reports.measures.scorecard import PredictionScore


SPLITS = ("instrument", "timeframe", "regime")
"""What a scorecard can be split by, besides the model."""


def calibration(
    runs: Annotated[list[Path], typer.Argument(metavar="RUN", help="Folders of runs, with full logs.")],
    by: Annotated[list[str] | None, typer.Option(help="Split by instrument, timeframe or regime. Repeatable.")] = None,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print the results as JSON, by model or by the groups of --by.")
    ] = False,
) -> None:
    """Show how reliable each model's confidence was.

    A prediction is a BUY or SELL whose horizon has ended, and it was right if the price moved that way. For each model
    and for the vote, the command prints accuracy, profit factor, favorable and adverse excursions, and the Brier score.
    A reliability curve compares stated confidence with the actual hit rate. Several runs are pooled.

    Example: quorum models calibration runs/2017 runs/2022 --by regime --by timeframe
    """
    from quorum.reports.league.calls import Calls
    from quorum.reports.league.entrants import entrants_of
    from quorum.reports.measures.scorecard import calibrations, scorecard
    from quorum.runs.log import NOT_AUDITABLE
    from quorum.runs.rundir import RunDir

    read = [RunDir(run) for run in runs]
    for run in read:
        run.book()
        if run.log_mode() != "full":
            raise ArchiveError(
                f"{run.root}: {NOT_AUDITABLE[run.log_mode()].split(',')[0]}, so there are no outcomes; replay it"
            )
    entrants = [each for run in read for each in entrants_of(Calls.read(run))]
    found = calibrations(entrants)
    card = scorecard(entrants, [one_of(SPLITS, split, "split") for split in by or ()])
    if as_json:
        print_json(card if by else found)
    elif found:
        _print(found, card)
    else:
        say("no predictions to evaluate: no BUY or SELL has reached its horizon")


def _print(found: dict[str, Calibration], card: list[PredictionScore]) -> None:
    from quorum.reports.measures.scorecard import CAUTION, HEADINGS
    from quorum.schemas.events.accounting import VOTE_NAME

    print_table(("model", *card[0].group, *HEADINGS), (score.cells() for score in card))
    say(CAUTION)
    shown = {"the vote" if name == VOTE_NAME else name: one for name, one in found.items()}
    scores = []
    curve = []
    for name, one in shown.items():
        parts = [f"{value:.4f}" for value in (one.brier, one.reliability, one.resolution, one.uncertainty)]
        right = f"{one.hits / one.predictions:.1%}"
        scores.append((name, f"{one.predictions:,}", right, f"{one.mean_confidence:.1%}", *parts))
    print_table(("model", "n", "right", "stated", "Brier", "= reliability", "- resolution", "+ uncertainty"), scores)
    for k, rows in enumerate(zip(*[one.bins for one in shown.values()], strict=True)):
        cells = [f"{row.hit_rate:.0%} of {row.predictions:,}" if row.hit_rate is not None else "" for row in rows]
        if any(cells):
            curve.append((f"{k * 10} to {(k + 1) * 10} %", *cells))
    print_table(("stated", *shown), curve, "Hit rate by stated confidence")
