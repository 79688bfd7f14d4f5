"""The result out of sample does not pass the market's return off as an edge."""

import numpy as np
import pytest

from quorum.display.formats import number, percent
from quorum.market.frame import Floats
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.research.experiments.experiment import Findings
from quorum.research.experiments.folds import Folds, Holdout
from quorum.research.experiments.plan import Window
from quorum.research.experiments.scoring import chained
from quorum.research.experiments.summary import median_path, out_of_sample

DAYS = 365
MARKET = np.random.default_rng(0).normal(0.008, 0.04, DAYS)
NOISE = np.random.default_rng(1).normal(0, 0.004, DAYS)
NOISE -= NOISE.mean()


def said(*returns: Floats, trades: int = 50) -> str:
    """Return the sentences on paths with these daily returns, in a bull market."""
    tested = {
        Holdout(split, Window(None, None), ()): [
            SweepOutcome(setting={}, trades=trades, returns=tuple(own.tolist()), market=tuple(MARKET.tolist()))
        ]
        for split, own in enumerate(returns)
    }
    paths = [chained(each, DAYS) for each in tested.values()]
    median = median_path(Folds([], [[each] for each in tested]), Findings([], [], tested), paths, DAYS)
    return out_of_sample(paths, median)


def test_holding_a_rising_market_is_set_beside_buy_and_hold() -> None:
    text = said(MARKET / 5, trades=0)
    sharpe = number(MARKET.mean() / MARKET.std(ddof=1) * DAYS**0.5)
    held = percent(100 * (float(np.prod(1 + MARKET)) - 1))
    assert f"Sharpe ratio of {sharpe} (standard error 1.01)" in text
    assert f"buy and hold on the same days returned {held} with a Sharpe ratio of {sharpe}." in text
    assert "There is no edge over the market" in text


@pytest.mark.parametrize(
    ("alpha", "expected"),
    [(-0.0002, "no edge over the market"), (0.0001, "cannot be told from zero: its"), (0.001, "can be told from zero")],
)
def test_only_the_edge_over_the_market_counts(alpha: float, expected: str) -> None:
    assert expected in said(MARKET / 5 + NOISE + alpha)


def test_all_figures_of_several_paths_are_those_of_the_median_one() -> None:
    low, middle, high = (MARKET / 5 + NOISE + alpha for alpha in (-0.001, 0.0001, 0.001))
    assert said(high, low, middle).startswith(f"{said(middle)} This is the median of 3 ways")
