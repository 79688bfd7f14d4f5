"""The arena's statistics count days, not votes, and hold their error rates."""

from __future__ import annotations

import numpy as np
import pytest

from quorum.reports.pages.arena import Percentage
from quorum.research.arena import significance
from tests.support.research.arena_worlds import rates, scored

RANDOM = np.random.default_rng(0)
MOVES = 0.01 * (RANDOM.standard_t(4, (80, 1)) + RANDOM.standard_t(4, (80, 20)))
STAKES = np.sign(MOVES + 0.02 * RANDOM.standard_normal(MOVES.shape))[None]


def test_figures_by_hand_and_no_intervals_for_few_days() -> None:
    returns = np.array([[0.1, -0.5, 0.2], [-0.2, 0.0, 0.5]])
    assert significance.total_return(returns) == Percentage((-34 + 20) / 2, None, None)
    assert significance.drawdown(returns) == Percentage((50 + 20) / 2, None, None)
    votes = scored(np.array([[[1.0, -1, 0, 1, 1, -1]]]), np.array([[0.1, 0.1, 0.1, 0, 0.1, -0.1]]))
    assert significance.share(votes["right"], votes["staked"]) == Percentage(75, None, None)
    assert significance.votes_p_value(votes, 1) is None
    assert significance.rank_ranges([returns, returns + 1]) == [(1, 2), (1, 2)]


def test_copies_of_a_sample_or_an_instrument_add_no_evidence() -> None:
    once = scored(STAKES[..., :1], MOVES[:, :1])
    copied = scored(np.tile(STAKES[..., :1], (5, 1, 9)), np.tile(MOVES[:, :1], 9))
    assert significance.votes_p_value(copied, 1) == pytest.approx(significance.votes_p_value(once, 1))
    assert significance.share(copied["right"], copied["staked"]) == significance.share(once["right"], once["staked"])
    assert significance.total_return(MOVES.T[[0, 0, 0]]) == significance.total_return(MOVES.T[:1])


def test_always_buying_in_a_boom_predicts_nothing() -> None:
    assert significance.votes_p_value(scored(np.ones_like(STAKES), MOVES + 0.05), 1) == 1


def test_a_ruined_account_has_a_rank() -> None:
    ruined = np.append(-1.0, np.zeros(79))[None]
    assert significance.total_return(ruined).value == -100
    assert significance.rank_ranges([ruined, MOVES.T[:1]]) == [(1, 2), (1, 2)]


@pytest.mark.slow
def test_chance_rarely_passes_and_skill_mostly_does() -> None:
    found = rates(MOVES, 40)
    assert found["right 60% of the time", "the first predicts"] > 0.9
    for (kind, what), rate in found.items():
        assert "right" in kind or (rate >= 0.85 if "interval" in what else rate <= 0.1), (kind, what)
