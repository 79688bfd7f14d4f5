"""A book that states only its costs gives the number that a sum on paper gives."""

import json
from pathlib import Path
from typing import Any

import pytest

from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.zones import day_of
from tests.support.cli.markets import dates, import_bars, summary_of
from tests.support.streams.accounts import LIMITS

A = "A/USD@x"
B = "B/USD@x"
RULE = "from quorum import LONG, SHORT, rule\n@rule\ndef wanted(bar, last):\n    return {}\n"
WEIGHTS = "from quorum import portfolio\n@portfolio\ndef weights(day):\n    return {'A': 2.0, 'B': -1.0}\n"


def replay(folder: Path, source: str, **changes: Any) -> dict[str, Any]:
    """Replay 20 days in which A gains 30 % after a crash, and B loses 10 %."""
    for name, closes in {A: [100] * 18 + [70, 130], B: [50] * 19 + [45]}.items():
        import_bars(folder, name, dates("2024-01-02", 20), closes)
    (folder / "rule.py").write_text(source)
    book = {
        "name": "b",
        "archive": "archive",
        "instruments": [{"id": A}, {"id": B}],
        "features": {"bar_s": 86_400},
        "strategy": {"rule": "rule.py"},
        "venue": {"taker_bps": 0, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0, "funding_pct": 0},
    }
    (folder / "book.yaml").write_text(json.dumps(book | changes))
    return summary_of(folder / "book.yaml")


@pytest.mark.parametrize(
    ("source", "changes", "return_pct"),
    [
        (RULE.format("LONG"), {}, 30 / 2 - 10 / 2),
        (RULE.format("SHORT"), {}, 10 / 2 - 30 / 2),
        (RULE.format("LONG"), {"cash": 1}, 30 / 2 - 10 / 2),
        (RULE.format("LONG"), {"instruments": [{"id": A}, {"id": B, "traded": False}]}, 30),
        (RULE.format("LONG"), {"instruments": [{"id": A, "kind": "perpetual"}]}, 30),
        (WEIGHTS, {}, 2 * 30 + 10),
    ],
)
def test_nothing_limits_a_position(source: str, changes: dict[str, Any], return_pct: float, tmp_path: Path) -> None:
    assert replay(tmp_path, source, **changes)["metrics"]["total_return_pct"] == pytest.approx(return_pct)


@pytest.mark.parametrize(
    ("changes", "caveat"),
    [
        ({"cash": 10**11}, "more than a tenth of their bar's volume: 2 (first in A/USD@x on 2024-01-03)."),
        ({"instruments": [{"id": A, "kind": "perpetual"}], "risk": {"order_pct": 200}}, "leverage kept smaller"),
        ({"risk": {"sizing": "risk_per_trade", "risk_per_trade_pct": 50}}, "risk.order_pct kept smaller"),
    ],
)
def test_the_result_says_where_a_size_is_cut_or_unreal(changes: dict[str, Any], caveat: str, tmp_path: Path) -> None:
    assert caveat in " ".join(replay(tmp_path, RULE.format("LONG"), **changes)["caveats"])


@pytest.mark.parametrize(("accounts", "most"), [({}, None), ({"x": {"kind": "own", **LIMITS}}, 10**6)])
def test_without_limits_only_an_account_bounds_a_fill(accounts: object, most: int | None, tmp_path: Path) -> None:
    replay(tmp_path, RULE.format("LONG"), accounts=accounts)
    assert [each.max_notional for each in RunDir(tmp_path / "run").events("orders", OrderRequested)] == [most, most]


MARCH = {"id": "H@x", "kind": "future", "expiry": "2024-03-15T00:00:00Z", "roll_to": "M@x"}
JUNE = {"id": "M@x", "kind": "future", "expiry": "2024-06-21T00:00:00Z"}


@pytest.mark.parametrize(
    ("others", "route", "shares"),
    [
        ([{"id": "A/USD@y"}], False, [50, 50]),
        ([{"id": "A/USD@y"}], True, [100, 100]),
        ([MARCH, JUNE], False, [50, 50]),
        ([{"id": B, "member": ["2024-02-01/"]}], False, [100, 50]),
    ],
)
def test_symbols_share_the_equity(others: list[object], route: bool, shares: list[int]) -> None:
    book = parse_book({"name": "b", "instruments": [{"id": A}, *others], "execution": {"route": route}})
    assert [book.equal_share_pct(day_of(day) * NS_PER_DAY) for day in ("2024-01-02", "2024-04-02")] == shares
