"""`quorum models train evaluate`: measures a trained model on examples that it has never seen."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.options import one_of, pairs
from quorum.cli.printing import print_columns, print_json, say

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from quorum.research.learning.card import Metric
    from quorum.research.learning.data.examples import Kind
    from quorum.research.learning.evaluation.evaluate import Evaluation
    from quorum.research.learning.evaluation.scores import Table

TITLES = {
    "headline": "Held-out headlines; lead: the first model's macro_f1 minus this voter's",
    "outcome": "Later prices; lead: the first model's profit_bps per question, after costs, minus this voter's",
    "teacher": "The teacher's later votes; lead: the first model's accuracy minus this voter's",
    "distillation": "Distillation",
    "serving": "Serving",
}
SCORES_PER_BLOCK = 4
WHOLE_FROM = 20
"""Scores of this size are printed without decimals."""
Takes = Annotated[
    list[str] | None,
    typer.Option(
        metavar="KIND=N",
        help="Use at most N examples of a kind, evenly spread: headline, outcome, teacher, concept or explanation.",
    ),
]


def parse_takes(takes: Sequence[str] | None) -> dict[Kind, int]:
    """Return the limits of `--take` by kind. Raises QuorumError if one is invalid."""
    from quorum.research.learning.data.examples import KINDS

    found = pairs("--take", takes, "KIND=N, such as outcome=600", r"\d+")
    return {one_of(KINDS, kind, "kind of example"): int(count) for kind, count in found.items()}


def evaluate(
    model: Annotated[Path, typer.Argument(help="Folder of a trained model.")],
    data: Annotated[Path, typer.Option(help="Folder from `quorum models train data`; its test split is used.")],
    beside: Annotated[
        list[Path] | None, typer.Option(help="Another model to compare, such as the untrained one.")
    ] = None,
    take: Takes = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print evaluation.json instead of the tables.")] = False,
) -> None:
    """Measure a model before it votes, as llama.cpp serves it.

    The offline voters, always HOLD and the majority class answer the same questions. Every score has a 95 % interval;
    those of leads are paired. The model's scores go on its card, and all of them into evaluation.json beside it.

    Example: quorum models train evaluate runs/model --data runs/examples --beside runs/untrained
    """
    evaluate_and_print([model, *(beside or ())], data, parse_takes(take), as_json=as_json)


def evaluate_and_print(
    folders: Sequence[Path], data: Path, most: Mapping[Kind, int], *, as_json: bool = False
) -> Evaluation:
    """Measure the first model beside the others, with a progress bar."""
    from quorum.console import counted_progress
    from quorum.research.learning.evaluation.evaluate import evaluate as measure

    with counted_progress("asking") as progress:
        found = measure(folders, data, most, progress)
    if as_json:
        print_json(found)
        return found
    for name, table in found.tables.items():
        say(TITLES[name])
        _print_scores(table)
    say(*found.cautions)
    return found


def _print_scores(table: Table) -> None:
    """Print a table in blocks of a few scores. A score that was measured on fewer cases than the rest says so."""
    scores = list(dict.fromkeys(score for row in table.values() for score in row))
    cases = max(metric.count for row in table.values() for metric in row.values())
    for start in range(0, len(scores), SCORES_PER_BLOCK):
        block = scores[start : start + SCORES_PER_BLOCK]
        rows = [(name, *(_cell(row[n], cases) if n in row else "" for n in block)) for name, row in table.items()]
        print_columns([(f"{cases:,} cases", *block), *rows])
        say("")


def _cell(metric: Metric, cases: int) -> str:
    value, low, high = (
        f"{each:z.{0 if metric.high >= WHOLE_FROM else 3}f}" for each in (metric.value, metric.low, metric.high)
    )
    return f"{value} [{low}, {high}]" + ("" if metric.count == cases else f" of {metric.count:,}")
