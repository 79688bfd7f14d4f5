"""The stationary bootstrap of Politis and Romano (1994), seeded, so that the same data give the same interval.

It draws blocks of consecutive rows with random lengths. That keeps the dependence between neighbouring days, which
drawing single days would destroy.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from quorum.agents.common.frame import Floats, Ints

SAMPLES = 2000


class Interval(NamedTuple):
    """A confidence interval."""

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


class Resamples:
    """Computes a statistic of a sample, followed by its value in each resample. All statistics use the same rows."""

    def __init__(self, rows: int, block: float | None = None, seed: int = 0) -> None:
        """Draw the rows; see `stationary_indices`."""
        drawn = stationary_indices(rows, block=block, seed=seed)
        self.counts = np.array([np.ones(rows), *(np.bincount(each, minlength=rows) for each in drawn)])
        """How often each row occurs in the sample, and in each resample."""

    def means(self, values: Floats) -> Floats:
        """Return the means of the values."""
        return self.counts @ values / len(values)

    def covariances(self, one: Floats, other: Floats) -> Floats:
        """Return the covariances of two series; exactly 0 if the first is constant."""
        centered = one - one.mean()
        return self.means(centered * other) - self.means(centered) * self.means(other)


def interval_of(drawn: Floats, tails: tuple[float, float] = (0.025, 0.975)) -> Interval:
    """Return the percentile interval of a statistic from `Resamples`. Below about 30 rows it is too narrow."""
    return Interval(*np.nanquantile(drawn[1:], tails).tolist())


def sum_interval(values: Floats) -> Interval:
    """Return the 95 % interval of a series' sum."""
    return interval_of(Resamples(len(values)).counts @ values)
