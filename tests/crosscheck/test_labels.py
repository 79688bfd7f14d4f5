"""When signals, weights, series and extra columns count as known, and what is refused for looking ahead."""

from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import quorum as api
from quorum.books.files import parse_settings
from quorum.replay.foresight.history import Tables, Wanted
from quorum.replay.foresight.verdict import foretold_by
from quorum.research.books import changed_settings
from quorum.research.frames.archive import FrameArchive
from tests.support.crosscheck.frames import pd, pl
from tests.support.research.frames import FREE

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
NEW_YORK = "America/New_York"
HOLIDAYS = pd.to_datetime(["2021-02-15", "2021-04-02", "2021-05-31", "2021-07-05", "2021-09-06", "2021-11-25"])
TWO_READINGS = 'look ahead; pass `known_at="period_end"`'
FORETELLS = r'foretells prices .* `allow=\["look_ahead"\]`'


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def walk(index: Any, seed: Any = 1) -> Any:
    close = 50 * np.exp(np.random.default_rng(seed).normal(0, 0.004, len(index)).cumsum())
    opened = np.r_[close[0], close[:-1]]
    prices = {"open": opened, "high": np.maximum(opened, close), "low": np.minimum(opened, close), "close": close}
    return pd.DataFrame(prices | {"volume": 1e9}, index)


def hours(days: int, zone: Any = None, start: Any = "2021-02-01") -> Any:
    return pd.date_range(start, periods=24 * days, freq="h", tz=zone)


def sessions(days: int) -> Any:
    """Return the hours in which stocks trade in New York."""
    dates = pd.bdate_range("2021-02-01", periods=days).difference(HOLIDAYS)
    times = [day + pd.Timedelta(hours=9.5 + hour) for day in dates for hour in range(7)]
    return pd.DatetimeIndex(times).tz_localize(NEW_YORK)


HOURLY = walk(hours(50))
ACROSS_SUMMER_TIME = walk(hours(70, NEW_YORK))
SESSIONS = walk(sessions(100))
DAILY = walk(pd.bdate_range("2016-01-04", periods=500).delete(slice(20, None, 45)))


def trend(close: Any, bars: Any = 3) -> Any:
    return (close > close.rolling(bars).mean()).astype(float)


def fill_times(run: Any) -> Any:
    return run.fills.to_pandas().timestamp.tolist()


def codes(run: Any) -> Any:
    return {each.code for each in run.caveats}


def by_hand(bars: Any, rule: str, **options: Any) -> Any:
    """Return the trend of resampled closes, with each value under the label of the last bar that it has seen."""
    last_bars = bars.index.to_series().resample(rule, **options).last().dropna()
    return trend(bars.close.resample(rule, **options).last().dropna()).set_axis(last_bars).reindex(bars.index)


STARTS = [
    (HOURLY, "4h"),
    (HOURLY, "1D"),
    (HOURLY, "3D"),
    (ACROSS_SUMMER_TIME, "4h"),
    (ACROSS_SUMMER_TIME, "1D"),
    (SESSIONS, "2h"),
    (SESSIONS, "1D"),
    (DAILY, "7D"),
    (DAILY, "MS"),
    (DAILY, "BMS"),
    (DAILY, "SMS"),
]


@pytest.mark.parametrize(("bars", "rule"), STARTS)
def test_labels_that_start_periods_are_refused_until_the_keyword_chooses(bars: Any, rule: str) -> None:
    signal = trend(bars.close.resample(rule).last().dropna())
    with pytest.raises(api.QuorumError, match=TWO_READINGS):
        api.backtest(bars=bars, signal=signal)
    run = api.backtest(bars=bars, signal=signal, known_at="period_end")
    assert fill_times(run) == fill_times(api.backtest(bars=bars, signal=by_hand(bars, rule))) != []


