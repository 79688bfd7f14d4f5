"""Follows a manual request through the log: to risk, to a person, to the venue."""

from __future__ import annotations

from decimal import Decimal
from functools import partial
from typing import TypeVar

from quorum.api.trading.views import Order, OrderStatus, VenueOrder
from quorum.reports.timeline.timeline import Timeline
from quorum.schemas.base import Event
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import ConfirmationRequested, ScheduleEnded, TradeApproved, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested, ends_order
from quorum.schemas.events.operations import AlertRaised

E = TypeVar("E", bound=Event)
DETAILS: dict[OrderStatus, str] = {
    "pending": "The request was sent, but the book has not answered yet. Check it later; do not send it again.",
    "awaiting_confirmation": "Nothing is traded unless a person confirms this in the inbox of the web UI.",
    "working": "Risk has approved the trade, and it is not completely filled yet.",
    "canceling": "The entry is being canceled, and may still fill until the venue answers.",
    "filled": "The trade is filled.",
    "ended": "The trade was canceled, expired or rejected at the venue. What had filled by then stays.",
}


def order_of(timeline: Timeline, request: TradeRequested) -> Order:
    """Return what has come of a request."""

    def since(kind: type[E]) -> list[E]:
        return timeline.between(request.seq, timeline.last_seq, kind)

    order = partial(Order, id=request.id, instrument=request.instrument, target=request.target)
    if alert := next((each for each in since(AlertRaised) if each.refuses == request.id), None):
        return order(status="rejected", detail=alert.text)
    if rejection := next((each for each in since(TradeRejected) if each.request == request.id), None):
        limit = f" ({rejection.limit} {rejection.limit_value}".rstrip() + ")" if rejection.limit else ""
        return order(status="rejected", detail=f"Nothing was traded: {rejection.reason}{limit}.")
    if approvals := {each.id: each for each in since(TradeApproved) if each.request == request.id}:
        sent = [each for each in since(OrderRequested) if each.approval in approvals and each.role in ("entry", "exit")]
        legs = [venue_order(timeline, each, each.limit_price) for each in sent]
        working = {each.id for each in sent if not any(map(ends_order, timeline.answers_to(each.id)))}
        last, ends = [*approvals.values()][-1], since(ScheduleEnded)
        is_running = last.style and all(each.approval != last.id for each in ends)
        handled = {each.approval for each in sent} | {id for each in ends for id in (each.approval, each.cause)}
        has_entered = last.reduce_only or sum(leg.filled for leg in legs if leg.role == "entry") >= last.quantity
        has_exited = all(leg.filled >= leg.quantity for leg in legs if leg.role == "exit")
        status: OrderStatus = "filled" if has_entered and has_exited else "ended"
        if is_running or working or approvals.keys() - handled:  # orders may be read later than their approvals
            is_canceling = not is_running and any(each.order in working for each in since(CancelRequested))
            status = "canceling" if is_canceling else "working"
        return order(status=status, detail=DETAILS[status], quantity=last.quantity, venue_orders=legs)
    if asked := next((each for each in since(ConfirmationRequested) if each.request == request.id), None):
        closes = f" It would close the present position of {asked.closes:f}." if asked.closes else ""
        detail = DETAILS["awaiting_confirmation"] + closes
        return order(
            status="awaiting_confirmation", detail=detail, quantity=asked.quantity, expires_at=asked.expires_at
        )
    return order(status="pending", detail=DETAILS["pending"])


def venue_order(timeline: Timeline, order: OrderRequested, level: Decimal | None) -> VenueOrder:
    """Return an order with the quantity that has filled."""
    fills = (each.quantity for each in timeline.answers_to(order.id) if isinstance(each, OrderFilled))
    return VenueOrder(
        instrument=order.instrument,
        role=order.role,
        side=order.side,
        quantity=order.quantity,
        filled=sum(fills, Decimal(0)),
        level=level,
    )
