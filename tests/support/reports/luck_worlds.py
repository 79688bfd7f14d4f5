"""Returns with and without skill, and what the significance test claims of them."""

from math import sqrt
from typing import NamedTuple

import numpy as np

from quorum.market.frame import Floats
from quorum.reports.luck.sharpe import ReturnStatistics, probabilistic_sharpe
from quorum.reports.luck.significance import LEVEL, edges_of, judge

YEAR = 365
TRIALS = 50


class World(NamedTuple):
    """How an experiment tries to fool the verdict."""

    name: str
    correlation: float = 0.5
    """Between the signals of any two trials."""
    is_bull: bool = False
    """The market has a Sharpe ratio of about 2, and the trials are long or flat."""
    smoothing: float = 0.0
    """Autocorrelation of the returns, as stale prices cause it."""
    is_hidden: bool = False
    """Only the winner's returns are known, and the log has the number of trials."""


WORLDS = (
    World("independent trials", correlation=0.0),
    World("similar trials", correlation=0.95),
    World("long in a bull market", is_bull=True),
    World("autocorrelated returns", smoothing=0.4),
    World("only the winner is shown", is_hidden=True),
)


def planted(world: World, strength: float, days: int, seed: int) -> tuple[Floats, Floats]:
    """Return the daily returns of the trials and of the market. The first trial has the edge."""
    random = np.random.default_rng(seed)
    volatility = 0.02 * np.exp(0.3 * _persistent(random.standard_normal(days), 0.95))
    market = volatility * random.standard_t(4, days) / sqrt(2) + world.is_bull * 0.0023
    common = random.standard_normal((days, 1))
    own = random.standard_normal((days, TRIALS))
    signals = _persistent(sqrt(world.correlation) * common + sqrt(1 - world.correlation) * own, 0.9)
    returns = 0.2 * np.where(signals > 0, 1, 0 if world.is_bull else -1) * market[:, None]
    returns[:, 0] += strength / sqrt(YEAR) * edges_of(returns[:, :1], market).std()
    return _persistent(returns, world.smoothing), market


def _persistent(shocks: Floats, correlation: float) -> Floats:
    """Return an AR(1) process with the variance of the shocks."""
    values = shocks * sqrt(1 - correlation**2)
    for day in range(1, len(values) if correlation else 0):
        values[day] += correlation * values[day - 1]
    return values


def claims(world: World, strength: float, days: int, seed: int) -> tuple[bool, bool, bool]:
    """Return whether skill is claimed by the verdict, by the deflated Sharpe ratio, and by the winner's own PSR."""
    returns, market = planted(world, strength, days, seed)
    best = int(np.prod(1 + returns, axis=0).argmax())
    shown, chosen = (returns[:, [best]], 0) if world.is_hidden else (returns, best)
    verdict = judge(shown, chosen, TRIALS, YEAR, market)
    deflated = verdict.figures.deflated_sharpe if verdict.figures else 0.0
    naive = probabilistic_sharpe(ReturnStatistics.of(returns[:, best]))
    return verdict.finding == "skill", deflated >= 1 - LEVEL, naive >= 1 - LEVEL


HOLDERS = "rebalanced", "inverse volatility", "buys dips", "bought once", "few trades"
"""Ways to stay invested for long, with fewer than 30 round trips."""


def held(holder: str, strength: float, days: int, seed: int) -> tuple[Floats, Floats]:
    """Return the daily returns of a portfolio of three assets, with an edge of this strength, and of the market."""
    random = np.random.default_rng(seed)
    volatility = np.array([0.006, 0.012, 0.018]) * np.exp(0.3 * _persistent(random.standard_normal((days, 1)), 0.95))
    changes = volatility * random.standard_t(4, (days, 3)) / sqrt(2)
    if holder == "buys dips":  # the worst case: a single asset, of which it holds more the lower its price is
        changes = changes[:, [1, 1, 1]]
    prices = np.vstack((np.ones(3), np.cumprod(1 + changes, axis=0)))[:-1]
    market = (prices * changes).sum(axis=1) / prices.sum(axis=1)

    drifted = prices * random.dirichlet(np.ones(3))
    weights = {
        "rebalanced": np.full((days, 3), 1 / 3),
        "inverse volatility": np.full((days, 3), [6 / 11, 3 / 11, 2 / 11]),
        "buys dips": np.clip(0.5 - 0.4 * np.log(prices), 0.05, 1) / 3,
        "bought once": drifted / drifted.sum(axis=1, keepdims=True),
        "few trades": np.repeat(random.choice([-1 / 3, 1 / 3], (days // 200 + 1, 3)), 200, axis=0)[:days],
    }[holder]
    returns = (weights * changes).sum(axis=1, keepdims=True)
    return returns + strength / sqrt(YEAR) * edges_of(returns, market).std(), market


def finds_skill_in(holder: str, strength: float, days: int, seed: int) -> bool:
    """Return whether the test claims skill for a portfolio that has closed no trade."""
    returns, market = held(holder, strength, days, seed)
    return judge(returns, 0, 1, YEAR, market, trades=0).finding == "skill"
