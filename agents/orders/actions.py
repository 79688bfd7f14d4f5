"""Restates the orders after a split, as their executor does, and gives them up after a delisting."""

from __future__ import annotations

from quorum.agents.common.actions import DELISTED, new_level, new_lots, new_progress
from quorum.agents.common.money import ZERO
from quorum.agents.common.order import Levels, Order
from quorum.agents.orders.agent import Orders
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionApplied


def on_action_applied(orders: Orders, event: ActionApplied) -> list[Event]:
    """Follow an action. A schedule ends at a split, since its approval is in old shares."""
    state, k = orders.state, orders.index_of[event.key]
    if event.action != "split":
        return orders.cancel_entries(event, DELISTED, k) if event.action == "delisting" else []
    for order in (*state.working.values(), *state.done.values()):
        if order.index == k:
            _restate(order, event)
    orders.view.revalue(k, "orders")
    has_schedule = any(each.index == k for each in state.schedules.values())
    return orders.cancel_entries(event, "the shares have been split", k) if has_schedule else []


def _restate(order: Order, split: ActionApplied) -> None:
    order.quantity, order.filled = new_progress(order.quantity, order.filled, split, opens=order.role == "entry")
    order.closed, order.part_of = new_lots(order.closed, split), new_lots(order.part_of, split)
    order.first_price, order.moves_to = new_level(order.first_price, split) or ZERO, new_level(order.moves_to, split)
    order.price = new_level(order.price, split)
    order.protection = {
        role: Levels(new_level(levels.price, split), new_level(levels.distance, split), levels.kind, levels.percent)
        for role, levels in order.protection.items()
    }
