"""The gateway's step: asks each question's model, or reuses a cached answer, and publishes the verdicts.

Calls over a network cost money: `budgets.py` decides whether a call is allowed, and `answer_cache.py`
whether it is needed at all. The caller reads the questions and opens the accounts. Call all methods from its thread.
"""

import time
from collections import OrderedDict
from collections.abc import Callable, Collection, Mapping, Sequence
from logging import getLogger
from queue import SimpleQueue
from typing import get_args

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import close_clients, model_clients
from quorum.connectors.voters import Voter, offline_voters
from quorum.replay.cassette.recorded import Verdict
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import ModelCallStarted, VerdictGiven, VerdictRequested
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.workers.gateway.answer_cache import AnswerCache, CacheKey, reused_verdict
from quorum.streams.workers.gateway.budgets import BudgetAccount, ModelClients, alert_of
from quorum.streams.workers.gateway.concurrent_calls import ConcurrentCalls, drained, latency_ms
from quorum.streams.workers.gateway.document_search import DocumentSearch
from quorum.streams.workers.gateway.rate_limits import Circuit, State, model_limits_of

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
        """Build the models. Raises BookError if one cannot be built.

        `voters` returns a book's offline voters, and `outside` its models that are called over a network. Those are not
        called before the caller has opened the book's budget account. `publish` returns once events are stored.
        `on_finished` is called with a request's id once its verdict is stored.
        """
        self._publish_events = publish
        self._clock = clock
        self._on_finished = on_finished
        self._alerts: SimpleQueue[AlertRaised] = SimpleQueue()
        self.accounts = {book.name: BudgetAccount(book, self._alerts.put, clock) for book in books if book.asks_outside}
        self.outside_models = {
            (name, model): voter
            for name, account in self.accounts.items()
            for model, voter in outside(account.book, account.budget, account.record_call, clock).items()
        }
        """The models that need an open account, by book and name."""
        self.searching = DocumentSearch(books, clock)
        self._cache = AnswerCache(books)

        limits_by_model = model_limits_of(books)
        self._books_by_circuit: dict[Circuit, set[str]] = {}
        for (book_name, _), limits in limits_by_model.items():
            for circuit in limits.circuits:
                self._books_by_circuit.setdefault(circuit, set()).add(book_name)
        offline = {(book.name, model): voter for book in books for model, voter in voters(book).items()}
        self._calls = ConcurrentCalls(offline | self.outside_models, clock, limits_by_model)

        self._unfinished_ids: set[str] = set()
        self._answered_ids: OrderedDict[str, None] = OrderedDict()
        self._unpublished_verdicts: list[Verdict] = []
        self._deferred_requests: list[VerdictRequested] = []
        """Requests that wait for their book's account to open, or for the answer to an identical question."""
        self._cache_key_by_running_request: dict[str, CacheKey] = {}
        """The cache keys of the outside calls under way."""
        self._request_by_key: dict[CacheKey, str] = {}
        self._alerted_circuits: set[Circuit] = set()
        self._versions: dict[tuple[str, str, str], list[str]] = {}
        """The versions that providers have reported, oldest first, by book, model and parameters."""
        self.count = 0
        """Verdicts published since the start."""

    @property
    def wait_s(self) -> float:
        """How long the caller may wait for requests before the next step."""
        if len(self._calls) or self._deferred_requests or self.searching.pending:
            return BUSY_WAIT_S
        return IDLE_WAIT_S

    def has_spending_log(self, book: str) -> bool:
        """Return whether this gateway has the log that records a book's paid calls, and so may make such calls."""
        return self.accounts[book].log is not None

    def is_answered(self, request_id: str) -> bool:
        """Return whether a recent request has its verdict."""
        return request_id in self._answered_ids

    def remember(self, started_calls: Sequence[ModelCallStarted], verdicts: Sequence[Verdict]) -> None:
        """Load earlier calls and verdicts, so that no question is paid for twice and rate limits hold."""
        # Reversed, so that the first call of a request gives its key.
        key_by_request = {
            call.request_id: CacheKey(call.model, call.parameters_sha256, call.sent_sha256)
            for call in reversed(started_calls)
        }
        for verdict in verdicts:
            self._remember_answered(verdict.request_id)
            if isinstance(verdict, VerdictGiven) and verdict.request_id in key_by_request:
                self._cache.add(key_by_request[verdict.request_id], verdict)
            self._track_model_version(verdict)

        for call in started_calls:
            self._calls.record_call((call.book, call.model), call.observed_at)

    def ask(self, request: VerdictRequested) -> None:
        """Start answering a request, from the cache or by calling its model. A later `step` publishes the verdict."""
        self._unfinished_ids.add(request.id)
        if (request.book, request.model) in self.outside_models:
            self._ask_outside_model_or_cache(request)
        else:
            self._calls.ask(request)

    def add_verdict(self, verdict: Verdict) -> None:
        """Queue a verdict that the caller has produced without a model. The next `step` publishes it."""
        self._unfinished_ids.add(verdict.request_id)
        self._unpublished_verdicts.append(verdict)

    def step(self) -> None:
        """Start the calls that are possible now, and publish what has been answered or has failed."""
        # The gateway also searches the books' documents for passages to show to the voters.
        if search_results := self.searching.answers():
            self._publish_events(search_results)

        # A request that still cannot be asked is deferred again.
        deferred_requests = self._deferred_requests
        self._deferred_requests = []
        for request in deferred_requests:
            self._ask_outside_model_or_cache(request)

        # The models' clients retry by themselves, and those calls count against the rate limits too.
        for budget_account in self.accounts.values():
            for call in budget_account.take_retries():
                self._calls.record_call((call.book, call.model), call.observed_at)

        self._publish_verdicts([*self._unpublished_verdicts, *self._calls.answers()])
        self._unpublished_verdicts = []
        self._report_circuits()

    def drop(self, request_ids: Collection[str]) -> None:
        """Abandon the requests with these ids, which another gateway now handles.

        Calls that are already under way still publish their answers.
        """
        self._unfinished_ids.difference_update(request_ids)
        self._deferred_requests = [request for request in self._deferred_requests if request.id not in request_ids]
        for request_id in self._calls.drop(request_ids):
            self._release_key(request_id)

    def drain(self) -> None:
        """Wait up to `DRAIN_S` for model calls under way, and publish their answers, which are already paid for."""
        deadline_s = time.monotonic() + DRAIN_S
        while self._calls.is_asking(self.outside_models) and time.monotonic() < deadline_s:
            self._publish_verdicts(self._calls.answers())
            time.sleep(BUSY_WAIT_S)

    def close(self) -> None:
        """End the models' processes."""
        self.searching.close()
        close_clients(self.outside_models.values())

    def _ask_outside_model_or_cache(self, request: VerdictRequested) -> None:
        """Ask the outside model, or reuse a known answer. Defer the request if neither is possible yet."""
        if request.id in self._answered_ids:
            self._finish(request.id)
            return
        if request.deadline_at <= self._clock():
            self._calls.ask(request)  # fails it, as its deadline has passed
            return
        if not self.has_spending_log(request.book):  # until then, a paid call could not be counted against the budget
            self._deferred_requests.append(request)
            return

        key = self._cache_key_by_running_request.get(request.id) or self._cache.key(request)
        if key is None:  # its answer cannot be cached
            self._calls.ask(request)
            return

        cached_verdict = self._cache.find(key)
        if cached_verdict is not None:
            latency = latency_ms(request, self._clock())
            self._unpublished_verdicts.append(reused_verdict(cached_verdict, request, latency))
            metrics.REPEATED.labels(request.model).inc()
            return

        # Of several identical questions only the first is paid for. The others wait for its answer to be cached.
        first_request_id = self._request_by_key.setdefault(key, request.id)
        if first_request_id == request.id:
            self._cache_key_by_running_request[request.id] = key
            self._calls.ask(request)
        else:
            self._deferred_requests.append(request)

    def _publish_verdicts(self, verdicts: Sequence[Verdict]) -> None:
        """Publish verdicts with any waiting alerts, finish their requests, and cache the answers."""
        # Of a request that another gateway has taken over, only a paid answer is worth publishing, not a failure.
        publishable = [
            verdict
            for verdict in verdicts
            if isinstance(verdict, VerdictGiven) or verdict.request_id in self._unfinished_ids
        ]
        version_alerts = (self._track_model_version(verdict) for verdict in publishable)
        alerts = [*drained(self._alerts), *filter(None, version_alerts)]
        if publishable or alerts:
            self._publish_events([*publishable, *alerts])

        for verdict in publishable:
            self._finish(verdict.request_id)
            self._remember_answered(verdict.request_id)
            metrics.verdict(verdict)

        # An answer is kept under its question's digest, so that the same question is not paid for again.
        for verdict in verdicts:
            key = self._release_key(verdict.request_id)
            if key and isinstance(verdict, VerdictGiven):
                self._cache.add(key, verdict)

        for alert in alerts:
            metrics.ALERTS.labels(alert.book, alert.severity).inc()
        self.count += len(publishable)

    def _track_model_version(self, verdict: Verdict) -> AlertRaised | None:
        """Remember the model version that gave a vote. Return an alert if it is new under unchanged settings."""
        if not isinstance(verdict, VerdictGiven) or not verdict.model_version:
            return None

        version = verdict.model_version
        known_versions = self._versions.setdefault((verdict.book, verdict.model, verdict.parameters_sha256), [version])
        if version in known_versions or len(known_versions) >= MAX_VERSIONS:
            return None

        alert = Alert("model_changed", model=verdict.model, old_version=known_versions[-1], version=version)
        known_versions.append(version)
        return alert_of(verdict.book, verdict.id, self._clock(), alert)

    def _release_key(self, request_id: str) -> CacheKey | None:
        """Stop holding back questions identical to an ended request. Return the request's cache key, if any."""
        key = self._cache_key_by_running_request.pop(request_id, None)
        if key is not None:
            del self._request_by_key[key]
        return key

    def _finish(self, request_id: str) -> None:
        """Mark a request as answered, and tell the caller."""
        self._unfinished_ids.discard(request_id)
        self._on_finished(request_id)

    def _remember_answered(self, request_id: str) -> None:
        """Remember that a request has its verdict, so that a repeat is recognized. The oldest is forgotten."""
        self._answered_ids[request_id] = None
        if len(self._answered_ids) > REMEMBERED_ANSWERS:
            self._answered_ids.popitem(last=False)

    def _report_circuits(self) -> None:
        """Update the circuit metrics, and alert each book when one of its circuits opens."""
        now = self._clock()
        for circuit, books in self._books_by_circuit.items():
            state = circuit.state(now)
            metrics.CIRCUIT.labels(circuit.endpoint).set(get_args(State).index(state))

            # Alert once for each outage, however often a trial call fails.
            if state == "closed":
                self._alerted_circuits.discard(circuit)
            elif circuit not in self._alerted_circuits:
                self._alerted_circuits.add(circuit)
                alert = Alert(
                    "calls_paused", endpoint=circuit.endpoint, error=circuit.reason, last_failure=circuit.last_failure
                )
                for book in sorted(books):
                    if self.has_spending_log(book):  # only the gateway that serves a book has that log
                        self._alerts.put(alert_of(book, f"{book}/{circuit.endpoint}/{now}", now, alert))

    def circuit_states(self) -> dict[str, str]:
        """Return the state of each circuit breaker."""
        now = self._clock()
        return {circuit.endpoint: circuit.state(now) for circuit in self._books_by_circuit}


def books_with_callable_models(books: Sequence[Book]) -> list[Book]:
    """Return the books whose models this process can call, and log an error for each of the others."""
    usable_books = []
    for book in books:
        try:
            # Building the clients is the test. They are thrown away, and make no call.
            model_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0)
        except (BookError, LookupError) as error:  # settings on `books` may be forged, and name an undefined model
            log.error("models cannot be called", extra={"book": book.name, "error": str(error)})  # noqa: TRY400
        else:
            usable_books.append(book)
    return usable_books
