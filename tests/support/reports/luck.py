"""Runs with given returns, for the significance test."""

import numpy as np

from quorum.market.frame import Floats


def run(sharpe: float, days: int = 365, seed: int = 0) -> Floats:
    """Return a column of daily returns with exactly this annual Sharpe ratio."""
    noise = np.random.default_rng(seed).standard_normal((days, 1))
    return np.asarray(0.01 * ((noise - noise.mean()) / noise.std(ddof=1) + sharpe / 365**0.5))
