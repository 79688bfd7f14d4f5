"""Keeps entries within a broker's buying power, so that the last purchase of a rotation shrinks and is not rejected.

The broker's figure counts, since it knows the owner's other positions and orders. It is read again only if it is tight.
"""

from collections.abc import Iterable
from decimal import Decimal

from quorum.agents.executor.constants import POLL_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import UNLIMITED
from quorum.schemas.events.execution import Side

SHORT_RESERVE = Decimal("1.03")
"""A short sale needs this much buying power per dollar. Alpaca values it at 3 % above the ask."""
AMPLE_MULTIPLE = 2
"""From this multiple of an entry's cost on, an older figure will do."""


def max_entry_notional(buying_power: Decimal | None, side: Side) -> Decimal:
    """Return the largest notional that the broker's buying power allows for an entry; infinite if it reports none.

    A short sale reserves more than its notional, so the result is lower for `sell`.
    """
    if buying_power is None:
        return UNLIMITED
    return buying_power if side == "buy" else buying_power / SHORT_RESERVE


def must_be_read(state: ExecutorState, side: Side, cost: Decimal) -> bool:
    """Return whether to read the broker's buying power again before an entry, because it is tight and out of date."""
    is_tight = max_entry_notional(state.buying_power, side) < AMPLE_MULTIPLE * cost
    return is_tight and state.now - state.buying_power_read_at >= POLL_NS


def will_grow(instruments: Iterable[TradedInstrument], now: int) -> bool:
    """Return whether buying power is about to rise: an exit is due, or an order in flight will free its reserve."""
    for instrument in instruments:
        if any(order.is_market_exit and order.request.place_from <= now for order in instrument.orders.values()):
            return True
        if any(placement.is_immediate for placement in instrument.working_placements.values()):
            return True
    return False
