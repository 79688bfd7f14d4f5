"""The gateway on an embedded log. The folder's lock makes it the only one that spends the book's budget."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from itertools import chain

from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import LogError
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.verdicts import (
    CallEvent,
    ModelCallStarted,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
    requests_of,
)
from quorum.schemas.topics import CALLS, REQUESTS, VERDICTS
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.workers.gateway.answering import Answering, books_with_callable_models
from quorum.streams.workers.gateway.budgets import HISTORY_NS, ModelCall
from quorum.streams.workers.gateway.tool_data import live_clients


class EmbeddedGateway(WorkerService):
    """Sends a book's questions from its SQLite log to the models, and stores their verdicts.

    Questions past their deadline are skipped, because the desk ends those itself.
    """

    def __init__(self, event_log: EmbeddedLog, clock: Callable[[], int], books: Sequence[Book]) -> None:
        """`books` has the book, if it asks models."""
        self._log = event_log
        self._clock = clock
        self._books = books_with_callable_models(books)
        self._since = clock() - HISTORY_NS

    def turns(self) -> Turns:
        """Answer the book's questions until stopped. Raises LogError if the SQLite file cannot be read or written."""
        with closing(self.open()) as answering, closing(self._log.tail(REQUESTS, since=self._since)) as requests:
            with until_stopped():
                while True:
                    yield 0
                    self.answer(answering, requests.poll(answering.wait_s))
            answering.drain()

    def open(self) -> Answering:
        """Build the `Answering` that calls the models, with the last day's spending and verdicts from the log."""
        publish = self._log.publisher(self._clock).publish
        answering = Answering(self._books, publish, self._clock, outside=live_clients(self._log))

        calls = [call for call in self._recent(CALLS) if isinstance(call, ModelCall)]
        for account in answering.accounts.values():
            for call in calls:
                account.budget.apply(call)
            account.log = self

        verdicts = [each for each in self._recent(VERDICTS) if isinstance(each, VerdictGiven | VerdictFailed)]
        answering.remember([call for call in calls if isinstance(call, ModelCallStarted)], verdicts)
        return answering

    def answer(self, answering: Answering, requests: Sequence[Event]) -> None:
        """Start the model calls and document searches that `requests` ask for, and store the results that are ready."""
        questions = (each for each in requests if self._books and isinstance(each, QuestionAsked))
        for request in requests_of(questions).values():
            if request.deadline_at > self._clock() and not answering.is_answered(request.id):
                answering.ask(request)
        for search in (each for each in requests if isinstance(each, PassagesRequested)):
            answering.searching.start(search)
        answering.step()
        for account in answering.accounts.values():
            account.update_metrics()

    def append(self, event: CallEvent) -> None:
        """Store the start or the end of a model call in the log.

        Raises LogError if a start cannot be stored. If an end cannot be stored, the call counts at its worst-case cost.
        """
        try:
            self._log.store.append([(CALLS, event)], self._clock())
        except LogError:
            if isinstance(event, ModelCallStarted):
                raise

    def _recent(self, topic: str) -> Iterator[Event]:
        return chain.from_iterable(self._log.tail(topic, since=self._since).catch_up())
