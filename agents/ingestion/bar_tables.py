"""Builds a book's bars as tables, for the tools that read market data without trading on it."""

from __future__ import annotations

import numpy as np

from quorum.agents.common.frame import Floats, Frame
from quorum.agents.desk import Desk
from quorum.agents.ingestion.prices import record_row
from quorum.agents.series.bars import ROW
from quorum.schemas.book.book import Book


class BarTable:
    """Closes bars exactly as the book would. Each frame continues the one before."""

    def __init__(self, book: Book) -> None:
        self.desk = Desk(book)
        """Its markets have the bars that are still forming."""
        self.desk.measures_bars = False

    def add(self, frame: Frame) -> Floats:
        """Return the bars that a frame closes, with the columns of `series.bars`."""
        desk = self.desk
        bars = (
            (bar.open, bar.high, bar.low, bar.close, bar.volume, bar.start, row[1], i)
            for i, row in enumerate(frame.rows())
            for bar in record_row(desk, desk.listed[row[1]], row)
        )
        return np.fromiter(bars, np.dtype((np.float64, ROW + 1)))
