"""A weight is called unfilled only if it never got a position."""

import pytest

import quorum
from quorum import Want, portfolio
from tests.support.laws.drawn import market_of

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
BARS = market_of(3, is_daily=True, instruments=2).bars


@portfolio(every="month")
def in_turns(day, stop=60.0, gain=500.0):
    return {"ACME" if day.month % 2 else "BOLT": Want(0.8, stop_pct=stop, take_profit_pct=gain)}


def unfilled(run):
    return sum(caveat.values["count"] for caveat in run.caveats if caveat.code == "unfilled")


@pytest.mark.parametrize("exits", [{"stop": 3}, {"gain": 3}])
def test_a_position_that_an_exit_has_closed_was_filled(exits):
    run = quorum.backtest(bars=BARS, rule=in_turns, params=exits)
    assert min(run.trades["holding_s"].to_pylist()[:-1]) < 15 * 86_400
    assert not unfilled(run)


def test_a_weight_of_less_than_a_lot_is_unfilled():
    run = quorum.backtest(bars=BARS, rule=in_turns, instruments=[{"id": "BOLT", "lot_size": 100_000}])
    assert unfilled(run) >= 2
