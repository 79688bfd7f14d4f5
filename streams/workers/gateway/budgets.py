"""A book's budget for outside models, and the log in which each call is written before it costs money.

A gateway reads back the last day's spending and answers, and only then allows calls. So caps hold across restarts.
"""

from collections.abc import Callable, Iterator, Mapping
from queue import SimpleQueue
from typing import Protocol

from quorum.connectors.budget import Budget, CapAlert, CappedBudget
from quorum.connectors.models.running_costs import agreed_voters
from quorum.connectors.voters import Voter
from quorum.runtime.allowance import NO_ALLOWANCE
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import LogError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import CallEvent, ModelCallEnded, ModelCallStarted
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.workers.gateway.concurrent_calls import drained

ModelCall = ModelCallStarted | ModelCallEnded
HISTORY_NS = NS_PER_DAY
"""How far back to read. It covers the current UTC day and every question that can still be open."""
SPAN_NS = {"hour": 60 * NS_PER_MIN, "day": NS_PER_DAY}
ModelClients = Callable[[Book, Budget, Callable[[CallEvent], None], Callable[[], int]], Mapping[str, Voter]]
"""Builds the outside models of a book, as `connectors.models.model_clients` does."""


class CallWriter(Protocol):
    """Stores model calls."""

    def append(self, event: CallEvent) -> None:
        """Write an event. Raises LogError if a call's start cannot be stored: do not make the call."""


class BudgetAccount:
    """One book's budget for model calls, with the log that records them. Any thread may use it.

    `log` is None, and no call is allowed, unless this gateway is responsible for the book.
    """

    def __init__(self, book: Book, alert: Callable[[AlertRaised], None], clock: Callable[[], int]) -> None:
        """Start with nothing spent, and allow no call until `log` is set. `alert` may be called from any thread."""
        self.book = book
        self.log: CallWriter | None = None
        self._alert = alert
        self._clock = clock
        self.budget = CappedBudget(book.budget, self._on_cap_alert, NO_ALLOWANCE, agreed_voters(book), payer=book.name)
        self._retries: SimpleQueue[ModelCallStarted] = SimpleQueue()

    def record_call(self, event: CallEvent) -> None:
        """Write a call's start or end to the log. For a start, return once it is stored.

        Raises LogError if no call may be made.
        """
        log = self.log
        if log is not None:
            log.append(event)
        elif isinstance(event, ModelCallStarted):
            raise LogError(f"no call was made: book {self.book.name} belongs to another gateway now")

        if isinstance(event, ModelCallStarted):
            if event.attempt > 1:  # the gateway has counted only the first attempt against the rate limit
                self._retries.put(event)
        elif isinstance(event, ModelCallEnded):
            metrics.model_call(self.book.models[event.model].kind, event)

    def take_retries(self) -> Iterator[ModelCallStarted]:
        """Yield and remove the retries that are not yet counted against their model's rate limit."""
        return drained(self._retries)

    def update_metrics(self) -> None:
        """Update the metrics of how much of each cap is spent."""
        for cap in self.budget.caps(self._clock()):
            share = float(cap.spent_usd / cap.cap_usd) if cap.cap_usd else 1.0
            metrics.CAP_USED.labels(self.book.name, cap.model, cap.span).set(share)

    def _on_cap_alert(self, alert: CapAlert) -> None:
        """Raise an alert that spending is near a cap or has reached it, once for each hour or day."""
        now = self._clock()
        span_ns = SPAN_NS.get(alert.span, 0)  # 0 for a cap on one call or on the whole run, which has no periods
        period_number = alert.at // span_ns if span_ns else 0

        # Reading earlier calls back also crosses the caps of past periods, which have had their alerts.
        if span_ns and period_number != now // span_ns:
            return

        # The alert's id is derived from this text, so a repeat is recognized.
        level = "reached" if alert.reached else "near"
        cause = f"{self.book.name}/{alert.model}/{alert.span}/{period_number}/{level}"
        if alert.lacks_consent:  # a paid model is not asked at all, because the user has set no budget for it
            cause += "/without-consent"
        self._alert(alert_of(self.book.name, cause, now, alert.coded()))


def alert_of(book: str, cause: str, now: int, alert: Alert) -> AlertRaised:
    """Build a gateway alert. Its id is derived from `cause`, so that the same alert is raised once."""
    return derived_event(AlertRaised, cause, "gateway", 0, book=book, at=now, **alert.fields())
