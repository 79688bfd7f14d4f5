"""Each top-level folder has a budget of lines, so that the project grows only by a decision."""

from __future__ import annotations

import pytest

from tests.architecture.tree import ROOT, packages

BUDGETS = {
    "agents": 27_870,
    "api": 6_080,
    "benchmarks": 8_560,
    "cli": 7_880,
    "connectors": 25_120,
    "deploy": 1_030,
    "examples": 1_060,
    "quorum": 930,
    "replay": 8_710,
    "reports": 10_060,
    "research": 9_190,
    "schemas": 7_220,
    "storage": 5_310,
    "strategies": 2_720,
    "streams": 19_180,
    "testkit": 6_520,
    "tests": 107_940,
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
