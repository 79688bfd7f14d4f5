"""How far stated confidence can be trusted: Brier score and reliability curve of each model and of the vote.

Brier 1950, Verification of forecasts expressed in terms of probability; Murphy 1973, A new vector partition of the
probability score. Here a forecast is a BUY or SELL, its probability is the confidence, and its event is that the price
moved that way within the horizon.
"""

from collections.abc import Sequence
from math import fsum
from statistics import fmean

import msgspec
import numpy as np

from quorum.agents.state.accuracy import BINS
from quorum.market.frame import Floats
from quorum.reports.league.hit_rate import DIGITS


class Bin(msgspec.Struct, kw_only=True):
    """One point of a reliability curve: the hit rate of predictions in a range of confidence, such as 0.6 to 0.7."""

    confidence_from: float
    """Lower bound, inclusive. The bin is a tenth wide; the last one includes 1."""
    predictions: int = 0
    mean_confidence: float | None = None
    """None without predictions, like `hit_rate`."""
    hit_rate: float | None = None
    """Share of the predictions that came true. For a calibrated model it equals the mean confidence."""


class Calibration(msgspec.Struct, kw_only=True):
    """Outcomes of predictions, compared with their confidence.

    brier = reliability - resolution + uncertainty, apart from differences in confidence within a bin.
    """

    predictions: int
    hits: int
    mean_confidence: float
    brier: float
    """Mean of (confidence - outcome)^2, with an outcome of 1 or 0. 0 is best; a constant 0.5 scores 0.25."""
    reliability: float
    """Mean squared distance between a bin's hit rate and its mean confidence; 0 is calibrated."""
    resolution: float
    """Mean squared distance between a bin's hit rate and the overall one; larger means that confidence is more
    informative."""
    uncertainty: float
    """Hit rate times miss rate: the Brier score of a constant forecast of the overall hit rate."""
    bins: list[Bin]
    """All ten bins of the reliability curve."""


def calibration_of(predictions: Sequence[tuple[float, bool]] | Floats) -> Calibration:
    """Measure one or more predictions, each given as its confidence and whether it came true."""
    confidence, correct = np.asarray(predictions, dtype=np.float64).T
    total = len(correct)
    hits = int(correct.sum())
    base = hits / total
    binned = np.minimum((confidence * BINS).astype(np.int8), BINS - 1)  # `bin_of`, for a whole column
    bins = [Bin(confidence_from=k / BINS) for k in range(BINS)]
    off = []
    apart = []
    for k in np.unique(binned).tolist():
        rows = binned == k
        count = int(rows.sum())
        mean = fmean(confidence[rows].data)
        rate = fmean(correct[rows].data)
        bins[k].predictions = count
        bins[k].mean_confidence = round(mean, DIGITS)
        bins[k].hit_rate = round(rate, DIGITS)
        off.append(count * (mean - rate) ** 2)
        apart.append(count * (rate - base) ** 2)
    return Calibration(
        predictions=total,
        hits=hits,
        mean_confidence=round(fsum(confidence.data) / total, DIGITS),
        brier=round(fsum(np.square(confidence - correct).data) / total, DIGITS),
        reliability=round(fsum(off) / total, DIGITS),
        resolution=round(fsum(apart) / total, DIGITS),
        uncertainty=round(base * (1.0 - base), DIGITS),
        bins=bins,
    )
