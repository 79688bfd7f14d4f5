"""Builds a book's bars as tables, for the tools that read market data without trading on it."""

from collections.abc import Iterator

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
        """Only its instruments' market state is used. That keeps the bars that are still forming between batches."""
        self.desk.computes_indicators = False

    def add(self, frame: Frame) -> Floats:
        """Process the next batch of market events, and return the bars that it completes, one per row.

        The columns are open, high, low, close, volume, opening time in seconds, the instrument's index, and the row of
        `frame` that completed the bar.
        """
        column_count = ROW + 1  # `ROW` is the index of the last column
        return np.fromiter(self._completed_bars(frame), np.dtype((np.float64, column_count)))

    def _completed_bars(self, frame: Frame) -> Iterator[tuple[float, ...]]:
        """Apply a batch of market events, and yield a row of the table for every bar that one of them completes."""
        desk = self.desk
        for row_index, row in enumerate(frame.rows()):
            _, instrument_index, _, _, _, _, _ = row
            for bar in on_market_data(desk, desk.instrument_list[instrument_index], row):
                yield bar.open, bar.high, bar.low, bar.close, bar.volume, bar.start, instrument_index, row_index
