"""Compares the stops and take-profits that each lot should have with those that are working.

Here the new order comes first, and the old one is canceled once the venue has accepted it. So a position is never
without its stop.
"""

from __future__ import annotations

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals.following import follows_ticks, trails_of
from quorum.agents.goals.levels import tightest
from quorum.agents.orders.reconciliation import is_backing_off
from quorum.agents.orders.requests import cancel, place_protection
from quorum.agents.state.trading import Order, Trigger
from quorum.ledger.money import ZERO
from quorum.schemas.events.execution import REMOVED, ExitKind, OrderRole, role_name


def reconcile_protection(desk: Desk, holding: Holding) -> None:
    """Place stops and take-profits for every entry that is held or may still fill, and cancel those no
    longer needed.
    """
    orders, trade = holding.orders, holding.trade
    resting: dict[tuple[str, OrderRole], list[Order]] = {}
    for order in orders.protective.values():
        if not order.is_canceling:
            resting.setdefault((order.protects, order.terms.role), []).append(order)
    forget_closed_lots(desk, holding)
    for entry, lot in list(orders.lots.items()):
        if lot.held and trade:
            stop, profit = tightest(lot.side, trade.stop, trade.stops.get(entry)), trade.take_profit
            lot.stop, lot.take_profit = Trigger(stop) if stop else None, Trigger(profit) if profit else None
            atr = trade.managed.atr if trade.managed else ZERO
            lot.trails = trails_of(desk, holding, trade.trail_pct, atr) if follows_ticks(desk) else ()
        if lot.stop or lot.take_profit or resting:
            _keep_at(desk, holding, entry, "stop", lot.stop, resting.pop((entry, "stop"), []))
            _keep_at(desk, holding, entry, "take_profit", lot.take_profit, resting.pop((entry, "take_profit"), []))
    for idle in resting.values():
        for order in idle:
            cancel(desk, holding, order, "position closed")


def forget_closed_lots(desk: Desk, holding: Holding) -> None:
    """Drop the lots that hold nothing and can no longer fill. An instrument without lots is no longer active."""
    orders = holding.orders
    for entry, lot in list(orders.lots.items()):
        if not lot.held and entry not in orders.working:
            del orders.lots[entry]
    if not (orders.lots or holding.position.quantity):
        desk.active.pop(holding.name, None)
        holding.units = 0.0  # the loss breakers update only those of active instruments
        orders.backoffs.pop("move", None)


def _keep_at(
    desk: Desk, holding: Holding, entry: str, role: OrderRole, level: Trigger | None, resting: list[Order]
) -> None:
    """Bring a lot's stop or take-profit to a level, one move at a time. `resting` are its orders, oldest first."""
    newest = resting.pop() if resting else None
    if newest and not newest.is_accepted:
        return
    for order in resting:
        if not order.has_filled:
            cancel(desk, holding, order, f"the {role_name(role)} has moved")
    trade, lot = holding.trade, holding.orders.lots[entry]
    if newest and newest.level == level and (role != "stop" or newest.trails == lot.trails):
        return
    if newest and (newest.has_filled or (trade and trade.ended_by)):
        return
    if newest and level is None:
        cancel(desk, holding, newest, REMOVED)
    elif level and not is_backing_off(desk, holding, "move" if newest else role):
        kind: ExitKind = "rule_stop" if role == "stop" else "rule_take_profit"
        if role == "stop" and trade and level.price == trade.widest_stop:
            kind = trade.widest_kind
        place_protection(desk, holding, entry, role, level, kind if lot.held else None, newest.id if newest else "")