@pytest.mark.parametrize(("bars", "rule"), [(HOURLY, "4h"), (ACROSS_SUMMER_TIME, "1D"), (DAILY, "MS")])
@pytest.mark.parametrize("has_frequency", [True, False])
def test_a_function_and_a_series_take_the_same_keyword(bars: Any, rule: str, has_frequency: bool) -> None:
    def strategy(frame: Any) -> Any:
        signal = trend(frame.close.resample(rule).last())
        return signal if has_frequency else signal.set_axis(pd.DatetimeIndex(signal.index, freq=None))

    with pytest.raises(api.QuorumError, match=r"looks ahead.*known_at"):
        api.backtest(bars=bars, rule=strategy)
    expected = fill_times(api.backtest(bars=bars, signal=by_hand(bars, rule)))
    assert fill_times(api.backtest(bars=bars, rule=strategy, known_at="period_end")) == expected

    given = {"bars": bars, "series": {"slow": strategy(bars)}, "rule": lambda frame: frame.slow > 0}
    read = fill_times(api.backtest(**given, known_at="period_end"))
    by_default = api.backtest(**given)
    assert fill_times(by_default) == read
    assert ("late_series" in codes(by_default)) == (rule != "1D")  # the date of a series always has to end
    assert read == expected if bars is not DAILY else all(map(pd.Timestamp.__ge__, read, expected))


@pytest.mark.parametrize("rule", ["4h", "1D"])
def test_a_resampled_column_of_the_bars_takes_the_same_keyword(rule: str) -> None:
    bars = HOURLY.assign(slow=HOURLY.close.resample(rule).last())
    with pytest.raises(api.QuorumError, match=TWO_READINGS):
        api.backtest(bars=bars, rule=lambda frame: frame.slow.ffill() > frame.close)
    assert len(api.backtest(bars=bars, rule=lambda frame: trend(frame.close)).fills)

    run = api.backtest(
        bars=bars, rule=lambda frame: trend(frame.slow.dropna()).reindex(frame.index), known_at="period_end"
    )
    assert fill_times(run) == fill_times(api.backtest(bars=HOURLY, signal=by_hand(HOURLY, rule)))


@pytest.mark.parametrize(("bars", "rule"), [(HOURLY, "4h"), (SESSIONS, "1D"), (DAILY, "MS")])
def test_a_value_that_is_known_at_its_label_counts_from_the_first_bar_of_its_period(bars: Any, rule: str) -> None:
    signal = trend(bars.close.resample(rule).first().dropna())
    first_bars = bars.index.to_series().resample(rule).first().dropna()
    expected = api.backtest(bars=bars, signal=signal.set_axis(first_bars).reindex(bars.index))
    assert fill_times(api.backtest(bars=bars, signal=signal, known_at="label")) == fill_times(expected)


@pytest.mark.parametrize(("bars", "rule"), [(HOURLY, "4h"), (SESSIONS, "1D"), (DAILY, "MS")])
def test_a_value_that_is_known_as_its_period_starts_trades_at_that_open(bars: Any, rule: str) -> None:
    signal = trend(bars.close.resample(rule).last().dropna())
    expected = fill_times(api.backtest(bars=bars, signal=signal, known_at="period_end"))
    shifted = signal.shift(1)
    assert fill_times(api.backtest(bars=bars, signal=shifted, known_at="period_start")) == expected
    given = {"bars": bars, "series": {"slow": shifted}, "rule": lambda frame: frame.slow > 0}
    assert fill_times(api.backtest(**given, known_at="period_start")) == expected
    assert "late_series" in codes(api.backtest(bars=bars, signal=shifted, known_at="label"))


def test_labels_on_the_right_trade_at_the_open_of_their_own_time() -> None:
    def strategy(frame: Any) -> Any:
        return trend(frame.close.resample("4h", label="right").last())

    expected = fill_times(api.backtest(bars=HOURLY, signal=by_hand(HOURLY, "4h")))
    assert fill_times(api.backtest(bars=HOURLY, signal=strategy(HOURLY))) == expected
    assert fill_times(api.backtest(bars=HOURLY, rule=strategy, known_at="period_start")) == expected
    assert "late_series" in codes(api.backtest(bars=HOURLY, rule=strategy))


def test_labels_that_include_their_own_bar_are_not_taken_for_those_on_the_right() -> None:
    signal = trend(HOURLY.close.resample("4h", label="right", closed="right").last())
    with pytest.raises(api.QuorumError, match=TWO_READINGS):
        api.backtest(bars=HOURLY, signal=signal)


