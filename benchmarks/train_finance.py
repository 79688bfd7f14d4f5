"""Train the voter `finance` on the training split of the headlines in `tests/support/connectors/labelled.py`.

The model is a multinomial logistic regression with an L2 penalty, solved with L-BFGS (Liu and Nocedal 1989) far beyond
the stored precision of the weights, so that every machine writes the same file. Run it from the repository's root:
`python -m benchmarks.train_finance`; it writes `connectors/voters/finance/weights.tsv`.
"""

import argparse
from collections import Counter, deque
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from quorum.connectors.voters.finance import model
from quorum.connectors.voters.finance.features import features
from quorum.connectors.voters.linear import BIAS, UNIT, Curve, Weights, score_by
from quorum.research.learning.data.headlines import FOLDS, fold, is_held_out
from tests.support.connectors.labelled import CLASSES, Labelled, headlines, leaning

FILE = Path(model.__file__).with_name(model.WEIGHTS)
LEAST_TEXTS = 3
"""Minimum number of texts with a feature; rarer features are ignored."""
PENALTY = 4.0
SIGN_SCALE = 4.0
"""Scale of sign features (`=good~up`), which are penalized less than words because they generalize to other texts."""
SLOPE = 1e-6
"""Largest partial derivative at which the solver stops."""
MEMORY = 12
LIMIT = 3000
HEADER = """\
#! Learnt by `python -m benchmarks.train_finance` from the training split of twitter-financial-news-sentiment
#! (MIT). A feature, its weight for bullish, and for bearish, each beside neutral, in units of 1/64; see ../linear.py.
"""

Vector = NDArray[np.float64]
Ints = NDArray[np.int64]


class Design(NamedTuple):
    """Sparse feature matrix: text `rows[i]` has feature `columns[i]` with value `values[i]`."""

    names: list[str]
    rows: Ints
    columns: Ints
    values: Vector
    scale: Vector
    """float64[names]: value of each feature in the texts that have it."""
    is_label: Vector
    """float64[texts, 3], in the order of `CLASSES`."""


def design(texts: Sequence[Labelled]) -> Design:
    """Return the feature matrix of the texts, without rare features."""
    found = [features(each.text) for each in texts]
    counts = Counter(feature for each in found for feature in each)
    names = sorted(name for name, count in counts.items() if count >= LEAST_TEXTS)
    number = {name: i for i, name in enumerate(names)}
    entries = [(row, number[name]) for row, each in enumerate(found) for name in each if name in number]
    rows, columns = np.array(entries, np.int64).T
    scale = np.array([SIGN_SCALE if name.startswith("=") else 1.0 for name in names])
    is_label = np.array([[float(each.label == of) for of in CLASSES] for each in texts])
    return Design(names, rows, columns, scale[columns], scale, is_label)


def objective(of: Design) -> Callable[[Vector], tuple[float, Vector]]:
    """Return a function for the penalized negative log-likelihood and its gradient.

    Its argument contains three weights per feature, then three biases.
    """
    width = len(of.names)
    by_text = _sums(of.rows, of.columns, of.values, len(of.is_label))
    by_feature = _sums(of.columns, of.rows, of.values, width)

    def at(x: Vector) -> tuple[float, Vector]:
        weights = x[:-3].reshape(3, width)
        bias = x[-3:]
        logits = np.stack([by_text(side) for side in weights], 1) + bias
        logits -= logits.max(1, keepdims=True)
        odds = np.exp(logits)
        shares = odds / odds.sum(1, keepdims=True)
        loss = 0.5 * PENALTY * (weights * weights).sum() - np.log((shares * of.is_label).sum(1)).sum()
        off = shares - of.is_label
        slopes = np.stack([by_feature(side) for side in off.T])
        return float(loss), np.concatenate([*(slopes + PENALTY * weights), off.sum(0)])

    return at


def _sums(places: Ints, others: Ints, values: Vector, size: int) -> Callable[[Vector], Vector]:
    """Return a function that multiplies the sparse matrix by a vector; the entries are sorted only once."""
    order = np.argsort(places, kind="stable")
    present, starts = np.unique(places[order], return_index=True)
    at = others[order]
    times = values[order]

    def summed(vector: Vector) -> Vector:
        sums = np.zeros(size)
        sums[present] = np.add.reduceat(np.ascontiguousarray(vector)[at] * times, starts)
        return sums

    return summed


