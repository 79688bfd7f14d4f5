"""The formulas give the numbers of their papers; tests/crosscheck compares them with other implementations."""

from math import inf, sqrt

import numpy as np
import pytest

from quorum.reports.luck import selection, sharpe
from quorum.reports.luck.sharpe import ReturnStatistics
from quorum.reports.measures.bootstrap import resampled_means, stationary_indices, sum_interval

NOISE = np.random.default_rng(1).standard_normal((400, 40))


def test_probabilistic_sharpe_ratio() -> None:
    assert round(sharpe.probabilistic_sharpe(ReturnStatistics(0.458, 24)), 3) == 0.982
    assert round(sharpe.probabilistic_sharpe(ReturnStatistics(0.458, 24, -2.448, 10.164)), 3) == 0.913


def test_deflated_sharpe_ratio() -> None:
    record = ReturnStatistics(2.5 / sqrt(250), 1250, -3, 10)
    variance = 0.5 / 250
    assert round(sqrt(variance) * sharpe.expected_maximum(100), 4) == 0.1132
    assert round(sharpe.deflated_sharpe(record, 100, variance), 4) == 0.9004
    assert round(sharpe.deflated_sharpe(record, 46, variance), 4) == 0.9505
    assert sharpe.expected_maximum(1) == sharpe.expected_maximum(1.1) == 0


def test_minimum_track_record_and_backtest_length() -> None:
    assert round(sharpe.minimum_track_record(ReturnStatistics(2 / sqrt(252), 2), 1 / sqrt(252)) / 252, 2) == 2.73
    assert round(sharpe.minimum_backtest_years(45, 1), 1) == 5.0
    assert sharpe.minimum_track_record(ReturnStatistics(-0.1, 100)) == sharpe.minimum_backtest_years(45, -1) == inf


def test_probability_of_backtest_overfitting() -> None:
    rows = np.array([[-4, 4, -2, -4], [0, -3, 2, -3], [-1, -4, 3, -2], [0, -1, 3, 2]], float)
    assert selection.overfitting_probability(rows, 4, "mean") == 1 / 3
    assert selection.overfitting_probability(rows - rows.mean(axis=0), 4, "mean") == 1
    assert selection.overfitting_probability(NOISE + np.eye(40)[0]) == 0


def test_bad_trials_do_not_hide_a_good_one_but_middling_ones_do(monkeypatch: pytest.MonkeyPatch) -> None:
    gains = NOISE - NOISE.mean(axis=0) + 0.11 * np.eye(40)[0]
    alone, among = (selection.superior_predictive_ability(each) for each in (gains[:, :1], gains))
    assert alone < 0.05
    assert among > 0.2
    assert selection.superior_predictive_ability(gains - 1 + np.eye(40)[0]) == alone
    assert selection.superior_predictive_ability(gains - 1) == 1
    monkeypatch.setattr(selection, "COLUMNS_AT_ONCE", 7)
    assert selection.superior_predictive_ability(gains) == among


@pytest.mark.parametrize("count", [1, 5, 40])
def test_trials_that_differ_only_in_size_count_as_one(count: int) -> None:
    sized = np.hstack([size * NOISE[:, :count] for size in range(1, 6)])
    assert selection.independent_trials(sized) == pytest.approx(count, rel=0.2)


def test_the_bootstrap_draws_blocks_and_every_row_equally_often() -> None:
    indices = stationary_indices(100, block=5)
    assert np.mean(np.diff(indices) % 100 == 1) == pytest.approx(0.8, abs=0.01)
    assert np.bincount(indices.ravel()) == pytest.approx(len(indices), rel=0.1)
    assert (indices == stationary_indices(100, block=5)).all()


def test_repeating_days_adds_little_certainty() -> None:
    once = NOISE[:, 0]
    repeated = np.repeat(NOISE[:, 0], 4)
    assert np.ptp(sum_interval(once)) == pytest.approx(2 * 1.96 * sqrt(400), rel=0.2)
    assert np.ptp(sum_interval(repeated)) / 4 == pytest.approx(np.ptp(sum_interval(once)), rel=0.2)
    assert sharpe.independent_periods(repeated) < 400


def test_the_means_of_whole_blocks_are_those_of_the_resampled_rows() -> None:
    values = np.random.default_rng(0).standard_normal(61)
    assert resampled_means(values) == pytest.approx(values[stationary_indices(61)].mean(axis=1), abs=1e-12)
