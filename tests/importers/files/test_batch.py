"""Clock skew: estimated from the lowest latencies, unaffected by a single glitch and rejected if implausible."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.importers.files.batch import clock_skew_ms
from quorum.schemas.errors import ArchiveError

MS = 1_000_000
Latencies = st.lists(st.integers(0, 500 * MS), min_size=20, max_size=200)


@given(Latencies, st.integers(0, 50_000))
def test_finds_how_far_a_clock_is_behind(latencies: list[int], behind_ms: int) -> None:
    true = np.array([0, *([3 * MS] * 10), *latencies])  # some messages are always fast
    assert clock_skew_ms([true - behind_ms * MS]) == behind_ms


@given(Latencies)
def test_a_clock_that_is_correct_or_ahead_has_no_skew(latencies: list[int]) -> None:
    assert clock_skew_ms([np.array(latencies)]) == 0


def test_a_single_glitch_does_not_change_the_skew() -> None:
    usual = np.full(1_000, -1_200 * MS)
    assert clock_skew_ms([np.append(usual, -40_000 * MS)]) == 1_200


def test_the_skew_is_rounded_up_to_whole_milliseconds() -> None:
    assert clock_skew_ms([np.full(20, -MS // 2)]) == 1


def test_without_receive_times_there_is_no_skew() -> None:
    assert clock_skew_ms([]) == clock_skew_ms([np.empty(0, np.int64)]) == 0


def test_rejects_a_clock_skew_of_one_hour() -> None:
    with pytest.raises(ArchiveError, match="receive times are 3,600 s before the events"):
        clock_skew_ms([np.full(20, -3_600_000 * MS)])