def test_rows_that_were_picked_from_the_bars_count_from_their_own_closes() -> None:
    bars = DAILY.drop(pd.to_datetime(["2016-06-01", "2017-01-02"]))
    firsts = trend(bars.close, 10).groupby(bars.index.to_period("M")).head(1)
    expected = fill_times(api.backtest(bars=bars, signal=firsts.reindex(bars.index)))
    assert fill_times(api.backtest(bars=bars, signal=firsts)) == expected


def test_weights_that_say_nothing_about_their_periods_need_no_keyword() -> None:
    closes = pd.DataFrame({name: walk(DAILY.index, seed).close for seed, name in enumerate("ABC")})
    closes.loc[:"2016-09-14", "C"] = np.nan
    is_listed = closes.notna().resample("MS").first()
    constant = pd.DataFrame({"A": 0.6, "B": 0.4}, is_listed.index[::3])
    for weights in (constant, is_listed.div(is_listed.sum(axis=1), axis=0)):
        run = api.backtest(bars=closes, weights=weights)
        assert fill_times(run) == fill_times(api.backtest(bars=closes, weights=weights, known_at="label"))
        assert "late_series" not in codes(run)

    winners = closes.resample("MS").last().pct_change().rank(axis=1, ascending=False) <= 1
    with pytest.raises(api.QuorumError, match=TWO_READINGS):
        api.backtest(bars=closes, weights=winners * 1.0)


@pytest.mark.parametrize("bars", [ACROSS_SUMMER_TIME, SESSIONS, DAILY], ids=["hours", "sessions", "days"])
@pytest.mark.parametrize("rule", ["W-FRI", "W", "W-WED", "ME"])
def test_a_label_that_ends_a_period_belongs_to_its_last_bar(bars: Any, rule: str) -> None:
    def strategy(frame: Any) -> Any:
        closes = frame.close.resample(rule).last()
        return pd.Series(np.arange(1, len(closes) + 1) % 3 / 2, closes.index)

    last_bars = bars.index.to_series().resample(rule).last()
    expected = fill_times(api.backtest(bars=bars, signal=strategy(bars).set_axis(last_bars).reindex(bars.index)))
    assert fill_times(api.backtest(bars=bars, signal=strategy(bars))) == expected
    listed = {"instruments": [{"id": "bars@file", "calendar": "XNYS"}]} if bars is SESSIONS else {}
    of_function = fill_times(api.backtest(bars=bars, rule=strategy, **listed))
    if bars is DAILY:  # without a calendar, it learns only from the next bar that none is left in the period
        assert all(map(pd.Timestamp.__ge__, of_function, expected))
    else:
        assert of_function == expected


def test_monthly_weights_of_a_function_wait_for_the_last_hour() -> None:
    index = pd.date_range("2021-01-01", "2021-03-05", freq="h")
    bars = {"A": walk(index), "B": walk(index, 2)}
    run = api.backtest(bars=bars, rule=lambda closes: (closes.resample("ME").last() > 0) * 0.4)
    assert fill_times(run)[0] == pd.Timestamp("2021-02-01", tz="UTC")


@pytest.mark.parametrize("unit", ["D", "W-WED", "M"])
def test_periods_of_pandas_need_no_keyword(unit: str) -> None:
    def strategy(frame: Any) -> Any:
        closes = frame.close.groupby(frame.index.to_period(unit)).last()
        return pd.Series(np.arange(1, len(closes) + 1) % 2, closes.index)

    last_bars = HOURLY.index.to_series().groupby(HOURLY.index.to_period(unit)).last()
    expected = fill_times(api.backtest(bars=HOURLY, signal=strategy(HOURLY).set_axis(last_bars).reindex(HOURLY.index)))
    assert fill_times(api.backtest(bars=HOURLY, signal=strategy(HOURLY))) == expected
    assert fill_times(api.backtest(bars=HOURLY, rule=strategy)) == expected


def test_dates_of_another_time_zone_end_on_their_own_clock() -> None:
    bars = HOURLY.tz_localize("UTC")
    signal = trend(bars.close.tz_convert(NEW_YORK).resample("1D").last())
    run = api.backtest(bars=bars, signal=signal, known_at="period_end")
    assert {each.tz_convert(NEW_YORK).hour for each in fill_times(run)} == {0}


