"""Tracks the highest and lowest price since each open prediction.

A market event counts if it follows the prediction in the journal and did not occur before it. A bar that began before
the prediction counts with its close only: its high and low may be older.

Rows are queued, and read only when a prediction is made or measured. The scan over market data does none of this work.
"""

from __future__ import annotations

from math import inf

import numpy as np

from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.frame import BAR, TRADE, Floats, Frame, Ints

FREE = -1
"""Instrument of a slot that tracks no prediction."""


@inlined
def reach(kind: int, occurred_at: int, values: Floats, i: int) -> tuple[int, float, float, float]:
    """Return when the market event in row `i` began, and its high, low and last price. A quote has its midpoint."""
    if kind == BAR:
        return occurred_at - int(values[i, 5]), values[i, 1], values[i, 2], values[i, 3]
    price = values[i, 0] if kind == TRADE else 0.5 * (values[i, 0] + values[i, 1])
    return occurred_at, price, price, price


@inlined
def widen(ranges: Floats, n: int, high: float, low: float) -> None:
    """Widen the `n`-th range to include a high and a low."""
    ranges[n, 0], ranges[n, 1] = max(ranges[n, 0], high), min(ranges[n, 1], low)


@kernel
def read_rows(
    kind: Ints, instrument: Ints, at: Ints, values: Floats, lo: int, hi: int, made: Ints, ranges: Floats, shared: Floats
) -> None:
    """Widen the `ranges` of the predictions in `made` by rows [lo, hi).

    Rows that began after the newest prediction count for all, so they are first merged by instrument in `shared`.
    """
    newest = made[:, 1].max()
    shared[:, 0], shared[:, 1] = -inf, inf
    for i in range(lo, hi):
        began, high, low, last = reach(kind[i], at[i], values, i)
        if began >= newest:
            widen(shared, instrument[i], high, low)
            continue
        for n in range(len(made)):
            if made[n, 0] == instrument[i] and at[i] >= made[n, 1]:
                is_whole = began >= made[n, 1]
                widen(ranges, n, high if is_whole else last, low if is_whole else last)
    for n in range(len(made)):
        if made[n, 0] != FREE:
            widen(ranges, n, shared[made[n, 0], 0], shared[made[n, 0], 1])


class Excursions:
    """Price ranges by prediction number, and the rows that they do not include yet."""

    def __init__(self, instruments: int) -> None:
        """Start without predictions."""
        self._frame: Frame | None = None
        self._lo = self._hi = 0
        """The unread rows of the frame."""
        self._slots: dict[int, int] = {}
        self._free = [0]
        self._made = np.full((1, 2), FREE, np.int64)
        """Instrument and time of the prediction in each slot."""
        self._ranges = np.zeros((1, 2))
        """High and low in each slot."""
        self._shared = np.zeros((instruments, 2))

    def track(self, number: int, index: int, made_at: int, high: float, low: float) -> None:
        """Track a prediction about the `index`-th instrument from the first unread row on."""
        if not self._free:
            self._free.extend(range(len(self._made), 2 * len(self._made)))
            self._made = np.concatenate((self._made, np.full_like(self._made, FREE)))
            self._ranges = np.concatenate((self._ranges, self._ranges))
        n = self._slots[number] = self._free.pop()
        self._made[n, 0], self._made[n, 1], self._ranges[n, 0], self._ranges[n, 1] = index, made_at, high, low

    def range_of(self, number: int) -> tuple[float, float]:
        """Return the high and the low since a prediction."""
        n = self._slots[number]
        return self._ranges.item(n, 0), self._ranges.item(n, 1)

    def release(self, number: int) -> None:
        """Stop tracking a prediction."""
        n = self._slots.pop(number)
        self._made[n, 0] = FREE
        self._free.append(n)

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
            columns = frame.kind, frame.instrument, frame.occurred_at, frame.values
            read_rows(*columns, self._lo, self._hi, self._made, self._ranges, self._shared)
        self._lo = self._hi
