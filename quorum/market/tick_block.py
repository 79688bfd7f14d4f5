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
        has_quotes: Whether any tick is one.
        indexes: For each group, its instrument's index.
        counts: For each group, its number of ticks.
        starts: For each group, the position of its first tick in the arrays above.
        ends: For each group, the position after its last tick.
    """

    __slots__ = ("counts", "ends", "frame", "has_quotes", "indexes", "is_quote", "prices", "rows", "starts")

    def __init__(self, frame: Frame, rows: Ints) -> None:
        """Take rows that are sorted by instrument already."""
        self.frame = frame
        self.rows = rows
        self.is_quote: npt.NDArray[np.bool_] = frame.kind[rows] == QUOTE
        self.has_quotes = np.count_nonzero(self.is_quote) > 0
        self.prices: Floats = self.column(0)
        if self.has_quotes:
            self.prices = np.where(self.is_quote, 0.5 * (self.prices + self.column(1)), self.prices)

        counts = np.bincount(frame.instrument[rows])
        indexes = counts.nonzero()[0]
        self.indexes: list[int] = indexes.tolist()
        self.counts: Ints = counts[indexes]
        self.ends: Ints = np.add.accumulate(self.counts)
        self.starts: Ints = self.ends - self.counts

    @classmethod
    def of_rows(cls, frame: Frame, lo: int, hi: int) -> TickBlock:
        """Group the rows [lo, hi) of a frame."""
        if len(frame.instruments) == 1:
            return cls(frame, np.arange(lo, hi))
        # numpy sorts integers of up to 16 bits in linear time.
        indexes = frame.instrument[lo:hi].astype(np.min_scalar_type(len(frame.instruments)))
        return cls(frame, lo + indexes.argsort(kind="stable"))

    def column(self, number: int) -> Floats:
        """Return one column of the frame's `values`, with an item for each tick."""
        return self.frame.values[:, number][self.rows]

    def for_each_tick(self, value_by_group: Sequence[float]) -> npt.NDArray[Any] | float:
        """Return an array in which each tick has the value of its group, or the only value, which numpy broadcasts."""
        return value_by_group[0] if len(value_by_group) == 1 else np.array(value_by_group).repeat(self.counts)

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
        return self if np.count_nonzero(is_wanted) == len(self.rows) else TickBlock(self.frame, self.rows[is_wanted])
