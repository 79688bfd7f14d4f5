"""The table of targets says which are met, and a case that cannot run hides no other."""

from __future__ import annotations

from collections.abc import Iterator
from math import nan

import pytest

from benchmarks import speed
from benchmarks.speed import Result

pytestmark = pytest.mark.nightly


def test_judges_each_result_and_goes_on_after_a_failure(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def broken() -> Iterator[Result]:
        yield Result("fast", 5, "/s", at_least=5)
        raise SystemExit("no broker")

    others = [Result("slow", 4, "/s", at_least=5), Result("late", 21, "ms", at_most=20), Result("aside", 1, "ms")]
    others += [Result("soon", 19, "ms", at_most=20), Result("unknown", nan, "ms", at_most=20)]
    monkeypatch.setattr(speed, "CASES", {"first": broken, "second": lambda: iter(others)})
    assert speed.main([]) == 1
    printed = capsys.readouterr()
    rows = [[cell.strip() for cell in line.split("│")] for line in printed.out.splitlines() if line.startswith("│")]
    met = {"fast": "yes", "slow": "no", "late": "no", "aside": "", "soon": "yes", "unknown": "no"}
    assert {row[1]: row[-2] for row in rows} == met
    assert "first is incomplete: no broker" in printed.err
