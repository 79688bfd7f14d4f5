"""A rule of the library copes with a position that a vote has opened."""

import pytest

import quorum
from tests.support.laws.drawn import market_of

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")


@pytest.mark.parametrize("rule", ["bracket", "dca"])
def test_a_rule_with_a_state_of_its_entry_trades_on(rule):
    [bars] = market_of(0, is_daily=True, instruments=1).bars.values()
    run = quorum.backtest(
        bars=bars,
        rule=rule,
        models={"coin": {"kind": "coin"}},
        analysts={"models": ["coin"], "every_min": 1440},
        consensus={"agree": 1},
        strategy={"mode": "override", "override_confidence": 0.1},
    )
    assert len(run.trades) > 5
