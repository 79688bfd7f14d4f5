"""The folder of a boosted rule: its source, its models and their card, and the book that trades it."""

from collections.abc import Sequence
from pathlib import Path

import msgspec
import numpy as np

from quorum.files.overwriting import check_overwrite, loss_of_edits
from quorum.files.untrusted_paths import file_sha256
from quorum.research.learning.boost.train import Examples, WalkForwardPeriod, hit_rate
from quorum.research.learning.card import CARD, Card, Measurement, training_software, write_card
from quorum.research.learning.data.runs import round_trip_bps
from quorum.runs.atomic_folder import NewFolder, other_files
from quorum.runs.label import LABEL
from quorum.runs.replacing import irreplaceable
from quorum.runs.rundir import BOOK, RUN_FILES
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.user_code.code import read_source
from quorum.user_code.consent import admit, vouch_for

RULE = "boost.py"
MODELS = "boost.json"


def untrained_rule(out: Path) -> Code:
    """Return a folder's boosted-tree strategy, or else the template, without its trained models.

    Raises BookError if the strategy loads no model files, and ArchiveError if training would overwrite other files.
    """
    check_overwrite(out, _loss_in(out))
    code = read_source(out / RULE if (out / RULE).exists() else Path(__file__).with_name("rule.py"))
    if MODELS not in code.source:
        raise BookError(f"{out / RULE}: does not load {MODELS}; restore its @columns line, or choose another --out")
    untrained = msgspec.structs.replace(code, files=())
    if not (out / RULE).exists():
        return vouch_for(untrained)
    admit({out / RULE: untrained})
    return untrained


def _loss_in(out: Path) -> str:
    """Return what would be lost with the models in a folder and their backtest, or an empty string."""
    taken = [name for name in (MODELS, CARD) if (out / name).is_file()]
    if taken and not ((out / RULE).is_file() and MODELS in taken):
        return f"has no boosted rule, but a {taken[0]}"
    if loss := irreplaceable(out / "run") or ("has a label" if (out / "run" / LABEL).is_file() else ""):
        return f"has a folder `run` that {loss}"
    return loss_of_edits(out, (MODELS, CARD, *(f"run/{name}" for name in RUN_FILES)))


def save(
    out: Path, source: str, book: Book, examples: Examples, periods: Sequence[WalkForwardPeriod], seed: int
) -> None:
    """Write a trained boosted-tree strategy into `out`: its Python `source`, its models and their model card.

    Earlier ones are replaced, and their backtest is removed.
    """
    cost_bps = max(round_trip_bps(book, book.instruments[k], price) for k, price in examples.first_prices.items())
    models = [{"since": each.since, "trees": each.trees} for each in periods]
    accuracy, always_up = hit_rates(examples, periods[:-1])
    backtest = [*RUN_FILES, LABEL]
    if other_files(out / "run", backtest):
        backtest.remove(BOOK)  # without it, the next backtest would refuse a folder that has the user's files
    with NewFolder(out, (MODELS, CARD, *(f"run/{name}" for name in backtest))) as new:
        if not (out / RULE).exists():  # it is the user's to edit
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


def hit_rates(examples: Examples, periods: Sequence[WalkForwardPeriod]) -> tuple[Measurement, Measurement]:
    """Return the accuracy of the models in consecutive periods, and that of always predicting a rise."""
    rows = slice(periods[0].rows.start, periods[-1].rows.stop)
    predicted = np.concatenate([each.predicted_bps for each in periods])
    return hit_rate(examples, rows, predicted), hit_rate(examples, rows, np.ones_like(predicted))
