"""Builds a book's bars as tables, for the tools that read market data without trading on it."""

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.ingestion.prices import on_market_data
from quorum.market.frame import Floats, Frame
from quorum.schemas.book.book import Book
from quorum.series.bars import ROW


class BarTable:
    """Aggregates consecutive batches of market events into bars, exactly as the running book would."""

    def __init__(self, book: Book) -> None:
        self.desk = Desk(book)
        """Its markets have the bars that are still forming."""
        self.desk.measures_bars = False

    def add(self, frame: Frame) -> Floats:
        """Process the next batch of market events, and return the bars that it completes, one per row.

        The columns are open, high, low, close, volume, opening time in seconds, the instrument's index, and the row of
        `frame` that completed the bar.
        """
        desk = self.desk
        bars = (
            (bar.open, bar.high, bar.low, bar.close, bar.volume, bar.start, row[1], i)
            for i, row in enumerate(frame.rows())
            for bar in on_market_data(desk, desk.instrument_list[row[1]], row)
        )
        return np.fromiter(bars, np.dtype((np.float64, ROW + 1)))
