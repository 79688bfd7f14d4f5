"""`quorum luck`: says whether a result is more than luck and the market."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.output import print_json


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("luck")(luck)


def luck(
    folder: Annotated[Path, typer.Argument(help="Folder of a run, a sweep or an experiment.")],
    other_trials: Annotated[
        int, typer.Option(help="Tries on this data that your log lacks: Gymnasium episodes, other tools, other people.")
    ] = 0,
    as_json: Annotated[bool, typer.Option("--json", help="Print the verdict and its figures as JSON.")] = False,
) -> None:
    """Judge whether a result is luck or skill.

    The more backtests you make on the same data, the better the best one looks. Quorum logs its own, and judges a
    run, or the first row of a sweep or an experiment, against what so many tries would find by chance. What holding
    the market would have earned does not count as skill. The log is QUORUM_TRIAL_LOG, by default
    ~/.local/state/quorum/trials.sqlite.

    Example: quorum luck runs/btc-sweep
    """
    import msgspec
    from rich.box import SIMPLE
    from rich.table import Column, Table

    from quorum.cli.console import Console
    from quorum.experiments.luck.choice import read_choice
    from quorum.experiments.luck.explain import LIMITS, explained

    choice = read_choice(folder)
    verdict, chosen = choice.verdict(other_trials), choice.chosen
    if as_json:
        print_json(msgspec.to_builtins(verdict) | {"run": chosen.name})
        return
    console = Console(highlight=False)
    console.print(verdict.sentence, style="bold", soft_wrap=True)
    console.print(f"Judged: {chosen.name}", soft_wrap=True)
    for caveat in verdict.caveats:
        console.print(caveat, style="bold yellow", soft_wrap=True)
    if verdict.figures:
        table = Table(Column(no_wrap=True), Column(justify="right", no_wrap=True), "", box=SIMPLE, show_header=False)
        for line in explained(verdict):
            table.add_row(*line)
        console.print(table)
        console.print(LIMITS, soft_wrap=True)
