"""Budgets and call logs of the books whose partitions are assigned to a gateway.

All questions of a book are in one partition, and so are its calls. A gateway that is assigned the partition takes over
its call log, reads back the last day's spending and answers, and only then allows calls. So caps hold across restarts
and gateways: every call that the previous gateway allowed is counted, and it can allow no more.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from queue import SimpleQueue
from typing import NamedTuple, cast

from quorum.connectors.models import close_clients
from quorum.connectors.models.budget import Budget, CapAlert, CappedBudget
from quorum.connectors.voters import Voter
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.notices import Severity
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import ModelCallStarted, VerdictFailed, VerdictGiven
from quorum.streams.kafka.reading import offset_at, read_back, read_events
from quorum.streams.kafka.records import header_of, read_own
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import CALLS, VERDICTS, places_of
from quorum.streams.models.calls import WRITER, CallLog, ModelCall, drained
from quorum.streams.models.recall import Key
from quorum.streams.monitoring import metrics

HISTORY_NS = NS_PER_DAY
"""How far back to read. It covers the current UTC day and every question that can still be open."""
SPAN_NS = {"hour": 60 * NS_PER_MIN, "day": NS_PER_DAY}
ModelClients = Callable[[Book, Budget, Callable[[ModelCall], None], Callable[[], int]], Mapping[str, Voter]]
"""Builds the outside models of a book, as `connectors.models.model_clients` does."""


class Account:
    """One book's budget, and its call log while this gateway has the partition. Any thread may use it."""

    def __init__(self, book: Book, alert: Callable[[AlertRaised], None], clock: Callable[[], int]) -> None:
        """Start closed, with nothing spent. `alert` may be called from any thread."""
        self.book, self.partition = book, partition_of(book.name)
        self.log: CallLog | None = None
        self._alert, self._clock = alert, clock
        self.budget = CappedBudget(book.budget, self._on_cap_alert)
        self._retries: SimpleQueue[ModelCallStarted] = SimpleQueue()

    def record_call(self, event: ModelCall) -> None:
        """Write a call's start or end to the log. For a start, return once Kafka confirms it.

        Raises KafkaError if no call may be made.
        """
        log = self.log
        if log is not None:
            log.append(event)
        elif isinstance(event, ModelCallStarted):
            raise KafkaError(f"no call was made: book {self.book.name} belongs to another gateway now")
        if isinstance(event, ModelCallStarted):
            if event.attempt > 1:
                self._retries.put(event)
        else:
            metrics.model_call(self.book.models[event.model].kind, event)

    def retries(self) -> Iterator[ModelCallStarted]:
        """Return new retries, which are not yet counted against the model's rate limit."""
        return drained(self._retries)

    def update_metrics(self) -> None:
        """Update the metrics of how much of each cap is spent."""
        for cap in self.budget.caps(self._clock()):
            share = float(cap.spent_usd / cap.cap_usd) if cap.cap_usd else 1.0
            metrics.CAP_USED.labels(self.book.name, cap.model, cap.span).set(share)

    def _on_cap_alert(self, alert: CapAlert) -> None:
        now, span_ns = self._clock(), SPAN_NS.get(alert.span, 0)
        window = alert.at // span_ns if span_ns else 0
        if span_ns and window != now // span_ns:
            return  # a past hour or day, which raised its own alert
        cause = f"{self.book.name}/{alert.model}/{alert.span}/{window}/{'reached' if alert.reached else 'near'}"
        self._alert(alert_of(self.book.name, cause, now, "critical" if alert.reached else "warning", alert.text))


class Opened(NamedTuple):
    """Partitions whose books may now call their models, with the history read back."""

    logs: Mapping[int, CallLog]
    generation: int
    """Number of the `open` call that this answers: a partition may have been lost and assigned again since."""
    started: Sequence[ModelCallStarted]
    """Calls that other processes made in the last day."""
    verdicts: Sequence[VerdictGiven | VerdictFailed]
    """Verdicts for these books in the last day."""

    def keys(self) -> dict[str, Key]:
        """Return the question key of each request that was sent to an outside model."""
        keys: dict[str, Key] = {}
        for call in self.started:
            keys.setdefault(call.cause, Key(call.model, call.parameters_sha256, call.sent_sha256))
        return keys


