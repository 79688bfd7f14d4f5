"""Books in several currencies, from the import to the report."""

import csv
from collections import defaultdict
from collections.abc import Callable
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.policy.setting_changes import Outstanding, _currency_refusal, change_refusal
from quorum.runs.rundir import RunDir
from quorum.schemas.book.parse import parse_book
from quorum.schemas.currencies import pair_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import BreakerTripped, TradeRejected
from quorum.schemas.events.execution import OrderFilled, forced_by
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.markets import import_bars, summary_of, write_book
from tests.support.replay.currencies import DAYS, SONY, YEN, import_lean, in_yen, logged
from tests.support.runs.caveats import caveat_instruments


@pytest.mark.parametrize(
    ("pair", "price", "quantity", "profit"), [("USD/MXN@fx", 20, 1000, 2000 / 22), ("USDJPY@fx", 150, 500, 7500 / 165)]
)
def test_a_pair_converts_its_own_profit(tmp_path: Path, pair: str, price: int, quantity: int, profit: float) -> None:
    import_bars(tmp_path, pair, DAYS, [price] * 3 + [price * 11 / 10] * 2)
    summary = summary_of(write_book(tmp_path, [pair], risk={"order_quantity": quantity}))
    assert summary["end_equity"] == pytest.approx(100_000 + profit, abs=0.005)


def test_limits_and_fees_are_converted_and_a_profit_on_a_loan_stays_in_its_currency(tmp_path: Path) -> None:
    terms: dict[str, Any] = {"risk": {"max_order_notional": 10_000}, "venue": {"taker_bps": 10}}
    book = in_yen(
        tmp_path, [100] * 4 + [200], [1000, 1000, 2000, 2000, 2000], "LONG if bar.close == 1000 else FLAT", **terms
    )
    assert summary_of(book, "--set", "foreign_cash=borrow")["end_equity"] == 100_000 + 997_000 / 200
    bought, sold = logged(tmp_path, "portfolio", PositionChanged)
    assert (bought.quantity, bought.fee, sold.fee, sold.realised_pnl) == (1000, 10, 20, 10_000)
    assert sold.balances == {"JPY": 997_000, "USD": 100_000}
    explained = quorum("explain", tmp_path / "run").out
    assert "exchange rates" in explained
    assert "do not add up" not in explained
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0


def test_a_rate_alone_trips_a_breaker(tmp_path: Path) -> None:
    summary_of(in_yen(tmp_path, [100] * 4 + [200] * 2, [1000] * 2 + [2000] * 4, breakers={"max_drawdown_pct": 20}))
    assert logged(tmp_path, "risk-decisions", BreakerTripped)[0].value == pytest.approx(50)


def test_a_rate_alone_liquidates_a_losing_contract(tmp_path: Path) -> None:
    contract = SONY | {"kind": "perpetual", "leverage": 2}
    summary_of(in_yen(tmp_path, [100] * 4 + [50] * 2, [1000] * 2 + [500] * 4, instruments=[YEN, contract]))
    opened, closed = logged(tmp_path, "journal", OrderFilled)
    assert (forced_by(closed.order), closed.price) == ("liquidation", 500)
    assert closed.occurred_at - opened.occurred_at == 3 * 86_400 * 10**9


def test_a_missing_rate_names_the_pair(tmp_path: Path) -> None:
    import_bars(tmp_path, "SONY@x", DAYS, [1000] * 20)
    assert "add the pair JPY/USD or USD/JPY" in refusal("replay", write_book(tmp_path, [], instruments=[SONY]))
    book = write_book(tmp_path, [], instruments=[YEN, SONY])
    assert "has no prices of USD/JPY@fx" in refusal("replay", book, "--out", tmp_path / "run")


def test_an_old_rate_opens_nothing_and_is_said(tmp_path: Path) -> None:
    book = in_yen(tmp_path, [100] * 3, [1000] * 15 + [1001] * 5, "LONG if bar.close > 1000 else FLAT")
    assert caveat_instruments(summary_of(book), "no_exchange_rate") == {"USD/JPY@fx": "after 2024-01-03"}
    refused = {(each.reason, each.value) for each in logged(tmp_path, "risk-decisions", TradeRejected)}
    assert (refused, logged(tmp_path, "journal", OrderFilled)) == ({("no exchange rate", "USD/JPY@fx")}, [])


