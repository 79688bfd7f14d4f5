"""Scores of votes, with 95 % intervals from a seeded bootstrap.

Every voter is scored on the same draws, so the difference between two has a paired interval.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from quorum.agents.state.accuracy import BINS
from quorum.market.frame import Floats, Ints
from quorum.reports.confidence_intervals import effective_size, wilson
from quorum.reports.measures.bootstrap import Resamples, interval_of
from quorum.research.learning.card import Measurement

SIDES = (1, 0, -1)
"""BUY, HOLD and SELL."""
OVERLAPS_PER_BLOCK = 4
DIGITS = 4


class Bootstrapped(NamedTuple):
    """A score on the original sample, followed by its value in each bootstrap resample."""

    values: Floats
    cases: int

    def metric(self) -> Measurement:
        """Return the score with its 95 % bootstrap interval. It must be based on at least one example."""
        return _rounded(self.values[0], *interval_of(self.values), self.cases)

    def minus(self, other: Bootstrapped) -> Bootstrapped:
        """Return the difference from another voter's score."""
        return Bootstrapped(self.values - other.values, min(self.cases, other.cases))


class Draws:
    """Bootstrap resamples, as the count of each example in each.

    Examples with overlapping outcomes are drawn in blocks.
    """

    def __init__(self, cases: int, overlap: float = 0.0) -> None:
        """`overlap` is the mean number of cases that share a price move; 0 if cases are independent."""
        block = max(cases ** (1 / 3), OVERLAPS_PER_BLOCK * overlap) if overlap else 1.0
        self._counts = Resamples(cases, block).counts

    def mean(self, values: Floats | NDArray[np.bool_], among: Floats | NDArray[np.bool_] | None = None) -> Bootstrapped:
        """Return the mean of `values` in the sample and in each resample. `among` is a mask or weights for them."""
        chosen = np.ones(len(values)) if among is None else among.astype(np.float64)
        with np.errstate(invalid="ignore"):
            return Bootstrapped(
                self._counts @ (values * chosen) / (self._counts @ chosen), int(np.count_nonzero(chosen))
            )

    def perplexity(self, losses: Floats) -> Bootstrapped:
        """Return e to the mean of these losses per token."""
        return Bootstrapped(np.exp(self.mean(losses).values), len(losses))

    def macro_f1(self, labels: Ints, votes: Ints) -> Bootstrapped:
        """Return the mean F1 score of BUY, HOLD and SELL. One that occurs in neither `labels` nor `votes` scores 0."""
        hits = self._counts @ np.array([(labels == side) & (votes == side) for side in SIDES], np.float64).T
        both = self._counts @ np.array([1.0 * (labels == side) + (votes == side) for side in SIDES]).T
        return Bootstrapped((2 * hits / np.maximum(both, 1)).mean(axis=1), len(labels))

    def calibration_error(self, confidence: Floats, is_right: NDArray[np.bool_]) -> Bootstrapped:
        """Return the mean distance between confidence and hit rate, over tenths of confidence (ECE).

        Abstentions are left out. Noise only adds to a distance, so a well calibrated voter's interval leans upwards.
        """
        tenth = np.minimum((confidence * BINS).astype(np.int64), BINS - 1)
        gaps = [self.mean((confidence - is_right) * (tenth == k), among=confidence > 0) for k in range(BINS)]
        return Bootstrapped(np.abs([gap.values for gap in gaps]).sum(axis=0), gaps[0].cases)


def overlap_of(starts: Ints, ends: Ints) -> float:
    """Return how many prediction horizons overlap on average, which sets the bootstrap's block length."""
    return len(starts) / effective_size(starts, ends)


def rate(happened: NDArray[np.bool_]) -> Measurement:
    """Return the share of true values, with Wilson's 95 % interval.

    A bootstrap would claim certainty where all values are alike.
    """
    share = float(happened.mean())
    return _rounded(share, *wilson(share, len(happened)), len(happened))


def _rounded(value: float, low: float, high: float, cases: int) -> Measurement:
    return Measurement(round(float(value), DIGITS), round(float(low), DIGITS), round(float(high), DIGITS), cases)
