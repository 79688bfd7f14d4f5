"""`quorum models calibration`: calibration figures per model, over one run or several."""

from pathlib import Path

import msgspec
import pytest

from quorum.reports.league.calls import Calls
from quorum.reports.league.entrants import entrants_of
from quorum.reports.measures.scorecard import calibrations
from quorum.runs.rundir import RunDir
from tests.support.cli.commands import quorum, refusal
from tests.support.replay.plausible import plausible

BTC = "BTC/USDT@x"


def run(*arguments: str | Path) -> str:
    done = quorum("models", "calibration", *arguments)
    assert done.code == 0
    return done.out


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return plausible(tmp_path_factory.mktemp("runs") / "run", BTC, days=20)


def test_calibration_prints_brier_score_and_hit_rates_per_model(root: Path) -> None:
    found = calibrations(entrants_of(Calls.read(RunDir(root))))
    printed = run(root)
    for name, one in found.items():
        assert name in printed
        assert f"{one.brier:.4f}" in printed
        for bin_ in one.bins:
            assert bin_.hit_rate is None or f"{bin_.hit_rate:.0%} of {bin_.predictions}" in printed


def test_calibration_pools_several_runs(root: Path) -> None:
    once, twice = (msgspec.json.decode(run(*roots, "--json")) for roots in ([root], [root, root]))
    assert list(once) == list(twice) == ["finance", "trend", "vader"]
    for name, one in once.items():
        assert twice[name]["predictions"] == 2 * one["predictions"]
        assert twice[name]["brier"] == one["brier"]


def test_calibration_reports_a_run_without_outcomes(root: Path, tmp_path: Path) -> None:
    (tmp_path / "log").mkdir()
    (tmp_path / "book.json").write_bytes((root / "book.json").read_bytes())
    assert "no log was kept, so there are no outcomes" in refusal("models", "calibration", tmp_path)
    (tmp_path / "log" / "journal.jsonl").touch()
    assert "no predictions to evaluate" in run(tmp_path)


def test_rejects_a_folder_that_is_not_a_run(tmp_path: Path) -> None:
    assert "not a valid book" in refusal("models", "calibration", tmp_path)


def test_the_scorecard_is_split_on_request_and_counts_a_repeated_run_once(root: Path) -> None:
    by = ("--by", "regime", "--by", "instrument")
    once, twice = (msgspec.json.decode(run(*roots, *by, "--json"))[0] for roots in ([root], [root, root]))
    assert once["group"] == {"regime": "unknown", "instrument": BTC}
    assert once["accuracy"]["mean_best_pct"] is None
    assert twice["accuracy"]["low"] == once["accuracy"]["low"]
    assert BTC in run(root, *by)
