"""The orders stage compares the orders that each goal calls for with those that are working, and sends the difference.

Receives:  the venue's acceptances, fills, cancels and rejections; corporate actions; and risk's approvals.
Owns:      `state/orders.py`: the working orders, and the lots that their entries have opened.
Emits:     `OrderRequested` and `CancelRequested`.

Stops and cancels are sent at once. An exit or an entry is first returned to `step`, which takes it through risk.
"""

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders import execution_reports
from quorum.agents.orders.execution_reports import on_fill, on_order_end, remember_if_real_executor
from quorum.agents.orders.protection import forget_closed_lots, reconcile_protection
from quorum.agents.orders.reconciliation import is_at_rest, reconcile_entries, reconcile_exits
from quorum.agents.orders.requests import (
    cancel_entries,
    place_entry,
    place_exit,
    place_takeover,
    refuse_takeover,
    renew_takeover,
)
from quorum.agents.orders.stalls import cancel_stalled
from quorum.schemas.base import Event
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import OrderAccepted

__all__ = [
    "cancel_entries",
    "cancel_stalled",
    "clear_rejection_backoffs",
    "forget_closed_lots",
    "is_at_rest",
    "on_adjustment",
    "on_event",
    "on_fill",
    "on_kill",
    "on_order_end",
    "place_entry",
    "place_exit",
    "place_takeover",
    "reconcile_entries",
    "reconcile_exits",
    "reconcile_protection",
    "refuse_takeover",
    "remember_if_real_executor",
    "renew_takeover",
]


def on_event(desk: Desk, event: Event) -> None:
    """Record the venue's acceptance of an order, or adjust the orders and lots to a corporate action."""
    instrument = desk.instruments.get(event.key)
    match event:
        case OrderAccepted() if instrument:
            execution_reports.record_acceptance(desk, instrument, event)
        case CorporateActionApplied() if instrument:
            if event.action == "split":
                execution_reports.adjust_for_split(instrument.orders, event)
            # The action may have paid shares out in cash.
            execution_reports.shrink_lots_to_position(instrument)


def on_adjustment(instrument: InstrumentState) -> None:
    """Shrink the lots after a position has shrunk without an order, as by a write-off."""
    execution_reports.shrink_lots_to_position(instrument)


def on_kill(instrument: InstrumentState) -> None:
    """Give the closing orders of a kill the shortest timeout, by forgetting the earlier ones that have stalled.

    A closing order that stops filling is canceled after a timeout, which doubles with each such stall.
    """
    instrument.orders.stall_count = 0


def clear_rejection_backoffs(instrument: InstrumentState) -> None:
    """Forget the venue's rejections when an operator resumes the book, so that the orders are tried again at once."""
    instrument.orders.backoffs.clear()
