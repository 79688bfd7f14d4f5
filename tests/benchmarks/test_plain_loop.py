"""The book of the replay benchmark trades like a plain Python loop that shares no code with Quorum."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from benchmarks.market import write_market
from benchmarks.quorum_ema import archived, ema_book, replayed
from benchmarks.replay import PLAIN_LOOP, SETTINGS
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.storage.archive.sources import open_archive
from tests.cli.commands import ROOT


def test_orders_and_final_equity_are_those_of_the_plain_loop(tmp_path: Path) -> None:
    market, report = tmp_path / "market.parquet", tmp_path / "report.json"
    write_market(market, 2_000, seed=1)
    for name, fast, slow in SETTINGS:
        workload = f"--bars={market}", f"--fast={fast}", f"--slow={slow}", f"--out-json={report}"
        subprocess.run([*PLAIN_LOOP.command, *workload], cwd=ROOT, check=True)
        expected, book = json.loads(report.read_text()), ema_book(fast, slow)
        found = replayed(book, open_archive(archived(market), book).frames(), tmp_path / name, RecordedVerdicts())
        assert found.orders == expected["orders"] > 0
        assert float(found.equity) == pytest.approx(expected["final_equity"], abs=0.01)
