"""Damaged archives and recordings cause no traceback, no long run time, and no file outside the archive."""

from collections import Counter
from pathlib import Path

from tests.support.fuzz.archives import cases, outcome
from tests.support.fuzz.damage import tried
from tests.support.tiers import sized


def test_a_damaged_archive_or_recording_is_read_or_rejected(tmp_path: Path) -> None:
    """`python -m tests.support.fuzz.archives` tries more cases and shows the first that fails."""
    outcomes = Counter(tried(outcome, case, tmp_path) for case in cases(seed=11, count=sized(100, nightly=300)))
    assert min(outcomes[end] for end in ("read", "refused", "imported")) > sized(0, nightly=5), outcomes
