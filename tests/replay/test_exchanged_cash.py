"""A foreign holding is bought with exchanged cash. Other positions have only their profit in the foreign currency."""

import csv
import json
from collections.abc import Callable
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest

from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled
from tests.support.cli.commands import quorum
from tests.support.cli.markets import import_bars, summary_of, write_book
from tests.support.replay.actions import bars
from tests.support.replay.currencies import DAYS, SONY, YEN, import_lean, in_yen, logged


def sources(folder: Path) -> dict[str, float]:
    """Return a run's profit by its source, after checking that the accounts and the round trips add up."""
    tables = json.loads(quorum("explain", folder / "run", "--json").out)["profit"]["by"]
    assert "unexplained" not in str(tables)
    assert logged(folder, "risk-decisions", BreakerTripped) == []
    return {part["name"]: float(part["pnl"]) for part in tables["source"]}


@pytest.mark.parametrize("is_sold", [False, True])
@pytest.mark.parametrize(
    ("side", "changes", "profit", "on_rates", "held_pct"),
    [
        ("LONG", {}, -2000, -10_000, -4),
        ("LONG", {"foreign_cash": "borrow"}, 8000, 0, 16),
        ("LONG", {"instruments": [YEN, SONY | {"kind": "future"}]}, 8000, 0, 16),
        ("LONG", {"venue": {"swap_short_pct": 1}}, 8000, 0, 16),
        ("SHORT", {}, -8000, 0, -4),
    ],
)
def test_a_price_rises_and_its_currency_falls_by_a_fifth(
    tmp_path: Path, *, side: str, changes: dict[str, Any], profit: int, on_rates: int, held_pct: int, is_sold: bool
) -> None:
    wants = f"FLAT if {is_sold} and bar.close > 1000 else {side}"
    book = in_yen(tmp_path, [100] * 3 + [125] * 3, [1000] * 3 + [1200] * 3, wants, risk={"order_pct": 50}, **changes)
    summary = summary_of(book)
    mark = logged(tmp_path, "portfolio", EquityMarked)[-1]
    assert (summary["end_equity"], summary["buy_and_hold"]["total_return_pct"]) == (100_000 + profit, held_pct)
    assert (mark.realised_pnl, mark.unrealised_pnl) == ((profit, 0) if is_sold else (0, profit))
    assert sources(tmp_path).get("exchange rates", 0) == on_rates
    if is_sold and "foreign_cash" not in changes:
        assert logged(tmp_path, "portfolio", PositionChanged)[-1].balances == {"JPY": 0, "USD": 100_000 + profit}


@pytest.mark.parametrize(("cross", "pair", "profit"), [("EUR/GBP", "GBP/USD", 0), ("ETH/BTC", "BTC/USD", 100_000)])
def test_a_coin_is_owned_and_a_currency_pair_is_not(tmp_path: Path, cross: str, pair: str, profit: int) -> None:
    import_bars(tmp_path, f"{cross}@x", DAYS, [0.5] * 5)
    import_bars(tmp_path, f"{pair}@x", DAYS, [1, 1, 1, 2, 2])
    book = write_book(tmp_path, [], instruments=[{"id": f"{cross}@x"}, {"id": f"{pair}@x", "traded": False}])
    assert summary_of(book)["end_equity"] == 100_000 + profit


def test_fees_and_dividends_are_exchanged_when_they_are_paid(tmp_path: Path) -> None:
    bars(tmp_path, [100, 100, 200, 200, 400], "USD/JPY@fx")
    actions = {"splitFactor": [1, 1, 2, 1, 1], "divCash": [0, 0, 0, 50, 0], "adjClose": [450] * 5}
    bars(tmp_path, [1000, 1000, 500, 450, 450], "SONY@x", **actions)
    summary_of(write_book(tmp_path, [], instruments=[YEN, SONY], risk={"order_quantity": 100}, venue={"min_fee": 300}))
    assert logged(tmp_path, "portfolio", PositionChanged)[-1].balances == {"JPY": 0, "USD": 100_000 - 1000 - 3 + 50}
    assert sources(tmp_path)["exchange rates"] == -750


