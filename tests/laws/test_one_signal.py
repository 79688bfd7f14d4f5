"""One strategy trades alike as a column, a function, a rule, a book's file, and as weights."""

# ruff: noqa: B008 - a rule names its indicators in its defaults

from dataclasses import replace
from datetime import date, timedelta

import numpy as np
import pyarrow as pa
import pytest

import quorum
from quorum import FLAT, LONG, Want, columns, portfolio, rule
from quorum.indicators import across, change, roc
from quorum.strategies.host import inputs
from quorum.strategies.host.portfolios import PortfolioCaller
from tests.support.laws.drawn import book_of, market_of, outcome_of
from tests.support.tiers import sized

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
LAG = 9
RULE_FILE = f"""
from quorum import rule
from quorum.indicators import change

@rule
def trend(bar, last, move=change({LAG})):
    return (move > 0) - (move < 0)
"""


def sides_of(closes):
    sides = np.full(len(closes), np.nan)
    sides[LAG:] = np.sign(closes[LAG:] - closes[:-LAG])
    return sides


@columns(frame="numpy")
def as_function(bars):
    return sides_of(bars["close"])


@rule
def as_rule(bar, last, move=change(LAG)):
    return (move > 0) - (move < 0)


def frames_of(market):
    return {f"{symbol}@drawn": bars for symbol, bars in market.bars.items()}


def trading(run):
    return outcome_of(run)[:2]


def signal_forms(seed, tmp_path, rule=as_rule):
    """Return the orders and fills of each form of one signal, in a drawn book."""
    market = market_of(seed, has_texts=False, has_series=False)
    book = book_of(market, having=["stops"] * (seed % 3 > 0), without=["rule"])
    bars = frames_of(market)
    (tmp_path / "trend.py").write_text(RULE_FILE)
    forms = {
        "column": {"signal": {name: sides_of(table["close"].to_numpy()) for name, table in bars.items()}},
        "function": {"rule": as_function},
        "rule": {"rule": rule},
        "file": {"rule": tmp_path / "trend.py"},
    }
    return {name: trading(quorum.backtest(book, bars, **form)) for name, form in forms.items()}


@pytest.mark.parametrize("seed", range(sized(8, nightly=200)))
def test_a_signal_trades_alike_in_every_form(seed, tmp_path):
    forms = signal_forms(seed, tmp_path)
    assert forms["column"][1]
    assert forms == dict.fromkeys(forms, forms["column"])


def test_a_rule_that_buys_back_after_its_stop_is_caught(tmp_path):
    forms = signal_forms(1, tmp_path, replace(as_rule, reenters=True))
    assert forms["rule"] != forms["column"]


def stopped_forms(seed):
    """Return when a long signal with a stop opens and closes its trades: as a rule, and as weights at every bar."""

    @rule
    def by_rule(bar, last, move=change(LAG)):
        return Want(LONG, stop_pct=2) if move > 0 else FLAT

    @portfolio(every="bar", tolerance_pct=90)
    def by_weights(day, move=across(change(LAG))):
        return {symbol: Want(0.5, stop_pct=2) for symbol in move if move[symbol] > 0}

    bars = frames_of(market_of(seed, instruments=1))
    runs = quorum.backtest(bars=bars, rule=by_rule, risk={"order_pct": 50}), quorum.backtest(bars=bars, rule=by_weights)
    return [[(time, action, price) for time, _, action, _, price, _ in outcome_of(run).fills] for run in runs]


@pytest.mark.parametrize("seed", range(sized(3, nightly=50)))
def test_weights_at_every_bar_stay_out_after_a_stop_as_a_signal_does(seed):
    by_rule, by_weights = stopped_forms(seed)
    assert len(by_rule) > 4
    assert by_weights == by_rule


def test_weights_that_buy_back_after_their_stop_are_caught(monkeypatch):
    monkeypatch.setattr(PortfolioCaller, "_without_stopped", lambda _, wants: wants)
    by_rule, by_weights = stopped_forms(0)
    assert by_weights != by_rule


def test_resting_orders_are_placed_again_unless_the_rule_forbids_it():
    def ladder(bar, last):
        return last or [Want(0.5, take_profit_pct=1), Want(1.0, limit=bar.close * 0.99, take_profit_pct=1)]

    bars = frames_of(market_of(1, instruments=1))
    trades = [
        len(quorum.backtest(bars=bars, rule=rule(reenter=choice)(ladder)).trades) for choice in (None, True, False)
    ]
    assert trades[0] == trades[1] > trades[2] == 1


def weekdays_of(market):
    """Return a market's bars on every weekday, holidays too, so that no exchange's calendar fits them."""
    days = (date(2023, 1, 2) + timedelta(number) for number in range(500))
    weekdays = [day for day in days if day.weekday() < 5][: len(market.labels)]
    return {name: bars.set_column(0, "date", pa.array(weekdays)) for name, bars in frames_of(market).items()}


def monthly_forms(bars):
    """Return the orders and fills of each form of a monthly rotation into the best of the last days."""
    names = [name.partition("@")[0] for name in bars]
    closes = np.column_stack([table["close"].to_numpy() for table in bars.values()])
    dates = np.array(next(iter(bars.values()))["date"].to_pylist(), "datetime64[D]")

    def best(closes):
        gains = closes[LAG:] / closes[:-LAG]
        return np.vstack([np.full((LAG, len(names)), np.nan), 0.9 * (gains == gains.max(axis=1, keepdims=True))])

    @columns(frame="numpy", weights=True, warm_up=LAG + 1)
    def by_function(closes, is_last_of_month):
        return np.where(
            np.reshape(is_last_of_month, (-1, 1)), best(np.column_stack([closes[name] for name in bars])), np.nan
        )

    @portfolio(every="month")
    def by_portfolio(day, gain=across(roc(LAG)), calls=[]):  # noqa: B006 - declares state
        calls.append(day.month)
        is_warming_up = len(calls) == 1 and (day.year, day.month, day.day) not in month_ends
        return {} if is_warming_up else {max(gain, key=gain.get): 0.9}

    months = dates.astype("datetime64[M]")
    rows = [row for row in np.flatnonzero(months[1:] != months[:-1]) if row >= LAG]
    month_ends = {dates[row].item().timetuple()[:3] for row in rows}
    next_months = (months[rows] + np.timedelta64(1, "M")).astype("datetime64[D]")
    labels = next_months - np.timedelta64(1, "D")  # as pandas labels them, even on a Sunday
    table = pa.table({"date": labels, **dict(zip(names, best(closes)[rows].T, strict=True))})
    forms = {"table": {"weights": table}, "function": {"rule": by_function}, "portfolio": {"rule": by_portfolio}}
    return {name: trading(quorum.backtest(bars=bars, **form)) for name, form in forms.items()}


@pytest.mark.parametrize("calendar_fits", [True, False])
@pytest.mark.parametrize("seed", range(sized(2, nightly=40)))
def test_a_month_ends_at_the_same_bar_in_every_form(seed, calendar_fits):
    market = market_of(seed, is_daily=True, instruments=3)
    forms = monthly_forms(frames_of(market) if calendar_fits else weekdays_of(market))
    assert len(forms["table"][1]) > 4
    assert forms == dict.fromkeys(forms, forms["table"])


def test_a_month_that_ends_a_bar_late_is_caught(monkeypatch):
    monkeypatch.setattr(inputs, "strategy_calendars", lambda book: (None,) * len(book.instruments))
    forms = monthly_forms(weekdays_of(market_of(0, is_daily=True, instruments=3)))
    assert forms["portfolio"] != forms["table"]
