"""Leaves out the bars that are longer than a book's, wherever the archive has finer prices of the same time.

A folder of downloads often has one market in hours, four hours and days. A book on hours must run as if it had only
the first file. A longer bar stays where it is all that the archive knows.
"""

import numpy as np

from quorum.archive.reader.rows import Rows
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book


class CoarseBarFilter:
    """Drops bars that are longer than the book's wherever finer data covers the same time.

    Batches must come in order.
    """

    def __init__(self, book: Book) -> None:
        self._bar_ns = book.features.bar_s * NS_PER_S
        self._covered_to = np.zeros(len(book.instruments), np.int64)
        """Time of each instrument's latest finer price in the batches so far."""

    def apply(self, rows: Rows) -> Rows:
        """Return the rows without the bars that are longer than the book's and overlap finer data of that market."""
        is_bar = rows.kind == BAR
        is_long = is_bar & (rows.values[:, 5] > self._bar_ns)
        finer_at = np.where(is_long, 0, rows.occurred_at - is_bar)  # a bar's last price comes just before its end
        is_covered = np.zeros(len(rows), np.bool_)
        for instrument in set(rows.instrument[is_long].tolist()):
            own = np.flatnonzero(rows.instrument == instrument)
            covered_to = np.maximum.accumulate(finer_at[own]).clip(min=self._covered_to[instrument])
            is_covered[own] = is_long[own] & (covered_to >= rows.number[own])
        np.maximum.at(self._covered_to, rows.instrument, finer_at)
        return rows.at(np.flatnonzero(~is_covered)) if is_covered.any() else rows
