"""Replaces stops. The old stop is canceled only once the executor has accepted the new one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from decimal import Decimal

from quorum.agents.agent import Handler
from quorum.agents.entries.agent import ScheduledOrders
from quorum.agents.rules.money import ZERO, magnitude, multiply
from quorum.agents.rules.order import OTHER, SIGN, Levels, Order
from quorum.schemas.base import Event
from quorum.schemas.events.control import BookResumed
from quorum.schemas.events.execution import (
    ExitKind,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
)


class ManagedOrders(ScheduledOrders):
    """The orders agent, with stops that move. It finishes a replacement even if the book's settings have changed."""

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Add the operator's resume."""
        return {**super().handlers(), BookResumed: self.on_book_resumed}

    def on_book_resumed(self, event: BookResumed) -> Iterator[Event]:
        """Request the stops that were given up, with a new count of attempts."""
        entries, self.state.unprotected = self.state.unprotected, []
        for entry_id in entries:
            if entry := self.known(entry_id):
                entry.attempts = entry.attempts | {"stop": 0}
                yield from self._protect(event, entry_id, entry)

    def stops_of(self, entry_id: str) -> dict[str, Order]:
        """Return the stops of an entry that are working and not being canceled."""
        return {
            order_id: order
            for order_id, order in self.state.working.items()
            if order.protects == entry_id and order.role == "stop" and not order.canceling
        }

    def tighten(self, cause: Event, entry_id: str, price: Decimal, kind: ExitKind) -> list[Event]:
        """Request a stop at `price`, unless the entry's stop is as tight, is unanswered, or has begun to trade."""
        entry, stops = self.known(entry_id), self.stops_of(entry_id)
        if entry is None or entry.closed or any(stop.status != "accepted" for stop in stops.values()):
            return []
        now = entry.trigger_of("stop")
        if now is not None and (price <= now if entry.side == "buy" else price >= now):
            return []
        order = Order(
            index=entry.index,
            role="stop",
            side=OTHER[entry.side],
            quantity=entry.quantity,
            approval=entry.approval,
            protects=entry_id,
            exit_kind=kind,
            replaces=next(iter(stops), ""),
            moves_to=price,
        )
        return [self._request(cause, order, Levels(price, None))]

    def on_venue_answer(self, event: OrderAccepted | OrderFilled) -> tuple[Event, ...]:
        """Note the price of an entry's first fill. Let a moved stop take over from the one that it replaces."""
        order = self.known(event.order)
        if order and order.role == "entry" and type(event) is OrderFilled and not order.filled:
            order.first_price = event.price if self.book.exits.is_on else ZERO
        takes_over = order and order.moves_to and order.status == "requested"
        answers = super().on_venue_answer(event)
        if order and takes_over and (entry := self.known(order.protects)):
            tick = self.book.instruments[order.index].tick_size
            levels = Levels(order.moves_to, None, order.exit_kind).on_tick(tick, SIGN[order.side])
            entry.protection = entry.protection | {"stop": levels}
            if old := self.stops_of(order.protects).get(order.replaces):
                old.is_replaced = True
                return *answers, self._cancel(event, order.replaces, old, "the stop has moved")
        return answers

    def _replace_ended(self, event: OrderRejected | OrderCanceled | OrderExpired, order: Order) -> list[Event]:
        """Finish the work of a stop that triggered while it was replaced. A stop that has a stand-in needs nothing."""
        held = self._portfolio.quantity(order.index)
        if order.is_replaced and order.filled and multiply(held, SIGN[order.side]) < ZERO:
            return self._close_together(event, order, magnitude(held))
        others = self.stops_of(order.protects).values() if order.role == "stop" else ()
        if others and any(stop.moves_to for stop in (order, *others)):
            return []
        if order.moves_to and (entry := self.known(order.protects)) and entry.closed >= entry.filled:
            return []
        return super()._replace_ended(event, order)
