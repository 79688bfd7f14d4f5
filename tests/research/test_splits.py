"""Training rows never touch test rows, and paths cover every row once."""

from collections.abc import Callable

import numpy as np
import pytest

from quorum.research.splits import combinatorial_paths, combinatorial_splits, walk_forward
from quorum.schemas.errors import QuorumError


def test_six_folds_with_two_to_test_give_15_splits_and_5_paths() -> None:
    splits = combinatorial_splits(62, 6, 2, purge=2, embargo=3)
    paths = combinatorial_paths(62, 6, 2)
    assert (len(splits), len(paths)) == (15, 5)
    for train, test in splits:
        assert train.tolist() == [row for row in range(62) if not any(-2 <= row - other <= 5 for other in test)]
    for path in paths:
        assert np.concatenate([leg.rows for leg in path]).tolist() == list(range(62))
        assert all(np.isin(leg.rows, splits[leg.split].test).all() for leg in path)
    assert len({(leg.split, leg.rows[0]) for path in paths for leg in path}) == 30


def test_a_walk_forward_trains_only_on_the_past() -> None:
    found = [(train.tolist(), test.tolist()) for train, test in walk_forward(7, 3, 2, purge=1)]
    assert found == [([0, 1, 2], [4, 5]), ([2, 3, 4], [6])]
    assert walk_forward(7, 3, 2, purge=1, anchored=True)[1].train.tolist() == [0, 1, 2, 3, 4]


@pytest.mark.parametrize(
    "split",
    [
        lambda: walk_forward(5, 5, 1),
        lambda: walk_forward(5, 1, 0),
        lambda: combinatorial_splits(5, 1, 1),
        lambda: combinatorial_splits(5, 6, 1),
        lambda: combinatorial_splits(6, 2, 1, embargo=3),
        lambda: combinatorial_splits(6, 2, 1, purge=-1),
        lambda: combinatorial_splits(100, 40, 20),
    ],
)
def test_refuses_impossible_splits(split: Callable[[], object]) -> None:
    with pytest.raises(QuorumError):
        split()
