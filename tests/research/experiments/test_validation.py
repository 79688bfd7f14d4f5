"""`quorum.sweep` ranks and validates as a matrix does."""

from datetime import timedelta

import numpy as np
import pytest
import yaml

import quorum
from quorum.replay.process_pool import GradualPool
from quorum.research.experiments.matrix_file import load_plan
from quorum.research.experiments.sweep_runner import run_sweep
from tests.support.research.daily_bars import CLIMB, FIRST, FREE, walk

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
FORWARD = {"method": "walk_forward", "train_days": 300, "test_days": 200}


@quorum.columns(frame="numpy")
def cross(bars, days=20):
    above = np.r_[[False] * days, bars.close[days:] > bars.close[:-days]][: len(bars.close)]
    return above & ~np.r_[False, above[:-1]], ~above


def test_one_candidate_earns_out_of_sample_what_its_strategy_earns():
    tested = quorum.sweep(bars=CLIMB, rule=cross, validation=FORWARD, venue=FREE).out_of_sample
    closes = CLIMB["close"].to_numpy()
    assert tested.metrics["total_return_pct"] == pytest.approx(100 * (closes[-1] / closes[300] - 1), rel=0.01)
    assert tested.returns["date"].to_pylist() == [FIRST + timedelta(n) for n in range(301, 900)]
    growth = np.prod(1 + tested.returns["return"].to_numpy())
    assert tested.metrics["total_return_pct"] == pytest.approx(100 * (growth - 1))


@pytest.mark.parametrize("validation", [FORWARD, {"method": "cross_validation", "groups": 3}])
def test_frames_give_the_result_of_a_matrix(tmp_path, validation):
    bars = walk(3)
    book = quorum.backtest(bars=bars, rule="ema_cross").save_book(tmp_path / "book")
    vary = {"features.ema_fast": [3, 5, 8], "exits.stop_pct": [4, 30]}
    choosing = {"validation": validation, "rank_by": "sortino"}
    (tmp_path / "m.yaml").write_text(yaml.safe_dump({"books": [str(book)], "parameters": vary, **choosing}))
    plan = load_plan(tmp_path / "m.yaml", tmp_path / "out")
    summary = run_sweep(plan, tmp_path / "out", GradualPool(1)).experiment.summary

    swept = quorum.sweep(bars=bars, rule="ema_cross", vary=vary, workers=1, **choosing)
    assert swept.out_of_sample.sentence == summary.out_of_sample
    assert swept.best.items() <= summary.ranking[0].setting.items()
    splits = swept.out_of_sample.splits
    assert splits["features.ema_fast"].to_pylist() == [x.chosen.setting["features.ema_fast"] for x in summary.splits]
    assert swept.out_of_sample.sentence in repr(swept)
    assert quorum.luck(swept).finding == swept.significance.finding


def test_signals_are_ranked_by_the_named_metric():
    bars = walk(4)
    closes = bars["close"].to_numpy()
    signals = {f"{n} days": np.r_[[0.0] * n, closes[n:] > closes[:-n]] for n in (5, 20, 60)}
    swept = quorum.sweep(bars=bars, vary={"signal": signals}, rank_by="max_drawdown_pct")
    drawdowns = swept.results["max_drawdown_pct"].to_pylist()
    assert drawdowns == sorted(set(drawdowns))
    assert swept.best == {"signal": swept.results["signal"][0].as_py()}
    assert swept.out_of_sample is None


@pytest.mark.parametrize(
    ("choosing", "message"),
    [
        ({"rank_by": "profit"}, "did you mean profit_factor"),
        ({"validation": "walk_forward"}, "write for example validation="),
        ({"validation": {"method": "walk_forward", "train_days": 9}}, "test_days"),
        ({"validation": FORWARD | {"train_days": 900}}, "none is left"),
    ],
)
def test_a_wrong_way_of_choosing_is_refused(choosing, message):
    with pytest.raises(quorum.QuorumError, match=message):
        quorum.sweep(bars=CLIMB, rule=cross, vary={"days": [10, 20]}, **choosing)


def test_a_portfolio_that_never_closes_a_position_is_tested_for_luck():
    @quorum.portfolio(every="month")
    def fixed(day):
        return {"A": 0.6, "B": 0.3}

    run = quorum.backtest(bars={"A": walk(1, 400), "B": walk(2, 400)}, rule=fixed)
    assert run.metrics["trades"] == 0
    assert quorum.luck(run).figures is not None
