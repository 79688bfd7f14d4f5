"""Finds the gaps between bars that look like splits, and tells them from crashes by their range and volume."""

import numpy as np
import pyarrow as pa

from quorum.archive.column_checks import Floats, Mask
from quorum.schemas.base import NS_PER_DAY

SMALL_SPLITS = {5 / 4: 0.01, 4 / 3: 0.01, 3 / 2: 0.02}
"""Ratios below 2, each with how far an open may be from the price that it implies. Reverse splits are larger."""
LEAST_LARGE_SPLIT = 1.75
OVERNIGHT_MOVE = 0.03
LARGE_SPLIT_MOVE = 0.04
"""How far an open may be from the price that a larger split implies."""
USUAL_BARS = 20
CRASH_FACTOR = 3
"""A crash has this many times the median range or volume of the bars before it."""
UNCOMMON_SPLITS = 5 / 4, 4 / 3, 3 / 2, 5 / 2
"""Bad news causes such falls more often than splits do, so they count only if trading stays calm."""
CALM_RANGES = 5
"""A calm gap is this many times the usual range of a bar. In a panic, all bars are wide and busy."""


def follow_splits(table: pa.Table) -> Mask:
    """Return which bars but the first open at a fraction or a multiple of the close before them."""
    gaps = _gaps(table)
    ratios = np.maximum(gaps, 1 / gaps)
    found: Mask = (ratios > LEAST_LARGE_SPLIT) & np.isclose(ratios, np.round(2 * ratios) / 2, rtol=LARGE_SPLIT_MOVE)
    for before in np.flatnonzero(found).tolist():
        found[before] = not _is_rush(_bars_up_to(table, before + 1), max(1 / gaps[before], 1))
    for split, tolerance in SMALL_SPLITS.items():
        for before in np.flatnonzero(np.isclose(1 / gaps, split, rtol=tolerance)).tolist():
            found[before] = not _is_crash(_bars_up_to(table, before + 1))
    return found


def follow_calm_gaps(table: pa.Table) -> Mask:
    """Return which bars but the first open lower by an uncommon split's ratio, and then trade as usual."""
    gaps = _gaps(table)
    is_near = np.isclose(1 / gaps[:, None], UNCOMMON_SPLITS, rtol=OVERNIGHT_MOVE).any(axis=1)
    found = np.zeros(len(gaps), np.bool_)
    for before in np.flatnonzero(is_near).tolist():
        bars = _bars_up_to(table, before + 1)
        volumes = bars["volume"].to_numpy()[:-1]
        has_volume = len(np.unique(volumes[volumes > 0])) > 1  # a constant is a placeholder, and shows no calm
        stands_out = 1 - gaps[before] > CALM_RANGES * np.median(_ranges(bars)[:-1])
        found[before] = has_volume and stands_out and not _is_crash(bars, 1 / gaps[before])
    return found


def _gaps(table: pa.Table) -> Floats:
    gaps: Floats = table["open"].to_numpy()[1:] / table["close"].to_numpy()[:-1]
    return gaps


def _ranges(bars: pa.Table) -> Floats:
    ranges: Floats = bars["high"].to_numpy() / bars["low"].to_numpy() - 1
    return ranges


def _bars_up_to(table: pa.Table, last: int) -> pa.Table:
    return table[max(last - USUAL_BARS, 0) : last + 1]


def _is_rush(bars: pa.Table, new_shares: float = 1) -> bool:
    """Return whether the last bar is far busier than those before, even if each share has become `new_shares`."""
    volumes = bars["volume"].to_numpy()
    is_daily = bars["interval_ns"][0].as_py() >= NS_PER_DAY  # a session's first minutes are always busy
    return bool(is_daily and volumes[-1] > CRASH_FACTOR * new_shares * np.median(volumes[:-1]) > 0)


def _is_crash(bars: pa.Table, new_shares: float = 1) -> bool:
    """Return whether the last bar is unusually wide or busy, locked at a limit, or wins back half of its gap.

    A split leaves trading as it was.
    """
    before, close = bars["close"].to_numpy()[-2:]
    if close > (before + bars["open"][-1].as_py()) / 2:
        return True
    ranges = _ranges(bars)
    usual_range = float(np.median(ranges[:-1]))
    is_wide = ranges[-1] > max(CRASH_FACTOR * usual_range, OVERNIGHT_MOVE)
    is_locked = usual_range > 0 and ranges[-1] == 0
    is_daily = bars["interval_ns"][0].as_py() >= NS_PER_DAY
    return bool(is_wide or _is_rush(bars, new_shares) or (is_daily and is_locked))
