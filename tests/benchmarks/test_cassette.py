"""The cassette benchmark: a second run costs nothing and leaves the same log."""

from __future__ import annotations

import pytest

from benchmarks.cassette import compare

pytestmark = pytest.mark.nightly


def test_a_second_run_from_the_cassette_is_free_and_leaves_the_same_log() -> None:
    lines: list[str] = []
    first, second, short, again = compare(2_000, lines.append)
    assert first.calls == first.asked == first.questions == second.recorded > 100
    assert (second.calls, second.asked, str(second.cost_usd)) == (0, 0, "0")
    assert second.log_sha256 == first.log_sha256
    assert 0 < short.cost_usd <= first.cost_usd / 2
    assert short.over_budget == short.questions - short.asked > 0
    assert again.recorded >= short.asked
    assert lines[0].startswith(f"estimate: {first.questions} questions")
