"""Builds the simulated exchange's events about an order, with ids that follow from the order and in order of time."""

from __future__ import annotations

from typing import Any, NamedTuple

from msgspec.structs import replace

from quorum.replay.exchange.matching import Hit, Working
from quorum.replay.exchange.path import Moment
from quorum.schemas.base import E, Event, derived_id
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderExpired, OrderRejected, OrderRequested

Arrival = OrderAccepted | OrderRejected | OrderExpired


class Replies(NamedTuple):
    """The way back from the venue to one book."""

    book: str
    latency_ns: int

    def times(self, hit: Hit, moment: Moment) -> tuple[int, int]:
        """Return when a hit occurs at the venue, and when it is observed.

        A hit on the way to a bar's close is reported like one at its open, so the book learns of it before it sees that
        close. Otherwise marks and breakers would value a position at a price that it never had.
        """
        at, sent_at = moment.time_of(hit.phase), moment.occurred_at if hit.phase == "close" else moment.starts_at
        return at, max(at, sent_at + self.latency_ns, moment.observed_at)

    def first(self, kind: type[Arrival], order: OrderRequested, at: int, **fields: Any) -> Event:  # noqa: ANN401
        """Build the venue's answer to an arriving order."""
        draft = kind(id="", key=order.instrument, occurred_at=at, observed_at=at, order=order.id, **fields)
        return self._signed(draft, order, 0, at + self.latency_ns)

    def next(self, draft: E, order: Working, observed_at: int) -> E:
        """Complete the next event of a working order. It is observed no earlier than the previous one."""
        number = order.answers
        order.answers = number + 1
        order.told_at = max(order.told_at, observed_at)
        return self._signed(draft, order.request, number, order.told_at)

    def last(self, order: Working, at: int, observed_at: int, reason: str | None) -> Event:
        """Build the event that ends an order: canceled if there is a reason, expired otherwise."""
        key, sent = order.request.instrument, order.request.id
        draft: Event
        if reason is None:
            draft = OrderExpired(id="", key=key, occurred_at=at, observed_at=observed_at, order=sent)
        else:
            draft = OrderCanceled(id="", key=key, occurred_at=at, observed_at=observed_at, order=sent, reason=reason)
        return self.next(draft, order, observed_at)

    def _signed(self, draft: E, order: OrderRequested, number: int, observed_at: int) -> E:
        """Complete the `number`-th event of an order with its id, book and cause."""
        return replace(
            draft, id=derived_id(order.id, "exchange", number), observed_at=observed_at, book=self.book, cause=order.id
        )
