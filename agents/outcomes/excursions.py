"""Tracks the highest and lowest price since each open prediction.

A market event counts if it follows the prediction in the journal and did not occur before it. A bar that began before
the prediction counts with its close only: its high and low may be older.

Rows are queued, and read only when a prediction is made or measured. The scan over market data does none of this work.
"""

from __future__ import annotations

from collections import deque
from math import inf

import msgspec
import numpy as np

from quorum.agents.frame import BAR, TRADE, Floats, Frame, Ints
from quorum.agents.rules.kernels import inlined, kernel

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


class _Span(msgspec.Struct):
    """Consecutive rows of a frame."""

    frame: Frame
    offset: int
    """Position of the frame's first row."""
    end: int
    """Position after the span's last row."""


class Excursions:
    """Price ranges by prediction number, and the rows that they do not include yet.

    A position is a number of rows queued. Positions start again after a restore, and are no part of the state.
    """

    def __init__(self, instruments: int) -> None:
        """Start without predictions."""
        self.queued = self.read = 0
        """Positions up to which rows have been queued and read."""
        self._spans: deque[_Span] = deque()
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

    def queue(self, frame: Frame, lo: int, hi: int) -> bool:
        """Queue rows [lo, hi). Return whether they begin a new span."""
        offset, spans = self.queued - lo, self._spans
        self.queued = offset + hi
        if spans and spans[-1].frame is frame and spans[-1].offset == offset:
            spans[-1].end = self.queued
            return False
        spans.append(_Span(frame, offset, self.queued))
        return True

    def read_to(self, position: int) -> None:
        """Widen the ranges by the unread rows before a position."""
        while self.read < position:
            span = self._spans[0]
            frame, end = span.frame, min(span.end, position)
            if self._slots and self.read < end:
                columns = frame.kind, frame.instrument, frame.occurred_at, frame.values
                read_rows(*columns, self.read - span.offset, end - span.offset, self._made, self._ranges, self._shared)
            self.read = end
            if end == span.end and len(self._spans) > 1:
                self._spans.popleft()
