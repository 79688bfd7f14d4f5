"""The test for foresight judges what a strategy did, in whichever form it came."""

import numpy as np
import pytest

import quorum as api
from quorum.replay.foresight import verdict
from quorum.replay.foresight.glance import is_suspect
from quorum.replay.foresight.history import Tables, Wanted
from tests.support.crosscheck.frames import pd
from tests.support.research.frames import FREE

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
DAYS = pd.bdate_range("2019-01-07", periods=300)
HOURS = pd.date_range("2022-01-03", periods=24 * 120, freq="h", tz="UTC")
FIGURES = "total_return_pct", "sharpe", "max_drawdown_pct", "fills"


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def walk(index, seed, step=0.01):
    close = 50 * np.exp(np.random.default_rng(seed).normal(0, step, len(index)).cumsum())
    opened = np.r_[50, close[:-1]]
    prices = {"open": opened, "high": np.maximum(opened, close), "low": np.minimum(opened, close), "close": close}
    return pd.DataFrame(prices | {"volume": 1e9}, index)


def forms(bars, positions):
    """Return the arguments of a backtest for each way to state the same positions."""
    by_time = dict(zip(bars.index.as_unit("s").asi8.tolist(), positions.tolist(), strict=True))
    saved = api.backtest(bars=bars, signal=positions, allow=["look_ahead"], **FREE).save_book("book")
    return {
        "column": {"bars": bars, "signal": positions},
        "function": {"bars": bars, "rule": lambda frame: positions[frame.index]},
        "rule": {"bars": bars, "rule": lambda bar, last: by_time.get(bar.time, last)},
        "weights": {"bars": bars, "weights": positions[positions.diff() != 0]},
        "book": {"book": saved, "replay": {"allow": []}},
    }


def refusal(**arguments):
    with pytest.raises(api.QuorumError) as raised:
        api.backtest(**arguments)
    return raised.value.caveat


@pytest.mark.parametrize("seed", range(4))
def test_the_same_positions_get_the_same_figures_and_verdict_in_every_form(seed):
    bars = walk(DAYS, seed)
    length = int(np.random.default_rng(seed).integers(2, 6))
    is_leak = seed % 2 == 1
    positions = (bars.close.diff(length) > 0).astype(float).shift(-length * is_leak).fillna(0.0)

    runs = {}
    for form, arguments in forms(bars, positions).items():
        if is_leak:
            assert refusal(**arguments, **FREE).code == "look_ahead", form
        runs[form] = api.backtest(**arguments, **FREE, allow=["look_ahead"] * is_leak)

    expected = [runs["column"].metrics[name] for name in FIGURES]
    for form, run in runs.items():
        assert [run.metrics[name] for name in FIGURES] == pytest.approx(expected, rel=1e-3), form
        assert run.look_ahead == ("found" if is_leak else "tested"), form


def test_look_ahead_is_ruled_out_only_for_a_built_in_rule():
    bars = walk(DAYS, 1)
    rounded_mean = round(float(bars.close.mean()), 1)  # nothing tells it from a number that was typed

    def verdict_of(**strategy):
        return api.backtest(bars=bars, **strategy).look_ahead

    assert verdict_of() == verdict_of(rule="sma_cross") == "ruled out"
    assert verdict_of(rule=lambda frame: frame.close < rounded_mean) == "tested"
    assert verdict_of(rule=lambda bar, last: 1 - last if bar.close < rounded_mean else last) == "tested"
    assert verdict_of(signal=bars.close < rounded_mean) == "tested"


