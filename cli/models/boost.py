"""`quorum models train boost`: trains a gradient-boosting rule, and backtests it walk-forward."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.options import Archive, End, Overrides, Start
from quorum.cli.printing import print_table, say

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorum.research.learning.boost.train import Examples, Period


def boost(
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="Book whose instruments, bars and costs to use.")],
    out: Annotated[Path, typer.Option(help="Folder for the rule, its models and its backtest.")],
    horizon: Annotated[int, typer.Option(min=1, help="Bars over which the return is predicted.")] = 12,
    folds: Annotated[int, typer.Option(min=1, max=100, help="Test periods, each with a model of its own.")] = 5,
    seed: Annotated[int, typer.Option(min=0, max=2**31 - 1, help="Seed of the choice of features per tree.")] = 0,
    overrides: Overrides = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
) -> None:
    """Train gradient-boosted trees as a rule, and test them walk-forward.

    The later half of the data is cut into test periods. Each gets a model that knows only earlier outcomes, and a
    backtest with the book's costs and limits trades them in turn, without votes. A last model learns from all data.
    To use other features, edit boost.py in the folder and train again. See docs/machine-learning.md.

    Example: quorum models train boost btc.yaml --out models/boost --horizon 24
    """
    from quorum.cli.backtest.running import run_replay
    from quorum.connectors.files.code import read_code
    from quorum.console import Bar
    from quorum.replay.settings import Settings
    from quorum.research.learning.boost import train
    from quorum.research.learning.boost.folder import RULE, save, untrained_rule, without_votes
    from quorum.schemas.base import NS_PER_S
    from quorum.storage.archive.sources import open_archive
    from quorum.storage.book.files import archive_of, build_book, read_settings
    from quorum.storage.span import parse_span
    from quorum.strategies.model.features import FeatureRows

    untrained, (start_ns, end_ns) = untrained_rule(out), parse_span(start, end)
    settings = read_settings(book, overrides, archive)
    plain = build_book(without_votes(settings, untrained), book)
    source = archive_of(plain, book, archive)
    frames = open_archive(source, plain, start_ns, end_ns).unsplit_frames()
    examples = train.examples_of(FeatureRows(plain, untrained, may_compile=True), frames, horizon)
    with Bar() as bar:
        periods = list(bar.track(train.walk_forward(examples, folds, seed), folds + 1, description="training"))
    save(out, untrained.source, plain, examples, periods, seed)
    _print_periods(examples, periods[:-1])
    trained = build_book(without_votes(settings, read_code(out / RULE)), book)
    since_ns = int(periods[0].since) * NS_PER_S
    run_replay(trained, Settings(archive=source, out=out / "run", start_ns=since_ns, end_ns=end_ns))
    say("Each period of this backtest was traded by a model that knew only earlier outcomes.")
    say(f"To trade it, set strategy.rule to {out / RULE}, and keep bars of {plain.features.bar_s} s")


def _print_periods(examples: Examples, periods: Sequence[Period]) -> None:
    from quorum.formats import day
    from quorum.research.learning.boost.folder import hit_rates
    from quorum.schemas.base import NS_PER_S

    rows, tests = [], [(day(int(each.since) * NS_PER_S), f"{each.trained:,}", [each]) for each in periods]
    for label, trained, tested in [*tests, ("all", "", periods)]:
        right, up = hit_rates(examples, tested)
        interval = f"{right.low:.1%} to {right.high:.1%}"
        rows.append((label, trained, f"{right.count:,}", f"{right.value:.1%}", interval, f"{up.value:.1%}"))
    print_table(("from", "trained on", "tested on", "right", "95 % interval", "always up"), rows)
