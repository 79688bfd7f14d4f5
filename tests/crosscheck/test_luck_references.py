"""The statistics of luck and the splits agree with arch, jsharpe, scipy and skfolio."""

from itertools import combinations
from math import sqrt

import numpy as np
import pytest

from quorum.reports.luck import selection, sharpe
from quorum.reports.measures.bootstrap import sum_interval
from quorum.research import splits

arch, jsharpe, stats, skfolio = (
    pytest.importorskip(name, reason=f"{name} is installed by `make crosscheck`")
    for name in ("arch.bootstrap", "jsharpe", "scipy.stats", "skfolio.model_selection")
)
seeds = pytest.mark.parametrize("seed", range(5))


@seeds
def test_sharpe_ratios(seed: int) -> None:
    """By default, jsharpe takes the variance at the threshold and divides by T; it is given that of the 2012 paper."""
    returns = 1.2 - np.random.default_rng(seed).exponential(size=300)
    record = sharpe.ReturnStatistics.of(returns)
    moments = {"gamma3": stats.skew(returns), "gamma4": stats.kurtosis(returns, fisher=False)}

    def reference(threshold: float, periods: float = 300) -> object:
        variance = jsharpe.sharpe_ratio_variance(record.sharpe, periods - 1, **moments)
        return pytest.approx(jsharpe.probabilistic_sharpe_ratio(record.sharpe, threshold, variance=variance), rel=1e-9)

    assert sharpe.probabilistic_sharpe(record, 0.1) == reference(0.1)
    assert sharpe.deflated_sharpe(record, 70, 0.004) == reference(jsharpe.expected_maximum_sharpe_ratio(70, 0.004))
    assert reference(0.01, sharpe.minimum_track_record(record, 0.01)) == 0.95
    assert jsharpe.expected_maximum_sharpe_ratio(70, 1 / sharpe.minimum_backtest_years(70, 1.5)) == pytest.approx(1.5)


@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(5))
def test_superior_predictive_ability(seed: int) -> None:
    """The statistic of arch is not studentized, so it gets losses that are already divided by their standard error."""
    gains = np.random.default_rng(seed).standard_t(5, (512, 12)) + np.linspace(-0.3, 0.08, 12)
    errors = np.sqrt(np.diag(arch.StationaryBootstrap(8, gains, seed=1).cov(lambda x: x.mean(axis=0), 2000)))
    test = arch.SPA(np.zeros(512), -gains / errors, block_size=8, reps=4000, seed=2)
    test.compute()
    p = test.pvalues["consistent"]
    assert selection.superior_predictive_ability(gains) == pytest.approx(p, abs=0.001 + 4 * sqrt(p * (1 - p) / 2000))


def test_bootstrap_interval() -> None:
    values = np.repeat(np.random.default_rng(0).standard_normal(128), 4)
    theirs = arch.StationaryBootstrap(8, values, seed=1).conf_int(np.mean, 4000, method="percentile").ravel()
    assert tuple(np.divide(sum_interval(values), len(values))) == pytest.approx(theirs, abs=0.05 * np.ptp(theirs))


@seeds
def test_overfitting(seed: int) -> None:
    """None of the libraries has this one, so the reference follows the paper step by step."""
    blocks = np.random.default_rng(seed).standard_normal((10, 20, 6 + seed))
    logits = []
    for half in map(list, combinations(range(10), 5)):
        inside, outside = (x.mean(axis=(0, 1)) / x.std(axis=(0, 1)) for x in (blocks[half], np.delete(blocks, half, 0)))
        rank = stats.rankdata(outside)[inside.argmax()] / (len(outside) + 1)
        logits.append(np.log(rank / (1 - rank)))
    assert selection.overfitting_probability(blocks.reshape(200, -1)) == np.mean(np.array(logits) <= 0)


@pytest.mark.parametrize(("folds", "tests"), [(6, 2), (8, 3)])
def test_combinatorial_splits(folds: int, tests: int) -> None:
    theirs = skfolio.CombinatorialPurgedCV(folds, tests, purged_size=2, embargo_size=3)
    ours = splits.combinatorial_splits(120, folds, tests, purge=2, embargo=3)
    for own, (train, test) in zip(ours, theirs.split(np.zeros((120, 1))), strict=True):
        assert (own.train.tolist(), own.test.tolist()) == (train.tolist(), np.concatenate(test).tolist())
    paths = splits.combinatorial_paths(120, folds, tests)
    assert [[leg.split for leg in path] for path in paths] == theirs.recombined_paths.T.tolist()


def test_walk_forward() -> None:
    theirs = skfolio.WalkForward(test_size=10, train_size=30, purged_size=2, reduce_test=True).split(np.zeros((97, 1)))
    for own, (train, test) in zip(splits.walk_forward(97, 30, 10, purge=2), theirs, strict=True):
        assert (own.train.tolist(), own.test.tolist()) == (train.tolist(), test.tolist())