def test_a_running_book_keeps_its_rates_and_a_real_account_has_one_currency() -> None:
    book = parse_book({"name": "b", "instruments": [YEN, SONY]})
    assert "converted by USD/JPY@fx" in _currency_refusal(
        book, parse_book({"name": "b", "instruments": [{"id": "A@x"}]})
    )
    assert _currency_refusal(book, replace(book, foreign_cash="borrow")).startswith("foreign_cash:")
    with_swaps = replace(book, venue=replace(book.venue, swap_long_pct=-1))
    assert "swaps" in change_refusal(book, with_swaps, {"SONY@x": Outstanding(orders=1)}, book.cash)
    assert not change_refusal(book, with_swaps, {}, book.cash)
    limits = dict.fromkeys(("max_order_notional", "max_position_notional", "max_daily_loss", "max_orders_per_day"), 1)
    with pytest.raises(BookError, match="a real account converts nothing"):
        parse_book({"name": "b", "instruments": [YEN, SONY], "accounts": {"x": {"kind": "ccxt", **limits}}})


def test_a_pair_is_known_by_its_usual_names() -> None:
    names = "USD/JPY USDJPY USD_JPY USD.JPY USDJPY.m usdjpy JPY=X USDJPY=X C:USDJPY USDT/JPY".split()
    assert {pair_of(f"{name}@x") for name in names} == {("USD", "JPY")}


