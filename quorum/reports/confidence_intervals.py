"""Confidence intervals for the hit rate of predictions whose horizons overlap.

A model that is asked every 15 minutes about the next hour predicts the same move four times. The interval is therefore
that of Wilson (1927) for an effective sample size (Kish 1965), not for the number of predictions.
"""

from math import sqrt

import numpy as np

from quorum.market.frame import Ints

Z_95 = 1.959964


def effective_size(starts: Ints, ends: Ints) -> float:
    """Return how many independent predictions these are worth: n^2 over the sum of all pairwise correlations.

    A random walk's returns over two spans correlate by overlap / sqrt(length * length), and their signs by less. The
    sum over all pairs is the integral over time of (sum of 1 / sqrt(length) of the open spans)^2.
    """
    ends = np.maximum(ends, starts + 1)
    weights = 1 / np.sqrt(ends - starts)
    edges = np.concatenate((starts, ends))
    order = np.argsort(edges, kind="stable")
    level = np.cumsum(np.concatenate((weights, -weights))[order])[:-1]
    return len(starts) ** 2 / float(np.sum(level * level * np.diff(edges[order])))


def wilson(rate: float, size: float) -> tuple[float, float]:
    """Return the bounds of the 95% interval of a rate in a sample of this size."""
    pull = Z_95**2 / size
    middle = (rate + pull / 2) / (1 + pull)
    half = sqrt(pull * rate * (1 - rate) + pull**2 / 4) / (1 + pull)
    return max(0.0, middle - half), min(1.0, middle + half)
