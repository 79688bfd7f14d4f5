"""LEAN's regression algorithms on corporate actions and market hours, as rules, against the figures that it expects.

Each test is named after a file in LEAN's `Algorithm.CSharp`. Where a book pays no fees, LEAN's are added back.
Its `SetHoldings` keeps 0.25 % in cash. Daily bars stand in for the hours and minutes of the three on splits.
"""

from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from quorum.display.formats import moment
from quorum.projection.projection import Projection
from quorum.runs.rundir import RunDir
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from tests.support.cli.markets import summary_of, write_book
from tests.support.replay.actions import import_lean, positions
from tests.support.replay.currencies import import_lean as import_lean_prices

pytestmark = pytest.mark.slow
ALL_IN = {"order_pct": 99.75, "max_position_pct": 200, "max_exposure_pct": 200}
Lean = Callable[..., tuple[float, RunDir]]


@pytest.fixture
def lean(tmp_path: Path, shared_data: Callable[[str], Path]) -> Lean:
    def replayed(symbol: str, first: str, end: str, wants: str = "LONG", **changes: Any) -> tuple[float, RunDir]:
        import_lean(tmp_path, shared_data("lean/equity/usa"), symbol.partition(".")[0])
        instrument = {"id": f"{symbol}/USD@us", "lot_size": 1, "tick_size": "0.0001"}
        book = write_book(tmp_path, [], wants, instruments=[instrument], **changes)
        rule = tmp_path / "rule.py"
        rule.write_text(f"from quorum import Want\n{rule.read_text()}")
        return summary_of(book, "--from", f"{first}T12:00", "--to", f"{end}T01:00")["end_equity"], RunDir(
            tmp_path / "run"
        )

    return replayed


def test_dividend_regression(lean: Lean) -> None:
    """The same order, and the same equity once each dividend is rounded to a cent, as LEAN does."""
    equity, run = lean("SPY", "1998-01-01", "2006-01-01", risk={"order_pct": 49.875})
    (fill,) = run.events("journal", OrderFilled)
    rounding = sum(round(e.cash / e.held, 2) * e.held - e.cash for e in run.events("orders", CorporateActionApplied))
    assert (float(fill.quantity), equity + float(rounding)) == pytest.approx((512, 120_462.08 + 2.56), abs=0.01)


def test_delisting_events(lean: Lean) -> None:
    """LEAN warns on the last day, and the algorithm sells. Quorum does not, so this rule knows the day."""
    equity, run = lean(
        "AAA.1",
        "2007-05-15",
        "2007-05-26",
        "FLAT if bar.weekday == 3 else LONG",
        risk={"order_quantity": 3670, "max_position_pct": 200, "max_exposure_pct": 200},
    )
    assert [each.quantity for each in run.events("journal", OrderFilled)] == [3670, 3670]
    assert equity == pytest.approx(94_421.60 + 36.70, abs=0.01)


def test_split_partial_share(lean: Lean, tmp_path: Path) -> None:
    """LEAN's rounded factors make 6 shares and cash of one. Apple gave 7."""
    lean("AAPL", "2014-06-04", "2014-06-10", risk={"order_quantity": 1})
    assert positions(tmp_path) == [1, 7]


def test_split_equity(lean: Lean) -> None:
    """The same limit. LEAN's rounded factors leave 69 shares, and a rule has none of its other four kinds of entry."""
    terms = {"risk": {"order_quantity": 10}, "strategy": {"limit_expiry_s": 604_800}}
    _, run = lean("AAPL", "2014-06-05", "2014-06-12", "Want(LONG, limit=5.0)", **terms)
    projection = Projection()
    for event in run.events("orders", OrderRequested, CorporateActionApplied):
        projection.apply(event)
    assert [(each.order.quantity, each.level) for each in projection.working_orders({})] == [
        (Decimal(70), Decimal("0.7143"))
    ]


def test_hour_split(lean: Lean, tmp_path: Path) -> None:
    """The same split from the same price, and one new share, which daily bars buy at the next open."""
    _, run = lean("AAPL", "2014-06-06", "2014-06-11", "LONG if bar.weekday < 2 else FLAT", risk={"order_quantity": 1})
    (split,) = run.events("orders", CorporateActionApplied)
    assert (round(float(split.price * split.new_shares), 2), positions(tmp_path)) == (645.57, [1])


def test_equity_split_holdings_daily(lean: Lean, tmp_path: Path) -> None:
    """The same short sale. LEAN's rounded factors make 1,077 shares of it, and buy back the last at the split."""
    equity, _ = lean("AAPL", "2014-06-05", "2014-06-12", "SHORT", risk=ALL_IN)
    assert positions(tmp_path) == [-154, -1078]
    assert equity + (93.86 - 645.57 / 7) == pytest.approx(98_919.60 + 1, abs=0.05)


def adjusted(folder: Path, lean: Path, symbol: str, first: str, end: str, **changes: Any) -> tuple[float, OrderFilled]:
    """Buy after the first close on adjusted prices, which are LEAN's default, and return the equity and the fill."""
    rows = (line.split(",") for line in (lean / f"factor_files/{symbol}.csv").read_text().split())
    factor = next(float(paid) * float(split) for day, paid, split, _ in rows if day >= end)
    import_lean_prices(folder, lean / f"daily/{symbol}.zip", "S@us", first, end, factor / 1e4)
    instrument = {"id": "S@us", "lot_size": 1, "tick_size": "0.00000001", "calendar": "XNYS"}
    fees = {"fee_per_share": 0.005, "min_fee": 1}
    equity = summary_of(write_book(folder, [], instruments=[instrument], venue=fees, **changes))["end_equity"]
    (fill,) = RunDir(folder / "run").events("journal", OrderFilled)
    return equity, fill


def test_set_holdings_market_on_open(tmp_path: Path, shared_data: Callable[[str], Path]) -> None:
    """The same order at the next open, with LEAN's fees, which it takes off the amount to invest.

    The open is higher, so LEAN borrows for the last nine of its shares, and Quorum leaves them out.
    """
    risk = ALL_IN | {"order_pct": 99.75 * (1 - 32.32 / 100_000)}
    equity, fill = adjusted(tmp_path, shared_data("lean/equity/usa"), "aapl", "20131007", "20131012", risk=risk)
    ordered = fill.quantity + fill.leaves_quantity
    assert (int(ordered), int(fill.leaves_quantity)) == (6463, 9)
    assert fill.fee == Decimal("0.005") * fill.quantity
    assert (equity - 100_000) * float(ordered / fill.quantity) == pytest.approx(660.71, abs=0.01)


def test_fill_outside_hours_minute_resolution(tmp_path: Path, shared_data: Callable[[str], Path]) -> None:
    """An order after the close gets no stale price. Ours trades at the open, LEAN's on the first minute's quotes."""
    risk = {"order_quantity": 1}
    equity, fill = adjusted(tmp_path, shared_data("lean/equity/usa"), "spy", "20131007", "20131009", risk=risk)
    assert equity == pytest.approx(99_997.25, abs=0.05)
    assert moment(fill.occurred_at) == "2013-10-08 13:30:00"
