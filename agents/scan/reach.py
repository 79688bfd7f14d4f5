"""Finds the rows whose price calls for something to be done with an open position."""

from __future__ import annotations

from quorum.agents.common.bars import price_of
from quorum.agents.common.frame import Floats, Frame, Ints
from quorum.agents.common.kernels import kernel


@kernel
def first_reach(kind: Ints, instrument: Ints, values: Floats, levels: Floats, lo: int) -> int:
    """Return the first row from `lo` on whose price reaches its instrument's level, or the number of rows."""
    for i in range(lo, len(kind)):
        if levels[instrument[i], 0] * price_of(kind[i], values, i) >= levels[instrument[i], 1]:
            return i
    return len(kind)


class Reach:
    """Remembers the result of `first_reach`, so that a scan that stops for another reason does not search again."""

    def __init__(self) -> None:
        """Start without a result."""
        self._frame: Frame | None = None
        self._levels, self._lo, self._row = b"", 0, 0

    def next_row(self, frame: Frame, lo: int, levels: Floats) -> int:
        """Return the first row from `lo` on that reaches a level. See `ExitsState.levels`."""
        if frame is not self._frame or not self._lo <= lo <= self._row or levels.tobytes() != self._levels:
            self._frame, self._levels, self._lo = frame, levels.tobytes(), lo
            self._row = first_reach(frame.kind, frame.instrument, frame.values, levels, lo)
        return self._row
