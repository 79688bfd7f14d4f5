"""Each top-level folder has a budget of lines, so that the project grows only by a decision."""

from __future__ import annotations

import pytest

from tests.architecture.tree import ROOT, packages

BUDGETS = {
    "agents": 24_550,
    "api": 5_940,
    "benchmarks": 13_500,
    "cli": 8_660,
    "connectors": 23_580,
    "deploy": 1_040,
    "examples": 850,
    "quorum": 900,
    "replay": 7_700,
    "reports": 9_310,
    "research": 9_090,
    "schemas": 6_910,
    "storage": 5_150,
    "strategies": 2_500,
    "streams": 16_720,
    "testkit": 5_600,
    "tests": 96_810,
}
"""Maximum number of lines in a folder's Python files, with comments and blank lines."""


def test_every_package_has_a_budget() -> None:
    assert BUDGETS.keys() >= set(packages())


@pytest.mark.parametrize(("folder", "budget"), BUDGETS.items(), ids=BUDGETS)
def test_a_folder_stays_within_its_budget(folder: str, budget: int) -> None:
    lines = sum(path.read_bytes().count(b"\n") for path in (ROOT / folder).rglob("*.py"))
    assert 0 < lines <= budget, (
        f"{folder}/ has {lines:,} lines of Python and a budget of {budget:,}. Delete what your change made unused, or"
        " merge what it repeats. If the folder has to grow, raise its number in tests/architecture/test_size.py and say"
        " why in the commit message."
    )
