"""Frames of pandas and Polars as bars, signals, weights and series, beside plain loops and backtesting.py."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import quorum as api
from tests.support.crosscheck.frames import (
    DAYS,
    ONE,
    STOCKS,
    UP,
    YAHOO,
    backtesting,
    fills,
    pd,
    pl,
    rebalanced,
    stock,
)
from tests.support.research.frames import FREE, WANTED, check_signal, week

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
NEW_YORK = "America/New_York"


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


LONG = pd.concat(STOCKS, names=["symbol"]).reset_index()
ROWS = [[0.6, 0.4, np.nan], [0.6, 0.4, np.nan], [np.nan] * 3, [1.5, -0.7, 0.3], [np.nan, 0.2, -0.5]]
WEIGHTS = pd.DataFrame(ROWS, DAYS[[3, 20, 25, 40, 55]], list(STOCKS))


@pytest.mark.parametrize("zone", [None, NEW_YORK])
def test_pandas_has_its_times_in_the_index(zone: str | None) -> None:
    check_signal(None, pd.DataFrame(week() | WANTED).set_index("Date").rename_axis(None).tz_localize(zone))


def test_polars_may_have_several_symbols() -> None:
    frame = pl.DataFrame(week() | WANTED | {"symbol": ["B"] * 8})
    check_signal(None, pl.concat([frame, frame.with_columns(symbol=pl.lit("A"), wanted=pl.col("wanted") * 0)]))


SIGNALS: dict[str, Callable[[], tuple[Any, Any]]] = {
    "booleans": lambda: (ONE, UP),
    "reversed": lambda: (ONE, UP[::-1]),
    "only changes": lambda: (ONE, UP[UP.ne(UP.shift())]),
    "NaN between changes": lambda: (ONE, UP.where(UP.ne(UP.shift()))),
    "numbers among booleans": lambda: (ONE, UP.where(UP).fillna(0)[1:]),
    "array": lambda: (ONE, UP.to_numpy()),
    "name": lambda: (ONE.assign(Up=UP), "Up"),
    "row numbers": lambda: (ONE.reset_index(), UP.reset_index(drop=True)[2:]),
    "dates as text": lambda: (ONE.set_axis(DAYS.astype(str)), UP.set_axis(DAYS.astype(str))[2:]),
    "one has a zone": lambda: (ONE.tz_localize(NEW_YORK), UP),
    "midnights in UTC": lambda: (ONE.tz_localize(NEW_YORK).tz_convert("UTC"), UP.tz_localize(NEW_YORK)[1:]),
    "yfinance": lambda: (pd.concat({"SPY": ONE}, axis=1).swaplevel(axis=1), UP.to_frame("SPY")),
    "polars": lambda: (pl.from_pandas(ONE.reset_index()).lazy(), pl.from_pandas(UP[2:].reset_index())),
}


@pytest.mark.filterwarnings("ignore:Some trades remain open", "ignore:DatetimeIndex.dayofweek")
@pytest.mark.parametrize("shape", SIGNALS)
def test_a_signal_of_any_shape_ends_as_in_backtesting_py(shape: str) -> None:
    def step(self: Any) -> None:
        if not UP[self.data.index[-1]]:
            self.position.close()
        elif not self.position:
            # Without margin, backtesting.py would cancel a purchase that the open makes too dear. Quorum cuts it.
            next_open = ONE.Open.shift(-1)[self.data.index[-1]]
            self.buy(size=int(self.equity / max(self.data.Close[-1], next_open)))

    follower = type("Follower", (backtesting.Strategy,), {"init": lambda _: None, "next": step})
    theirs = backtesting.Backtest(ONE, follower, cash=100_000).run()
    bars, signal = SIGNALS[shape]()
    assert api.backtest(bars=bars, signal=signal, **FREE).summary.end_equity == pytest.approx(
        theirs["Equity Final [$]"], abs=0.005
    )


PORTFOLIOS: dict[str, Callable[[], tuple[Any, Any]]] = {
    "dict": lambda: (STOCKS, WEIGHTS),
    "fields first": lambda: (YAHOO.tz_localize(NEW_YORK), WEIGHTS.reindex(DAYS).tz_localize(NEW_YORK)),
    "tickers first": lambda: (YAHOO.swaplevel(axis=1), dict(WEIGHTS.items())),
    "long": lambda: (LONG, WEIGHTS.reset_index().melt("Date", var_name="ticker", value_name="weight")),
    "two levels of rows": lambda: (pd.concat(STOCKS), WEIGHTS.stack()),
    "polars": lambda: (
        {symbol: pl.from_pandas(each.reset_index()) for symbol, each in STOCKS.items()},
        pl.from_pandas(WEIGHTS.reset_index()).cast({"Date": pl.Date}),
    ),
    "categories": lambda: (pl.from_pandas(LONG).cast({"symbol": pl.Categorical}), WEIGHTS),
}


@pytest.mark.parametrize("shape", PORTFOLIOS)
def test_weights_of_any_shape_trade_as_a_plain_loop_does(shape: str) -> None:
    bars, weights = PORTFOLIOS[shape]()
    assert fills(bars=bars, weights=weights) == rebalanced(WEIGHTS)


def test_closes_trade_at_the_next_close_or_on_request_at_the_same() -> None:
    closes = YAHOO.Close
    assert fills(bars=closes, weights=WEIGHTS) == rebalanced(WEIGHTS, closes, 10_000)
    same = fills(bars=closes, weights=WEIGHTS, execution={"at": "same_close"})
    assert same == rebalanced(WEIGHTS, closes.shift(), 10_000)
    assert fills(bars=closes.AAA, signal=UP)[0][:2] == ("AAA", closes.AAA.shift(-1)[UP].iloc[0])


def test_a_month_that_ends_on_a_sunday_trades_on_monday_and_says_so() -> None:
    weights = (YAHOO.Close.resample("ME").last().rank(axis=1) / 6)[:-1]
    assert fills(bars=YAHOO, weights=weights) == fills(bars=YAHOO, weights=weights.to_period()) == rebalanced(weights)
    assert "2023-04-30" in api.backtest(bars=YAHOO, weights=weights).caveats[0]


def test_a_month_that_begins_on_a_saturday_waits_for_the_close_of_monday() -> None:
    weights = YAHOO.Close.resample("MS").first(skipna=False).rank(axis=1) / 6
    firsts = DAYS[DAYS.searchsorted(weights.index)]
    assert fills(bars=YAHOO, weights=weights, known_at="label") == rebalanced(weights.set_axis(firsts))


def test_an_instrument_without_a_bar_on_the_day_still_gets_its_weight() -> None:
    done = fills(bars=STOCKS | {"KEY": STOCKS["KEY"].drop(DAYS[3])}, weights=WEIGHTS[:1])
    assert [(symbol, round(price * quantity, -4)) for symbol, price, quantity in done] == [
        ("AAA", 60_000),
        ("KEY", 40_000),
    ]


def test_a_weight_before_a_listing_is_named() -> None:
    caveat = api.backtest(bars=STOCKS, weights=WEIGHTS.fillna(0.1)).caveats[0]
    assert (caveat.code, caveat.values["symbol"], caveat.values["label"][:10]) == ("unlisted_weight", "T", "2023-03-06")


def test_each_instrument_follows_its_own_signal() -> None:
    signal = pd.DataFrame({"T": [np.nan, -1], "AAA": [1, np.nan]}, DAYS[[5, 35]])
    expected = [("AAA", ONE.Open.iloc[6], True), ("T", YAHOO.Open["T"].iloc[36], False)]
    assert [(symbol, price, size > 0) for symbol, price, size in fills(bars=YAHOO, signal=signal)] == expected


def test_an_adjusted_close_pays_dividends() -> None:
    paying = ONE.assign(**{"Adj Close": ONE.Close * np.where(DAYS[30] > DAYS, 0.99, 1)})
    plain, paid = (api.backtest(bars=pd.concat({"AAA": x}, axis=1), signal=UP | True, **FREE) for x in (ONE, paying))
    dividend = 100_000 // ONE.Close.iloc[0] * ONE.Close.iloc[29] / 100
    assert paid.summary.end_equity - plain.summary.end_equity == pytest.approx(dividend, rel=0.01)


HOURS = stock(3, pd.date_range("2023-03-03", periods=72, freq="h", tz="Asia/Tokyo"))


def test_a_series_is_never_read_before_the_bar_of_its_label_or_its_day_has_ended() -> None:
    def bought_at(bars: Any, series: Any) -> float:
        return fills(bars=bars, rule="follow_signal", series={"signal": series})[0][1]

    assert bought_at(ONE, UP) == bought_at(ONE, UP[2:]) == ONE.Open.shift(-2)[UP].iloc[0]
    known = UP.to_frame("value").assign(known_at=DAYS.tz_localize(NEW_YORK) + pd.Timedelta(hours=16))
    assert bought_at(ONE, known) == ONE.Open.shift(-1)[UP].iloc[0]
    assert bought_at(HOURS, pd.Series(1, HOURS.index[5:7])) == HOURS.Open.iloc[6]
    assert bought_at(HOURS, pd.Series(1, HOURS.index[::24])) == HOURS.Open.iloc[24]


@pytest.mark.parametrize(
    ("arguments", "refusal"),
    [
        ({"signal": UP.shift(freq="D")}, "no bar has the label 2023-03-04"),
        ({"signal": UP.shift(freq="16h")}, "no bar has the label 2023-03-01 16:00:00"),
        ({"signal": UP.shift(freq="366D")}, "begin with 2024-03-01"),
        ({"signal": pd.concat([UP, UP[7:9]])}, "label 2023-03-10 twice"),
        ({"signal": UP.reset_index(drop=True)}, "the label 0 names no single row"),
        ({"signal": ONE.Close[4:]}, "out of range at 2023-03-07"),
        ({"bars": ONE.reset_index(drop=True)}, "^bars: no time column .* an index of times"),
        ({"bars": YAHOO.Close.set_axis([*"abc"], axis=1), "weights": WEIGHTS}, "a, b, c"),
        ({"bars": STOCKS, "weights": {"AAA": 1}}, "a row for each time"),
        ({"signal": UP * np.nan}, "only NaN"),
        ({"signal": UP, "weights": UP}, "only one of"),
        ({"bars": HOURS, "signal": HOURS.Close.tz_localize(None) > 0}, "2023-03-03 00:00:00 has no time zone"),
        ({"bars": STOCKS, "weights": WEIGHTS.assign(ZZZ=0.1)}, "'ZZZ' is not among the instruments"),
        ({"bars": STOCKS, "weights": WEIGHTS / 0}, "infinite at 2023-03-06"),
        ({"bars": STOCKS, "weights": UP}, "a column for each instrument"),
    ],
)
def test_what_cannot_be_aligned_is_named(arguments: dict[str, Any], refusal: str) -> None:
    with pytest.raises(api.QuorumError, match=refusal):
        api.backtest(**{"bars": ONE} | arguments)


def test_a_sweep_takes_alternative_signals_and_weights() -> None:
    signals = pd.DataFrame({f"sma {n}": ONE.Close.gt(ONE.Close.rolling(n).mean()) for n in (3, 5, 8, 13)})
    for kind, bars, named in (("signal", ONE, signals), ("weights", STOCKS, {"all": WEIGHTS, "half": WEIGHTS / 2})):
        rows = api.sweep(bars=bars, vary={kind: named}, workers=1).results.to_pylist()
        alone = {name: api.backtest(bars=bars, **{kind: each}).summary.end_equity for name, each in named.items()}
        assert {row[kind]: row["end_equity"] for row in rows} == pytest.approx(alone, abs=0.005)


@pytest.mark.parametrize("name", ["Price", "Close", "Volume", "Ticker"])
@pytest.mark.parametrize("is_text", [False, True])
def test_dates_may_be_headed_like_a_price_or_a_symbol(name: str, is_text: bool) -> None:
    bars = ONE.set_axis(DAYS.astype(str) if is_text else DAYS).rename_axis(name)
    for given in (bars, bars.Close, {"A": bars}):
        assert len(api.backtest(bars=given, signal=bars.Close > 0).fills) == 1
