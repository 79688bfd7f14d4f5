"""What people bring from other engines either gives the number that they expect, or says why not."""

from pathlib import Path
from typing import Any

import pytest

import quorum
from quorum import Want
from quorum.schemas.errors import QuorumError

pytest.importorskip("pandas", reason="run `make crosscheck`")  # or the module below is only half loaded

from tests.support.crosscheck.frames import DAYS, ONE, UP, YAHOO, fills, pd, rebalanced, stock

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def always(**terms: Any) -> Any:
    return lambda df: {"entries": df.Close > 0, **terms}


def beside(**columns: Any) -> Any:
    return lambda df: df.assign(enter_long=df.Close > 0, **columns)


def caveats(**arguments: Any) -> str:
    return " ".join(quorum.backtest(**{"bars": ONE} | arguments).caveats)


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        (always(sl_stop=0.02, sl_trail=True), always(trail_pct=2)),
        (always(sl_stop=0.02, sl_trail=False), always(stop_pct=2)),
        (beside(stoploss=-0.02), always(stop_pct=2)),
        (always(size=0.5), lambda df: 0.5 * (df.Close > 0)),
        (beside(tp=1, top=1, signal=1, sl=2, stop_pct=2), always(stop_pct=2)),
    ],
)
def test_the_terms_of_other_engines_mean_what_they_do_there(theirs: Any, ours: Any) -> None:
    assert fills(bars=ONE, rule=theirs) == fills(bars=ONE, rule=ours) != fills(bars=ONE, rule=always())


@pytest.mark.parametrize(
    ("rule", "refusal"),
    [
        (always(fees=0.001), "`fees`, which would do nothing"),
        (always(size=100), "part of a full position"),
        (always(sl_trail=True), "whether `sl_stop` trails"),
        (always(sl_stop=0.1, stop_pct=5), "keep one"),
        (beside(stop_loss=0.03), "`sl_stop` for a fraction"),
        (beside(stoploss=45), "negative fraction"),
        (beside(exit_lng=0), "write `exit_long`"),
        (beside(exits=0), "write `exit_long`"),
        (beside(sell=0), "write `exit_long`"),
        (lambda df: df.assign(signal=1, position=0), "both `position` and `signal`"),
    ],
)
def test_a_column_that_would_be_lost_is_refused(rule: Any, refusal: str) -> None:
    with pytest.raises(QuorumError, match=refusal):
        quorum.backtest(bars=ONE, rule=rule)


def test_at_the_same_close_the_bar_of_a_stop_opens_no_trade() -> None:
    entry = 0.0
    expected = []
    for close in ONE.Close:
        if not entry or abs(close / entry - 1) >= 0.02:
            entry = 0.0 if entry else close
            expected.append(close)
    done = fills(bars=ONE[["Close"]], rule=always(sl_stop=0.02, tp_stop=0.02), execution={"at": "same_close"})
    assert [price for _, price, _ in done] == expected


def test_without_slippage_a_stop_fills_at_its_price() -> None:
    bars = ONE[:3].assign(Low=[45, 45, 35])
    assert fills(bars=bars, rule=always(stop=40))[1][1] == 40


def test_a_signal_of_two_holds_twice_the_equity() -> None:
    expected = rebalanced((2.0 * UP[UP.ne(UP.shift())]).to_frame("AAA").assign(KEY=0, T=0))
    assert fills(bars={"AAA": ONE}, signal=2 * UP) == expected
    with pytest.raises(QuorumError, match="`risk` states a size"):
        quorum.backtest(bars=ONE, signal=2 * UP, risk={"order_pct": 10})


def test_the_turn_of_the_month_follows_from_the_calendar() -> None:
    def turn(_df: Any, session_of_month: Any, sessions_left_in_month: Any) -> Any:
        return (session_of_month <= 2) | (sessions_left_in_month <= 2)

    def rule(bar: Any, last: float) -> Any:
        return turn(None, bar.session_of_month, bar.sessions_left_in_month)

    bars = ONE[DAYS < "2023-06"]
    months = bars.groupby(bars.index.month)
    signal = turn(None, months.cumcount() + 1, months.cumcount(ascending=False))
    assert fills(bars=bars, rule=turn) == fills(bars=bars, rule=rule) == fills(bars=bars, signal=signal)


@pytest.mark.parametrize(("term", "price", "low", "high"), [("trigger", 60, 50, 61), ("limit", 40, 39, 50)])
def test_a_resting_entry_that_grows_stays_one_order(term: str, price: int, low: int, high: int) -> None:
    def grows(bar: Any, last: float) -> Want:
        return Want(min(bar.day, 3) / 10, stop=30, **{term: price})

    bars = ONE[:4].assign(Open=50, Close=50, Low=[50, 50, 50, low], High=[50, 50, 50, high])
    assert quorum.backtest(bars=bars, rule=grows).fills.to_pandas().quantity.tolist() == [30_000 / max(price, 50)]


