"""Speeds up intraday backtests of one instrument, by running the rule over many bars before the engine sees them.

Most bars change neither the wanted position nor an order. Of such a stretch, only the last bar needs full processing.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator

import numpy as np

from quorum.agents.common.frame import BAR, Frame
from quorum.agents.desk import Desk
from quorum.agents.series.dates import intraday_bars
from quorum.agents.series.define import Bar
from quorum.agents.skipping import can_skip_bars
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S

SHORTEST_RUN = 4
"""Number of bars between two equity marks from which this pays."""


def has_runs(desk: Desk, frame: Frame) -> bool:
    """Return whether a batch of data can take the fast path for bars that change nothing.

    The book must allow it, and the batch must have only bars of the book's length, without delay or overlap.
    """
    bar_ns = desk.bar_s * NS_PER_S
    if not can_skip_bars(desk) or SHORTEST_RUN * bar_ns > min(desk.book.mark_every_min * NS_PER_MIN, NS_PER_DAY):
        return False
    is_plain = (frame.kind == BAR) & (frame.values[:, 5] == bar_ns) & (frame.observed_at == frame.occurred_at)
    is_new = frame.number.item(0) >= desk.listed[0].market.closed_until * NS_PER_S
    return is_new and bool(
        is_plain.all() and (np.diff(frame.number) >= bar_ns).all() and np.diff(frame.observed_at).all()
    )


class BarRuns:
    """The rows [lo, hi) of a batch of regular bars, prepared so that a rule can run over them ahead of the engine."""

    def __init__(self, desk: Desk, frame: Frame, lo: int, hi: int) -> None:
        self._holding, self._lo, starts = desk.listed[0], lo, frame.number[lo:hi] // NS_PER_S
        self._bars = intraday_bars(self._holding.calendar, desk.bar_s, starts, frame.values[lo:hi, :5])
        self._times: list[int] = frame.observed_at[lo:hi].tolist()

    def bars(self, lo: int, hi: int) -> list[Bar]:
        """Return the bars in the frame's rows [lo, hi)."""
        return self._bars[lo - self._lo : hi - self._lo]

    def quiet_from(self, row: int, until: int, below: float, above: float) -> Iterator[tuple[Bar, int]]:
        """Yield the consecutive bars from `row` on that need no full processing, each with its time in ns.

        It stops at the first bar that ends at or after `until`, whose low reaches `below` or whose high reaches
        `above`, or that needs a decision. The last row is never yielded, because the next frame may have more rows of
        its moment.
        """
        holding, first = self._holding, row - self._lo
        end = min(
            bisect_left(self._times, until), first + holding.wake_bar - holding.market.bars - 1, len(self._bars) - 1
        )
        below, above = max(below, holding.quiet_from), min(above, holding.quiet_to)
        for n in range(first, end):
            bar = self._bars[n]
            if bar.low <= below or bar.high >= above:
                return
            yield bar, self._times[n]
