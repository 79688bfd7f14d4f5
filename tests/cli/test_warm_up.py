"""Indicators warm up before --from wherever a run is made or repeated, and annual figures fit the bars."""

import json
from pathlib import Path

import numpy as np
import pytest

from quorum.books.files import load_book
from quorum.display.formats import parse_iso
from quorum.replay.settings import Sources
from quorum.reports.measures.trading_days import returns_per_year
from quorum.research.experiments.shared_data import SharedData
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, import_text, summary_of, write_book
from tests.support.runs.caveats import caveat_codes

COIN = "BTC/USD@x"
START = "2024-01-16"
DAYS = dates("2024-01-01", 20)
CLOSES = [86.0 + n for n in range(20)]
"""The bar that ends at `START` closes at 100, and the last at 105."""


@pytest.fixture
def book(tmp_path: Path) -> Path:
    import_bars(tmp_path, COIN, DAYS, CLOSES)
    return write_book(tmp_path, [COIN], "LONG if gain > 0 else FLAT", "gain=roc(10)")


def audit(folder: Path) -> tuple[int, str]:
    result = quorum("audit", folder / "run", "--code", folder / "rule.py")
    return result.code, result.err


def what_if(folder: Path) -> int:
    change = "--set", "risk.order_pct=50", "--rule", folder / "rule.py"
    return quorum("replay", folder / "run", *change, "--out", folder / "half").code


def test_a_replay_and_a_sweep_trade_and_measure_from_the_start(book: Path) -> None:
    summary = summary_of(book, "--from", START)
    assert (summary["start"][:10], summary["caveats"]) == (START, [])
    assert summary["metrics"]["total_return_pct"] == summary["buy_and_hold"]["total_return_pct"] == 5
    shared = SharedData(Sources(archive=book.parent / "archive", start_ns=parse_iso(START)), load_book(book))
    assert shared.outcome(load_book(book), {}).end_equity == summary["end_equity"]


@pytest.mark.slow
def test_an_audit_and_a_what_if_warm_up_alike_and_notice_other_prices(book: Path, tmp_path: Path) -> None:
    summary_of(book, "--from", START)
    assert (audit(tmp_path)[0], what_if(tmp_path)) == (0, 0)
    assert json.loads((tmp_path / "half" / "summary.json").read_text())["metrics"]["total_return_pct"] == 2.5
    import_bars(tmp_path, COIN, DAYS, [85, *CLOSES[1:]])
    assert "warmed up have changed" in audit(tmp_path)[1]


@pytest.mark.slow
@pytest.mark.parametrize("start", [START, DAYS[0]])
def test_older_prices_that_are_added_later_stop_no_what_if_and_no_audit(book: Path, tmp_path: Path, start: str) -> None:
    summary_of(book, "--from", start)
    (tmp_path / "old.csv").write_text("date,open,high,low,close\n2022-01-01,1,1,1,1\n2022-01-02,1,1,1,1\n")
    assert quorum("import", tmp_path / "old.csv", "--instrument", COIN, "--into", tmp_path / "archive").code == 0
    assert (audit(tmp_path)[0], what_if(tmp_path)) == (0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("calendar", [{}, {"calendar": "XNYS"}])
@pytest.mark.parametrize("start", ["2024-03-08", "2024-03-10", "2024-03-11", "2024-03-11T12:00", "2024-03-12"])
def test_a_split_around_the_start_is_no_crash(tmp_path: Path, start: str, calendar: dict[str, str]) -> None:
    days = dates("2024-03-04", 10, weekdays=True)
    rows = (f"{day}{f',{100 if n < 5 else 50}' * 4},1e9,{2 * (n == 5)}\n" for n, day in enumerate(days))
    import_text(tmp_path, "ACME/USD@x", "date,open,high,low,close,volume,split\n" + "".join(rows))
    book = write_book(tmp_path, [], "gain != 0", "gain=roc(3)", instruments=[{"id": "ACME/USD@x", **calendar}])
    assert summary_of(book, "--from", start)["metrics"]["orders"] == 0


def test_too_few_earlier_bars_are_a_caveat(book: Path) -> None:
    write_book(book.parent, [COIN], strategy={"rule": "ema_cross"})
    assert "cold_start" in caveat_codes(summary_of(book, "--from", START))


@pytest.mark.parametrize("every", [2, 3, 4, 5, 10, 22, 65])
def test_bars_of_several_weekdays_make_a_year(every: int) -> None:
    days = np.busday_offset("2020-01-01", np.arange(0, 1_300, every), "forward").astype(np.int64)
    assert returns_per_year(days, 252) == pytest.approx(261 / every, abs=0.7)
