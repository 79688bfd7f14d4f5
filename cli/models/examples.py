"""`quorum models train data`: turns runs and labeled texts into examples."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.printing import print_columns, say
from quorum.schemas.errors import BookError
from quorum.storage.span import parse_span, parse_time

MS_PER_MIN = 60_000
WEEK_MIN = 7 * 24 * 60


def data(
    out: Annotated[Path, typer.Option(help="New folder for the examples.")],
    runs: Annotated[list[Path] | None, typer.Argument(metavar="[RUN]...", help="Runs with a full log.")] = None,
    labeled: Annotated[
        list[Path] | None,
        typer.Option(help='JSON lines such as {"text": "…", "label": "bullish"}; also bearish and neutral.'),
    ] = None,
    labeled_until: Annotated[
        str | None, typer.Option(help="Date by which all those texts were written, UTC. Required with --labeled.")
    ] = None,
    teacher: Annotated[str, typer.Option(help="Learn this model's recorded answers instead of the outcomes.")] = "",
    horizon_min: Annotated[int, typer.Option(min=1, max=WEEK_MIN, help="How far ahead a vote looks.")] = 60,
    validation_from: Annotated[str | None, typer.Option(help="Start of the validation period, UTC.")] = None,
    test_from: Annotated[
        str | None, typer.Option(help="Start of the test period. By default, each period has a tenth of the examples.")
    ] = None,
) -> None:
    """Make training examples from runs and labeled texts.

    A run gives its questions, each answered by the action that would have paid after costs; explanations of its trades
    and risk decisions; and smart-money concepts on its bars. Examples are split by time into training, validation and
    test. No outcome, prompt or similar text is on both sides of a split. To learn from a lake, replay it first.

    Example: quorum models train data runs/btc --out runs/examples
    """
    from quorum.console import fetch_progress
    from quorum.formats import moment
    from quorum.research.learning.data.build import Recipe, build_examples
    from quorum.research.learning.data.examples import KINDS, SPLITS

    if not runs and not labeled:
        raise BookError("there is nothing to learn from; name a run, or a file with --labeled")
    if labeled and labeled_until is None:
        raise BookError("--labeled needs --labeled-until, so that a backtest can tell whether it looks ahead")
    first, second = parse_span(validation_from, test_from, ("--validation-from", "--test-from"))
    if (first is None) != (second is None):
        raise BookError("set both --validation-from and --test-from, or neither")
    starts = None if first is None or second is None else (first, second)
    recipe = Recipe(
        runs or (), labeled or (), parse_time(labeled_until) or 0, teacher, horizon_min * MS_PER_MIN, starts
    )
    with fetch_progress("reading", len(recipe.runs) + len(recipe.labeled) + 1) as advance:
        manifest = build_examples(recipe, out, lambda: advance(1))
    counts = manifest.counts
    kinds = [kind for kind in KINDS if any(kind in each for each in counts.values())]
    print_columns([("kind", *SPLITS), *((kind, *(f"{counts[n].get(kind, 0):,}" for n in SPLITS)) for kind in kinds)])
    if manifest.test_from:
        say(f"validation from {moment(manifest.validation_from)}, test from {moment(manifest.test_from)} UTC")
    say(*(f"dropped {count:,}: {reason}" for reason, count in manifest.dropped.items()), out)
