"""Tracks the first, highest and lowest price since each open prediction.

A market event counts if it follows the prediction in the journal and did not occur before it. A bar that began before
the prediction counts with its close only: its high and low may be older.

Rows are queued, and read only when a prediction is made or measured. The scan over market data does none of this work.
"""

from __future__ import annotations

from math import inf

import numpy as np

from quorum.agents.common.bars import price_of
from quorum.agents.common.frame import BAR, Columns, Floats, Frame, Ints
from quorum.agents.common.kernels import Specialized, inlined, kernel
from quorum.agents.state.voting import Prediction


@inlined
def reach(kind: int, occurred_at: int, values: Floats, i: int) -> tuple[int, float, float, float]:
    """Return when the market event in row `i` began, and its high, low and last price. A quote has its midpoint."""
    if kind == BAR:
        return occurred_at - int(values[i, 5]), values[i, 1], values[i, 2], values[i, 3]
    price = price_of(kind, values, i)
    return occurred_at, price, price, price


@inlined
def widen(ranges: Floats, k: int, n: int, high: float, low: float) -> None:
    """Widen the range in the `k`-th instrument's `n`-th slot to include a high and a low."""
    ranges[k, n, 0], ranges[k, n, 1] = max(ranges[k, n, 0], high), min(ranges[k, n, 1], low)


@kernel
def read_rows(columns: Columns, lo: int, hi: int, made_at: Ints, ranges: Floats) -> None:
    """Widen the `ranges` of the predictions by rows [lo, hi). See `Excursions` for the arrays.

    Rows that began after an instrument's newest prediction count for all of its predictions, so they are first merged
    in slot 0. Instruments without rows cost nothing.
    """
    kind, instrument, at, values = columns.kind, columns.instrument, columns.occurred_at, columns.values
    for i in range(lo, hi):
        k = instrument[i]
        began, high, low, last = reach(kind[i], at[i], values, i)
        for n in range(1 if began >= made_at[k, 0] else made_at.shape[1]):
            if began >= made_at[k, n]:
                widen(ranges, k, n, high, low)
            elif n and at[i] >= made_at[k, n]:
                widen(ranges, k, n, last, last)
    for i in range(lo, hi):
        k = instrument[i]
        if ranges[k, 0, 0] > -inf:
            for n in range(1, made_at.shape[1]):
                widen(ranges, k, n, ranges[k, 0, 0], ranges[k, 0, 1])
            ranges[k, 0, 0], ranges[k, 0, 1] = -inf, inf


class Excursions:
    """The price ranges of the open predictions, and the rows that they do not include yet."""

    def __init__(self, instruments: int) -> None:
        """Start without predictions."""
        self._read_rows = Specialized(read_rows)
        self._frame: Frame | None = None
        self._lo = self._hi = 0
        """The unread rows of the frame."""
        self._slots: dict[int, int] = {}
        """Slot of each prediction, by its number."""
        self._free: list[list[int]] = [[] for _ in range(instruments)]
        self._made_at = np.zeros((instruments, 1), np.int64)
        """Time of the prediction, by instrument and slot. Slot 0 holds no prediction, but the latest of these times."""
        self._ranges = np.full((instruments, 1, 2), (-inf, inf))
        """High and low, by instrument and slot."""
        self.unstarted: dict[int, list[Prediction]] = {}
        """The predictions that await their first price, by instrument."""

    def track(self, prediction: Prediction, high: float, low: float) -> None:
        """Track a prediction from the next row on."""
        self.read()
        k, made_at = prediction.index, prediction.made_at
        if not self._free[k]:
            slots = self._made_at.shape[1]
            self._made_at, self._ranges = np.tile(self._made_at, 2), np.tile(self._ranges, (2, 1))
            for free in self._free:
                free.extend(range(slots, 2 * slots))
        n = self._slots[prediction.number] = self._free[k].pop()
        self._made_at[k, 0] = max(self._made_at.item(k, 0), made_at)
        self._made_at[k, n], self._ranges[k, n, 0], self._ranges[k, n, 1] = made_at, high, low
        if prediction.awaits:
            self.unstarted.setdefault(k, []).append(prediction)

    def range_of(self, prediction: Prediction) -> tuple[float, float]:
        """Return the high and the low since a prediction, as of the last `read`."""
        k, n = prediction.index, self._slots[prediction.number]
        return self._ranges.item(k, n, 0), self._ranges.item(k, n, 1)

    def release(self, prediction: Prediction) -> tuple[float, float]:
        """Stop tracking a prediction, and return its range."""
        extremes = self.range_of(prediction)
        self._free[prediction.index].append(self._slots.pop(prediction.number))
        return extremes

    def scale(self, k: int, factor: float) -> None:
        """Multiply the ranges of the `k`-th instrument by a factor."""
        self.read()
        self._ranges[k] *= factor

    def queue(self, frame: Frame, lo: int, hi: int) -> None:
        """Queue rows [lo, hi), which have just been applied. Only one frame is kept."""
        if frame is not self._frame or lo != self._hi:
            self.read()
            self._frame, self._lo = frame, lo
        self._hi = hi

    def read(self) -> None:
        """Widen the ranges by the unread rows."""
        frame = self._frame
        if frame is not None and self._slots and self._lo < self._hi:
            for k in [*self.unstarted]:
                rows = self._lo + np.flatnonzero(frame.instrument[self._lo : self._hi] == k)
                if waiting := [each for each in self.unstarted.pop(k) if not self._start(each, frame, rows)]:
                    self.unstarted[k] = waiting
            self._read_rows.call(frame.columns, self._lo, self._hi, self._made_at, self._ranges)
        self._lo = self._hi

    def _start(self, prediction: Prediction, frame: Frame, rows: Ints) -> bool:
        """Set a prediction's start price from the first of these rows that follows it. Return False if none does."""
        for row in rows:
            kind, at = frame.kind.item(row), frame.occurred_at.item(row)
            began, high, low, price = reach.plain(kind, at, frame.values, row)
            if at < prediction.made_at:
                continue
            if kind == BAR and (prediction.awaits == "open" or began >= prediction.made_at):
                price, at = frame.values[row, 0], prediction.made_at
            else:
                high = low = price
            price = float(price) if price > 0.0 else prediction.price  # no return is measured from below zero
            prediction.price, prediction.started_at, prediction.awaits = price, at, ""
            self._ranges[prediction.index, self._slots[prediction.number]] = high, low
            return True
        return False
