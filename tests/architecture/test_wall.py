"""The engine imports no report and no importer. `make lint` checks that, and these tests check the contract."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.architecture.tree import ROOT

CONTRACTS = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["importlinter"]["contracts"]
(WALL,) = (contract for contract in CONTRACTS if contract.get("id") == "wall")
PLANTED = {
    "replay.engine": "reports.pages.outputs",
    "streams.event_log": "reports.explain.text",
    "archive.reader.archive": "importers.files.run",
    "books.files": "importers.downloads.run",
    "replay.run": "importers.checks.inventory",  # its exception is only for reports
}
"""A forbidden import, by the module that gets it."""


def test_each_exception_is_for_a_single_module() -> None:
    assert [entry for entry in WALL["ignored_imports"] if "*" in entry.partition(" -> ")[0]] == []


@pytest.mark.slow
def test_planted_imports_break_the_contract(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "quorum", tmp_path / "quorum", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    for module, tool in PLANTED.items():
        with (tmp_path / "quorum" / f"{module.replace('.', '/')}.py").open("a", encoding="utf-8") as file:
            file.write(f"\n\ndef planted():\n    import quorum.{tool}\n")

    command = [Path(sys.executable).with_name("lint-imports"), "--no-cache", "--contract", "wall"]
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}
    linted = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert linted.returncode == 1
    output = " ".join(linted.stdout.split())
    assert [module for module, tool in PLANTED.items() if f"quorum.{module} -> quorum.{tool}" not in output] == []
