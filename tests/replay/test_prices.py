"""Prices below zero, and tick sizes that change."""

from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.execution import OrderFilled, OrderRequested, forced_by
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, import_text, summary_of, write_book
from tests.support.replay.currencies import logged
from tests.support.runs.caveats import caveat_instruments

OIL = {
    "id": "CL/USD@cme",
    "multiplier": 1,
    "lot_size": 1,
    "tick_size": 0.01,
    "kind": "future",
    "expiry": "2020-06-01T00:00:00Z",
}
BARS = "20,20,20,20 20,20,20,20 20,20,18,18 17,18,-40,-37 -14,14,-17,10 12,16,10,14 16,16,16,16".split()


def replayed(folder: Path, wants: str, instrument: object, **changes: Any) -> tuple[Any, list[OrderFilled]]:
    book = write_book(folder, [], wants, instruments=[instrument], **changes)
    rule = folder / "rule.py"
    rule.write_text(f"from quorum import Want\n{rule.read_text()}")
    summary = summary_of(book)
    assert quorum("audit", folder / "run", "--code", rule).code == quorum("explain", folder / "run").code == 0
    return summary, logged(folder, "journal", OrderFilled)


@pytest.fixture
def oil(tmp_path: Path) -> Path:
    rows = "".join(f"{day},{bar},1e9\n" for day, bar in zip(dates("2020-04-15", 7), BARS, strict=True))
    import_text(tmp_path, "CL/USD@cme", f"date,open,high,low,close,volume\n{rows}")
    return tmp_path


@pytest.mark.parametrize(("overrun", "price"), [(0, 8), (50, -16)])
def test_a_stop_fills_on_the_way_below_zero(oil: Path, overrun: int, price: int) -> None:
    wants = "Want(LONG, stop=8.0) if not last and bar.close == 20 else last"
    summary, _ = replayed(oil, wants, OIL, risk={"order_pct": 20}, venue={"stop_overrun_pct": overrun})
    assert summary["end_equity"] == 100_000 + 1000 * (price - 20)


@pytest.mark.parametrize(("side", "price"), [("LONG", "-14.02"), ("SHORT", "-13.98")])
def test_slippage_and_fees_below_zero_are_against_the_order(oil: Path, side: str, price: str) -> None:
    costs = {"slippage_bps": 10, "taker_bps": 10}
    _, fills = replayed(oil, f"{side} if bar.close > 17 else FLAT", OIL, risk={"order_pct": 20}, venue=costs)
    assert (fills[1].price, fills[1].fee) == (Decimal(price), -Decimal(price))


def test_a_future_that_is_paid_in_full_is_liquidated_below_zero(oil: Path) -> None:
    _, (_, closed) = replayed(oil, "LONG", OIL | {"maintenance_margin_pct": 25}, risk={"order_pct": 50})
    assert (forced_by(closed.order), float(closed.price)) == ("liquidation", -16)  # 50,000 - 2,500 * 16 = 40,000 / 4


def test_nothing_is_opened_below_zero_and_the_result_says_so(oil: Path) -> None:
    summary, fills = replayed(oil, "LONG if bar.close < 0 else FLAT", OIL)
    assert fills == []
    assert list(caveat_instruments(summary, "negative_future").values()) == ["2020-04-18"]


def test_a_market_that_is_always_below_zero_gets_a_book_and_a_report(tmp_path: Path) -> None:
    import_bars(tmp_path, "SPREAD@x", dates("2020-04-15", 9), [-3.25, -2.5, -4.75] * 3)
    assert quorum("new", tmp_path / "new.yaml", "--archive", tmp_path / "archive").code == 0
    assert quorum("replay", tmp_path / "new.yaml", "--out", tmp_path / "run").code == 0


def test_orders_and_fills_are_on_the_tick_of_their_time(tmp_path: Path) -> None:
    import_bars(tmp_path, "S@x", dates("2001-01-24", 10), [50, 50, 51, 51, 51, 51, 50, 50, 51, 51])
    stock = {"id": "S@x", "tick_size": 0.01, "tick_size_before": {"2001-01-29": 0.0625, "1997-06-24": 0.125}}
    wants = "Want(LONG, stop=45.1) if bar.close == 50 else FLAT"
    _, fills = replayed(tmp_path, wants, stock, risk={"order_pct": 20}, venue={"slippage_bps": 1})
    assert [str(fill.price) for fill in fills] == ["50.0625", "50.9375", "50.01", "50.99"]
    stops = [each for each in logged(tmp_path, "orders", OrderRequested) if each.role == "stop"]
    assert [str(each.trigger_price) for each in stops] == ["45.0625", "45.1"]


def test_a_tick_size_needs_a_real_date() -> None:
    with pytest.raises(BookError, match="2001-02-30 is not a date"):
        parse_book({"name": "b", "instruments": [{"id": "S@x", "tick_size_before": {"2001-02-30": 1}}]})


def test_a_single_bar_below_zero_reaches_the_stop(tmp_path: Path) -> None:
    rows = map("{},{},1e9\n".format, dates("2020-04-15", 5), [*BARS[:3], "17,18,-3.5,12", BARS[5]])
    import_text(tmp_path, "CL/USD@cme", "date,open,high,low,close,volume\n" + "".join(rows))
    wants = "Want(LONG, stop=8.0) if bar.close == 20 else last"
    assert replayed(tmp_path, wants, OIL, risk={"order_pct": 20}, venue={"stop_overrun_pct": 0})[1][1].price == 8
