"""The gateway's step: asks each question's model, or recalls its answer, and publishes the verdicts.

Calls over a network cost money: `budgets.py` decides whether a call is allowed, and `answer_cache.py`
whether it is needed at all. The host reads the questions and opens the accounts. Call all methods from its thread.
"""

import time
from collections import OrderedDict
from collections.abc import Callable, Collection, Mapping, Sequence
from logging import getLogger
from queue import SimpleQueue
from typing import get_args

from quorum.connectors.models import close_clients, model_clients
from quorum.connectors.models.budget import CappedBudget
from quorum.connectors.voters import Voter, offline_voters
from quorum.replay.cassette.recorded import Verdict
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import ModelCallStarted, VerdictGiven, VerdictRequested
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.workers.gateway.answer_cache import Key, Recall, repeated
from quorum.streams.workers.gateway.budgets import BudgetAccount, ModelClients, alert_of
from quorum.streams.workers.gateway.concurrent_calls import Asking, drained, latency_ms
from quorum.streams.workers.gateway.document_search import Searching
from quorum.streams.workers.gateway.rate_limits import Circuit, State, terms_of

REMEMBERED_ANSWERS = 20_000
"""Number of answered requests remembered, so that one sent again is recognized."""
MAX_VERSIONS = 20
"""Alerts about changed versions stop once a model has shown this many. A router may name another in every reply."""
BUSY_WAIT_S = 0.01
IDLE_WAIT_S = 0.2
DRAIN_S = 10.0
"""How long shutdown waits for calls under way, which are already paid for."""
log = getLogger("quorum.gateway")


