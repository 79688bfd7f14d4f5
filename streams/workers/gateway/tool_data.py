"""The data behind the tools of a live book: its journal, and which texts it has vetted. Both are read when needed."""

from contextlib import closing

from quorum.connectors.models import model_clients
from quorum.connectors.models.agent.tools import Lookup, without_data
from quorum.replay.point_in_time import Known
from quorum.runtime.allowance import NO_ALLOWANCE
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
        book, budget, emit, clock, lookup=journal_lookup(event_log, book, clock())
    )


def journal_lookup(event_log: EventLog, book: Book, now: int) -> Lookup:
    """Return what answers the tools of a book's voters from its log. `now` is in ns."""
    return _ToolDataReader(event_log, book, now).history.lookup if book.has_tools else without_data


class _ToolDataReader:
    """Keeps the history that a book's tools look into up to date from the event log."""

    def __init__(self, event_log: EventLog, book: Book, now: int) -> None:
        """Prepare to read the book's journal, and which of its texts were vetted. Nothing is read yet."""
        # This holds the market data and news that tools may look up, and calls `_catch_up` before each lookup.
        self.history = Known(book, self._catch_up, NO_ALLOWANCE)
        since = max(0, now - self.history.reach_ns)
        self._journal = event_log.tail(JOURNAL, book.name, since)
        self._vetting_results = event_log.tail(TOPIC_OF[NewsVetted], book.name, since)
        self._unapplied_vetting_results: list[Event] = []
        self._last_caught_up_seq = -1
        """The `seq` of the last request for which the log was read; -1 before the first."""

    def _catch_up(self, history: Known, request: VerdictRequested) -> None:
        """Bring `history`, the data that a voter's tools look up, up to date before a lookup for `request`.

        The log is read only once for all questions that one journal record causes.
        """
        if request.seq <= self._last_caught_up_seq:
            return

        # The results of vetting are read before the journal and applied after it, so that none lacks its text.
        # Both readers are closed until the next request. They keep their positions, and then connect again.
        with closing(self._vetting_results), closing(self._journal):
            for events in self._vetting_results.catch_up():
                self._unapplied_vetting_results += (
                    event for event in events if type(event) in (NewsVetted, NewsDiscarded, NewsFlagged)
                )
            for records in self._journal.catch_up():
                history.read(records)
        for vetting_result in self._unapplied_vetting_results:
            history.derived(vetting_result)  # shows a vetted text to the tools, or hides a flagged one

        # Drop what is older than the tools look back, with a day's margin for earlier questions that are still open.
        history.forget(request.observed_at - history.reach_ns - NS_PER_DAY)
        self._unapplied_vetting_results = []
        self._last_caught_up_seq = request.seq
