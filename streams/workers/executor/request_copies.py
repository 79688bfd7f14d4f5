"""An executor's copies of its requests, with which it carries on if `orders` loses records.

A copy is on `fills` before anything follows from its request. A request without a copy is therefore unanswered, and
the desk repeats those. A copy counts only with the executor's own signature. An entry that is known from its copy alone
is canceled, because a desk whose journal was restored may not know it.
"""

from collections.abc import Iterable, Sequence

from quorum.agents.executor.messages import Request, original_of
from quorum.schemas.base import Event, derived_event
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.placements import DifferenceFound, RequestCopied

LOST = "topic `orders` has lost records"
ADVICE = "The executor cancels the lost entries, and keeps their stops and exits; see docs/runbook.md#lost-topic."


class Copier:
    """Collects the order requests for one venue that have not yet been copied to topic `fills`."""

    def __init__(self, venue: str, copied: Iterable[str] = ()) -> None:
        self._venue = venue
        self._noted = set(copied)
        self._waiting: list[Request] = []

    def is_new(self, request: Request) -> bool:
        """Return whether a request is for this venue and has not been seen before."""
        return request.id not in self._noted and request.instrument.partition("@")[2] == self._venue

    def note(self, requests: Iterable[Request]) -> None:
        """Queue for copying the requests that are for this venue and have not been seen before."""
        for each in filter(self.is_new, requests):
            self._noted.add(each.id)
            self._waiting.append(each)

    def take(self, now: int) -> list[RequestCopied]:
        """Empty the queue, and return a `RequestCopied` event for each request that was in it."""
        waiting = self._waiting
        self._waiting = []
        return [_derived(RequestCopied, each, now, request=encode(each)) for each in waiting]


def recover(
    requests: Sequence[Request], fills: Sequence[Event], now: int
) -> tuple[list[Request], list[DifferenceFound]]:
    """Complete `requests` with the requests that topic `orders` has lost, using their copies in `fills`.

    Return the requests and, unless it was reported before, a report of the loss. The requests are in the order in which
    the desk decided them. That order determines which requests a stock split adjusts, and which of two stops applies.
    """
    known = {each.id: each for each in reversed(requests)}
    copied: list[Request] = []
    unreported: list[Request] = []
    for event in fills:
        if isinstance(event, RequestCopied) and (request := known.get(event.cause) or original_of(event)):
            copied.append(request)
            unreported = unreported if request.id in known else [request]
        elif isinstance(event, DifferenceFound) and event.text == LOST:
            unreported = []
    once = {each.id: known.get(each.id, each) for each in (*copied, *requests)}
    decided = sorted(once.values(), key=lambda each: each.observed_at)
    cancels = [
        _derived(CancelRequested, each, now, instrument=each.instrument, order=each.id, reason=LOST)
        for each in decided
        if isinstance(each, OrderRequested) and not each.reduce_only and each.id not in known
    ]
    found = [_derived(DifferenceFound, each, now, about="order", text=LOST, advice=ADVICE) for each in unreported]
    return [*decided, *cancels], found


def _derived[E: Event](kind: type[E], request: Request, now: int, /, **fields: object) -> E:
    """Return an event about a request. Its id has the time, since a new secret needs new copies."""
    fields |= {"key": request.instrument, "cause": request.id}
    return derived_event(kind, request.id, kind.__name__, now, book=request.book, at=now, **fields)
