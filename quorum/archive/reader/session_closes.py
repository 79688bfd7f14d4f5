"""Closes archived bars when their session does.

An archive knows no calendar: a daily bar lasts until midnight UTC there, and an hourly bar may outlast its session.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

import numpy as np

from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.rows import Rows, concat, in_order, pop_before
from quorum.market.calendar import calendars
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book


class SessionCloses:
    """Moves the closing time of archived bars to the end of their trading session.

    Their id, date and delay are kept.
    """

    def __init__(self, book: Book) -> None:
        found = calendars(book)
        self._members = {each: np.array([other is each for other in found]) for each in dict.fromkeys(found) if each}
        self.reach_ns = 2 * book.features.bar_s * NS_PER_S if self._members else 0
        """Most by which a bar moves, in either direction. Only a bar that is too long for the book could move more."""

    def stored_span(self, start_ns: int, end_ns: int) -> tuple[int, int]:
        """Widen [start_ns, end_ns) to the span to read from the archive, since bars may move into it from outside."""
        return max(start_ns - self.reach_ns, ALWAYS[0]), min(end_ns + self.reach_ns, ALWAYS[1])

    def apply(self, batches: Iterable[Rows], start_ns: int, end_ns: int) -> Iterator[Rows]:
        """Yield the rows in [start_ns, end_ns), sorted, with the closes of bars moved to the ends of sessions."""
        for rows in self._sorted(batches):
            yield rows.at(slice(*rows.observed_at.searchsorted((start_ns, end_ns))))

    def _sorted(self, batches: Iterable[Rows]) -> Iterator[Rows]:
        held: list[Rows] = []
        for rows in filter(len, batches):
            if not self._members or rows.kind[0] != BAR:
                yield rows
                continue
            held.append(self._moved(rows))
            times = np.concatenate([each.observed_at for each in held])
            if (times[1:] < times[:-1]).any():  # the merge sorts the rows of one time
                held = [in_order(concat(held))]
            yield from pop_before(held, rows.observed_at[-1] - self.reach_ns)  # no later bar can precede these
        yield from held

    def _moved(self, bars: Rows) -> Rows:
        shifts = np.zeros(len(bars), np.int64)
        is_new = np.arange(len(bars)) == 0
        times = bars.number, bars.occurred_at, bars.values[:, 5].astype(np.int64)
        for column in times:  # the bars of a universe share their times, which are looked up once
            is_new[1:] |= column[1:] != column[:-1]
        starts, ends, lengths = (column[is_new] for column in times)
        places = is_new.cumsum() - 1
        for calendar, is_member in self._members.items():
            opens, closes = calendar.trading_span(starts, ends, lengths)
            moves = np.where((opens < closes) & (np.abs(closes - ends) <= self.reach_ns), closes - ends, 0)
            np.copyto(shifts, moves[places], where=is_member[bars.instrument])
        return replace(bars, occurred_at=bars.occurred_at + shifts, observed_at=bars.observed_at + shifts, run=-1)
