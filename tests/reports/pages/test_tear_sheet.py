"""What a run's result says about luck."""

import json
import math
from pathlib import Path

import pytest

from quorum.reports.pages.tear_sheet import read_tear_sheet
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, write_book


@pytest.mark.slow
def test_the_verdict_counts_the_trials_up_to_its_run_as_explain_did_then(tmp_path: Path) -> None:
    closes = [round(100 + 5 * math.sin(n / 2) + 3 * math.sin(n * n), 2) for n in range(500)]
    import_bars(tmp_path, "X/USD@x", dates("2022-01-01", 500), closes)
    said = {}
    for bars in (5, 6, 7):
        book = write_book(tmp_path, ["X/USD@x"], "LONG if x < 0 else FLAT", f"x=roc({bars})")
        run = tmp_path / f"{bars}"
        printed = quorum("replay", book, "--out", run).out
        said[run] = json.loads(quorum("explain", run, "--no-frictions", "--json").out)["luck"]["sentence"]
        assert said[run] in printed
    assert "with 2 trials" in said[tmp_path / "6"]
    assert {run: read_tear_sheet(run).result.luck.sentence for run in said} == said
    assert quorum("audit", tmp_path / "6").code == 0
