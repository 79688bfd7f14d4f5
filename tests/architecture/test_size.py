"""Each top-level folder has a budget of lines, so that the project grows only by a decision."""

from __future__ import annotations

import pytest

from tests.architecture.tree import ROOT, packages

BUDGETS = {
    "agents": 23_290,
    "api": 4_400,
    "benchmarks": 13_500,
    "cli": 8_280,
    "connectors": 20_370,
    "deploy": 1_040,
    "examples": 780,
    "quorum": 900,
    "replay": 6_940,
    "reports": 8_800,
    "research": 8_500,
    "schemas": 6_400,
    "storage": 4_600,
    "strategies": 2_500,
    "streams": 16_440,
    "testkit": 5_380,
    "tests": 92_210,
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
