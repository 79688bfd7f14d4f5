"""Widens the range of bars whose open or close lies outside it, and drops those that cannot be real.

A future's settlement price need not be a traded one, and 3 % of the days of Yahoo's currencies have such a close.
"""

import numpy as np
import pyarrow as pa

from quorum.archive.column_checks import Mask
from quorum.archive.import_report import RowFinding
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch, set_column
from quorum.importers.files.column_names import OHLC
from quorum.schemas.events.market import widened_range

NOISE = 1e-9
"""Relative error of prices that were computed, as by an adjustment."""
MIXED_UP_SHARE = 0.5
MIXED_UP_BARS = 8
"""An instrument's columns are mixed up if its prices lie on one side of the range more often than on the other, by
over that share of its bars and by at least this many. Settlement prices fall on both sides.
"""
FAR = "the open or close lies impossibly far outside low to high"
MIXED_UP = (
    "the open or close lies outside low to high in most bars, so the columns may be mixed up, or only some of them"
    " adjusted"
)


def widen_ranges(batch: ImportBatch) -> None:
    """Make each bar's range include its open and close, or else drop the bar, and name such bars in the report.

    All prices must be valid, and no high below its low.
    """
    first, high, low, last = (batch.table[name].to_numpy() for name in OHLC)
    outside = np.flatnonzero((np.maximum(first, last) > high) | (np.minimum(first, last) < low))
    if not len(outside):
        return

    # Rounding errors are repaired without a word.
    noise = NOISE * np.abs(last)
    is_above = np.maximum(first, last) > high + noise
    is_below = np.minimum(first, last) < low - noise
    is_suspect = _of_mixed_up_columns(batch.table, is_above, is_below)
    new_high = high.copy()
    new_low = low.copy()
    for at in outside[~is_suspect[outside]]:
        new_high[at], new_low[at] = widened_range(first[at], high[at], low[at], last[at])

    def describe(at: int) -> str:
        name, price = ("open", first[at]) if low[at] <= last[at] <= high[at] else ("close", last[at])
        return f"{name} {price:.10g}, range {low[at]:.10g} to {high[at]:.10g}"

    widened = np.flatnonzero((is_above | is_below) & ((new_high != high) | (new_low != low)))
    if len(widened):
        batch.report.widened = RowFinding(len(widened), "; ".join(map(printable, batch.examples(widened, describe))))

    # What is still outside its range cannot be real.
    is_outside = (np.maximum(first, last) > new_high) | (np.minimum(first, last) < new_low)
    for reason, mask in ((MIXED_UP, is_outside & is_suspect), (FAR, is_outside & ~is_suspect)):
        if mask.any():
            examples = batch.examples(np.flatnonzero(mask), describe)
            batch.report.drop(reason, int(mask.sum()), *examples)
    table = set_column(batch.table, "high", pa.array(new_high))
    batch.table = set_column(table, "low", pa.array(new_low)).filter(~is_outside)


def _of_mixed_up_columns(bars: pa.Table, is_above: Mask, is_below: Mask) -> Mask:
    """Return a mask of the bars of instruments whose prices mostly lie on one side of their ranges."""
    places = bars["key"].combine_chunks().dictionary_encode().indices.to_numpy()
    excess = np.abs(np.bincount(places, is_above) - np.bincount(places, is_below))
    is_mixed_up = (excess > MIXED_UP_SHARE * np.bincount(places)) & (excess >= MIXED_UP_BARS)
    return np.asarray(is_mixed_up[places], np.bool_)
