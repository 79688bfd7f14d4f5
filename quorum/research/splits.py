"""Splits the rows of a time series into training and test rows that share no information.

A row's outcome may reach `purge` rows ahead, as a verdict's horizon does. Training rows that close to a test row, on
either side, are dropped, and so are `embargo` more after it (López de Prado, Advances in Financial Machine Learning,
chapters 7 and 12). Every function raises QuorumError if the rows do not suffice.
"""

from collections.abc import Sequence
from itertools import combinations
from math import comb
from typing import NamedTuple

import numpy as np

from quorum.market.frame import Ints
from quorum.schemas.errors import QuorumError

MAX_SPLITS = 10_000


class Split(NamedTuple):
    """The indexes of the training rows and of the test rows of one split, both ascending."""

    train: Ints
    test: Ints


class TrackPart(NamedTuple):
    """One part of an out-of-sample track: its test rows, and the number of the split whose winner is traded on them."""

    split: int
    rows: Ints


def walk_forward(rows: int, train: int, test: int, *, purge: int = 0, anchored: bool = False) -> list[Split]:
    """Return consecutive test windows, each after its training rows. The last one may be shorter.

    If `anchored`, training always begins at the first row.
    """
    if min(train, test) < 1 or purge < 0:
        raise QuorumError("a walk-forward needs train and test of 1 or more, and a purge of 0 or more")
    if train + purge >= rows:
        raise QuorumError(f"training and purge take {train + purge} of {rows} days, so none is left; shorten them")
    return [
        Split(np.arange(0 if anchored else at - purge - train, at - purge), np.arange(at, min(at + test, rows)))
        for at in range(train + purge, rows, test)
    ]


def combinatorial_splits(rows: int, folds: int, test_folds: int, *, purge: int = 0, embargo: int = 0) -> list[Split]:
    """Return one split for each way to choose `test_folds` of the folds. With 1, this is purged k-fold."""
    if min(purge, embargo) < 0:
        raise QuorumError("purge and embargo cannot be negative; use 0 for none")
    return [_purged(rows, tests, purge, embargo) for tests in combinations(_folds(rows, folds, test_folds), test_folds)]


def combinatorial_paths(rows: int, folds: int, test_folds: int) -> list[list[TrackPart]]:
    """Assemble the test folds of `combinatorial_splits` into out-of-sample tracks that each cover every row once."""
    parts = _folds(rows, folds, test_folds)
    legs: list[list[TrackPart]] = [[] for _ in parts]
    for split, tests in enumerate(combinations(range(folds), test_folds)):
        for fold in tests:
            legs[fold].append(TrackPart(split, parts[fold]))
    return [list(path) for path in zip(*legs, strict=True)]


def _folds(rows: int, folds: int, test_folds: int) -> list[Ints]:
    if not 1 <= test_folds < folds:
        raise QuorumError(f"cannot test on {test_folds} of {folds} folds; use at least one to test and one to train")
    if folds > rows:
        raise QuorumError(f"cannot cut {rows} days into {folds} folds; use fewer folds or a longer period")
    if comb(folds, test_folds) > MAX_SPLITS:
        raise QuorumError(f"{test_folds} of {folds} folds give more than {MAX_SPLITS:,} splits; use fewer folds")
    return np.array_split(np.arange(rows), folds)


def _purged(rows: int, tests: Sequence[Ints], purge: int, embargo: int) -> Split:
    is_train = np.ones(rows, bool)
    for test in tests:
        is_train[max(test[0] - purge, 0) : test[-1] + 1 + purge + embargo] = False
    if not is_train.any():
        raise QuorumError(f"purge {purge} and embargo {embargo} leave none of {rows} days to train on; shorten them")
    return Split(np.flatnonzero(is_train), np.concatenate(tests))
