"""Invariants that hold after every fill, no matter what the market, the venue and the operators have done.

The breakers check them on each change of a position, and block new positions once one is broken. Tests check them after
every event.
"""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.money import ZERO, add, magnitude, multiply, subtract
from quorum.agents.common.order import SIGN, Order
from quorum.agents.common.records import CLOSE, PRICE, RETURN
from quorum.agents.state.view import View
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import EXTERNAL, OrderFilled, PositionAdjusted, forced_by

MOST_MOVE = 2
"""Maximum ratio between a fill's price and the recent prices, in either direction."""


def broken_by(event: PositionChanged, view: View) -> str:
    """Return which invariant a position change breaks, in one sentence, or an empty string."""
    if event.order.startswith(EXTERNAL):
        if forced := forced_by(event.order):
            return f"the venue closed the position by {forced}"
        return f"someone else has closed {'a part of ' if event.quantity else ''}the position"
    broken = "" if event.reason else _broken_by_fill(view.orders.known(event.order), event.quantity)
    return broken or ("" if is_conserved(view) else "cash and positions do not add up to the fills")


def _broken_by_fill(order: Order | None, held: Decimal) -> str:
    if order is None:
        return f"an order filled that the book does not know{', and what it opened may have no stop' if held else ''}"
    is_on_its_side = held * SIGN[order.side] > ZERO  # otherwise the entry filled before the old position's exit
    if order.role == "entry" and is_on_its_side and magnitude(held) > (approved := order.part_of or order.quantity):
        return f"an entry of {approved} led to a position of {held}"
    if order.role != "entry" and is_on_its_side:
        return f"an order that may only reduce led to a position of {held}"
    if order.role == "entry" and order.has_lost("stop"):
        return f"the venue keeps no stop for a position of {held}"
    return ""


def misadjusted(event: PositionAdjusted, held: Decimal) -> str:
    """Return what is wrong with an adjustment of the position `held`: it may not open one, which would have no stop."""
    after = add(held, event.quantity)
    if after and after * held <= ZERO:
        return f"an adjustment for {event.reason} turned a position of {held} into {after}"
    return ""


def is_owners(fill: OrderFilled, held: Decimal) -> bool:
    """Return whether someone else's trade would open, increase or reverse the position `held`."""
    is_external = fill.order.startswith(EXTERNAL) and not forced_by(fill.order)
    return is_external and fill.quantity > multiply(held, Decimal(-SIGN[fill.side]))


def implausible(fill: OrderFilled, view: View) -> str:
    """Return what is implausible about a fill's price, or an empty string.

    A stop may have filled anywhere in the last bar, so the last two closes count as well as the last price. So does the
    price that the order has waited for, which a wick may have reached.
    """
    k, item = view.index_of[fill.key], view.market.rows.item
    price = item(k, PRICE)
    if not price or price / MOST_MOVE < float(fill.price) < price * MOST_MOVE:  # nearly every fill
        return ""
    tick, growth = float(view.book.instruments[k].tick_size or 0), 1.0 + item(k, RETURN)
    close = item(k, CLOSE) or price
    order = view.orders.known(fill.order)
    entry = view.orders.known(order.protects) if order else None
    own = entry.trigger_of(order.role) if order and entry else order and order.price
    recent = price, close, close / growth if growth > 0.0 else close, float(own) if own and own > ZERO else price
    if min(*recent, growth, float(fill.price)) < 0.0:  # ratios say nothing around zero
        return ""
    low, high = min(recent) / MOST_MOVE - tick, max(recent) * MOST_MOVE + tick
    return "" if low <= fill.price <= high else f"an order filled at {fill.price} while the price was {price:g}"


def is_conserved(view: View) -> bool:
    """Return whether cash equals starting cash plus realized PnL, less fees and the cost of open positions.

    Each currency must add up on its own.
    """
    accounts, cost = view.portfolio, view.total(_cost, None, reads=())
    for currency, balance in accounts.balances.items():
        if balance.cash != subtract(balance.earned, view.total(_cost, currency, reads=())):
            return False
        cost = add(cost, balance.booked)  # a part of the totals, but not of this cash
    return accounts.cash == subtract(subtract(add(view.book.cash, accounts.realised), accounts.fees), cost)


def _cost(view: View, k: int, currency: str | None) -> Decimal:
    if purchase := view.portfolio.purchases.get(view.instruments[k]):
        return ZERO if currency else purchase.paid
    return view.portfolio.positions[k].cost if view.rates.foreign.get(k) == currency else ZERO
