"""On real prices and news, the voters are asked in time."""

from pathlib import Path

import pytest

from benchmarks import questions


@pytest.mark.slow
@pytest.mark.skipif(not questions.DATA.exists(), reason="needs real data")
def test_on_stockbench_no_text_is_lost_or_late(tmp_path: Path) -> None:
    counts = questions.counted(questions.replayed(tmp_path)[0])
    assert (counts["questions"], counts["texts known"]) == (83 * 20, 3_637)
    assert counts["unaccounted for"] == counts["a day late"] == counts["quoted early, or again"] == 0
