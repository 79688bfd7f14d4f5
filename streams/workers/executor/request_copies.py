"""An executor's copies of its requests, with which it carries on if `orders` loses records.

A copy is on `fills` before anything follows from its request. A request without a copy is therefore unanswered, and
the desk repeats those. A copy counts only with the executor's own signature. An entry that is known from its copy alone
is canceled, because a desk whose journal was restored may not know it.
"""

from collections.abc import Iterable, Sequence

from quorum.agents.executor.messages import Request, original_of
from quorum.schemas.base import Event, derived_event, derived_id
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.placements import DifferenceFound, RequestCopied

LOST = "topic `orders` has lost records"
ADVICE = "The executor cancels the lost entries, and keeps their stops and exits; see docs/runbook.md#lost-topic."


class RequestBackups:
    """Collects the order requests for one venue that have not yet been copied to topic `fills`."""

    def __init__(self, venue: str, copied: Iterable[str] = ()) -> None:
        """Start with an empty queue. `copied` has the ids of the requests that already have a copy."""
        self._venue = venue
        self._known_ids = set(copied)
        self._uncopied: list[Request] = []

    def is_new(self, request: Request) -> bool:
        """Return whether a request is for this venue and has not been seen before."""
        return request.id not in self._known_ids and request.instrument.partition("@")[2] == self._venue

    def queue(self, requests: Iterable[Request]) -> None:
        """Queue for copying the requests that are for this venue and have not been seen before."""
        for request in filter(self.is_new, requests):
            self._known_ids.add(request.id)
            self._uncopied.append(request)

    def take_copies(self, now: int) -> list[RequestCopied]:
        """Empty the queue, and return a `RequestCopied` event for each request that was in it."""
        requests = self._uncopied
        self._uncopied = []
        return [_event_about(RequestCopied, request, now, request=encode(request)) for request in requests]


def recover(
    requests: Sequence[Request], fills: Sequence[Event], now: int
) -> tuple[list[Request], list[DifferenceFound]]:
    """Complete `requests` with the requests that topic `orders` has lost, using their copies in `fills`.

    Return the requests and, unless it was reported before, a report of the loss. The requests are in the order in which
    the desk decided them. That order determines which requests a stock split adjusts, and which of two stops applies.
    """
    # Reversed, so that the first of several records with one id counts.
    surviving = {request.id: request for request in reversed(requests)}

    # One report covers all losses before it, so only the last lost request since then is needed.
    copied: list[Request] = []
    unreported_loss: Request | None = None
    for event in fills:
        if isinstance(event, RequestCopied) and (original := surviving.get(event.cause) or original_of(event)):
            copied.append(original)
            if original.id not in surviving:
                unreported_loss = original
        elif _is_report_of_loss(event):
            unreported_loss = None

    request_by_id = {request.id: surviving.get(request.id, request) for request in (*copied, *requests)}
    in_decided_order = sorted(request_by_id.values(), key=lambda request: request.observed_at)

    # A desk whose journal was restored may not know a lost entry, so that is canceled. Stops and exits stay.
    cancels = [
        _event_about(CancelRequested, request, now, instrument=request.instrument, order=request.id, reason=LOST)
        for request in in_decided_order
        if isinstance(request, OrderRequested) and not request.reduce_only and request.id not in surviving
    ]

    reports = []
    if unreported_loss is not None:
        reports.append(_event_about(DifferenceFound, unreported_loss, now, about="order", text=LOST, advice=ADVICE))
    return [*in_decided_order, *cancels], reports


def _is_report_of_loss(event: Event) -> bool:
    """Return whether `recover` has written this event. No other `DifferenceFound` has such an id."""
    if not isinstance(event, DifferenceFound):
        return False
    return event.id == derived_id(event.cause, DifferenceFound.__name__, event.occurred_at)


def _event_about[E: Event](kind: type[E], request: Request, now: int, /, **fields: object) -> E:
    """Return an event of type `kind` that is caused by a request.

    Its id depends on `now`, so that a request can get a second `RequestCopied`, its signed backup on topic `fills`.
    That is needed when the executor's secret has changed, because a backup counts only with a valid signature.
    """
    fields |= {"key": request.instrument, "cause": request.id}
    return derived_event(kind, request.id, kind.__name__, now, book=request.book, at=now, **fields)