class Answering:
    """The gateway's core: gets verdicts from the cache or by calling models within budget, and publishes them."""

    def __init__(
        self,
        books: Sequence[Book],
        publish: Callable[[Sequence[Event]], None],
        clock: Callable[[], int],
        *,
        on_finished: Callable[[str], None] = lambda _: None,
        voters: Callable[[Book], Mapping[str, Voter]] = offline_voters,
        outside: ModelClients = model_clients,
    ) -> None:
        """Build the models, with outside calls disabled. Raises BookError if one cannot be built.

        `publish` returns once events are stored, and `on_finished` gets the id of each request whose verdict is.
        `voters` returns a book's offline voters, `outside` its other models.
        """
        self._store = publish
        self._clock = clock
        self._on_finished = on_finished
        self._alerts: SimpleQueue[AlertRaised] = SimpleQueue()
        self.accounts = {book.name: BudgetAccount(book, self._alerts.put, clock) for book in books if book.asks_outside}
        self.outside = {
            (name, model): voter
            for name, account in self.accounts.items()
            for model, voter in outside(account.book, account.budget, account.record_call, clock).items()
        }
        """The models that need an open account, by book and name."""
        self.searching = Searching(books, clock)
        self._recall = Recall(books)
        terms = terms_of(books)
        self._circuits: dict[Circuit, set[str]] = {}
        for (book, _), each in terms.items():
            for circuit in each.circuits:
                self._circuits.setdefault(circuit, set()).add(book)
        free = {(book.name, model): voter for book in books for model, voter in voters(book).items()}
        self._asking = Asking(free | self.outside, clock, terms)
        self._unfinished: set[str] = set()
        self._answered: OrderedDict[str, None] = OrderedDict()
        self._unpublished: list[Verdict] = []
        self._deferred: list[VerdictRequested] = []
        self._key_by_request: dict[str, Key] = {}
        self._request_by_key: dict[Key, str] = {}
        self._alerted_circuits: set[Circuit] = set()
        self._versions: dict[tuple[str, str, str], list[str]] = {}
        """The versions that providers have reported, oldest first, by book, model and parameters."""
        self.count = 0
        """Verdicts published since the start."""

    @property
    def wait_s(self) -> float:
        """How long the host may wait for requests before the next step."""
        return BUSY_WAIT_S if len(self._asking) or self._deferred or self.searching.open else IDLE_WAIT_S

    def is_open(self, book: str) -> bool:
        """Return whether a book's outside models may be called."""
        return self.accounts[book].log is not None

    def is_answered(self, request: str) -> bool:
        """Return whether a recent request has its verdict."""
        return request in self._answered

    def remember(self, started: Sequence[ModelCallStarted], verdicts: Sequence[Verdict]) -> None:
        """Load earlier calls and verdicts, so that no question is paid for twice and rate limits hold."""
        keys = {
            call.request_id: Key(call.model, call.parameters_sha256, call.sent_sha256) for call in reversed(started)
        }
        for verdict in verdicts:
            self._remember_answered(verdict.request_id)
            if isinstance(verdict, VerdictGiven) and verdict.request_id in keys:
                self._recall.add(keys[verdict.request_id], verdict)
            self._note_version(verdict)
        for call in started:
            self._asking.record_call((call.book, call.model), call.observed_at)

    def ask(self, request: VerdictRequested) -> None:
        """Start answering a request, from the cache or by calling its model. A later `step` publishes the verdict."""
        self._unfinished.add(request.id)
        if (request.book, request.model) in self.outside:
            self._ask_outside(request)
        else:
            self._asking.ask(request)

    def give(self, verdict: Verdict) -> None:
        """Queue a verdict that the caller has produced without a model. The next `step` publishes it."""
        self._unfinished.add(verdict.request_id)
        self._unpublished.append(verdict)

    def step(self) -> None:
        """Start the calls that are possible now, and publish what has been answered or has failed."""
        if found := self.searching.answers():
            self._store(found)
        deferred = self._deferred
        self._deferred = []
        for request in deferred:
            self._ask_outside(request)
        for account in self.accounts.values():
            for call in account.retries():
                self._asking.record_call((call.book, call.model), call.observed_at)
        self._publish([*self._unpublished, *self._asking.answers()])
        self._unpublished = []
        self._watch_circuits()

    def drop(self, requests: Collection[str]) -> None:
        """Abandon the requests with these ids, which another gateway now handles.

        Calls that are already under way still publish their answers.
        """
        self._unfinished.difference_update(requests)
        self._deferred = [request for request in self._deferred if request.id not in requests]
        for request in self._asking.drop(requests):
            self._release_key(request)

    def drain(self) -> None:
        """Wait up to `DRAIN_S` for calls under way: their answers are already paid for."""
        until = time.monotonic() + DRAIN_S
        while self._key_by_request and time.monotonic() < until:
            self._publish(self._asking.answers())
            time.sleep(BUSY_WAIT_S)

    def close(self) -> None:
        """End the models' processes."""
        self.searching.close()
        close_clients(self.outside.values())

    def _ask_outside(self, request: VerdictRequested) -> None:
        """Ask the outside model, or reuse a known answer. Hold the request if neither is possible yet."""
        if request.id in self._answered:
            self._finish(request.id)
            return
        if request.deadline_at <= self._clock():
            self._asking.ask(request)  # fails it, as its deadline has passed
            return
        if not self.is_open(request.book):
            self._deferred.append(request)
            return
        key = self._key_by_request.get(request.id) or self._recall.key(request)
        recorded = self._recall.find(key) if key else None
        if recorded is not None:
            self._unpublished.append(repeated(recorded, request, latency_ms(request, self._clock())))
            metrics.REPEATED.labels(request.model).inc()
        elif key is None or self._request_by_key.setdefault(key, request.id) == request.id:
            if key is not None:
                self._key_by_request[request.id] = key
            self._asking.ask(request)
        else:
            self._deferred.append(request)

    def _publish(self, verdicts: Sequence[Verdict]) -> None:
        """Publish verdicts, and finish their requests. A failure is dropped if another gateway has the request now."""
        sent = [each for each in verdicts if isinstance(each, VerdictGiven) or each.request_id in self._unfinished]
        alerts = [*drained(self._alerts), *filter(None, map(self._note_version, sent))]
        if sent or alerts:
            self._store([*sent, *alerts])
        for verdict in sent:
            self._finish(verdict.request_id)
            self._remember_answered(verdict.request_id)
            metrics.verdict(verdict)

        # An answer is kept under its question's digest, so that the same question is not paid for again.
        for verdict in verdicts:
            if (key := self._release_key(verdict.request_id)) and isinstance(verdict, VerdictGiven):
                self._recall.add(key, verdict)
        for alert in alerts:
            metrics.ALERTS.labels(alert.book, alert.severity).inc()
        self.count += len(sent)

    def _note_version(self, verdict: Verdict) -> AlertRaised | None:
        """Remember which model gave a vote. Return an alert if a new one answers under unchanged settings."""
        if not isinstance(verdict, VerdictGiven) or not (version := verdict.model_version):
            return None
        seen = self._versions.setdefault((verdict.book, verdict.model, verdict.parameters_sha256), [version])
        if version in seen or len(seen) >= MAX_VERSIONS:
            return None
        text = f"the model behind {verdict.model} has changed from {seen[-1]} to {version}"
        seen.append(version)
        return alert_of(verdict.book, verdict.id, self._clock(), "warning", text)

    def _release_key(self, request: str) -> Key | None:
        key = self._key_by_request.pop(request, None)
        if key is not None:
            del self._request_by_key[key]
        return key

    def _finish(self, request: str) -> None:
        self._unfinished.discard(request)
        self._on_finished(request)

    def _remember_answered(self, request: str) -> None:
        self._answered[request] = None
        if len(self._answered) > REMEMBERED_ANSWERS:
            self._answered.popitem(last=False)

    def _watch_circuits(self) -> None:
        """Update the circuit metrics, and alert each book when one of its circuits opens."""
        now = self._clock()
        for circuit, books in self._circuits.items():
            state = circuit.state(now)
            metrics.CIRCUIT.labels(circuit.endpoint).set(get_args(State).index(state))
            if state == "closed":
                self._alerted_circuits.discard(circuit)
            elif circuit not in self._alerted_circuits:
                self._alerted_circuits.add(circuit)
                text = f"calls to {circuit.endpoint} are paused: {circuit.reason}; the last: {circuit.last_failure}"
                for book in sorted(books):
                    if self.is_open(book):
                        self._alerts.put(alert_of(book, f"{book}/{circuit.endpoint}/{now}", now, "warning", text))

    def circuit_states(self) -> dict[str, str]:
        """Return the state of each circuit breaker."""
        now = self._clock()
        return {circuit.endpoint: circuit.state(now) for circuit in self._circuits}


def askable(books: Sequence[Book]) -> list[Book]:
    """Return the books whose models this process can call, and log an error for each of the others."""
    found = []
    for book in books:
        try:
            model_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0)
        except (BookError, LookupError) as error:  # settings on `books` may be forged, and name an undefined model
            log.error("models cannot be called", extra={"book": book.name, "error": str(error)})  # noqa: TRY400
        else:
            found.append(book)
    return found
