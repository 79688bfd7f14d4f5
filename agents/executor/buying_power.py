"""Keeps entries within a broker's buying power, so that the last purchase of a rotation shrinks and is not refused.

The broker's figure counts, since it knows the owner's other positions and orders. It is read again only if it is tight.
"""

from decimal import Decimal

from quorum.agents.executor.state import POLL_NS, ExecutorState
from quorum.ledger.money import UNLIMITED
from quorum.schemas.events.execution import Side

SHORT_RESERVE = Decimal("1.03")
"""Buying power that a short sale needs per dollar. Alpaca values it at 3 % above the ask."""
AMPLE = 2
"""Multiple of an entry's cost from which an older figure will do."""


def available(state: ExecutorState, side: Side) -> Decimal:
    """Return the largest notional that the broker's buying power allows for an entry; infinite if it reports none.

    A short sale reserves more than its notional, so the result is lower for `sell`.
    """
    if state.buying_power is None:
        return UNLIMITED
    return state.buying_power if side == "buy" else state.buying_power / SHORT_RESERVE


def must_be_read(state: ExecutorState, side: Side, cost: Decimal) -> bool:
    """Return whether to read the broker's buying power again before an entry, because it is tight and out of date."""
    return available(state, side) < AMPLE * cost and state.now - state.buying_power_at >= POLL_NS


def will_grow(state: ExecutorState) -> bool:
    """Return whether buying power is about to rise: an exit is due, or an order in flight will free its reserve."""
    for instrument in state.instruments.values():
        has_due_exit = any(
            order.is_market_exit and order.request.place_from <= state.now for order in instrument.orders.values()
        )
        if has_due_exit or any(placed.is_immediate for placed in instrument.live.values()):
            return True
    return False
