"""Compares each fill with the price that its order was expected to get.

Orders that were working before the breaker was turned on are not checked.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.order import SIGN
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.board import breach
from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderFilled, OrderRequested


def on_order_requested(risk: Risk, event: OrderRequested) -> Iterable[Event]:
    """Expect the order's trigger, else its limit, else the last price."""
    state, known = risk.state.slippage, risk.view.orders.known
    state.expected = {order: price for order, price in state.expected.items() if known(order)}
    last = 0.0 if event.counts_from_fill else risk.view.market.prices.item(risk.index_of[event.instrument])
    state.expected[event.id] = float(event.trigger_price or event.limit_price or last)
    return ()


def on_order_filled(risk: Risk, event: OrderFilled) -> Iterable[Event]:
    """Check a fill. A better price than expected trips nothing."""
    known, price, expected = risk.view.orders.known, float(event.price), risk.state.slippage.expected.get(event.order)
    if expected == 0.0 and (order := known(event.order)) and (entry := known(order.protects)):
        expected = 0.0 if order.is_replaced else float(entry.trigger_of(order.role) or 0.0)
    worse_bps = 10_000.0 * SIGN[event.side] * (price - expected) / abs(expected) if expected else 0.0
    return breach(risk, event, "slippage", worse_bps)


HANDLERS = {OrderRequested: on_order_requested, OrderFilled: on_order_filled}
