"""An archive in memory, cut into steps. A step ends with the market event that proves a candle complete."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from itertools import chain, pairwise

import numpy as np

from quorum.agents.common.periods import bar_periods
from quorum.agents.frame import Floats, Frame
from quorum.agents.series import bars as b
from quorum.replay.settings import Sources
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, BookError
from quorum.storage.archive.sources import archived_inputs, open_archive

CANDLES = 100
"""Number of candles in an observation."""


class Market:
    """The data of one instrument, which any number of episodes share. A policy observes it at points 0 to `steps`."""

    def __init__(self, book: Book, sources: Sources) -> None:
        """Read the archive. Raises QuorumError if it has too few candles, or the book several instruments."""
        if len(book.instruments) != 1:
            raise BookError(f"book {book.name}: a policy trades one instrument; remove the others from `instruments`")
        source, bar_s = open_archive(sources.archive, book, sources.start_ns, sources.end_ns), book.features.bar_s
        self._frame = frame = Frame.joined(source.frames(), source.instruments)
        self._inputs = list(archived_inputs(source))
        bars = b.from_events(frame.columns, 0, len(frame), np.zeros((1, b.FORMING_WIDTH)), bar_s, bar_periods(book))
        self._candles = bars[:, : b.VOLUME + 1].copy()
        self._rows = np.append(0, bars[:, b.ROW].astype(np.int64) + 1)
        """Number of rows that it takes to close so many candles."""
        counts = np.flatnonzero(np.diff(self._rows, append=-1))  # after a gap, one row may close two
        self._counts = counts[counts >= CANDLES]
        """Number of closed candles at each point."""
        self.steps = len(self._counts) - 1
        if self.steps < 1:
            raise ArchiveError(
                f"{sources.archive}: has {len(bars)} candles of {bar_s} s, and an episode needs more than {CANDLES};"
                " use a longer period, or set features.bar_s to the length of its bars"
            )

    def candles(self, point: int) -> Floats:
        """Return the latest candles, oldest first. They are a copy, because a view's base would hold the future."""
        count = self._counts.item(point)
        return self._candles[count - CANDLES : count].copy()

    def frames(self, first: int, last: int) -> Iterator[Frame]:
        """Yield the rows of the first observation, those of each step, and those after the archive's last candle."""
        lo, hi = self._span(first, last)
        ends = (self._rows.item(count) for count in self._counts[first : last + 1])
        return (self._frame.cut(start, end) for start, end in pairwise(chain([lo], ends, [hi])) if start < end)

    def inputs(self, first: int, last: int) -> list[Event]:
        """Return the texts, commands and funding rates that go with `frames`."""
        start, end = (
            bisect_right(self._inputs, self._frame.observed_at.item(row - 1), key=lambda event: event.observed_at)
            for row in self._span(first, last)
        )
        return self._inputs[start if first else 0 : end if last < self.steps else None]

    def _span(self, first: int, last: int) -> tuple[int, int]:
        lo = self._rows.item(self._counts.item(first) - CANDLES) if first else 0
        return lo, self._rows.item(self._counts.item(last)) if last < self.steps else len(self._frame)