@pytest.mark.parametrize("listed", [[YEN, SONY], [SONY, YEN]])
@pytest.mark.parametrize("wants", ["LONG", "last or Want(LONG, limit=999)"])
def test_exchanged_cash_earns_no_interest(tmp_path: Path, listed: list[Any], wants: str) -> None:
    """The rate doubles during the bar of the fill, which must not change what was paid."""
    venue = {"interest": {"USD": {"credit_pct": 36.5}, "JPY": {"debit_pct": 50}}}
    terms: dict[str, Any] = {"instruments": listed, "venue": venue, "risk": {"order_quantity": 5000}}
    summary_of(in_yen(tmp_path, [100] + [200] * 3, [1000] + [990] * 3, wants, **terms))
    (fill,) = logged(tmp_path, "journal", OrderFilled)
    last = logged(tmp_path, "portfolio", PositionChanged)[-1]
    assert (float(fill.rate), last.balances["JPY"]) == (0.01, 0)
    assert float(last.cash) == pytest.approx((100_000 - 50 * float(fill.price)) * 1.001**2)


def test_nights_that_a_weekly_bar_hid_are_corrected_in_the_books_currency(tmp_path: Path) -> None:
    for name, price in (("USD/JPY@fx", 100), ("SONY@x", 1000)):
        import_bars(tmp_path, name, [*DAYS[::7], "2024-01-22"], [price] * 4)
    venue = {"interest": {"USD": {"credit_pct": 36.5}, "JPY": {"debit_pct": 50}}}
    terms: dict[str, Any] = {"venue": venue, "risk": {"order_pct": 50}, "features": {"bar_s": 604_800}}
    summary = summary_of(write_book(tmp_path, [], instruments=[YEN, SONY], **terms))
    assert summary["end_equity"] == pytest.approx(50_000 + 50_000 * 1.001**20)


@pytest.mark.slow
@pytest.mark.parametrize("home", ["EUR", "GBP"])
def test_twelve_years_of_spy_abroad_agree_with_a_plain_loop(
    tmp_path: Path, shared_data: Callable[[str], Path], home: str
) -> None:
    """The loop takes the days and quantities from the fills, and all prices and rates from Lean's files."""
    spy = import_lean(tmp_path, shared_data("lean/equity/usa/daily/spy.zip"), "SPY@x", "200702", "2019", 1e-4)
    pair = f"{home}USD@fx"
    file = shared_data(f"lean/forex/oanda/daily/{home.lower()}usd.zip")
    rates = import_lean(tmp_path, file, pair, "2007", "2019")
    stock = {"id": "SPY@x", "currency": "USD", "lot_size": 1, "tick_size": None}
    terms: dict[str, Any] = {"currency": home, "risk": {"order_pct": 80}, "venue": {"taker_bps": 5}}
    wants = "LONG if up > slow else 0.5 if up > 0 else SHORT"
    listed = [{"id": pair, "traded": False}, stock]
    summary_of(write_book(tmp_path, [], wants, "up=roc(40), slow=roc(80)", instruments=listed, **terms))

    def day_of(at: int) -> str:
        return str(date(1970, 1, 1) + timedelta(at // NS_PER_DAY))

    fills = [(day_of(each.occurred_at), each) for each in logged(tmp_path, "journal", OrderFilled)]
    times, curve = RunDir(tmp_path / "run").curve("equity")
    marks = {day_of(at - 1): equity for at, equity in zip(times[1:].tolist(), curve[1:], strict=True)}
    cash = 100_000.0
    collateral = 0.0
    held = 0.0
    rate = 1.0
    close = 0.0
    errors = []
    for day in sorted({*spy, *rates}):
        for fill in (each for at, each in fills if at == day):
            bought = float(fill.quantity) * (1 if fill.side == "buy" else -1)
            dollars = collateral - (bought + abs(bought) * 0.0005) * spy[day][0]
            held += bought
            collateral = max(-held, 0) * spy[day][0]
            cash += (dollars - collateral) / rate
        rate = rates[day][3] if day in rates else rate
        close = spy[day][3] if day in spy else close
        if day in marks:
            errors.append(abs(cash + (collateral + held * close) / rate - marks[day]))
    assert (len(fills) > 300, len(errors) > 3000, max(errors) < 1e-4) == (True, True, True)
    trips = csv.DictReader((tmp_path / "run" / "round_trips.csv").read_text().splitlines())
    last = logged(tmp_path, "portfolio", EquityMarked)[-1]
    earned = sum(float(each["gross_pnl"]) - float(each["fees"]) for each in trips)
    assert 100_000 + earned == pytest.approx(float(last.equity - last.unrealised_pnl), abs=1e-4)
    assert sources(tmp_path)["exchange rates"]
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0