def test_polars_labels_windows_by_their_starts() -> None:
    bars = pl.from_pandas(HOURLY.rename_axis("time").reset_index())
    signal = bars.group_by_dynamic("time", every="4h").agg(value=pl.col("close").last() > pl.col("open").first())
    with pytest.raises(api.QuorumError, match=TWO_READINGS):
        api.backtest(bars=bars, signal=signal)
    assert {each.hour % 4 for each in fill_times(api.backtest(bars=bars, signal=signal, known_at="period_end"))} == {0}


@pytest.mark.parametrize("known_at", ["period_end", "label"])
@pytest.mark.parametrize("missing", ["2021-02-20 00:00", "2021-02-20 23:00"])
def test_one_missing_bar_changes_at_most_its_own_trade(known_at: Any, missing: str) -> None:
    signal = trend(HOURLY.close.resample("D").last()).shift()
    whole, holed = (
        {*fill_times(api.backtest(bars=bars, signal=signal, known_at=known_at))}
        for bars in (HOURLY, HOURLY.drop(pd.Timestamp(missing)))
    )
    assert len(whole - holed) <= 1 < len(whole)


@pytest.mark.parametrize("bars", [HOURLY, SESSIONS, DAILY], ids=["hours", "sessions", "days"])
def test_events_and_the_last_bars_of_periods_need_no_keyword(bars: Any) -> None:
    signal = trend(bars.close, 12)
    expected = fill_times(api.backtest(bars=bars, signal=signal))
    assert fill_times(api.backtest(bars=bars, signal=signal[signal.diff() != 0])) == expected
    assert fill_times(api.backtest(bars=bars, signal=by_hand(bars, "W" if bars is DAILY else "4h").dropna()))


def test_a_coarse_signal_that_keeps_only_its_changes_is_still_refused() -> None:
    signal = trend(HOURLY.close.resample("4h").last())
    with pytest.raises(api.QuorumError, match=TWO_READINGS):
        api.backtest(bars=HOURLY, signal=signal[signal.diff() != 0])


def test_a_sweep_refuses_and_takes_the_keywords_like_a_backtest() -> None:
    slow = {f"sma {n}": trend(HOURLY.close.resample("4h").last(), n) for n in (3, 6)}
    with pytest.raises(api.QuorumError, match=TWO_READINGS):
        api.sweep(bars=HOURLY, vary={"signal": slow}, workers=1)
    assert api.sweep(bars=HOURLY, vary={"signal": slow}, workers=1, known_at="period_end").best

    early = {"honest": trend(DAILY.close), "early": trend(DAILY.close).shift(-1)}
    swept = api.sweep(bars=DAILY, vary={"signal": early}, workers=1)
    assert swept.best == {"signal": "honest"}
    assert any("signal[early] foretells" in each for each in swept.caveats)
    swept = api.sweep(bars=DAILY, vary={"signal": early}, workers=1, allow=["look_ahead"])
    assert any(each.is_confirmed for each in swept.caveats)


def test_a_misspelled_reading_is_named() -> None:
    with pytest.raises(api.QuorumError, match="known_at cannot be 'end'"):
        api.backtest(bars=DAILY, signal=trend(DAILY.close), known_at="end")


# Foresight

DAYS = HOURLY.groupby(HOURLY.index.date)
DAY_IS_UP = DAYS.close.transform("last") > DAYS.open.transform("first")
CLOSES = pd.DataFrame({name: walk(DAILY.index, seed).close for seed, name in enumerate(["AA", "BB", "CC", "DD"])})
FORESIGHTS = {
    "the day's close": {"bars": HOURLY, "signal": DAY_IS_UP},
    "a losing one": {"bars": DAILY, "signal": 1 - trend(DAILY.close, 10).shift(-1)},
    "a centered window": {"bars": DAILY, "signal": DAILY.close.rolling(11, center=True).mean() > DAILY.close},
    "next week's winner": {"bars": CLOSES, "weights": (CLOSES.pct_change(5).shift(-5).rank(axis=1) == 4) * 0.9},
    "a series": {"bars": HOURLY, "series": {"up": DAY_IS_UP}, "rule": lambda frame: frame.up > 0},
    "a column": {"bars": HOURLY.assign(last=DAYS.close.transform("last")), "rule": lambda x: x["last"] > x.close},
    "the day's mean": {"bars": HOURLY.assign(mid=DAYS.close.transform("mean")), "rule": lambda x: x.mid > x.close},
    "the day's low": {
        "bars": HOURLY,
        "series": {"dip": DAYS.low.transform("min")},
        "rule": lambda x: x.dip > x.close - 1,
    },
    "a column's gaps": {
        "bars": DAILY.assign(dip=DAILY.close.where(DAILY.close.diff(-1) < 0)),
        "rule": lambda x: x.dip.notna(),
    },
}


