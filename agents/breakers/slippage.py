"""Compares each fill with the price that its order was expected to get."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorum.agents.agent import Agent, Handler, State
from quorum.agents.breakers.board import Board
from quorum.agents.orders import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.order import SIGN
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import Breaker
from quorum.schemas.events.execution import OrderFilled, OrderRequested


class SlippageState(State, kw_only=True):
    """Prices by order, for the orders that the book remembers."""

    expected: dict[str, tuple[str, float]]
    """A price, or an entry and the signed distance from its first fill."""
    first_fills: dict[str, float]


class Slippage(Agent[SlippageState]):
    """Trips the breaker for fills that are far worse than expected."""

    name = "slippage"
    rules: tuple[Breaker, ...] = ("slippage",)

    def __init__(self, book: Book, board: Board, portfolio: Portfolio, orders: Orders) -> None:
        """Start without expectations. Orders that are already working are not checked."""
        super().__init__(book, SlippageState(expected={}, first_fills={}))
        self._board, self._portfolio, self._orders = board, portfolio, orders

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for orders and their fills."""
        return {OrderRequested: self.on_order_requested, OrderFilled: self.on_order_filled}

    def on_order_requested(self, event: OrderRequested) -> Iterable[Event]:
        """Expect the order's trigger, else its limit, else the last price."""
        state, known = self.state, self._orders.known
        state.expected = {order: price for order, price in state.expected.items() if known(order)}
        state.first_fills = {order: price for order, price in state.first_fills.items() if known(order)}
        if event.trigger_distance and not event.trigger_price:
            side = SIGN[event.side] if event.role == "stop" else -SIGN[event.side]
            state.expected[event.id] = event.protects, side * float(event.trigger_distance)
        else:
            last = self._portfolio.prices.item(self.index_of[event.instrument])
            state.expected[event.id] = "", float(event.trigger_price or event.limit_price or last)
        return ()

    def on_order_filled(self, event: OrderFilled) -> Iterable[Event]:
        """Check a fill. A better price than expected trips nothing."""
        state, price = self.state, float(event.price)
        state.first_fills.setdefault(event.order, price)
        entry, expected = state.expected.get(event.order, ("", 0.0))
        if entry:
            expected = state.first_fills[entry] + expected if entry in state.first_fills else 0.0
        worse_bps = 10_000.0 * SIGN[event.side] * (price - expected) / expected if expected > 0.0 else 0.0
        is_beyond = worse_bps > (self.book.breakers.max_slippage_bps or 0.0)
        return self._board.breach(event, "slippage", worse_bps, event.key) if is_beyond else ()
