"""Writes the executor's events. Each is queued for the log, and at once applied to the state by `apply.py`."""

from typing import Any

from quorum.agents.executor.apply import apply_event
from quorum.agents.executor.calls import PlannedOrder
from quorum.agents.executor.life import TRANSITIONS, Signal
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import plain
from quorum.schemas.base import Event, derived_id
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderExpired, OrderRejected
from quorum.schemas.events.placements import DifferenceFound, PlacementChanged, PlacementStarted
from quorum.schemas.fields import as_name


def write_event(
    state: ExecutorState,
    event_type: type[Event],
    event_id: str,
    instrument_id: str,
    venue_time: int = 0,
    **fields: Any,  # noqa: ANN401
) -> None:
    """Queue an event for the log, and apply it to the executor's state. `venue_time` is 0 if the venue gave none."""
    now = state.now
    occurred_at = min(venue_time or now, now)  # the venue's clock may be ahead of ours
    event = event_type(
        id=event_id, key=instrument_id, book=state.book, occurred_at=occurred_at, observed_at=now, **fields
    )
    state.outbox.append(event)
    apply_event(state, event)


def record_placement(
    state: ExecutorState, planned: PlannedOrder, client_id: str, send_by: int, oco_partner_id: str = ""
) -> None:
    """Log that an order is about to be sent to the venue under this client order id, which starts its tracking."""
    request = planned.order.request
    write_event(
        state,
        PlacementStarted,
        client_id,
        request.instrument,
        cause=request.id,
        order=request.id,
        order_type=planned.order_type,
        quantity=plain(planned.quantity),
        time_in_force=planned.time_in_force,
        send_by=send_by,
        limit_price=planned.limit_price and plain(planned.limit_price),
        trigger_price=planned.trigger_price and plain(planned.trigger_price),
        partner=oco_partner_id,
        stop=planned.attached_stop.request.id if planned.attached_stop else "",
        stop_price=planned.attached_stop_price and plain(planned.attached_stop_price),
    )


def accept_order(state: ExecutorState, order: RequestedOrder, venue_order_id: str = "") -> None:
    """Emit `OrderAccepted`, unless the order was accepted before or has ended."""
    if order.is_accepted or order.is_ended:
        return
    order_id = order.request.id
    write_event(
        state,
        OrderAccepted,
        f"{order_id}/accepted",
        order.request.instrument,
        cause=order_id,
        order=order_id,
        venue_order=venue_order_id,
    )


def end_order(
    state: ExecutorState,
    order: RequestedOrder,
    event_type: type[OrderCanceled | OrderRejected | OrderExpired],
    reason: str = "",
) -> None:
    """Log that one of the book's orders has been canceled, been rejected or expired.

    A rejection of an order that was already accepted is logged as a cancel.
    """
    if event_type is OrderRejected and order.is_accepted:
        event_type = OrderCanceled
    order_id = order.request.id
    fields: dict[str, Any] = {} if event_type is OrderExpired else {"reason": as_name(reason)}
    write_event(
        state, event_type, f"{order_id}/end", order.request.instrument, cause=order_id, order=order_id, **fields
    )


def advance_placement(
    state: ExecutorState,
    placement: TrackedPlacement,
    signal: Signal,
    venue_order_id: str = "",
    reason: str = "",
    **amended_fields: object,
) -> None:
    """Advance a placement's status by the transition table, and log any new status or new venue order id.

    `amended_fields` are further fields of that event, such as a stop's new quantity.
    """
    status = TRANSITIONS.get((placement.status, signal), placement.status)
    new_venue_order_id = "" if venue_order_id in placement.venue_order_ids else venue_order_id
    if status == placement.status and not new_venue_order_id:
        return

    client_id = placement.params.id
    write_event(
        state,
        PlacementChanged,
        f"{client_id}/{placement.change_count}",
        placement.params.instrument,
        venue_time=0,
        cause=client_id,
        placement=client_id,
        status=status,
        filled=plain(max(placement.reported_filled, placement.booked_quantity)),
        venue_order=new_venue_order_id,
        reason=as_name(reason),
        **amended_fields,
    )


def report_mismatch(state: ExecutorState, mismatch: VenueMismatch) -> None:
    """Log a mismatch between the book and the venue, which then becomes an alert."""
    short_printable_text = as_name(mismatch.text)  # the event's field has the same limits as a name
    write_event(
        state,
        DifferenceFound,
        derived_id(f"{mismatch.instrument}/{mismatch.text}", state.book, state.now),
        mismatch.instrument,
        about=mismatch.kind,
        text=short_printable_text,
        advice=mismatch.advice,
        halts=mismatch.halts,
    )
