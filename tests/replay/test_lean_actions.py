"""LEAN's regression algorithms on corporate actions, as rules, against the figures that LEAN expects of them.

Each test is named after a file in LEAN's `Algorithm.CSharp`. The books pay no fees, so LEAN's are added to its equity.
Its `SetHoldings` keeps 0.25 % in cash. Daily bars stand in for the hours and minutes of the three on splits.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from quorum.reports.projection import Projection
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.storage.rundir import RunDir
from tests.cli.markets import summary_of, write_book
from tests.replay.test_actions import import_lean, positions

pytestmark = pytest.mark.slow
Lean = Callable[..., tuple[float, RunDir]]


@pytest.fixture
def lean(tmp_path: Path, shared_data: Callable[[str], Path]) -> Lean:
    def replayed(symbol: str, first: str, end: str, wants: str = "LONG", **changes: Any) -> tuple[float, RunDir]:
        import_lean(tmp_path, shared_data("lean/equity/usa"), symbol.partition(".")[0])
        instrument = {"id": f"{symbol}/USD@us", "lot_size": 1, "tick_size": "0.0001"}
        book, rule = write_book(tmp_path, [], wants, instruments=[instrument], **changes), tmp_path / "rule.py"
        rule.write_text(f"from quorum import Want\n{rule.read_text()}")
        return summary_of(book, "--from", f"{first}T12:00", "--to", f"{end}T01:00")["end_equity"], RunDir(
            tmp_path / "run"
        )

    return replayed


def test_dividend_regression(lean: Lean) -> None:
    """The same order, and the same equity once each dividend is rounded to a cent, as LEAN does."""
    equity, run = lean("SPY", "1998-01-01", "2006-01-01", risk={"order_pct": 49.875})
    (fill,) = run.events("journal", OrderFilled)
    rounding = sum(round(e.cash / e.held, 2) * e.held - e.cash for e in run.events("orders", ActionApplied))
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
    (_, run), projection = lean("AAPL", "2014-06-05", "2014-06-12", "Want(LONG, limit=5.0)", **terms), Projection()
    for event in run.events("orders", OrderRequested, ActionApplied):
        projection.apply(event)
    assert [(each.order.quantity, each.level) for each in projection.working_orders()] == [
        (Decimal(70), Decimal("0.7143"))
    ]


def test_hour_split(lean: Lean, tmp_path: Path) -> None:
    """The same split from the same price, and one new share, which daily bars buy at the next open."""
    _, run = lean("AAPL", "2014-06-06", "2014-06-11", "LONG if bar.weekday < 2 else FLAT", risk={"order_quantity": 1})
    (split,) = run.events("orders", ActionApplied)
    assert (round(float(split.price * split.new_shares), 2), positions(tmp_path)) == (645.57, [1])
