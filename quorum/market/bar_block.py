"""Consecutive moments in which the same instruments have one bar each, so that their rows form a table."""

from typing import NamedTuple

from quorum.market.frame import Floats, Frame, Ints


class BarBlock(NamedTuple):
    """The rows of a frame from `lo` on, for as many moments as there are `starts`."""

    frame: Frame
    lo: int
    indexes: list[int]
    """The instruments, in the order of each moment's rows."""
    starts: Ints
    """When each moment's bars opened, in s."""

    @property
    def hi(self) -> int:
        """The frame's first row after the block."""
        return self.lo + len(self.starts) * len(self.indexes)

    @property
    def times(self) -> Ints:
        """When each moment is observed, in ns."""
        return self.frame.observed_at[self.lo : self.hi : len(self.indexes)]

    @property
    def prices(self) -> Floats:
        """Open, high, low, close and volume, as float64[moments, instruments, 5]."""
        return self.frame.values[self.lo : self.hi, :5].reshape(len(self.starts), len(self.indexes), 5)

    def first(self, count: int) -> BarBlock:
        """Return the first so many moments."""
        return BarBlock(self.frame, self.lo, self.indexes, self.starts[:count])
