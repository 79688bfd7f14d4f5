"""Finds the nearest vectors by reading all of them. Distances are integers, so every machine finds the same ones.

Decision 17 says why there is no index.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from quorum.agents.common.frame import Ints
from quorum.agents.common.kernels import kernel

BLOCK = 2048
"""Number of vectors whose distances are summed together. The sums fit into the first-level cache."""


@kernel
def nearest(columns: NDArray[np.int8], lo: int, hi: int, query: NDArray[np.int8], most: int, within: int) -> Ints:
    """Return the index and squared distance of up to `most` columns in [lo, hi), nearest first; in a tie, the later.

    Those at a squared distance above `within` are left out. A vector is a column, because a loop along a row compiles
    to SIMD instructions.
    """
    found, count = np.zeros((most + 1, 2), np.int64), 0
    for start in range(lo, hi, BLOCK):
        squared = np.zeros(min(BLOCK, hi - start), np.int32)
        for j in range(len(query)):
            row, value = columns[j, start:], np.int32(query[j])
            for i in range(len(squared)):
                gap = np.int32(row[i]) - value
                squared[i] += gap * gap
        for i in range(len(squared)):
            if squared[i] <= within:
                place = count
                while place and found[place - 1, 1] >= squared[i]:
                    found[place, 0], found[place, 1] = found[place - 1, 0], found[place - 1, 1]
                    place -= 1
                found[place, 0], found[place, 1] = start + i, squared[i]
                count = min(count + 1, most)
                if count == most:
                    within = found[most - 1, 1]
    return found[:count]
