"""Cancels a closing order that has stopped filling, so that a forced close does not wait behind it for ever.

A market order or a triggered stop can rest: the market may be thin, or the venue's price band may have turned its rest
into a limit order. Quorum's executor replaces such an order itself, and the simulated exchange fills it with the next
price. So only the orders of the user's own executor are watched here.
"""

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.reconciliation import must_close
from quorum.agents.orders.requests import cancel
from quorum.agents.state.orders import Order
from quorum.schemas.base import NS_PER_S, venue_of

STALL_TIMEOUT_S = 10
"""The trading time without a fill after which a closing order has stalled. A kill waits 30 s for its outcome."""
MAX_DOUBLINGS = 5
STALLED = "it has stopped filling, and the position must be closed"


def can_stall(desk: Desk, instrument: InstrumentState, order: Order) -> bool:
    """Return whether an order is closing a position at the market, through the user's own executor."""
    # Quorum's executor and the simulated exchange finish such orders by themselves.
    if desk.is_simulated:
        return False
    account = desk.book.accounts.get(venue_of(instrument.name))
    if account and account.kind != "own":
        return False

    # A limit exit and one for an auction are meant to wait. A stop is a market order from its first fill on.
    params = order.params
    if params.role == "exit":
        return not (params.limit or order.awaits_auction_until)
    return params.role == "stop" and order.has_filled


def cancel_stalled(desk: Desk, instrument: InstrumentState) -> None:
    """Cancel the closing orders that have stopped filling although the position must be closed, so that new ones go."""
    if instrument.position.quantity == 0 or not must_close(desk, instrument):
        return

    # The timeout doubles with each stall in a row, so that a halted market does not get a new order every 10 s.
    orders = instrument.orders
    timeout_ns = STALL_TIMEOUT_S * (1 << min(orders.stall_count, MAX_DOUBLINGS)) * NS_PER_S
    for order in (*orders.working.values(), *orders.protective.values()):
        # Only a closing order at the user's own executor gets a `progressed_at`, when it is accepted or partly filled.
        # One that the executor has not answered is left alone, because a cancel would not be answered either.
        is_watched = order.progressed_at != 0
        if order.is_canceling or not is_watched:
            continue
        stalls_at = instrument.clock.after(order.progressed_at, timeout_ns)
        if desk.now < stalls_at:
            agenda.set_timer(desk, stalls_at, instrument)
        else:
            order.has_stalled = True
            orders.stall_count += 1
            cancel(desk, instrument, order, STALLED)
