"""How far a Sharpe ratio can be trusted: the formulas of Bailey and López de Prado (2012, 2014).

Sharpe ratios are per period unless they are called annual. Kurtosis is plain: 3 for a normal distribution.
"""

from math import e, inf, sqrt
from statistics import NormalDist
from typing import NamedTuple

import numpy as np

from quorum.market.frame import Floats

NORMAL = NormalDist()


class ReturnStatistics(NamedTuple):
    """The statistics of a series of returns that the tests of a Sharpe ratio need."""

    sharpe: float
    periods: float
    skew: float = 0.0
    kurtosis: float = 3.0

    @classmethod
    def of(cls, returns: Floats) -> ReturnStatistics:
        """Compute the Sharpe ratio and the other statistics of returns, which must not be constant."""
        z = (returns - returns.mean()) / returns.std()
        sharpe = float(returns.mean() / returns.std(ddof=1))
        return cls(sharpe, len(returns), float(np.mean(z**3)), float(np.mean(z**4)))

    @property
    def variance(self) -> float:
        """Variance of the estimated Sharpe ratio, times periods - 1. Returns with only two values can bring it to 0."""
        return max(1 - self.skew * self.sharpe + (self.kurtosis - 1) * self.sharpe**2 / 4, 1e-12)


def probabilistic_sharpe(record: ReturnStatistics, threshold: float = 0.0) -> float:
    """Return the confidence that the true Sharpe ratio exceeds `threshold`."""
    return NORMAL.cdf((record.sharpe - threshold) * sqrt((record.periods - 1) / record.variance))


def expected_maximum(trials: float) -> float:
    """Return the expected maximum of so many independent standard normal values."""
    if trials <= 1:
        return 0.0
    low = NORMAL.inv_cdf(1 - 1 / trials)
    high = NORMAL.inv_cdf(1 - 1 / (trials * e))
    return max((1 - np.euler_gamma) * low + np.euler_gamma * high, 0.0)  # the approximation is negative below 1.3


def deflated_sharpe(record: ReturnStatistics, trials: float, variance: float) -> float:
    """Return the confidence that the true Sharpe ratio exceeds the best of `trials` whose ratios have this variance."""
    return probabilistic_sharpe(record, sqrt(variance) * expected_maximum(trials))


def minimum_track_record(record: ReturnStatistics, threshold: float = 0.0) -> float:
    """Return the periods that it takes to be 95 % sure of a Sharpe ratio above `threshold`; infinite if it is not."""
    if record.sharpe <= threshold:
        return inf
    return 1 + record.variance * (NORMAL.inv_cdf(0.95) / (record.sharpe - threshold)) ** 2


def minimum_backtest_years(trials: float, annual_sharpe: float) -> float:
    """Return the years of data needed so that the best of `trials` is not expected to reach `annual_sharpe` by luck."""
    return (expected_maximum(trials) / annual_sharpe) ** 2 if annual_sharpe > 0 else inf


def independent_periods(returns: Floats) -> float:
    """Return how many independent periods these returns are worth: at least 2, and never more than there are.

    Autocorrelation inflates the variance of a mean. Newey and West's estimate of that is too low if the dependence is
    strong, and that of an AR(1) misses longer lags, so the larger one counts.
    """
    centred = returns - returns.mean()
    count = len(returns)
    lags = np.arange(1, round(count ** (1 / 3)) + 1)
    correlations = np.array([centred[lag:] @ centred[:-lag] for lag in lags]) / (centred @ centred)
    newey_west = 1 + 2 * float(correlations @ (1 - lags / (len(lags) + 1)))
    first = float(correlations[0])
    return max(count / max(1.0, newey_west, (1 + first) / (1 - first)), 2.0)
