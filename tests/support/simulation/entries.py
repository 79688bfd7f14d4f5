"""Checks the limit orders of `execution.style`, and the choice of a venue.

An entry is one order beside the last price, which ends with its lifetime. A routed symbol is held at one venue at a
time, the cheapest that was able.
"""

from collections.abc import Iterator
from decimal import Decimal
from typing import TYPE_CHECKING

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from tests.support.simulation.sessions import trading_time

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker

BPS = Decimal("0.0001")


def wrong_entries(event: Event, checker: Checker) -> Iterator[str]:
    """Yield what is wrong with an event that the checker has just processed."""
    book = checker.book
    if isinstance(event, TradeApproved) and not event.reduce_only and book.execution.route:
        yield from _of_routing(event, checker)
    elif isinstance(event, CancelRequested) and event.order not in checker.orders:
        yield "a cancel came before its order"
    elif isinstance(event, OrderRequested) and event.role == "entry" and book.execution.entries_rest:
        yield from _of_style(event, checker)
    elif isinstance(event, OrderFilled) and event.liquidity == "taker":
        order = checker.orders.get(event.order)
        if order and order.request.post_only:
            yield "a post-only order took liquidity"


def _of_style(entry: OrderRequested, checker: Checker) -> Iterator[str]:
    book = checker.book
    decision = checker.orders[entry.id].decision
    if decision is None or entry.trigger_price:
        return
    if entry.limit_price is None or entry.post_only != (book.execution.style == "post_only"):
        yield "an entry is not of the book's style"
        return
    may_have_own_price = book.strategy.code or book.strategy.rule == "external" or decision.approval.request
    if may_have_own_price and not decision.approval.style:
        return

    [instrument] = [each for each in book.instruments if each.id == entry.instrument]
    price = decision.prices[entry.key]
    tick = instrument.at(entry.observed_at).tick_size or price * BPS / 1_000
    offset = (price - entry.limit_price) * (1 if entry.side == "buy" else -1)
    if abs(offset - price * Decimal(repr(book.execution.offset_bps)) * BPS) > tick:
        yield f"a limit of {entry.limit_price} is not beside the price of {price}"
    if entry.quantity * entry.limit_price * instrument.multiplier < instrument.min_notional:
        yield "a limit order is below the minimum notional"
    lifetime_s = book.execution.lifetime_s or 5 * book.features.bar_s
    if not entry.expires_at or trading_time(book, entry.observed_at, entry.expires_at) > lifetime_s * NS_PER_S:
        yield "a limit order outlasts its lifetime"


def _of_routing(approval: TradeApproved, checker: Checker) -> Iterator[str]:
    symbol = approval.instrument.split("@")[0]
    for name, held in checker.accounts.quantity.items():
        working = (each for each in checker.orders.values() if each.left and each.request.key == name)
        is_entering = any(each.request.role == "entry" for each in working)
        if name != approval.instrument and name.split("@")[0] == symbol and (held or is_entering):
            yield f"the symbol is still held as {name}"

    side = 1 if approval.side == "buy" else -1
    able = {route.instrument: side * route.net_price for route in approval.routes if not route.excluded}
    if approval.routes and approval.instrument not in able:
        yield "its venue was excluded"
    elif approval.routes and able[approval.instrument] > min(able.values()):
        yield "another venue was cheaper"
