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
        self._history_start = clock() - HISTORY_NS

    def turns(self) -> Turns:
        """Answer the book's questions until stopped. Raises LogError if the SQLite file cannot be read or written."""
        with (
            closing(self.open()) as answering,
            closing(self._log.tail(REQUESTS, since=self._history_start)) as requests,
        ):
            with until_stopped():
                while True:
                    yield 0
                    self.answer(answering, requests.poll(answering.wait_s))
            answering.drain()

    def open(self) -> Answering:
        """Build the `Answering` that calls the models, with the last day's spending and verdicts from the log."""
        publish = self._log.publisher(self._clock).publish
        build_model_api_clients = live_clients(self._log)
        answering = Answering(self._books, publish, self._clock, outside=build_model_api_clients)

        # A restart must not reset the budgets, nor pay again for a question that has its verdict.
        calls = [call for call in self._recent_events(CALLS) if isinstance(call, ModelCall)]
        for account in answering.accounts.values():  # at most one, because a SQLite log has only one book
            for call in calls:
                account.budget.apply(call)
            account.log = self  # so each model call is stored through `append`

        verdicts = [event for event in self._recent_events(VERDICTS) if isinstance(event, VerdictGiven | VerdictFailed)]
        answering.remember([call for call in calls if isinstance(call, ModelCallStarted)], verdicts)
        return answering

    def answer(self, answering: Answering, requests: Sequence[Event]) -> None:
        """Start the model calls and document searches that `requests` ask for, and store the results that are ready."""
        # The desk itself ends a question that is past its deadline, so an answer would be wasted.
        questions = [event for event in requests if isinstance(event, QuestionAsked)] if self._books else []
        for request in requests_of(questions).values():
            if request.deadline_at > self._clock() and not answering.is_answered(request.id):
                answering.ask(request)

        for event in requests:
            if isinstance(event, PassagesRequested):
                answering.searching.start(event)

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

    def _recent_events(self, topic: str) -> Iterator[Event]:
        """Iterate over a topic's events, from a day before this gateway was created up to the end of the log."""
        return chain.from_iterable(self._log.tail(topic, since=self._history_start).catch_up())
