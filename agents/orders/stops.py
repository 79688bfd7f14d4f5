"""Keeps the stops of open positions where the strategy wants them."""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.money import ZERO, level_on_tick, multiply
from quorum.agents.common.order import OTHER, Levels, Order
from quorum.agents.orders.agent import Orders
from quorum.schemas.base import Event
from quorum.schemas.events.execution import ExitKind, OrderFilled


def follow(orders: Orders, entry: Event) -> list[Event]:
    """Request the stops that are not where they should be, in the instruments that a journal entry has changed."""
    view = orders.view
    answers: list[Event] = []
    for k in sorted(view.changed):
        position = view.strategy.exits.positions.get(view.instruments[k])
        kind = position.stop_kind if position else None
        if position and kind and "stop" not in position.pauses and view.is_staying_open(position):
            tick = orders.book.instruments[position.index].at(entry.observed_at).tick_size
            price = level_on_tick(multiply(position.stop, position.side), tick, -position.side) or ZERO
            for entry_id in position.entries:
                answers += _tighten(orders, entry, entry_id, price, kind)
    return answers


def _tighten(orders: Orders, cause: Event, entry_id: str, price: Decimal, kind: ExitKind) -> list[Event]:
    """Request a stop at `price`, unless the entry's stop is as tight, is unanswered, or has begun to trade."""
    entry, stops = orders.state.known(entry_id), orders.protection_of(entry_id, "stop")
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
    return [orders.request(cause, order, Levels(price, None))]


def on_order_filled(orders: Orders, event: OrderFilled) -> list[Event]:
    """Cancel the adds to a position once the stop or the target of any of its entries has traded."""
    order, position = orders.state.known(event.order), orders.view.strategy.exits.positions.get(event.key)
    if order and position and order.protects in position.entries:
        return orders.cancel_entries(event, f"its {order.role} has traded", order.index, OTHER[order.side])
    return []
