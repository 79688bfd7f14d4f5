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

PATIENCE_S = 10
"""Trading time without a fill after which a closing order has stalled. A kill waits 30 s for its outcome."""
MAX_DOUBLINGS = 5
"""The patience doubles with each stall in a row, so that a halted market does not get a new order every 10 s."""
STALLED = "it has stopped filling, and the position must be closed"


def is_watched(desk: Desk, instrument: InstrumentState, order: Order) -> bool:
    """Return whether an order closes at the market, at the user's own executor. A stop does so from its first fill."""
    if desk.is_simulated:
        return False
    account = desk.book.accounts.get(venue_of(instrument.name))
    if account and account.kind != "own":
        return False

    params = order.params
    if params.role == "exit":
        return not (params.limit or order.awaits_auction_until)
    return params.role == "stop" and order.has_filled


def cancel_stalled(desk: Desk, instrument: InstrumentState) -> None:
    """Cancel the stalled closing orders of a position that must be closed, and set a timer for the others.

    An order that the executor has not answered is left alone, because it would not answer a cancel either.
    """
    if not (instrument.position.quantity and must_close(desk, instrument)):
        return

    orders = instrument.orders
    patience = (PATIENCE_S << min(orders.stall_count, MAX_DOUBLINGS)) * NS_PER_S
    for order in (*orders.working.values(), *orders.protective.values()):
        if order.is_canceling or not order.progressed_at:
            continue
        stalls_at = instrument.clock.after(order.progressed_at, patience)
        if desk.now < stalls_at:
            agenda.set_timer(desk, stalls_at, instrument)
        else:
            order.has_stalled = True
            orders.stall_count += 1
            cancel(desk, instrument, order, STALLED)
