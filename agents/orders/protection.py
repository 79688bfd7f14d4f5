"""Compares the stops and take-profits that each lot should have with those that are working.

Here the new order comes first, and the old one is canceled once the venue has accepted it. So a position is never
without its stop.
"""

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals.following import follows_ticks, trails_of
from quorum.agents.goals.levels import tightest
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.reconciliation import is_backing_off
from quorum.agents.orders.requests import cancel, place_protection
from quorum.agents.state.goals import PriceLevel, Trade
from quorum.agents.state.orders import Order
from quorum.ledger.money import ZERO
from quorum.schemas.events.execution import REMOVED, ExitKind, OrderRole, role_name


def reconcile_protection(desk: Desk, instrument: InstrumentState) -> None:
    """Give each entry that is held or may still fill its stop and take-profit, and cancel those that are left over."""
    orders = instrument.orders
    resting: dict[tuple[str, OrderRole], list[Order]] = {}  # by the entry that they protect, and their role
    for order in orders.protective.values():
        if order.is_relied_on:
            resting.setdefault((order.protects, order.params.role), []).append(order)

    forget_closed_lots(desk, instrument)
    for entry, lot in list(orders.lots.items()):
        if lot.quantity and instrument.trade:
            _follow_trade(desk, instrument, instrument.trade, entry)
        if lot.stop or lot.take_profit or resting:
            _keep_at(desk, instrument, entry, "stop", lot.stop, resting.pop((entry, "stop"), []))
            _keep_at(desk, instrument, entry, "take_profit", lot.take_profit, resting.pop((entry, "take_profit"), []))

    # What no lot has claimed protects nothing.
    for left_over in resting.values():
        for order in left_over:
            cancel(desk, instrument, order, "position closed")


def _follow_trade(desk: Desk, instrument: InstrumentState, trade: Trade, entry: str) -> None:
    """Give a lot that is held the levels of the whole position. An add keeps a nearer stop of its own."""
    lot = instrument.orders.lots[entry]
    stop = tightest(lot.side, trade.stop, trade.stops.get(entry))
    lot.stop = PriceLevel(stop) if stop else None
    lot.take_profit = PriceLevel(trade.take_profit) if trade.take_profit else None

    # `trails` tell a simulated venue how to move the stop within a bar. Only `exits.follow: ticks` uses them.
    lot.trails = ()
    if follows_ticks(desk):
        atr = trade.exit_state.atr if trade.exit_state else ZERO
        lot.trails = trails_of(desk, instrument, trade.trail_pct, atr)


def forget_closed_lots(desk: Desk, instrument: InstrumentState) -> None:
    """Drop the lots that hold nothing and can no longer fill. An instrument without lots is no longer active."""
    orders = instrument.orders
    for entry, lot in list(orders.lots.items()):
        if not lot.quantity and entry not in orders.working:
            del orders.lots[entry]
    if not (orders.lots or instrument.position.quantity):
        agenda.deactivate(desk, instrument)
        orders.backoffs.pop("move", None)


def _keep_at(
    desk: Desk, instrument: InstrumentState, entry: str, role: OrderRole, level: PriceLevel | None, resting: list[Order]
) -> None:
    """Bring a lot's stop or take-profit to a level, one move at a time. `resting` are its orders, oldest first."""
    # The orders that the newest one replaces stay until the venue has accepted it.
    newest = resting.pop() if resting else None
    if newest and not newest.is_accepted:
        return
    for order in resting:
        if not order.has_filled:
            cancel(desk, instrument, order, f"the {role_name(role)} has moved")

    # An order stays if it is where it belongs, or if the position is already being closed.
    trade = instrument.trade
    lot = instrument.orders.lots[entry]
    if newest:
        is_in_place = newest.level == level and (role != "stop" or newest.trails == lot.trails)
        if is_in_place or newest.has_filled or (trade and trade.ended_by):
            return

    if level is None:
        if newest:
            cancel(desk, instrument, newest, REMOVED)
    elif not is_backing_off(desk, instrument, "move" if newest else role):
        kind = _kind_of(trade, role, level) if lot.quantity else None
        place_protection(desk, instrument, entry, role, level, kind, replaces=newest.id if newest else "")


def _kind_of(trade: Trade | None, role: OrderRole, level: PriceLevel) -> ExitKind:
    """Return what has set a level of an open position: the strategy, or for a stop perhaps one of the book's exits."""
    if role != "stop":
        return "rule_take_profit"
    return trade.widest_kind if trade and level.price == trade.widest_stop else "rule_stop"