def test_spy_in_a_euro_account_agrees_with_lean(tmp_path: Path, shared_data: Callable[[str], Path]) -> None:
    """SetAccountCurrencySecurityMarginModelRegressionAlgorithm at Lean 24863901, the commit of the data.

    Each position is within a share of the one that the algorithm checks for, and a share moves the result by a euro.
    """
    with shared_data("lean/equity/usa/factor_files/spy.csv").open() as file:
        factor = next(float(row[1]) for row in csv.reader(file) if row[0] > "20131015")
    spy = import_lean(
        tmp_path, shared_data("lean/equity/usa/daily/spy.zip"), "SPY@x", "20131007", "20131016", factor / 1e4
    )
    euro = import_lean(tmp_path, shared_data("lean/forex/oanda/daily/eurusd.zip"), "EURUSD@x", "20131001", "20131016")
    steps = {7: 0.5, 8: 1.0, 10: -0.5, 11: -1.0}  # by the day of October; Lean keeps 0.25 % in cash
    weights = f"@portfolio(every='bar')\ndef weights(day):\n    return {{'SPY@x': 0.9975 * {steps}.get(day.day, 0)}}\n"
    terms: dict[str, Any] = {
        "instruments": [
            {"id": "EURUSD@x", "traded": False, "calendar": ""},
            {"id": "SPY@x", "currency": "USD", "lot_size": 1, "tick_size": 0.0001, "calendar": ""},
        ],
        "risk": {"order_pct": None, "max_position_pct": 200, "max_exposure_pct": 200},
        "venue": {"fee_per_share": 0.005, "min_fee": 1},
    }
    book = write_book(tmp_path, [], currency="EUR", foreign_cash="borrow", **terms)
    (tmp_path / "rule.py").write_text(f"from quorum import portfolio\n{weights}")
    summary = summary_of(book)
    last = logged(tmp_path, "portfolio", PositionChanged)[-1]
    assert (len(logged(tmp_path, "journal", OrderFilled)), last.balances["EUR"]) == (6, 100_000)
    assert summary["end_equity"] == pytest.approx(99_551.92, abs=1)
    dollars = held = 0.0
    for day, fill in zip(spy, logged(tmp_path, "journal", OrderFilled), strict=False):
        equity = (100_000 - 250) * euro[day][3] + dollars + held * spy[day][3]
        change = float(fill.quantity) * (1 if fill.side == "buy" else -1)
        dollars = dollars - change * float(fill.price) - float(fill.fee)
        held = held + change
        assert held == pytest.approx(steps.get(int(day[-2:]), 0) * equity / spy[day][3], abs=1)
    assert float(last.total_fees) == pytest.approx(13.70, abs=0.03)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("home", "pairs"), [("USD", "EURUSD GBPUSD EURGBP"), ("USD", "EURUSD EURGBP"), ("EUR", "EURUSD GBPUSD EURGBP")]
)
def test_twelve_years_of_real_rates_agree_with_a_plain_cash_book(
    tmp_path: Path, shared_data: Callable[[str], Path], home: str, pairs: str
) -> None:
    """The cash book reads only the fills and Oanda's files, and shares no code with the accounts."""
    closes: dict[str, dict[str, float]] = defaultdict(dict)
    for pair in pairs.split():
        bars = import_lean(
            tmp_path, shared_data(f"lean/forex/oanda/daily/{pair.lower()}.zip"), f"{pair}@fx", "2007", "2019"
        )
        for day, prices in bars.items():
            closes[day][pair] = prices[3]
    instruments = [{"id": f"{pair}@fx", "tick_size": 0.00001, "lot_size": 1} for pair in pairs.split()]
    terms: dict[str, Any] = {
        "currency": home,
        "foreign_cash": "borrow",
        "risk": {"order_pct": 25},
        "venue": {"taker_bps": 1},
    }
    summary_of(write_book(tmp_path, [], "LONG if up > 0 else SHORT", "up=roc(40)", instruments=instruments, **terms))
    fills = logged(tmp_path, "journal", OrderFilled)
    times, curve = RunDir(tmp_path / "run").curve("equity")
    marks = list(zip(times[1:].tolist(), curve[1:], strict=True))
    cash = defaultdict(float, {home: 100_000.0})
    held = defaultdict[str, float](float)
    # The curve begins at the first signal, which may follow a day without bars.
    first_day = str(date(1970, 1, 1) + timedelta(seconds=int(times[0]) // 10**9))
    last = {pair: close for day in sorted(closes) if day < first_day for pair, close in closes[day].items()}
    worst = 0.0
    for at, event in sorted([(fill.observed_at, fill) for fill in fills] + marks, key=lambda each: each[0]):
        if isinstance(event, OrderFilled):
            bought = float(event.quantity) * (1 if event.side == "buy" else -1)
            held[event.key[:6]] += bought
            cash[event.key[3:6]] -= (bought + abs(bought) / 10_000) * float(event.price)
            continue
        last |= closes[str(date(1970, 1, 1) + timedelta(seconds=at // 10**9 - 1))]
        rate = {"EUR": 1.0, "USD": 1 / last["EURUSD"], "GBP": 1 / last["EURGBP"]}
        if home == "USD":
            rate = {"USD": 1.0, "GBP": last.get("GBPUSD", last["EURUSD"] / last["EURGBP"])}
        equity = sum(cash[name] * rate[name] for name in cash) + sum(held[x] * last[x] * rate[x[3:]] for x in held)
        worst = max(worst, abs(equity - event))
    print(f"{len(fills)} fills, {len(marks)} marks, largest difference {worst:.1e} {home}")  # noqa: T201
    assert (len(fills) > 500, len(marks) > 4000, worst < 1e-5) == (True, True, True)
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0


def test_a_return_counts_each_entry_at_its_own_rate(tmp_path: Path) -> None:
    wants = "FLAT if bar.close == 1100 else LONG if bar.close == 1001 else last or 0.5"
    import_bars(tmp_path, "USD/JPY@fx", DAYS, [100] * 2 + [50] * 4)
    import_bars(tmp_path, "SONY@x", DAYS, [1000] * 2 + [1001] * 2 + [1100] * 2)
    summary_of(write_book(tmp_path, [], wants, instruments=[YEN, SONY], risk={"order_quantity": 100}))
    (trip,) = csv.DictReader((tmp_path / "run" / "round_trips.csv").read_text().splitlines())
    assert float(trip["return_pct"]) == pytest.approx(100 * (2200 - 500 - 1001) / (500 + 1001))


def test_the_equity_of_a_fill_has_the_same_interest_whichever_instrument_is_first(tmp_path: Path) -> None:
    venue = {"interest": {name: {"credit_pct": 3, "debit_pct": 9} for name in ("USD", "JPY")}}
    found = []
    for listed in ([YEN, SONY], [SONY, YEN]):
        wants = "last or Want(LONG, limit=950)"
        summary_of(in_yen(tmp_path, [100] * 4, [1000, 1000, 900, 900], wants, instruments=listed, venue=venue))
        found += [row["equity"] for row in csv.DictReader((tmp_path / "run" / "trades.csv").read_text().splitlines())]
    assert found[0] == found[1]
