"""Trains one model per period, each on the outcomes known when its period begins.

The rule uses each model only in its own period. So a backtest of the rule is a walk-forward test, and the same file
trades live with the last model.
"""

from collections.abc import Iterator
from hashlib import sha256
from typing import NamedTuple

import lightgbm
import numpy as np

from quorum.archive.reader.archive import Archive
from quorum.market.frame import Floats
from quorum.reports.confidence_intervals import effective_size, wilson
from quorum.reports.purging import purged_split
from quorum.research.feature_table import FEATURES, FeatureRows
from quorum.research.learning.card import Measurement
from quorum.schemas.errors import ArchiveError
from quorum.series import bars as b
from quorum.series.define import Bar

MIN_ROWS = 200
"""Fewest examples in a period."""
TREES = 100
PARAMETERS = {
    "objective": "l2",
    "learning_rate": 0.03,
    "num_leaves": 8,
    "feature_fraction": 0.7,
    "lambda_l2": 10.0,
    "deterministic": True,
    "force_col_wise": True,
    "num_threads": 1,
    "verbosity": -1,
}
"""Small trees, because returns are mostly noise. They are not tuned: that would use the test periods."""
CLIPPED_PCT = 1.0
"""Share of the returns at each end that is cut back in training, so that a few crashes do not decide every split."""


class Examples(NamedTuple):
    """Rows of features in order of time, each with the return that followed. Times are in seconds."""

    names: tuple[str, ...]
    features: Floats
    at: Floats
    known_at: Floats
    return_bps: Floats
    horizon_bars: int
    first_prices: dict[int, float]
    """By instrument: the price at which a fee per unit is valued. A later one would look ahead."""

    @property
    def sha256(self) -> str:
        """Digest of the features and the returns."""
        return sha256(self.features.tobytes() + self.return_bps.tobytes()).hexdigest()


class WalkForwardPeriod(NamedTuple):
    """One walk-forward period: the model trained on the data before it, and that model's predictions within it.

    The last period begins after the data ends, so it has no predictions.
    """

    since: float
    trees: str
    trained: int
    rows: slice
    predicted_bps: Floats


def examples_of(features: FeatureRows, archive: Archive, horizon_bars: int) -> Examples:
    """Return each bar's features with the return of its instrument over the next bars."""
    rows = features.table(archive)
    instruments = rows[:, Bar._fields.index("instrument")]
    later = np.full(len(rows), -1)
    prices = {}
    for instrument in np.unique(instruments):
        own = np.flatnonzero(instruments == instrument)
        later[own[:-horizon_bars]] = own[horizon_bars:]
        prices[int(instrument)] = float(rows[own[0], b.CLOSE])
    now = rows[later >= 0]
    then = rows[later[later >= 0]]
    return_bps = 1e4 * (then[:, b.CLOSE] / now[:, b.CLOSE] - 1.0)
    return Examples(features.names, now[:, FEATURES], now[:, b.TIME], then[:, b.TIME], return_bps, horizon_bars, prices)


def walk_forward(examples: Examples, folds: int, seed: int) -> Iterator[WalkForwardPeriod]:
    """Train a model for each of `folds` test periods, on the outcomes known before it, and yield the periods.

    They cover the later half of the examples. A last one has a model trained on all examples. Raises ArchiveError if
    the examples are too few.
    """
    count = len(examples.at)
    if count < 2 * folds * max(MIN_ROWS, 2 * examples.horizon_bars):
        raise ArchiveError(
            f"{count:,} bars have features and an outcome, too few for {folds} test periods; use more data, shorter"
            " bars, a shorter horizon or fewer --folds"
        )
    firsts = np.linspace(count // 2, count, folds, endpoint=False, dtype=int)
    starts = [*examples.at[firsts], examples.known_at.max() + 1]
    for since, until in zip(starts, [*starts[1:], np.inf], strict=True):
        known = purged_split(examples.at, examples.known_at, [since]) == 0
        rows = slice(*examples.at.searchsorted([since, until]))
        model = _fit(examples, known, seed)
        predicted = np.asarray(model.predict(examples.features[rows])) if rows.stop > rows.start else np.empty(0)
        yield WalkForwardPeriod(float(since), model.model_to_string(), int(known.sum()), rows, predicted)


def _fit(examples: Examples, known: np.ndarray, seed: int) -> lightgbm.Booster:
    """Fit deviations from the mean return: a past trend is no forecast."""
    returns = examples.return_bps[known]
    returns = returns.clip(*np.percentile(returns, [CLIPPED_PCT, 100 - CLIPPED_PCT]))
    data = lightgbm.Dataset(examples.features[known], returns - returns.mean(), feature_name=list(examples.names))
    leaf = max(20, min(20 * examples.horizon_bars, len(returns) // 20))  # neighbouring rows share most of their return
    return lightgbm.train(PARAMETERS | {"seed": seed, "min_data_in_leaf": leaf}, data, TREES)


def hit_rate(examples: Examples, rows: slice, predicted: Floats) -> Measurement:
    """Return how often the predicted direction was right, with an interval that allows for overlapping horizons."""
    moves = np.sign(examples.return_bps[rows])
    moved = moves != 0
    if not moved.any():
        return Measurement(0.5, 0.0, 1.0, 0)
    rate = float(np.mean((predicted > 0)[moved] == (moves > 0)[moved]))
    size = effective_size(examples.at[rows][moved].astype(np.int64), examples.known_at[rows][moved].astype(np.int64))
    return Measurement(rate, *wilson(rate, size), int(moved.sum()))
