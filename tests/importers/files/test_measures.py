"""Gap detection in series from which rows were removed."""

from itertools import groupby, pairwise

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.external_data import utc
from quorum.importers.files.row_statistics import gaps
from quorum.schemas.base import NS_PER_MIN

COUNT = 60


@given(
    out=st.sets(st.integers(0, COUNT - 1), max_size=40),
    cuts=st.lists(st.integers(0, COUNT), max_size=4),
    random=st.randoms(use_true_random=False),
)
def test_finds_every_gap_however_the_rows_are_batched(out: set[int], cuts: list[int], random: object) -> None:
    parts = [np.array([-1])]
    borders = sorted({0, *cuts, COUNT})
    for lo, hi in pairwise(borders):
        part = np.array([number for number in range(lo, hi) if number not in out], np.int64)
        random.shuffle(part)  # type: ignore[attr-defined]
        parts.append(part)
    found = gaps([(part, part * NS_PER_MIN) for part in (*parts, np.array([COUNT]))], "minutes")
    runs = [len(list(run)) for missing, run in groupby(range(COUNT), lambda number: number in out) if missing]
    assert (found.holes, found.missing, found.longest) == (len(runs), len(out), max(runs, default=0))


def test_the_longest_gap_is_dated_by_the_last_row_before_it() -> None:
    numbers = np.array([1, 2, 5, 9], np.int64)
    assert gaps([(numbers, numbers * NS_PER_MIN)], "ids").longest_at == utc(5 * NS_PER_MIN)