@pytest.mark.parametrize(
    ("strategy", "done"),
    [
        ({"rule": lambda frame: frame.close > frame.open}, "recomputed without later bars, and tested for foresight"),
        (
            {"rule": lambda bar, last: 1 - last if bar.close > bar.open else last},
            "run bar by bar, and tested for foresight",
        ),
        ({"rule": lambda frame: frame.close > 0}, "recomputed without later bars"),
        ({"signal": np.arange(len(DAYS)) // 5 % 2}, "tested for foresight"),
        ({"signal": np.ones(len(DAYS))}, "too few changes of position to test"),
    ],
)
def test_a_result_says_what_was_done_against_look_ahead_and_no_more(strategy, done):
    run = api.backtest(bars=walk(DAYS, 1), **strategy)
    assert f"Look-ahead: {done}." in str(run)
    assert not [note for note in run.notes if "ruled out" in note]


def test_a_model_that_was_fitted_on_all_bars_is_refused_inside_a_function():
    bars = walk(DAYS, 3)
    seen = bars.close.to_numpy()
    rose = (bars.close.shift(-1) > bars.close).to_numpy()

    def predict(frame):
        return rose[np.abs(frame.close.to_numpy()[:, None] - seen).argmin(axis=1)]

    assert refusal(bars=bars, rule=predict).values["ahead"] == "one bar"


def test_entries_that_only_take_profits_end_are_tested_too():
    bars = walk(pd.bdate_range("2015-01-05", periods=1500), 4)
    soars = bars.close.pct_change().shift(-1) > 0.012

    def enter(frame):
        return pd.DataFrame({"enter_long": soars[frame.index], "take_profit_pct": 1.0})

    assert refusal(bars=bars, rule=enter).code == "look_ahead"


def test_no_leaking_row_of_a_sweep_keeps_its_figures_although_few_are_proved():
    bars = walk(DAYS, 5)
    rose = bars.close.diff() > 0

    def follow(frame, shift=0):
        return rose.shift(shift, fill_value=False)[frame.index] * (1 if shift >= 0 else -1)

    swept = api.sweep(bars=bars, rule=follow, vary={"shift": range(-1, 30)})
    rows = swept.results.to_pandas().set_index("strategy.with.shift")
    assert rows.index[rows.total_return_pct.isna()].tolist() == [-1]


@pytest.mark.parametrize("seed", [112, 128, 132, 133])
def test_a_daily_filter_without_a_shift_is_found_in_a_function_whichever_bars_are_cut(seed):
    def filtered(frame, shift=0):
        daily = frame.close.resample("D").last()
        is_rising = (daily > daily.rolling(20).mean()).shift(shift, fill_value=False)
        return is_rising.reindex(frame.index, method="ffill") & (frame.close > frame.close.rolling(24).mean())

    bars = walk(HOURS, seed, 0.008)
    with pytest.raises(api.QuorumError, match="looks ahead"):
        api.backtest(bars=bars, rule=filtered)
    assert api.backtest(bars=bars, rule=filtered, params={"shift": 1}).look_ahead == "tested"


LEAKS = {
    "the next bar": lambda close: close.diff().shift(-1) > 0,
    "a centered window": lambda close: close.rolling(41, center=True).mean() > close,
    "the day's close": lambda close: close.resample("D").transform("last") > close.resample("D").transform("first"),
    "a crossover of days": lambda close: (
        close.resample("D").last().pipe(lambda days: days > days.rolling(5).mean()).reindex(close.index, method="ffill")
    ),
}


@pytest.mark.parametrize("leak", LEAKS)
def test_the_glance_at_a_large_run_passes_leaks_on_to_the_whole_test(leak, monkeypatch):
    monkeypatch.setattr(verdict, "ALWAYS_TESTED_CELLS", 0)
    bars = walk(HOURS, 6)
    assert refusal(bars=bars, signal=LEAKS[leak](bars.close)).code == "look_ahead"


@pytest.mark.parametrize("changes", [2_500, 4_500, 8_500])
def test_the_glance_spares_an_honest_signal_in_a_rising_market_the_whole_test(changes):
    closes = np.exp(np.random.default_rng(0).normal(1e-4, 1e-3, 100_000).cumsum())
    rows = np.sort(np.random.default_rng(1).choice(len(closes), changes, replace=False))
    wanted = Wanted(rows, np.zeros_like(rows), np.arange(1, changes + 1) % 2.0)
    assert not is_suspect(Tables(np.arange(len(closes)) * 60 * 10**9, closes[:, None], wanted))


def test_a_market_that_opens_at_the_move_of_another_is_no_foresight():
    new_york = walk(DAYS, 7)
    tokyo = new_york.shift(1).bfill() * 2
    tokyo["open"] = tokyo["high"] = tokyo["low"] = tokyo["close"]
    listed = [{"id": "US@file", "calendar": "XNYS"}, {"id": "JP@file", "calendar": "XTKS"}]
    weights = pd.DataFrame({"US": 0.0, "JP": (new_york.close.diff() > 0) * 0.9})
    assert api.backtest(bars={"US": new_york, "JP": tokyo}, weights=weights, instruments=listed).look_ahead == "tested"


# The warm-up

FALLING_FIRST = walk(pd.bdate_range("2022-01-03", periods=500), 8).mul(np.r_[np.linspace(3, 1, 250), [1] * 250], axis=0)


def above_average(frame):
    return frame.close > frame.close.rolling(200).mean()


def test_the_figures_of_a_function_begin_when_it_could_first_have_entered():
    bars = FALLING_FIRST
    expected = api.backtest(bars=bars, signal=above_average(bars)[199:]).summary
    assert not above_average(bars)[:220].any()
    for rule in (above_average, lambda frame: (above_average(frame), frame.close < frame.close.rolling(200).mean())):
        found = api.backtest(bars=bars, rule=rule).summary
        assert (found.start, found.buy_and_hold) == (expected.start, expected.buy_and_hold)


def test_monthly_weights_of_zero_count_as_warm_up_until_their_look_back_is_full():
    closes = pd.DataFrame({name: walk(DAYS, seed).close for seed, name in enumerate("ABCD")})

    def momentum(frame):
        return (frame.resample("ME").last().pct_change(6).rank(axis=1, ascending=False) <= 2) * 0.4

    weights = momentum(closes)
    assert not weights[:6].any(axis=None)
    expected = api.backtest(bars=closes, rule=lambda frame: momentum(frame)[6:]).summary
    found = api.backtest(bars=closes, rule=momentum).summary
    assert (found.start, found.metrics) == (expected.start, expected.metrics)
    assert found.start == api.backtest(bars=closes, weights=weights[6:]).summary.start


def test_a_function_that_chooses_to_wait_has_no_warm_up():
    run = api.backtest(bars=FALLING_FIRST, rule=lambda frame: frame.index.month == 11)
    assert run.summary.start == api.backtest(bars=FALLING_FIRST, signal=np.ones(500)).summary.start


def test_a_column_that_begins_with_a_long_stretch_of_zeros_says_so():
    signal = above_average(FALLING_FIRST)
    assert "flat_start" in {each.code for each in api.backtest(bars=FALLING_FIRST, signal=signal).caveats}
    trimmed = api.backtest(bars=FALLING_FIRST, signal=signal[signal.cummax()])
    assert "flat_start" not in {each.code for each in trimmed.caveats}
