"""An honest backtest runs, and says little: what it has assumed, and three warnings at most."""

import pytest

import quorum
from tests.support.crosscheck.honest import honest_backtests

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
BACKTESTS = dict(honest_backtests())


@pytest.mark.parametrize("name", BACKTESTS)
def test_it_names_its_cash_and_its_fee_in_four_lines_at_most(name):
    run = quorum.backtest(**BACKTESTS[name])
    _, *lines, _ = str(run).split("\n\n")
    assert len(lines) <= 4
    assert f"{run.summary.start_equity:,.0f} {run.book.currency} of cash" in lines[-1]
    assert "a fee of 10 bps" in lines[-1]
    assert not [note for note in run.notes if "{label}" in note]
