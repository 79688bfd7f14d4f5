"""Finds the nearest vectors by reading all of them. Distances are integers, so every machine finds the same ones.

Decision 17 says why there is no index.
"""

import numpy as np
from numpy.typing import NDArray

from quorum.market.frame import Ints


def nearest(columns: NDArray[np.int8], lo: int, hi: int, query: NDArray[np.int8], most: int, within: int) -> Ints:
    """Find the `most` vectors nearest to `query` among `columns[:, lo:hi]`, where each column is one vector.

    Return rows of (column index, squared distance), nearest first; in a tie, the later column comes first. Vectors
    whose squared distance is above `within` are left out.
    """
    gaps = columns[:, lo:hi].astype(np.int32) - query[:, None]
    squared = (gaps * gaps).sum(axis=0)
    # The indices are reversed, so that the stable sort puts the later of two equal ones first.
    near = np.flatnonzero(squared <= within)[::-1]
    near = near[squared[near].argsort(kind="stable")[:most]]
    return np.column_stack((lo + near, squared[near]))
