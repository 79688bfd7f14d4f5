"""Finds the nearest vectors by reading all of them. Distances are integers, so every machine finds the same ones.

Decision 17 says why there is no index.
"""

import numpy as np
from numpy.typing import NDArray

from quorum.market.frame import Ints


def nearest(
    columns: NDArray[np.int8], start: int, end: int, query: NDArray[np.int8], max_count: int, max_squared_distance: int
) -> Ints:
    """Find the vectors nearest to `query` among `columns[:, start:end]`, where each column is one vector.

    Return rows of (column index, squared distance), nearest first. In a tie, the later column comes first.
    """
    differences = columns[:, start:end].astype(np.int32) - query[:, None]
    squared_distances = (differences * differences).sum(axis=0)

    # The indices are reversed, so that the stable sort puts the later of two equal ones first.
    in_range = np.flatnonzero(squared_distances <= max_squared_distance)[::-1]
    by_distance = squared_distances[in_range].argsort(kind="stable")
    closest = in_range[by_distance[:max_count]]
    return np.column_stack((start + closest, squared_distances[closest]))
