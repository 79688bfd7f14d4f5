"""Fills simulated orders against a recorded order book, tracking the liquidity that they use and their queue positions.

The recording does not contain these orders, so the assumptions are pessimistic: liquidity that they took is not
replaced, and orders that others cancel were behind them in the queue.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from math import inf

from quorum.agents.common.frame import QUOTE
from quorum.agents.common.money import ZERO, add, exact, subtract
from quorum.agents.common.order import SIGN
from quorum.replay.exchange.state import Held, Moment, Taken, Working
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.execution import Side

UNKNOWN = Decimal("Infinity")
"""The size at a price beyond the last level."""
OUT_OF_SIGHT_NS = NS_PER_MIN
"""How long what was taken is remembered beyond the last level. A price near it leaves and returns all the time."""
LONGEST_EXIT_NS = NS_PER_MIN
"""How long an exit at the market waits for more depth. A venue has levels beyond those that were recorded."""


def _size_at(quote: Moment, taker: Side, price: float) -> Decimal:
    """Return the size that a quote offers to a side at a price."""
    levels = quote.offers(taker)
    return UNKNOWN if SIGN[taker] * (price - next(reversed(levels))) > 0.0 else exact(levels.get(price, 0.0))


def offered(held: Held, order: Working, quote: Moment) -> Iterator[tuple[float, Decimal]]:
    """Yield the price and size of each order-book level within an order's limit, best first, less what
    we already took.
    """
    side = order.request.side
    for price, size in quote.offers(side).items():
        if not order.triggered and SIGN[side] * (price - order.level) > 0.0:
            return
        taken = held.taken.get((side, price))
        yield price, max(subtract(exact(size), taken.quantity), ZERO) if taken else exact(size)


def outlasts(order: Working, quote: Moment) -> bool:
    """Return whether an order's limit price lies beyond the deepest recorded level of the order book."""
    return _size_at(quote, order.request.side, order.level) == UNKNOWN


def is_overdue(order: Working, quote: Moment) -> bool:
    """Return whether a market exit has waited the maximum time for more liquidity in the recorded order book."""
    return order.reducing and order.triggered and quote.occurred_at - order.active_at >= LONGEST_EXIT_NS


def priority(order: Working) -> float:
    """Return a key that sorts resting limits by price, best first, and before all other orders."""
    is_resting = order.request.order_type == "limit" and not order.may_take
    return -SIGN[order.request.side] * order.level if is_resting else inf


def take(held: Held, side: Side, levels: list[tuple[float, Decimal]], quantity: Decimal, at: int) -> None:
    """Record the liquidity that a simulated fill has used, best level first, so that it cannot be used twice."""
    for price, size in levels:
        if part := min(size, quantity):
            before, seen_at = held.taken.get((side, price), (ZERO, 0))
            held.taken[side, price] = Taken(add(before, part), max(seen_at, at))
            quantity = subtract(quantity, part)


def release(held: Held, quote: Moment) -> None:
    """Stop deducting our simulated fills from order-book levels, as far as the recorded levels have
    shrunk or vanished.
    """
    for level, (quantity, seen_at) in [*held.taken.items()]:
        size, age = _size_at(quote, *level), quote.occurred_at - seen_at
        if age >= 0 and ZERO < size < UNKNOWN:
            held.taken[level] = Taken(min(quantity, size), quote.occurred_at)
        elif age >= (OUT_OF_SIGHT_NS if size else 0):
            del held.taken[level]


def reaching(order: Working, trade: Moment) -> Decimal:
    """Return how much of a market trade reaches our resting order: its size minus the queue ahead, which may be
    negative.
    """
    (price, size, aggressor), side = trade.values[:3], SIGN[order.request.side]
    ahead = UNKNOWN if order.ahead is None else order.ahead
    if side * (order.level - price) > 0.0 and aggressor != side:
        return exact(size)
    is_new = trade.occurred_at > order.queued_at  # else a quote has already shortened the queue by it
    return subtract(exact(size) if price == order.level and aggressor == -side and is_new else ZERO, ahead)


def queue(order: Working, moment: Moment, traded: Decimal) -> None:
    """Update a simulated limit order's queue position after a quote or a trade.

    `traded` is what we filled on its side.
    """
    side = order.request.side
    if moment.kind == QUOTE and order.may_take and not outlasts(order, moment):
        order.may_take, order.is_taking, order.ahead, order.walked_to = False, False, UNKNOWN, None
    if order.ahead is None:
        return
    if moment.kind != QUOTE:
        order.ahead = min(order.ahead, max(ZERO, subtract(traded, reaching(order, moment))))
    elif moment.occurred_at >= order.queued_at:
        size = _size_at(moment, "sell" if side == "buy" else "buy", order.level)
        order.ahead, order.queued_at = min(order.ahead, size), moment.occurred_at
