"""The one rule by which examples are split by time, so that no model learns from the period on which it is tested.

An example belongs to the period in which it begins. It is purged if its outcome was not known before the next period
began (López de Prado 2018, Advances in Financial Machine Learning, ch. 7).
"""

from collections.abc import Sequence
from math import ceil

import numpy as np
import numpy.typing as npt

PURGED = -1


def purged_split(began_at: npt.ArrayLike, known_at: npt.ArrayLike, starts: npt.ArrayLike) -> npt.NDArray[np.int64]:
    """Return the period of each example, or `PURGED`.

    `starts` are the ascending times at which the periods 1, 2 and so on begin. Period 0 is all that comes before.
    """
    bounds = np.asarray(starts)
    periods: npt.NDArray[np.int64] = bounds.searchsorted(np.asarray(began_at), side="right")
    periods_of_outcomes = bounds.searchsorted(np.asarray(known_at), side="right")
    periods[periods_of_outcomes > periods] = PURGED
    return periods


def start_of_newest(times: Sequence[int], share: float) -> int | None:
    """Return the time at which the newest `share` of these ascending times begins, or None if that share is empty."""
    count = ceil(round(len(times) * share, 9))  # in floats, 7 % of 100 is more than 7
    return times[-count] if count else None