class Accounts:
    """The accounts of all books. Call its methods from the gateway's thread; a background thread reads history."""

    def __init__(
        self,
        kafka: Kafka,
        books: Iterable[Book],
        model_clients: ModelClients,
        alert: Callable[[AlertRaised], None],
        clock: Callable[[], int],
    ) -> None:
        """Build the outside models of the books, with calls disabled. Raises BookError if one cannot be built."""
        self._kafka, self._clock = kafka, clock
        self._writer = secrets.token_hex(8)
        self._books = {book.name: Account(book, alert, clock) for book in books if book.asks_outside}
        self.voters: dict[tuple[str, str], Voter] = {
            (name, model): voter
            for name, account in self._books.items()
            for model, voter in model_clients(account.book, account.budget, account.record_call, clock).items()
        }
        self._partitions = {account.partition for account in self._books.values()}
        self._offsets: dict[int, int] = {}
        self._opening: dict[int, int] = {}
        self._generation = 0
        self._open_requests: SimpleQueue[tuple[int, list[int]]] = SimpleQueue()
        self._opened: SimpleQueue[Opened | Exception] = SimpleQueue()
        if self._books:
            threading.Thread(target=self._open_all, name="accounts", daemon=True).start()

    def __iter__(self) -> Iterator[Account]:
        """Iterate over the accounts."""
        return iter(self._books.values())

    def open(self, partitions: Iterable[int]) -> None:
        """Start taking over the call logs of partitions."""
        assigned = sorted(self._partitions.intersection(partitions))
        if assigned:
            self._generation += 1
            self._opening |= dict.fromkeys(assigned, self._generation)
            self._open_requests.put((self._generation, assigned))

    @property
    def opening(self) -> list[int]:
        """Partitions not yet taken over. Any thread may read it."""
        return sorted(self._opening)

    def is_open(self, book: str) -> bool:
        """Return whether a book's models may be called."""
        return self._books[book].log is not None

    def opened(self) -> list[Opened]:
        """Return what was taken over since the last call. Raises the error if reading or writing a log failed."""
        found: list[Opened] = []
        for result in drained(self._opened):
            if isinstance(result, Exception):
                raise result
            found.append(result)
        for account in self:
            if account.log is not None and account.log.failure:
                raise KafkaError(account.log.failure)
        return found

    def admit(self, opened: Opened) -> None:
        """Enable calls for the books of partitions that this gateway still has."""
        for partition, log in opened.logs.items():
            if self._opening.get(partition) == opened.generation:
                del self._opening[partition]
                for account in self._accounts_in(partition):
                    account.log = log
            else:
                log.close()

    def close(self, partitions: Iterable[int]) -> list[CallLog]:
        """Disable calls for the books of these partitions, and return the logs that are closing."""
        closing = []
        for partition in partitions:
            self._opening.pop(partition, None)
            for account in self._accounts_in(partition):
                if account.log is not None:
                    closing.append(account.log)
                account.log = None
                metrics.remove_series(metrics.CAP_USED, {account.book.name})
        for log in closing:
            log.close()
        return closing

    def end(self) -> None:
        """End the models' processes, close all logs and wait for their writers."""
        close_clients(self.voters.values())
        self._open_requests.put((0, []))
        for log in self.close(self._partitions):
            log.join()
        for result in drained(self._opened):
            for unused in result.logs.values() if isinstance(result, Opened) else ():
                unused.close()

    def _accounts_in(self, partition: int) -> list[Account]:
        return [account for account in self if account.partition == partition]

    # Reading history, in a background thread

    def _open_all(self) -> None:
        while (request := self._open_requests.get())[1]:
            try:
                self._opened.put(self._open(*request))
            except Exception as error:  # noqa: BLE001 - the gateway's thread raises it
                self._opened.put(error)
                return

    def _open(self, generation: int, partitions: list[int]) -> Opened:
        """Fence the previous writers before reading, so that they cannot add calls that are missed."""
        logs = {partition: CallLog(self._kafka, partition, self._writer) for partition in partitions}
        since_ms = (self._clock() - HISTORY_NS) // NS_PER_MS
        started = [call for partition in partitions for call in self._read_calls(partition, since_ms)]
        names = {account.book.name for partition in partitions for account in self._accounts_in(partition)}
        return Opened(logs, generation, started, self._read_verdicts(names, since_ms))

    def _read_calls(self, partition: int, since_ms: int) -> list[ModelCallStarted]:
        """Count what other processes spent, and return the calls that they started."""
        start = self._offsets.get(partition)
        if start is None:
            start = offset_at(self._kafka, CALLS, partition, since_ms)
        started: list[ModelCallStarted] = []
        for message in read_back(self._kafka, CALLS, partition, start):
            call, offset = read_own(message, Event), cast("int", message.offset())
            if not isinstance(call, ModelCall):
                place = f"{CALLS}/{partition}/{offset}"
                raise KafkaError(f"{place}: not a model call, so past spending is unknown; delete this record")
            self._offsets[partition] = offset + 1
            account = self._books.get(call.book)
            if account is None or header_of(message, WRITER) == self._writer.encode():
                continue
            account.budget.apply(call)
            if isinstance(call, ModelCallStarted):
                started.append(call)
        return started

    def _read_verdicts(self, books: set[str], since_ms: int) -> list[VerdictGiven | VerdictFailed]:
        return [
            event
            for place in places_of([VERDICTS])
            for event in read_events(self._kafka, *place, Event, offset_at(self._kafka, *place, since_ms))
            if isinstance(event, VerdictGiven | VerdictFailed) and event.book in books
        ]


def alert_of(book: str, cause: str, now: int, severity: Severity, text: str) -> AlertRaised:
    """Build a gateway alert. Its id is derived from `cause`, so that the same alert is raised once."""
    return derived_event(AlertRaised, cause, "gateway", 0, book=book, at=now, severity=severity, text=text)
