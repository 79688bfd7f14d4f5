"""Groups the trades and quotes of a frame by instrument, so that numpy can treat all instruments at once."""

from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

from quorum.market.frame import QUOTE, Floats, Frame, Ints


class TickBlock:
    """Some rows of a frame, sorted by instrument. Each instrument's ticks form a group, and keep their order.

    Attributes:
        frame: The frame that has the ticks.
        rows: For each tick, its row in the frame.
        prices: For each tick, a trade's price, or the price midway between a quote's bid and ask.
        is_quote: For each tick, whether it is a quote.
        indexes: For each group, its instrument's index.
        starts: For each group, the position of its first tick in the arrays above.
        ends: For each group, the position after its last tick.
    """

    __slots__ = ("ends", "frame", "indexes", "is_quote", "prices", "rows", "starts")

    def __init__(self, frame: Frame, rows: Ints) -> None:
        """Take rows that are sorted by instrument already."""
        self.frame = frame
        self.rows = rows
        self.is_quote: npt.NDArray[np.bool_] = frame.kind[rows] == QUOTE
        self.prices: Floats = self.column(0)
        if self.is_quote.any():
            self.prices = np.where(self.is_quote, 0.5 * (self.prices + self.column(1)), self.prices)

        counts = np.bincount(frame.instrument[rows])
        indexes = counts.nonzero()[0]
        counts = counts[indexes]
        self.indexes: list[int] = indexes.tolist()
        self.ends: Ints = counts.cumsum()
        self.starts: Ints = self.ends - counts

    @classmethod
    def of_rows(cls, frame: Frame, lo: int, hi: int) -> TickBlock:
        """Group the rows [lo, hi) of a frame."""
        # numpy sorts integers of up to 16 bits in linear time.
        indexes = frame.instrument[lo:hi].astype(np.min_scalar_type(len(frame.instruments)))
        return cls(frame, lo + indexes.argsort(kind="stable"))

    def column(self, number: int) -> Floats:
        """Return one column of the frame's `values`, with an item for each tick."""
        return self.frame.values[:, number][self.rows]

    def for_each_tick(self, value_by_group: Sequence[float]) -> npt.NDArray[Any]:
        """Return an array in which each tick has the value of its group."""
        return np.array(value_by_group).repeat(self.ends - self.starts)

    def highs(self) -> list[float]:
        """Return the highest price of each group."""
        highs: list[float] = np.maximum.reduceat(self.prices, self.starts).tolist()
        return highs

    def lows(self) -> list[float]:
        """Return the lowest price of each group."""
        lows: list[float] = np.minimum.reduceat(self.prices, self.starts).tolist()
        return lows

    def where(self, is_wanted: npt.NDArray[np.bool_]) -> TickBlock:
        """Return the ticks for which `is_wanted` is true."""
        return self if is_wanted.all() else TickBlock(self.frame, self.rows[is_wanted])
