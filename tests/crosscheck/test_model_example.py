"""The example of a model, with the real scikit-learn."""

import runpy
from pathlib import Path
from shutil import copytree

import pytest

import quorum
from quorum.replay.audit.run import audit
from tests.support.cli.commands import EXAMPLES

pytest.importorskip("sklearn", reason="scikit-learn is not installed; `make crosscheck` has it")


def test_the_example_trains_trades_and_passes_an_audit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for folder in ("model", "archive"):
        copytree(EXAMPLES / folder, tmp_path / folder)
    monkeypatch.chdir(tmp_path)
    with pytest.warns(quorum.CaveatWarning):
        runpy.run_path("model/train.py")
    assert len(quorum.Run("runs/up").trades) > 0
    assert not audit(Path("runs/up")).reran