@pytest.mark.parametrize("name", FORESIGHTS)
def test_plain_foresight_is_refused_unless_allowed_and_the_result_says_so(name: str) -> None:
    with pytest.raises(api.QuorumError, match=FORETELLS):
        api.backtest(**FORESIGHTS[name])
    caveat = api.backtest(**FORESIGHTS[name], allow=["look_ahead"]).caveats[0]
    assert (caveat.code, caveat.is_confirmed) == ("look_ahead", True)


def test_a_target_that_the_function_does_not_read_may_stay_in_the_frame() -> None:
    bars = DAILY.assign(target=DAILY.close.pct_change().shift(-1))
    assert not api.backtest(bars=bars, rule=lambda frame: trend(frame.close), **FREE).caveats


def test_bars_that_are_newest_first_are_refused_with_what_was_computed_on_them() -> None:
    bars = DAILY[::-1].assign(mean=lambda frame: frame.close.rolling(200).mean())
    for given in ({"signal": bars.close > bars["mean"]}, {"rule": lambda frame: frame.close > frame["mean"]}):
        with pytest.raises(api.QuorumError, match=r"newest first.*sort the bars"):
            api.backtest(bars=bars, **given)
    of_prices = [api.backtest(bars=each, rule=lambda frame: trend(frame.close)) for each in (bars, DAILY)]
    assert fill_times(of_prices[0]) == fill_times(of_prices[1])


def test_prices_that_foretell_themselves_refuse_nothing() -> None:
    steps = np.arange(600)
    for close in (100 + 10 * np.sin(steps / 3), 100.0 + steps % 2, 100.0 + abs(steps % 10 - 5)):
        bars = pd.Series(close, pd.date_range("2020-01-01", periods=600))
        assert len(api.backtest(bars=bars, signal=trend(bars)).fills)


# Leverage

