"""Keeps instruments flat while a breaker with the action `close` is open.

The strategy closes them as it does after the kill switch: manual positions too, and whatever still fills. Since this
agent runs after the orders agent, it also has the breakers check for a stop that was just given up.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorum.agents.agent import Agent, Handler, State
from quorum.agents.breakers.agent import Breakers
from quorum.agents.features import Features
from quorum.agents.orders import Orders
from quorum.agents.rules.crossing import would_keep
from quorum.agents.strategy import KILLED, Strategy
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected


class Closing(Agent[State]):
    """Tells the strategy which instruments an open breaker keeps flat."""

    name = "closing"

    def __init__(self, book: Book, board: Breakers, strategy: Strategy, features: Features, orders: Orders) -> None:
        """This agent must be restored after `board` and `strategy`."""
        super().__init__(book, State())
        self._board, self._strategy, self._features, self._orders = board, strategy, features, orders
        self._closed: dict[str, str] = {}

    def _restored(self) -> None:
        rules = {name: self._board.closes(k) for name, k in self.index_of.items()}
        self._closed = {name: f"the {rule} breaker closes the position" for name, rule in rules.items() if rule}
        self._strategy.keep_out(self.name, self._closed)

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for trips, resets, fills, and the events at which a stop may be given up."""
        return {
            BreakerTripped: self.on_breaker,
            BreakerReset: self.on_breaker,
            OrderFilled: self.on_order_filled,
            **dict.fromkeys((OrderRejected, OrderCanceled, OrderExpired, PositionChanged), self._board.check_stops),
        }

    def on_order_filled(self, event: OrderFilled) -> Iterable[Event]:
        """Make a side wait for a new signal if its stop or target fills before the breaker's exit."""
        if event.key in self._closed and (side := self._orders.side_protected_by(event.order)):
            k, signals = self.lead_of[event.key], self._strategy.state.signals.copy()
            signals[k, KILLED] = 0  # as it would be without the breaker
            if would_keep(k, side, self._features.state.rows, signals, self._strategy.rules):
                self._strategy.spend(k, side)
        return ()

    def on_breaker(self, event: BreakerTripped | BreakerReset) -> Iterable[Event]:
        """Close the positions that an open breaker covers, and release the other instruments."""
        if event.action != "close" and not self._closed:
            return ()
        self._restored()
        return [answer for name in self._closed for answer in self._strategy.propose(self.index_of[name], event)]
