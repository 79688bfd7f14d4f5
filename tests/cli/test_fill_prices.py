"""From a file to its fills: no guess moves a price, and what a stated tick costs is reported."""

import csv
import json
from decimal import Decimal
from pathlib import Path

import numpy as np
import pytest

from quorum.replay.exchange import costs
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, summary_of, write_book

STOCK = "AAA/USD@file"
IN_AND_OUT = "FLAT if last else LONG"
HALF = {"order_pct": 50}


def fill_prices(folder: Path) -> list[float]:
    return [float(row["price"]) for row in csv.DictReader((folder / "run/trades.csv").read_text().splitlines())]


@pytest.mark.parametrize(
    ("first", "last"),
    [(0.234567891234, 120.0), (0.000009, 0.000012), (3.0, 4.0), (250_000.5, 2.0)],
    ids=["adjusted for splits", "a coin with few digits", "whole numbers", "adjusted for reverse splits"],
)
def test_a_new_book_pays_the_open_and_its_stated_slippage(tmp_path: Path, first: float, last: float) -> None:
    import_bars(tmp_path, STOCK, dates("2024-01-01", 40), [first] * 5 + [last] * 35)
    book = tmp_path / "book.yaml"
    assert quorum("new", book, "--archive", tmp_path / "archive", "--rule", "buy_and_hold").code == 0
    summary = summary_of(book, "--to", "2024-01-05", "--allow", "volume")
    assert fill_prices(tmp_path)[0] == pytest.approx(first * 1.0001, rel=1e-11, abs=0)
    assert summary["metrics"]["slippage_bps"] == pytest.approx(1)


@pytest.mark.parametrize(
    "wants",
    [
        IN_AND_OUT,
        "Want(LONG, stop=bar.close * 0.98, take_profit=bar.close * 1.03) if not last else last",
        "Want(SHORT, limit=bar.close * 1.01) if bar.close > bar.open else FLAT",
        "Want(LONG, trail_pct=2.0) if bar.close > bar.open else last",
    ],
)
def test_without_a_tick_size_the_level_of_prices_changes_no_return(tmp_path: Path, wants: str) -> None:
    closes = np.exp(np.random.default_rng(1).normal(0, 0.02, 60).cumsum())
    found = []
    for scale in (10, 1e-3):
        (folder := tmp_path / str(scale)).mkdir()
        import_bars(folder, STOCK, dates("2024-01-01", 60), (closes * scale).tolist())
        metrics = summary_of(write_book(folder, [STOCK], wants, risk=HALF))["metrics"]
        found.append((metrics["trades"], metrics["total_return_pct"]))
    assert found[0][0] > 0
    assert found[1] == pytest.approx(found[0], abs=1e-4)


def test_rounding_to_a_stated_tick_is_a_cost_and_no_delay(tmp_path: Path) -> None:
    import_bars(tmp_path, STOCK, dates("2024-01-01", 8), [0.1] * 8)
    listed = [{"id": STOCK, "tick_size": 0.01}]
    summary = summary_of(
        write_book(tmp_path, [], instruments=listed, risk={"order_pct": 10}, venue={"slippage_bps": 1})
    )
    assert (summary["metrics"]["slippage_bps"], summary["metrics"]["slippage_paid"]) == (1000, 1000)
    assert any("tick_size" in each and "999.00" in each for each in summary["caveats"])
    explained = json.loads(quorum("explain", tmp_path / "run", "--json").out)
    parts = {part["name"]: float(part["pnl"]) for part in explained["profit"]["by"]["source"]}
    assert (parts["slippage"], parts["rounding"], parts["delay"]) == (-1, -999, 0)


@pytest.mark.parametrize("factor", ["1.001", "0.999"])
def test_a_fill_outside_its_bar_stops_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, factor: str) -> None:
    import_bars(tmp_path, STOCK, dates("2024-01-01", 8), [0.1] * 8)
    monkeypatch.setattr(costs, "on_tick", lambda price, *_: price * Decimal(factor))
    result = quorum("replay", write_book(tmp_path, [STOCK], venue={"slippage_bps": 1}), "--out", tmp_path / "run")
    assert (result.code, STOCK in result.err) == (4, True)
