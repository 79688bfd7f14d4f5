"""What becomes of working entries when their position is liquidated."""

from pathlib import Path

import pytest

from tests.support.cli.markets import dates, import_text, summary_of, write_book
from tests.support.tiers import all_pairs


@all_pairs(
    {
        "latency_ms": [0, 50],
        "mode, names": [("isolated", "A"), ("cross", "A"), ("cross", "AB")],
        "wants, crash": [
            ("last or [Want(0.5), Want(1, limit=70)]", "100,100,65,65"),
            ("last or [Want(0.5), Want(1, limit=90)]", "70,100,70,100"),
            ("0.5 if bar.close == 100 else LONG", "70,100,70,100"),
            ("0.5 if bar.close == 100 else -0.5", "70,70,50,50"),
        ],
    }
)
def test_nothing_is_opened_after_a_liquidation(
    tmp_path: Path, wants: str, crash: str, mode: str, names: str, latency_ms: int
) -> None:
    bars = ["100,100,100,100"] * 2 + ["100,101,100,101", crash, crash]
    rows = "".join(f"{day},{bar},1e9\n" for day, bar in zip(dates("2024-01-01", 5), bars, strict=True))
    for name in names:
        import_text(tmp_path, f"{name}@x", f"date,open,high,low,close,volume\n{rows}")
    contracts = [{"id": f"{name}@x", "kind": "perpetual", "leverage": 20, "margin_mode": mode} for name in names]
    risk = {"order_pct": 800, "max_position_pct": 2000, "max_exposure_pct": 2000}
    summary = summary_of(
        write_book(tmp_path, [], wants, instruments=contracts, risk=risk, venue={"latency_ms": latency_ms})
    )
    assert (summary["metrics"]["fills"], summary["open_trades"]) == (2 * len(names), 0)


@pytest.mark.parametrize(("mode", "fills"), [("cross", 2), ("isolated", 3)])
def test_an_entry_in_another_contract_fills_only_if_margin_is_left(tmp_path: Path, mode: str, fills: int) -> None:
    for name, calm, crash in (("A", "100,100,100,100", "100,100,70,70"), ("B", "50,50,50,50", "50,50,45,45")):
        rows = "".join(
            f"{day},{bar},1e9\n" for day, bar in zip(dates("2024-01-01", 4), [*[calm] * 3, crash], strict=True)
        )
        import_text(tmp_path, f"{name}@x", f"date,open,high,low,close,volume\n{rows}")
    contracts = [{"id": f"{name}@x", "kind": "perpetual", "leverage": 10, "margin_mode": mode} for name in "AB"]
    risk = {"order_pct": 400, "max_position_pct": 2000, "max_exposure_pct": 2000}
    wants = "last or (LONG if bar.close == 100 else Want(LONG, limit=46))"
    assert summary_of(write_book(tmp_path, [], wants, instruments=contracts, risk=risk))["metrics"]["fills"] == fills
