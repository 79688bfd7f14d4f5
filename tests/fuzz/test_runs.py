"""Damaged runs cause no traceback, long run time or terminal escapes, and no tampered log passes its audit."""

from collections import Counter
from pathlib import Path

from tests.support.cli.commands import quorum
from tests.support.fuzz.damage import tried
from tests.support.fuzz.runs import cases, outcome, write
from tests.support.tiers import sized


def test_a_damaged_run_is_read_or_rejected(tmp_path: Path) -> None:
    """`python -m tests.support.fuzz.runs` tries more cases and shows the first that fails."""
    outcomes = Counter(tried(outcome, case, tmp_path) for case in cases(seed=1, count=sized(25, nightly=100)))
    assert min(outcomes["read"], outcomes["refused"]) > sized(2, nightly=20), outcomes


def test_auditing_a_damaged_run_prints_no_control_character(tmp_path: Path) -> None:
    for number, case in enumerate(cases(seed=3, count=8)):
        ended = quorum("audit", write(case, tmp_path / str(number)))
        assert ended.code in (0, 1, 2, 4)
        assert (ended.out + ended.err).replace("\n", "").isprintable(), ended
        assert ended.err.count("\n") == (ended.code != 0)