def minimised(at: Callable[[Vector], tuple[float, Vector]], x: Vector) -> Vector:
    """Return the minimum of a convex function, searching from `x`."""
    history: deque[tuple[Vector, Vector, float]] = deque(maxlen=MEMORY)
    loss, slope = at(x)
    for _ in range(LIMIT):
        if np.abs(slope).max() <= SLOPE:
            return x
        way = _direction(slope, history)
        length = 1.0 if history else 1.0 / float(np.abs(slope).sum())
        next_loss, next_slope = at(x - length * way)
        while next_loss > loss - 1e-4 * length * (slope * way).sum() + 1e-9 * abs(loss) * (length < 1e-3):  # noqa: PLR2004
            length /= 2.0
            next_loss, next_slope = at(x - length * way)
        moved = -length * way
        turned = next_slope - slope
        history.append((moved, turned, float((moved * turned).sum())))
        x = x + moved
        loss = next_loss
        slope = next_slope
    raise SystemExit(f"no convergence after {LIMIT} steps; the largest gradient is {np.abs(slope).max():.1e}")


def _direction(slope: Vector, history: Sequence[tuple[Vector, Vector, float]]) -> Vector:
    """Return the slope multiplied by the inverse Hessian as estimated from the last steps."""
    way = slope.copy()
    shares = []
    for moved, turned, curve in reversed(history):
        shares.append((moved * way).sum() / curve)
        way -= shares[-1] * turned
    if history:
        _, turned, curve = history[-1]
        way *= curve / (turned * turned).sum()
    for (moved, turned, curve), share in zip(history, reversed(shares), strict=True):
        way += (share - (turned * way).sum() / curve) * moved
    return way


def trained(texts: Sequence[Labelled]) -> Weights:
    """Train on the texts and return the bullish and bearish weights of each feature, in units of the model."""
    of = design(texts)
    x = minimised(objective(of), np.zeros(3 * len(of.names) + 3))
    weights = np.column_stack([x[:-3].reshape(3, -1) * of.scale, x[-3:]]) * UNIT
    sides = np.rint(weights[[0, 2]] - weights[1]).astype(int)
    names = [*of.names, BIAS]
    return {name: (up, down) for name, up, down in zip(names, *sides.tolist(), strict=True) if up or down}


def out_of_fold(texts: Sequence[Labelled]) -> list[float]:
    """Return the score of each text with weights trained on the other folds."""
    scores: dict[str, float] = {}
    for part in range(FOLDS):
        weights = trained([each for each in texts if fold(each.text, 1) != part])
        fold_texts = [each.text for each in texts if fold(each.text, 1) == part]
        scores |= {text: score_by(weights, features(text)) for text in fold_texts}
    return [scores[each.text] for each in texts]


def curve(labels: Sequence[int], scores: Sequence[float], threshold: float, edges: Sequence[float]) -> Curve:
    """Return the accuracy of votes by the absolute value of their score.

    The curve has a point at the middle of each bin, and one at each end of the range.
    """
    right = [(abs(score), leaning(score, threshold) == label) for label, score in zip(labels, scores, strict=True)]
    points = []
    for low, high in pairwise(edges):
        hits = [hit for size, hit in right if low <= size < high]
        points.append(((low + high) / 2, sum(hits) / len(hits)))
    return (
        (edges[0], round(points[0][1], 2)),
        *((round(middle, 3), round(share, 2)) for middle, share in points),
        (edges[-1], round(points[-1][1], 2)),
    )


def calibrate(texts: Sequence[Labelled]) -> None:
    """Print the measured confidence curves for the voter."""
    labels = [each.label for each in texts]
    scores = out_of_fold(texts)
    least = model.FINANCE.threshold
    print("held ", curve(labels, scores, least, [least * part / 4 for part in range(5)]))
    print("sided", curve(labels, scores, least, [least + (1 - least) * part / 5 for part in range(6)]))


def as_lines(weights: Weights) -> bytes:
    """Encode the weights, one feature per line."""
    rows = sorted((name, *sides) for name, sides in weights.items())
    return (HEADER + "".join(f"{name}\t{up}\t{down}\n" for name, up, down in rows)).encode()


def main(argv: Sequence[str] | None = None) -> None:
    """Train the voter and write its file of weights."""
    parser = argparse.ArgumentParser(description="Train the weights of the voter `finance`.")
    parser.add_argument("--out", type=Path, default=FILE, help="file for the weights (default: the voter's own)")
    parser.add_argument(
        "--calibrate", action="store_true", help="print the calibration curves instead (takes a minute)"
    )
    arguments = parser.parse_args(argv)
    texts = [each for each in headlines() if not is_held_out(each.text)]
    if arguments.calibrate:
        calibrate(texts)
        return
    weights = trained(texts)
    size = arguments.out.write_bytes(as_lines(weights))
    print(f"{len(texts):,} headlines, {len(weights):,} weights, {size:,} bytes")


if __name__ == "__main__":
    main()
