"""A weight is called unfilled only if it never got a position."""

import pytest

import quorum
from quorum import portfolio
from tests.support.laws.drawn import market_of

BARS = market_of(3, is_daily=True, instruments=2).bars


@portfolio(every="month")
def in_turns(day):
    return {"ACME" if day.month % 2 else "BOLT": 0.8}


def unfilled(run):
    return sum(caveat.values["count"] for caveat in run.caveats if caveat.code == "unfilled")


@pytest.mark.parametrize("exits", [{"stop_pct": 3}, {"take_profit_pct": 3}, {"max_hold_min": 3000}])
def test_a_position_that_an_exit_has_closed_was_filled(exits):
    run = quorum.backtest(bars=BARS, rule=in_turns, exits=exits)
    assert min(run.trades["holding_s"].to_pylist()[:-1]) < 15 * 86_400
    assert not unfilled(run)


def test_a_weight_of_less_than_a_lot_is_unfilled():
    run = quorum.backtest(bars=BARS, rule=in_turns, instruments=[{"id": "BOLT", "lot_size": 100_000}])
    assert unfilled(run) >= 2
