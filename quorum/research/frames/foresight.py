"""Looks for signs of look-ahead in a precomputed signal. Unlike a function, it cannot be rerun on truncated data."""

from __future__ import annotations

from math import sqrt

import numpy as np

from quorum.market.frame import Floats

MOST_CORRELATION = 0.25
"""A forecast with this correlation is right five times in eight. Real ones of prices stay far below that."""
STANDARD_ERRORS = 5
"""Chance gets this far once in three million tries."""


def implausible_correlation(positions: Floats, closes: Floats) -> float | None:
    """Return the correlation of positions with the next bar's direction if it suggests look-ahead, or else None.

    It does if it is too high for both skill and luck. The arrays are float64[bars, instruments], with NaN in the gaps.
    Instruments move together, so a row counts as one observation.
    """
    moves = np.sign(np.diff(closes, axis=0))
    is_known = ~np.isnan(positions[:-1] + moves)
    held = positions[:-1][is_known]
    moves = moves[is_known]
    rows = int(is_known.any(axis=1).sum())
    if not (rows and np.ptp(held) and np.ptp(moves)):
        return None
    correlation = float(np.corrcoef(held, moves)[0, 1])
    return correlation if correlation > max(MOST_CORRELATION, STANDARD_ERRORS / sqrt(rows)) else None