MONTHS = CLOSES.resample("ME").last()
MISTAKES = {
    "percents": MONTHS[["AA", "BB"]] * 0 + [60, 40],
    "flags": (MONTHS.rank(axis=1) > 1).astype(int),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_weights_that_are_leveraged_by_mistake_are_refused(mistake: str) -> None:
    def strategy(closes: Any, months: Any = 1) -> Any:
        return MISTAKES[mistake][: closes.index[-1] + pd.Timedelta(days=2)] * 1.0  # Friday ends the week

    refusal = r'(0\.6|`signal=`), or run it as it is with `allow=\["leverage"\]`'
    for given in ({"weights": MISTAKES[mistake]}, {"rule": strategy}):
        with pytest.raises(api.QuorumError, match=refusal):
            api.backtest(bars=CLOSES, **given)
        caveats = api.backtest(bars=CLOSES, **given, allow=["leverage"]).caveats
        assert [each.is_confirmed for each in caveats if each.code == "leverage"] == [True]
    with pytest.raises(api.QuorumError, match=refusal):
        api.sweep(bars=CLOSES, rule=strategy, vary={"months": [1, 2]})


def test_a_portfolio_that_returns_percents_is_refused() -> None:
    with pytest.raises(api.QuorumError, match=r"for 60 %, write 0\.6"):
        api.backtest(bars=CLOSES, rule=lambda day: dict(zip(day.symbols, (60, 40), strict=False)))


@pytest.mark.parametrize("row", [[1, -1, 0, 0], [1.5, 0.5, 0.5, 0], [1, 0, 0, 0]])
def test_deliberate_weights_run(row: Any) -> None:
    assert len(api.backtest(bars=CLOSES, weights=MONTHS * 0 + row).fills)


# The property: no accepted signal sees a later price, and no honest one is refused.


def published(bars: Any, signal: Any, known_at: Any = None) -> Any:
    """Return each value that a backtest would trade and the position of the bar at whose close, or None if refused."""
    frames = FrameArchive(
        bars,
        None,
        lambda own, place: parse_settings(*changed_settings(own, "follow_signal", None, {}, place)),
        known_at,
    )
    try:
        frames.add_signal(signal)
    except api.QuorumError:
        return None
    (rows,) = frames._series["signal"]
    known = frames._timeline.periods()[0].searchsorted(rows.observed_at)

    # Hundreds of whole backtests would take minutes.
    starts = np.maximum.accumulate(bars.index.tz_localize(None).as_unit("ns").asi8)
    wanted = Wanted(known, np.zeros_like(known), rows.value)
    return None if foretold_by(Tables(starts, bars[["close"]].to_numpy(), wanted)) else (rows.value, known)


MARKETS = [
    (walk(hours(300), 11), ["2h", "4h", "6h", "12h", "1D", "2D"]),
    (walk(hours(300, NEW_YORK), 12), ["3h", "4h", "8h", "1D"]),
    (walk(sessions(500), 13), ["2h", "4h", "1D", "W-FRI"]),
    (walk(pd.bdate_range("2005-01-03", periods=4000).delete(slice(20, None, 45)), 14), ["W", "7D", "ME", "MS", "BMS"]),
    (walk(pd.date_range("2012-01-06", periods=4000), 15), ["3D", "7D", "W-MON", "W-FRI", "ME", "MS"]),
]
WAYS = [
    (market, rule, label, shift, form, known_at)
    for market, (_, rules) in enumerate(MARKETS)
    for rule, label, shift, form, known_at in product(
        rules, ["left", "right"], [-2, -1, 0, 1], ["as it is", "filled", "changes"], [None, "period_end"]
    )
]


def test_no_accepted_signal_sees_a_later_price() -> None:
    accepted = 0
    leaks = []
    for n in np.random.default_rng(0).choice(len(WAYS), 300, replace=False):
        market, rule, label, shift, form, known_at = WAYS[n]
        bars = MARKETS[market][0]

        # The last digits of each value say which bar it has seen last.
        closes = bars.close.resample(rule, label=label).last().dropna()
        seen = pd.Series(np.arange(len(bars)), bars.index).resample(rule, label=label).last().dropna()
        side = trend(closes, 3 + n % 3)
        seen = seen.where(side.diff() != 0).ffill()
        signal = (side / 2 + seen / 1e6).shift(shift).dropna()
        if form == "filled":
            signal = signal.reindex(bars.index, method="ffill")
        elif form == "changes":
            signal = signal[signal.diff() != 0]

        if found := published(bars, signal, known_at):
            values, known = found
            leaks += [WAYS[n]] * bool((np.round(values % 0.5 * 1e6) > known).any())
            accepted += 1
    assert not leaks
    assert accepted > 75


def average(close: Any, bars: int, **options: Any) -> Any:
    return close.ewm(span=bars, **options).mean() if options else close.rolling(bars).mean()


SMOOTHED = {
    "a crossover": lambda close: average(close, 5) > average(close, 20),
    "a slow one, long or short": lambda close: np.sign(average(close, 10) - average(close, 30)),
    "an exponential one": lambda close: average(close, 12, adjust=False) > average(close, 26, adjust=False),
    "a mixed one": lambda close: average(close, 5, adjust=True) > average(close, 20),
    "momentum": lambda close: close > close.shift(12),
    "an average's slope": lambda close: np.tanh(100 * average(close, 20).pct_change()),
    "a distance of averages": lambda close: np.tanh(20 * (average(close, 5) / average(close, 20) - 1)),
}
RESAMPLED = [(0, "4h"), (0, "1D"), (1, "1D"), (2, "1D"), (3, "W-MON"), (4, "W-MON")]


def filled(bars: Any, rule: str, compute: Any, *, shift: int = 0, take: str = "last") -> Any:
    coarse = bars.close.resample(rule, label="left", closed="left").agg(take).dropna()
    return compute(coarse).astype(float).shift(shift).reindex(bars.index, method="ffill")


@pytest.mark.parametrize("name", SMOOTHED)
@pytest.mark.parametrize(("market", "rule"), RESAMPLED)
def test_a_smoothed_series_that_is_filled_forward_is_refused_unless_it_is_causal(name, market, rule):
    bars = MARKETS[market][0]
    assert published(bars, filled(bars, rule, SMOOTHED[name])) is None
    assert published(bars, filled(bars, rule, SMOOTHED[name], shift=1))
    assert published(bars, filled(bars, rule, SMOOTHED[name], take="first"))


@pytest.mark.parametrize(
    ("dates", "first_day", "as_stated"),
    [
        ("2021-03-31 2021-06-30 2021-09-30", "2021-06-30", "2021-04-01"),
        ("2021-03-07 2021-03-14 2021-03-21 2021-03-28", "2021-03-14", "2021-03-08"),
    ],
    ids=["quarters", "sundays"],
)
def test_a_series_without_a_frequency_is_known_as_late_as_in_a_file(dates, first_day, as_stated):
    figures = pd.Series(range(1, len(dates.split()) + 1), pd.to_datetime(dates.split()))
    bars = walk(pd.date_range("2021-01-01", "2021-12-31"))
    given = {"bars": bars, "series": {"figure": figures}, "rule": lambda frame: frame.figure > 0}
    for known_at, day in (None, first_day), ("label", as_stated):
        bought = pd.Timestamp(api.backtest(**given, known_at=known_at).fills.to_pylist()[0]["timestamp"])
        assert 0 <= (bought.tz_localize(None) - pd.Timestamp(day)).days <= 1


def test_a_coarse_filter_is_found_inside_a_finer_signal():
    bars = MARKETS[0][0]
    with pytest.raises(api.QuorumError, match=r"3 bars ahead where a period starts.*shift that series"):
        api.backtest(bars=bars, signal=trend(bars.close, 20) * filled(bars, "4h", lambda close: trend(close, 6)))
    assert published(bars, trend(bars.close, 20) * filled(bars, "4h", lambda close: trend(close, 6), shift=1))


@pytest.mark.parametrize("rule", ["W-MON", "MS"])
def test_a_signal_from_the_first_close_of_each_period_is_causal(rule):
    bars = MARKETS[3][0]
    assert published(bars, filled(bars, rule, lambda close: trend(close, 10), take="first"))


def causal(close: Any, random: Any) -> Any:
    bars = int(random.integers(2, 60))
    rule = "W" if close.index[1] - close.index[0] >= pd.Timedelta("1D") else "4h"
    slow = trend(close.resample(rule, label="right").last().dropna(), 2 + bars // 10)
    kinds = [
        trend(close, bars),
        1 - trend(close, bars).shift(bars % 5),
        np.sign(close.diff(bars)),
        np.tanh((close - close.rolling(bars).mean()) / close.rolling(bars + 1).std()),
        (close >= close.rolling(bars).max()).astype(float),
        trend(close, bars).where(lambda side: side.diff() != 0),
        close.ewm(span=bars).mean() > close.ewm(span=3 * bars).mean(),
        slow.reindex(close.index, method="ffill"),
        pd.Series(random.random(len(close)) < 1 / bars, close.index),
        pd.Series(np.arange(len(close)) // bars % 2, close.index),
    ]
    return kinds[random.integers(len(kinds))]


def test_no_causal_signal_on_the_index_of_the_bars_is_refused() -> None:
    random = np.random.default_rng(0)
    for seed, index in product(range(3), [HOURLY.index, SESSIONS.index, DAILY.index, DAILY.index[:150]]):
        bars = walk(index, seed)
        for _ in range(25):
            assert published(bars, causal(bars.close, random))


def test_a_function_and_its_table_trade_a_month_that_ends_on_a_weekend_on_the_same_day() -> None:
    days = pd.bdate_range("2023-01-02", "2023-12-15")  # with holidays, so that no calendar fits
    closes = pd.DataFrame({name: walk(days, seed).close for seed, name in enumerate(["AA", "BB", "CC"])})

    def best_of_month(closes: Any) -> Any:
        return (closes.resample("ME").last().pct_change().rank(axis=1, ascending=False) == 1) * 1.0

    by_function = api.backtest(bars=closes, rule=best_of_month).fills.to_pandas()
    by_table = api.backtest(bars=closes, weights=best_of_month(closes)).fills.to_pandas()
    assert by_function.timestamp.tolist() == by_table.timestamp.tolist()
    assert "2023-10-03" in set(by_function.timestamp.dt.strftime("%Y-%m-%d"))  # the end of Monday's bar
