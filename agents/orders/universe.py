"""Cancels the entries in an instrument that has left the book's universe."""

from __future__ import annotations

from quorum.agents.common.sizing import NO_MEMBER
from quorum.agents.orders.agent import Orders
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked


def on_clock_ticked(orders: Orders, event: ClockTicked) -> list[Event]:
    """Cancel the entries in the instruments that risk has just constrained."""
    left = [k for name in orders.view.risk.universe.changed if not orders.view.is_member(k := orders.index_of[name])]
    return [answer for k in left for answer in orders.cancel_entries(event, NO_MEMBER, k)]
