"""Runs a book's strategy and risk file in a rehearsal, beside a replica of its desk.

A live strategy answers every bar, and its answers take time. This one answers as in a replay, so the logs are equal.
"""

from collections.abc import Iterable

from quorum.agents.settings import new_desk
from quorum.agents.step import step
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.moments import Closed
from quorum.strategies.host.strategy import Journal


class RehearsalStrategy:
    """Runs a book's strategy and risk file on a rehearsal's journal records. Their exceptions are not caught."""

    def __init__(self, book: Book) -> None:
        """Load the book's files. Raises BookError if one does not fit the book."""
        self.desk = new_desk(book)
        self.host = CodeHost(self.desk)
        self.unseen_bars: Closed = []
        """The bars of the present moment, which the strategy has yet to see."""

    def follow(self, record: Event) -> Iterable[Event]:
        """Apply the next journal record to the replica of the desk, and return the risk file's answers to it.

        Market data gets no answer here. The bars that it closes are collected for the next call of `answer`.
        """
        events = step(self.desk, record)
        if type(record) not in MARKET_EVENTS:
            return self.host.follow(record, events)
        self.unseen_bars += [(self.desk.instruments[record.key], bar) for bar in self.desk.closed_bars]
        return ()

    def answer(self, now: int, journal: Journal) -> None:
        """Run the strategy on the bars that have closed since the last call, and pass its targets to `journal`."""
        bars = self.unseen_bars
        self.unseen_bars = []
        self.host.answer(bars, now, journal)
