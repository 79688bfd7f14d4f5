"""`quorum compare`: shows two finished runs side by side."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.output import print_json

if TYPE_CHECKING:
    from quorum.replay.difference.align import Difference
    from quorum.replay.difference.comparison import Comparison


def compare(
    a: Annotated[Path, typer.Argument(help="Folder of a run.")],
    b: Annotated[Path, typer.Argument(help="Folder of the run to compare with it.")],
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON instead of the tables.")] = False,
) -> None:
    """Show two runs side by side, and the first event in which they differ.

    Lists the settings that differ, and every metric with its difference. Warns if the runs had different periods, data
    or capital, or if one stopped trading early. Nothing is replayed; `quorum audit` proves a run's figures.

    Example: quorum compare runs/btc runs/pair
    """
    from quorum.replay.collector import gc_paused
    from quorum.replay.difference.comparison import compare_runs

    with gc_paused():
        compared = compare_runs(a, b).page()
    if as_json:
        print_json(compared)
    else:
        sys.stdout.write(f"A: {a}\nB: {b}\n")
        print_comparison(compared)


def print_comparison(compared: Comparison) -> None:
    """Print the settings, the metrics, the first differences and the caveats."""
    from rich.box import SIMPLE
    from rich.table import Column, Table

    from quorum.cli.console import Console
    from quorum.replay.formats import MINUS, measured, number
    from quorum.replay.report.compare import METRICS

    settings = Table(*(Column(name, overflow="fold") for name in ("setting", "A", "B")), box=SIMPLE)
    for changed in compared.settings:
        settings.add_row(changed.setting, changed.a, changed.b)
    metrics = Table("metric", *(Column(name, justify="right") for name in ("A", "B", f"B {MINUS} A")), box=SIMPLE)
    for pair in compared.metrics:
        label, unit = METRICS[pair.metric].label, METRICS[pair.metric].unit
        change = pair.difference
        difference = ""
        if change:
            size = f"{number(abs(change))} points" if unit == "%" else measured(abs(change), unit)
            difference = ("+" if change > 0 else MINUS) + size
        metrics.add_row(label, measured(pair.a, unit), measured(pair.b, unit), difference)
    console = Console(highlight=False)
    console.print(settings if compared.settings else "The books have the same settings.")
    console.print(metrics)
    console.print("\n".join(_differences(compared)), soft_wrap=True)
    for caveat in compared.caveats:
        console.print(caveat, style="bold yellow", soft_wrap=True)


def _differences(compared: Comparison) -> Iterator[str]:
    if compared.first is None:
        yield f"No difference: all {compared.equal_events:,} events are equal."
        return
    yield from _described("First difference", compared.first)
    if compared.consequences:
        yield f"  led to: {', '.join(dict.fromkeys(each.type for each in compared.consequences))}"
    if compared.decisions and compared.decisions[0] != compared.first:
        yield from _described("First decision that differs", compared.decisions[0])
    yield (
        f"{compared.differing_events:,} events differ, {compared.differing_decisions:,} of them decisions;"
        f" {compared.equal_events:,} are equal."
    )


def _described(title: str, difference: Difference) -> Iterator[str]:
    from quorum.replay.formats import moment

    sides = {name: event for name, event in (("A", difference.a), ("B", difference.b)) if event is not None}
    places = " and ".join(f"{name} (seq {event.seq})" for name, event in sides.items())
    yield f"{title}: {difference.type} at {moment(difference.at)}, {'only ' if len(sides) == 1 else ''}in {places}"
    if not difference.fields:
        yield f"  {difference.sentence}"
    for each in difference.fields:
        yield f"  {each.field}: {each.a} → {each.b}"
