"""`quorum models train boost`: trains a gradient-boosting rule, and backtests it walk-forward."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from quorum.cli.options import Archive, End, Overrides, Start
from quorum.cli.printing import print_table, say
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorum.research.learning.boost.train import Examples, Period
    from quorum.research.learning.card import Metric
    from quorum.schemas.book.book import Book

RULE, MODELS = "boost.py", "boost.json"
VOTING = ("analysts", "consensus", "rollout", "models", "budget")
"""Sections of a book that are about votes."""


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
    from msgspec.structs import replace

    from quorum.cli.backtest.replay import run_replay
    from quorum.connectors.files.code import read_code, read_source
    from quorum.console import Bar
    from quorum.replay.settings import Settings
    from quorum.research.learning.boost import train
    from quorum.schemas.base import NS_PER_S
    from quorum.storage.archive.sources import open_archive
    from quorum.storage.book.files import archive_of, build_book, read_settings
    from quorum.storage.span import parse_span
    from quorum.strategies.model.features import FeatureRows

    code = read_source(out / RULE if (out / RULE).exists() else Path(train.__file__).with_name("rule.py"))
    start_ns, end_ns = parse_span(start, end)
    if MODELS not in code.source:
        raise BookError(f"{out / RULE}: does not load {MODELS}; restore its @model line, or choose another --out")
    settings = _without_votes(read_settings(book, overrides))
    untrained = replace(code, files=())
    plain = build_book(settings | {"strategy": settings["strategy"] | {"rule": untrained}}, book)
    source = archive_of(plain, book, archive)
    frames = open_archive(source, plain, start_ns, end_ns).frames()
    examples = train.examples_of(FeatureRows(plain, untrained, may_compile=True), frames, horizon)
    with Bar() as bar:
        periods = list(bar.track(train.walk_forward(examples, folds, seed), folds + 1, description="training"))
    _write(out, code.source, plain, examples, periods, seed)
    _print_periods(examples, periods[:-1])
    trained = build_book(settings | {"strategy": settings["strategy"] | {"rule": read_code(out / RULE)}}, book)
    since_ns = int(periods[0].since) * NS_PER_S
    run_replay(trained, Settings(archive=source, out=out / "run", start_ns=since_ns, end_ns=end_ns))
    say("Each period of this backtest was traded by a model that knew only earlier outcomes.")
    say(f"To trade it, set strategy.rule to {out / RULE}, and keep bars of {plain.features.bar_s} s")


def _without_votes(settings: dict[str, Any]) -> dict[str, Any]:
    """Return a book's settings without its voters and without the parameters of its own rule."""
    kept = {name: each for name, each in settings.items() if name not in VOTING}
    strategy = kept.get("strategy")
    own = {name: each for name, each in strategy.items() if name != "with"} if isinstance(strategy, dict) else {}
    return kept | {"strategy": own | {"mode": "advisory"}}


def _write(out: Path, source: str, book: Book, examples: Examples, periods: Sequence[Period], seed: int) -> None:
    import msgspec

    from quorum.research.learning.card import CARD, Card, file_sha256, training_software, write_card
    from quorum.research.learning.data.votes import round_trip_bps
    from quorum.schemas.base import NS_PER_S
    from quorum.storage.newfolder import NewFolder

    cost_bps = max(round_trip_bps(book, each.id) for each in book.instruments)
    models = [{"since": each.since, "trees": each.trees} for each in periods]
    accuracy, always_up = _hit_rates(examples, periods[:-1])
    with NewFolder(out, (RULE, MODELS, CARD, "run")) as new:
        (new.path / RULE).write_bytes(source.encode())
        saved = {"cost_bps": cost_bps, "models": models}
        (new.path / MODELS).write_bytes(msgspec.json.encode(saved))
        card = Card(
            file=MODELS,
            sha256=file_sha256(new.path / MODELS),
            base="lightgbm",
            data_sha256=examples.sha256,
            data_until=int(examples.known_at.max()) * NS_PER_S,
            software=training_software(),
            seed=seed,
            settings={"bar_s": book.features.bar_s, "horizon_bars": examples.horizon_bars, "folds": len(periods) - 1},
            metrics={"direction": accuracy, "always_up": always_up},
        )
        write_card(new.path, card)
        new.publish()


def _hit_rates(examples: Examples, periods: Sequence[Period]) -> tuple[Metric, Metric]:
    """Return the accuracy of the models in consecutive periods, and that of always predicting a rise."""
    import numpy as np

    from quorum.research.learning.boost.train import hit_rate

    rows = slice(periods[0].rows.start, periods[-1].rows.stop)
    predicted = np.concatenate([each.predicted_bps for each in periods])
    return hit_rate(examples, rows, predicted), hit_rate(examples, rows, np.ones_like(predicted))


def _print_periods(examples: Examples, periods: Sequence[Period]) -> None:
    from quorum.formats import day
    from quorum.schemas.base import NS_PER_S

    rows, tests = [], [(day(int(each.since) * NS_PER_S), f"{each.trained:,}", [each]) for each in periods]
    for label, trained, tested in [*tests, ("all", "", periods)]:
        right, up = _hit_rates(examples, tested)
        interval = f"{right.low:.1%} to {right.high:.1%}"
        rows.append((label, trained, f"{right.count:,}", f"{right.value:.1%}", interval, f"{up.value:.1%}"))
    print_table(("from", "trained on", "tested on", "right", "95 % interval", "always up"), rows)
