"""Compares the stops and take-profits that each lot should have with those that are working.

Here the new order comes first, and the old one is canceled once the venue has accepted it. So a position is never
without its stop.
"""

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals.following import follows_ticks, trailing_distances
from quorum.agents.goals.levels import tighter_stop
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.reconciliation import set_timer_if_backing_off
from quorum.agents.orders.requests import cancel, place_protection
from quorum.agents.state.goals import PriceLevel, Trade
from quorum.agents.state.orders import Order
from quorum.ledger.money import ZERO
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import REMOVED, ExitKind, OrderRole, role_name


def reconcile_protection(desk: Desk, instrument: InstrumentState) -> None:
    """Give each lot that is open or may still fill its stop and take-profit, and cancel those that protect nothing."""
    orders = instrument.orders
    by_entry_and_role: dict[tuple[str, OrderRole], list[Order]] = {}
    for order in orders.protective.values():
        if order.counts_as_protection:  # leaves out those that are being canceled
            by_entry_and_role.setdefault((order.protects, order.params.role), []).append(order)

    forget_closed_lots(desk, instrument)
    for entry_id, lot in list(orders.lots.items()):
        # Once a lot is open, its stop and take-profit follow those of the whole position, which may have moved.
        if lot.quantity != 0 and instrument.trade:
            _give_lot_the_trades_levels(desk.book, instrument, instrument.trade, entry_id, desk.now)

        # A lot that wants no protective order may still have one to cancel.
        wants_protection = lot.stop or lot.take_profit
        if wants_protection or by_entry_and_role:
            stops = by_entry_and_role.pop((entry_id, "stop"), [])
            _move_to_level(desk, instrument, entry_id, "stop", lot.stop, stops)
            take_profits = by_entry_and_role.pop((entry_id, "take_profit"), [])
            _move_to_level(desk, instrument, entry_id, "take_profit", lot.take_profit, take_profits)

    # The orders that remain belong to lots that are gone.
    for orphans in by_entry_and_role.values():
        for order in orphans:
            cancel(desk, instrument, order, "position closed")


def _give_lot_the_trades_levels(book: Book, instrument: InstrumentState, trade: Trade, entry_id: str, now: int) -> None:
    """Give an open lot the stop and take-profit of the whole position. An add that came with a nearer stop keeps it."""
    lot = instrument.orders.lots[entry_id]
    stop = tighter_stop(lot.side, trade.stop, trade.stops_by_entry.get(entry_id))
    lot.stop = PriceLevel(stop) if stop else None
    lot.take_profit = PriceLevel(trade.take_profit) if trade.take_profit else None

    # `trails` tell a simulated venue how to move the stop within a bar. Only `exits.follow: ticks` uses them.
    lot.trails = ()
    if follows_ticks(book.exits):
        atr = trade.exit_state.atr if trade.exit_state else ZERO
        lot.trails = trailing_distances(book, instrument, trade.trail_pct, atr, now)


def forget_closed_lots(desk: Desk, instrument: InstrumentState) -> None:
    """Drop the lots that are empty and can no longer fill. A flat instrument without lots is no longer active."""
    orders = instrument.orders
    for entry_id, lot in list(orders.lots.items()):
        if lot.quantity == 0 and entry_id not in orders.working:
            del orders.lots[entry_id]

    if not orders.lots and instrument.position.quantity == 0:
        agenda.deactivate(desk, instrument)
        # That the venue rejected moves of this position's stop must not delay those of the next.
        orders.backoffs.pop("move", None)


def _move_to_level(
    desk: Desk,
    instrument: InstrumentState,
    entry_id: str,
    role: OrderRole,
    level: PriceLevel | None,
    working_orders: list[Order],
) -> None:
    """Place, move or cancel (`level` None) a lot's stop or take-profit, one move at a time.

    `working_orders` are the lot's orders with this role, oldest first.
    """
    # The orders that the newest one replaces stay until the venue has accepted it, so the lot is never unprotected.
    current = working_orders[-1] if working_orders else None
    if current and not current.is_accepted:
        return
    for replaced in working_orders[:-1]:
        if not replaced.has_filled:
            cancel(desk, instrument, replaced, f"the {role_name(role)} has moved")

    # An order stays if it is where it belongs, or if the position is already being closed.
    trade = instrument.trade
    lot = instrument.orders.lots[entry_id]
    if current:
        is_at_level = current.level == level and (role != "stop" or current.trails == lot.trails)
        is_closing = current.has_filled or (trade is not None and trade.ended_by is not None)
        if is_at_level or is_closing:
            return

    if level is None:
        if current:
            cancel(desk, instrument, current, REMOVED)
    elif not set_timer_if_backing_off(desk, instrument, "move" if current else role):
        # Before its first fill, a lot has the level that was approved with its entry.
        exit_kind = _exit_kind(trade, role, level) if lot.quantity != 0 else None
        place_protection(desk, instrument, entry_id, role, level, exit_kind, replaces=current.id if current else "")


def _exit_kind(trade: Trade | None, role: OrderRole, level: PriceLevel) -> ExitKind:
    """Return what has set a position's stop or take-profit, for the log: the strategy (`rule_`), or a setting."""
    if role != "stop":
        return "rule_take_profit"

    # The book's settings, such as a trailing stop, keep a stop of their own, which the strategy cannot widen.
    if trade and level.price == trade.widest_allowed_stop:
        return trade.widest_allowed_stop_kind
    return "rule_stop"