@pytest.mark.parametrize(
    ("arguments", "way_out"),
    [
        ({"signal": ONE.Close.shift(-1) > ONE.Close}, "look_ahead"),
        ({"bars": ONE[::-1], "signal": UP[::-1]}, "look_ahead"),
        ({"bars": YAHOO, "weights": YAHOO.Close.resample("MS").last() / 200}, "known_at="),
        ({"weights": -100.0 * UP}, "leverage"),
        ({"weights": 60.0 * UP}, "for 60 %, write 0.6"),
    ],
)
def test_a_likely_mistake_is_refused(arguments: dict[str, Any], way_out: str) -> None:
    with pytest.raises(quorum.QuorumError, match=way_out):
        caveats(**arguments)


def test_levels_in_percent_need_no_confirmation() -> None:
    run = quorum.backtest(bars=ONE, rule=always(stop_pct=30, take_profit_pct=30))
    assert "units" not in [each.code for each in run.caveats]


@pytest.mark.parametrize("zone", [None, "Europe/Berlin"])
def test_weeks_that_pandas_labels_by_their_sundays_end_there(zone: str | None) -> None:
    bars = stock(3, pd.date_range("2023-01-08", periods=20, freq="W", tz=zone))
    run = quorum.backtest(bars=bars, signal=bars.Close > 0)
    (fill,) = run.fills.to_pylist()
    assert f"{fill['timestamp']:%F}" == "2023-01-09"
    assert (run.caveats[0].code, run.caveats[0].values) == ("sunday_labels", {"which": "last"})


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"rule": always(stop=0.03)}, "`stop` is a price"),
        ({"rule": always(stop_pct=0.03)}, "Every stop began within"),
        ({"rule": always(trail_pct=0.03)}, "Every stop began within"),
        ({"rule": always(take_profit_pct=0.1)}, "Every take-profit began within"),
        ({"signal": UP, "venue": {"taker_bps": 0.001}}, "basis points"),
    ],
)
def test_a_number_in_the_wrong_unit_is_refused(arguments: dict[str, Any], words: str) -> None:
    with pytest.raises(quorum.QuorumError, match=words):
        caveats(**arguments)
    assert 'You confirmed this with `allow=["units"]`' in caveats(**arguments, allow=["units"])


def test_crossings_in_place_of_positions_get_a_caveat() -> None:
    bars = pd.DataFrame({"close": 100.0}, index=pd.date_range("2024-01-01", periods=60))
    crossings = pd.Series([1, 0, 0, 0, 0, -1, 0, 0, 0, 0] * 6, index=bars.index)
    with_gaps = crossings.where(crossings != 0)
    assert "lasts one bar" in caveats(bars=bars, signal=crossings)
    for positions in with_gaps, with_gaps.ffill(), crossings.replace(-1, 0).rolling(2).max():
        assert "lasts one bar" not in caveats(bars=bars, signal=positions)


@pytest.mark.parametrize("unit", ["s", "ms", "us"])
def test_unix_times_that_were_taken_for_nanoseconds_are_refused(unit: str) -> None:
    bars = ONE.set_axis(pd.to_datetime(ONE.index.as_unit(unit).astype("int64")))
    with pytest.raises(QuorumError, match='unit="ms"'):
        quorum.backtest(bars=bars, signal=bars.Close > 0)


def test_prices_in_the_place_of_the_book_are_refused_with_the_keywords() -> None:
    with pytest.raises(QuorumError, match="bars=FRAME, signal="):
        quorum.backtest(ONE, UP)


def test_a_signal_that_is_set_only_where_it_is_long_gets_a_caveat() -> None:
    assert "never exits" in caveats(signal=UP.astype(float).where(UP))
    for meant in UP, pd.Series(1.0, ONE.index), pd.Series(1.0, ONE.index[:1]), pd.Series(1.0, ONE.index[5:]):
        assert "never exits" not in caveats(signal=meant)


@pytest.mark.parametrize("is_by_ticker", [False, True])
@pytest.mark.parametrize("count", [1, 2])
def test_a_column_that_is_added_to_a_download_counts_for_every_ticker(count: int, is_by_ticker: bool) -> None:
    download = pd.concat({"A": ONE, "B": stock(1)} if count == 2 else {"A": ONE}, axis=1)
    download = download if is_by_ticker else download.swaplevel(axis=1)
    expected = fills(bars=download, signal=UP)
    assert expected
    download["up", ""] = UP  # the label that `download["up"] = UP` creates
    assert fills(bars=download, signal="up") == expected
    assert fills(bars=download, signal=download["up"]) == expected


@pytest.mark.parametrize("keyword", ["commission", "taker_bps"])
def test_a_setting_in_a_section_is_suggested_in_the_form_of_a_call(keyword: str) -> None:
    with pytest.raises(QuorumError, match=r'venue=\{"taker_bps"'):
        caveats(signal=UP, **{keyword: 20})
