"""Cancels the entries that no longer fit once all bars of their moment have been read. See `risk.recheck`."""

from __future__ import annotations

from quorum.agents.common.sizing import NO_LONGER_FITS
from quorum.agents.orders.agent import Orders
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked


def on_clock_ticked(orders: Orders, event: ClockTicked) -> list[Event]:
    """Cancel the entries that risk has just refused."""
    risk = orders.view.risk
    waiting = (each.instrument for each in risk.set_by("refusal"))
    names = [name for name in waiting if (wait := risk.misfit(name)) and wait.since == event.observed_at]
    listings = (k for name in names for k in orders.listings[orders.index_of[name]])
    return [answer for k in listings for answer in orders.cancel_entries(event, NO_LONGER_FITS, k)]
