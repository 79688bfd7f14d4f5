"""The stationary bootstrap of Politis and Romano (1994), seeded, so that the same data give the same interval.

It draws blocks of consecutive rows with random lengths. That keeps the dependence between neighbouring days, which
drawing single days would destroy.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from quorum.agents.frame import Floats, Ints

SAMPLES = 2000


class Interval(NamedTuple):
    """A 95 % confidence interval."""

    low: float
    high: float


def stationary_indices(rows: int, samples: int = SAMPLES, *, block: float | None = None, seed: int = 0) -> Ints:
    """Return row numbers of shape [samples, rows]. `block` is the mean length of a block; by default ∛rows."""
    random, place = np.random.default_rng(seed), np.arange(rows)
    is_start = random.random((samples, rows)) * (block or rows ** (1 / 3)) < 1
    began = np.maximum.accumulate(is_start * place, axis=1)
    first = np.take_along_axis(random.integers(rows, size=(samples, rows)), began, axis=1)
    indices: Ints = (first + place - began) % rows
    return indices


def mean_interval(values: Floats) -> Interval:
    """Return the percentile interval of a series' mean. Below about 30 values it is too narrow."""
    means = values[stationary_indices(len(values))].mean(axis=1)
    return Interval(*np.quantile(means, (0.025, 0.975)).tolist())


def sum_interval(values: Floats) -> Interval:
    """Return the percentile interval of a series' sum."""
    return Interval(*(bound * len(values) for bound in mean_interval(values)))
