"""A backtest with a start holds what its strategy would hold if it had been running."""

# ruff: noqa: B008
import json
from datetime import timedelta

import numpy as np
import pytest

import quorum
from quorum import FLAT, LONG, Want, columns, portfolio, rule
from quorum.indicators import across, crosses, position, roc, sma
from tests.support.research.daily_bars import CLIMB, FIRST, FREE, bars_of, walk

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")


@rule
def cross(bar, last, crossed=crosses(sma(3), sma(20))):
    return last if not crossed else LONG if crossed > 0 else FLAT


@rule
def bracket(bar, last, crossed=crosses(sma(3), sma(20))):
    return Want(LONG, stop_pct=6, take_profit_pct=12) if crossed > 0 and not last else last


@rule
def reads_position(bar, last, held=position, crossed=crosses(sma(3), sma(20))):
    if held.side:
        return FLAT if crossed < 0 else LONG
    return LONG if crossed > 0 else FLAT


@rule
def counts(bar, last, seen={"bars": 0}):  # noqa: B006
    seen["bars"] += 1
    return LONG if seen["bars"] % 140 > 50 else FLAT


@columns(frame="numpy")
def flags(bars):
    above = np.r_[[False] * 20, bars.close[20:] > bars.close[:-20]][: len(bars.close)]
    return above & ~np.r_[False, above[:-1]], ~above


@portfolio(every="month")
def strongest(day, gain=across(roc(20))):
    return {max(gain, key=gain.get): 0.9}


@portfolio(every="bar")
def once(day):
    return None if day.last else {"A": 0.5}


def held(run):
    return {row.pop("date"): np.sign([*row.values()]).tolist() for row in run.positions.to_pylist()}


@pytest.mark.parametrize("strategy", [cross, bracket, reads_position, counts, flags, strongest, once])
def test_holds_what_the_unbroken_run_holds(strategy):
    bars = {"A": walk(1), "B": walk(2)}
    whole = held(quorum.backtest(bars=bars, rule=strategy, venue=FREE))
    open_at_start = 0
    for days in (400, 610, 745):
        start = FIRST + timedelta(days)
        later = held(quorum.backtest(bars=bars, rule=strategy, venue=FREE, start=start))
        after_entry = [day for day in later if day > start]
        assert [later[day] for day in after_entry] == [whole[day] for day in after_entry]
        open_at_start += any(whole[start])
    assert open_at_start


@pytest.mark.parametrize("strategy", [cross, flags])
def test_finds_an_entry_from_years_before(strategy):
    run = quorum.backtest(bars=CLIMB, rule=strategy, venue=FREE, start=FIRST + timedelta(850))
    assert run.metrics["total_return_pct"] == pytest.approx(100 * (1.002**50 - 1), rel=0.05)


def test_a_trade_that_was_stopped_out_is_not_entered_again():
    closes = CLIMB["close"].to_numpy().copy()
    closes[70:] *= 0.5

    @rule
    def enters_once(bar, last):
        return LONG if bar.close == closes[65] and bar.month == 3 and bar.day == 7 else last

    run = quorum.backtest(bars=bars_of(closes), rule=enters_once, exits={"stop_pct": 5}, start="2015-06-01")
    assert len(run.fills) == 0
    assert len(quorum.backtest(bars=bars_of(closes), rule=enters_once, start="2015-06-01").fills) == 1


@pytest.mark.parametrize("strategy", [cross, bracket, counts, flags])
@pytest.mark.parametrize("days", [610, 745])
def test_sweeps_with_a_start_stay_screened(strategy, days):
    vary = {"exits.take_profit_pct": [3, 6, 9, 12, 15, 18, 21]}
    swept = quorum.sweep(vary=vary, bars=walk(1), rule=strategy, start=FIRST + timedelta(days))
    assert swept.results["proved"].to_pylist().count(False) == 2, swept.significance.caveats


@pytest.mark.unaudited
def test_a_run_that_started_flat_is_repeated_so(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("quorum.replay.warm_up.LEAD_IN_BARS", ())
        run = quorum.backtest(bars=CLIMB, rule="sma_cross", start="2016-01-01", out=tmp_path / "run")
    inputs = json.loads((run.folder / "replay.json").read_text())
    del inputs["leads_in"]
    (run.folder / "replay.json").write_text(json.dumps(inputs))
    assert len(run.fills) == 0
    assert set(run.frictions()["return_pct"].to_pylist()) == {0}
