"""The price that an order waits for. Venues, executors and reports all follow these rules."""

from decimal import Decimal

from quorum.ledger.money import ZERO, add, distance_of, plain, subtract
from quorum.schemas.events.execution import OrderRequested


def waits_above(order: OrderRequested) -> bool:
    """Return whether an order trades when the price rises to its level."""
    return (order.order_type == "stop") == (order.side == "buy")


def has_reached(order: OrderRequested, level: Decimal, price: Decimal) -> bool:
    """Return whether `price` has reached an order's trigger or limit price `level`, in the direction it waits for."""
    return price >= level if waits_above(order) else price <= level


def level_of(order: OrderRequested, first_price: Decimal | None, tick: Decimal | None) -> Decimal | None:
    """Return an order's trigger price, or else its limit price; None if it has neither.

    A trigger that is given as a distance is counted from `first_price`, the first fill of the entry that the order
    protects. `tick` is None for an instrument without a tick size.
    """
    if first_price is None or not order.counts_from_fill:
        return order.trigger_price or order.limit_price
    distance = order.trigger_distance or distance_of(first_price, order.trigger_pct or ZERO, tick)
    return plain((add if waits_above(order) else subtract)(first_price, distance))
