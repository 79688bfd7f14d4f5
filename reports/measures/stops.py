"""Measures what stops cost: how far from their triggers they were filled."""

from __future__ import annotations

from collections import Counter
from decimal import Decimal
from typing import NamedTuple

from quorum.agents.common.money import ZERO, exact
from quorum.reports.resting import level_of
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled, OrderRequested

_TEN_THOUSAND = Decimal(10_000)


class StopCosts(NamedTuple):
    """Cost of all stops of a run against their triggers, in the book's currency."""

    fills: int = 0
    cost: float = 0.0
    slippage: float = 0.0
    """Part of `cost` that the venue's slippage caused, computed from the fill price."""


class StopFills:
    """Compares each fill of a stop with its trigger. Fills come in order, an entry's before those of its stop."""

    def __init__(self, book: Book) -> None:
        """Read the multipliers and the slippage of a book."""
        self._multiplier = {instrument.id: instrument.multiplier for instrument in book.instruments}
        self._slip = exact(book.venue.slippage_bps) / _TEN_THOUSAND
        self._entered: dict[str, Decimal] = {}
        """Price of the first fill of each entry."""
        self.kinds: Counter[str] = Counter()
        """Number of fills by the kind of stop."""
        self._cost = self._slippage = ZERO

    def add(self, fill: OrderFilled, order: OrderRequested | None) -> None:
        """Add a fill. `order` is None if it is missing from the log."""
        if order is None:
            return
        if order.role == "entry":
            self._entered.setdefault(order.id, fill.price)
        trigger = self.trigger(order)
        if order.order_type != "stop" or trigger is None:
            return
        sign = 1 if fill.side == "sell" else -1
        notional = fill.quantity * self._multiplier[order.instrument]
        self.kinds[order.purpose] += 1
        self._cost += sign * (trigger - fill.price) * notional
        self._slippage += fill.price * self._slip * notional

    def trigger(self, order: OrderRequested) -> Decimal | None:
        """Return the trigger of a stop or target. A distance is measured from the first fill of its entry."""
        return level_of(order, self._entered.get(order.protects)) if order.trigger_distance else order.trigger_price

    def total(self) -> StopCosts:
        """Return the totals so far."""
        return StopCosts(self.kinds.total(), float(self._cost), float(self._slippage))
