"""Finds the bars that a backtest may pass over together, because they repeat the moment before them."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import FROM_BARS
from quorum.agents.skipping import MAX_BULK_ROWS, bar_starts_s
from quorum.market.bar_block import BarBlock
from quorum.market.frame import BAR, Frame
from quorum.schemas.base import NS_PER_S

FEWEST_ROWS = 8
"""Number of bars from which it is cheaper to pass over them together than to take each."""
ROWS_BETWEEN_STRETCHES = 3
"""Number of rows after which the next stretch is sought: a new signal's bar, that of its fill, and a quiet one."""
MOST_ROWS_BETWEEN_STRETCHES = 1_024
"""A search takes time, so each that finds nothing doubles the rows until the next, up to this number."""


def end_of_moment(frame: Frame, hi: int) -> int:
    """Return the first row from `hi` on that begins a moment, or the frame's length."""
    return int(frame.observed_at.searchsorted(frame.observed_at.item(min(hi, len(frame)) - 1), "right"))


def last_moment(frame: Frame, lo: int) -> list[int]:
    """Return the instruments of the moment that ends before row `lo`; none if it may have begun in an earlier frame."""
    first = frame.observed_at.searchsorted(frame.observed_at.item(lo - 1)) if lo else 0
    return frame.instrument[first:lo].tolist() if first else []


def repeating(desk: Desk, frame: Frame, lo: int, indexes: list[int], until: int) -> BarBlock | None:
    """Return the moments from row `lo` on that have regular bars of just these instruments, as the last one had.

    They are observed before `until`, in ns. Return None if they are too few to gain anything.
    """
    width = len(indexes)
    hi = min(int(frame.observed_at.searchsorted(until)), len(frame) - 1)  # its last moment may go on in the next frame
    count = min(hi - lo, max(MAX_BULK_ROWS, 32 * width)) // width
    if (
        not _pays_off(count, width)
        or len(set(indexes)) < width
        or not desk.is_backtest_without_late_bars
        or desk.predecessors
    ):
        return None

    # The table begins with the last moment, so that each can be compared with the one before.
    bars = frame.cut(lo - width, lo + count * width)
    starts = bar_starts_s(desk.instrument_list, bars, desk.bar_s)
    is_regular = (bars.kind == BAR) & (bars.values[:, 5] == desk.bar_s * NS_PER_S)
    is_regular &= (bars.observed_at == bars.occurred_at) & (bars.observed_at > starts * NS_PER_S)
    starts = starts.reshape(-1, width)
    times = bars.observed_at.reshape(-1, width)
    is_alike = (bars.instrument.reshape(-1, width) == indexes) & (starts == starts[:, :1]) & (times == times[:, :1])
    fits = (is_regular.reshape(-1, width) & is_alike).all(axis=1)
    fits[1:] &= (starts[1:, 0] >= starts[:-1, 0] + desk.bar_s) & (times[1:, 0] > times[:-1, 0])

    closed_until = starts.item(0) + desk.bar_s
    markets = (desk.instrument_list[index].market for index in indexes)
    if not fits[0] or any(each.closed_until != closed_until or each.source != FROM_BARS for each in markets):
        return None
    return _while(BarBlock(frame, lo, indexes, starts[1:, 0]), fits[1:])


def while_quiet(desk: Desk, stretch: BarBlock, limits: Sequence[tuple[int, int, float, float]]) -> BarBlock | None:
    """Return the moments before the first bar that the desk or, by its `limits`, the venue has asked to see."""
    own = [desk.instrument_list[index] for index in stretch.indexes]
    _, bars_at, below, above = zip(*map(limits.__getitem__, stretch.indexes), strict=True)
    _, highs, lows, closes, _ = stretch.prices.transpose(2, 0, 1)
    is_quiet = (lows > below) & (highs < above)
    is_quiet &= (closes >= [each.min_quiet_price for each in own]) & (closes <= [each.max_quiet_price for each in own])

    fits = is_quiet.all(axis=1) & (stretch.times <= min(bars_at))
    fits[max(min(each.decide_at_bar_count - each.market.bars for each in own) - 1, 0) :] = False
    return _while(stretch, fits)


def _while(stretch: BarBlock, fits: NDArray[np.bool_]) -> BarBlock | None:
    count = len(fits) if fits.all() else int(fits.argmin())
    return stretch.first(count) if _pays_off(count, len(stretch.indexes)) else None


def _pays_off(moments: int, width: int) -> bool:
    return moments > 1 and moments * width >= FEWEST_ROWS
