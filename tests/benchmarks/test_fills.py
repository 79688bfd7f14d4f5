"""Stops fill on bars as on the trades behind them, and the benchmark notices an exchange on which they do not."""

import numpy as np
import pytest

from benchmarks.fills import MOST_BPS, Trades, bias, overrun_pct

CASE = "stop at 0.5 ATR", "walk, 20 trades a minute", 500


def test_bars_agree_with_trades_and_the_pessimistic_figure_is_below_both() -> None:
    found, pessimistic = bias(*CASE)
    assert pessimistic < -MOST_BPS < found.mean < MOST_BPS


@pytest.mark.nightly
def test_stops_at_the_worst_price_are_detected() -> None:
    assert bias(*CASE, 100)[0].mean < -MOST_BPS


@pytest.mark.parametrize(("trades", "pct"), [(2, 100), (10_000, 0)])
def test_a_jump_overruns_all_the_way_and_a_slide_not_at_all(trades: int, pct: float) -> None:
    assert overrun_pct(Trades(np.arange(trades), np.linspace(100, 90, trades)), trades) == pytest.approx(pct, abs=0.1)
