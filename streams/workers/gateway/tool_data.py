"""The data behind the tools of a live book: its journal, and its decisions on texts. Both are read when needed."""

from contextlib import closing

from quorum.connectors.models import model_clients
from quorum.replay.point_in_time import Known
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.schemas.topics import JOURNAL, TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.workers.gateway.budgets import ModelClients


def live_clients(event_log: EventLog) -> ModelClients:
    """Return a function that builds a book's model clients, with tools that read their data from this log."""
    return lambda book, budget, emit, clock: model_clients(
        book, budget, emit, clock, lookup=_Reader(event_log, book, clock()).known.lookup if book.has_tools else None
    )


class _Reader:
    def __init__(self, event_log: EventLog, book: Book, now: int) -> None:
        self.known = Known(book, self._update)
        since = max(0, now - self.known.reach_ns)
        self._journal = event_log.tail(JOURNAL, book.name, since)
        self._signals = event_log.tail(TOPIC_OF[NewsVetted], book.name, since)
        self._decisions: list[Event] = []
        self._read_for = -1

    def _update(self, known: Known, request: VerdictRequested) -> None:
        """Read on, once for all questions of one journal record. Decisions come first, so none lacks its text."""
        if request.seq <= self._read_for:
            return
        with closing(self._signals), closing(self._journal):
            for events in self._signals.catch_up():
                self._decisions += (each for each in events if type(each) in (NewsVetted, NewsDiscarded, NewsFlagged))
            for entries in self._journal.catch_up():
                known.read(entries)
        for decision in self._decisions:
            known.derived(decision)
        known.forget(request.observed_at - known.reach_ns - NS_PER_DAY)  # earlier questions may still be open
        self._decisions = []
        self._read_for = request.seq
