"""Backtests of data frames. Those of pandas and polars are among the cross-checks."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import quorum as api
from tests.cli.commands import quorum
from tests.cli.markets import dates, write_book

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")


def week() -> dict[str, Any]:
    prices = dict.fromkeys(("Open", "High", "Low", "Close"), np.arange(100, 101, 0.125))
    return {"Date": np.array(dates("2024-03-04", 8, weekdays=True), "datetime64[ns]"), "Volume": [1e9] * 8, **prices}


WANTED = {"wanted": [None, 1, None, 1, 0, 0, -1, -1]}


@pytest.mark.slow
@pytest.mark.parametrize("calendar", ["", "XTKS"])
def test_a_signal_trades_at_the_next_open(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, calendar: str) -> None:
    monkeypatch.chdir(tmp_path)
    book = write_book(tmp_path, [], instruments=[{"id": "A@x", "calendar": calendar}], risk={"order_pct": 10})
    check_signal(book, pa.table(week() | WANTED)[::-1])


def check_signal(book: Path | None, frame: Any) -> None:
    run = api.replay(book, bars=frame, signal=frame["wanted"], report=False, out="run", venue={"slippage_bps": 0})
    assert run.orders.column("side").to_pylist() == ["buy", "sell", "sell"]
    assert run.fills.column("price").to_pylist() == pytest.approx([100.25, 100.625, 100.875], abs=0.02)
    assert quorum("audit", "run").code == 0


@pytest.mark.slow
def test_a_frame_with_its_own_times_is_a_series(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    dated = pa.table({"time": week()["Date"][3:4], "up": [True]})
    run = api.replay(bars=week(), rule="follow_signal", series={"signal": dated}, report=False)
    assert run.fills.column("price").to_pylist() == pytest.approx([100.625], abs=0.03)  # known after its close


@pytest.mark.parametrize(
    ("arguments", "refusal"),
    [
        ({"signal": [1]}, "each of the 8 rows"),
        ({"signal": "Close"}, "from -1 to 1"),
        ({"signal": "absent"}, "the name of one in bars"),
        ({"signal": 1}, "a column of numbers"),
        ({"bars": "a.csv"}, "must be a frame"),
        ({"bars": None, "signal": [1]}, "pass bars="),
    ],
)
def test_bad_frames_get_a_sentence(arguments: dict[str, Any], refusal: str) -> None:
    with pytest.raises(api.QuorumError, match=refusal):
        api.replay(**{"bars": week()} | arguments)


@pytest.mark.slow
@pytest.mark.parametrize("days", [2, 7])
def test_a_series_that_ends_early_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, days: int) -> None:
    monkeypatch.chdir(tmp_path)
    times = week()["Date"][:days]
    dated = pa.table({"time": times, "up": [True] * len(times)})
    api.replay(bars=week(), rule="follow_signal", series={"signal": dated}, report=False, out="run")
    assert ("series 'signal' ends" in (tmp_path / "run/summary.json").read_text()) == (days == 2)
    assert quorum("audit", "run").code == 0


@pytest.mark.slow
def test_a_frame_of_closes_trades_each_column_at_its_next_close(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    frame = {"Date": week()["Date"], "AA": np.arange(100.0, 108), "BB": [None, None, *np.arange(50.0, 56)]}
    run = api.replay(bars=frame, signal=[1] * 8, report=False, venue={"slippage_bps": 0})
    assert run.fills.column("price").to_pylist() == pytest.approx([101, 51], abs=0.02)
