"""Says what the book's stops and take-profits have to protect, and how much of that the venue lets them trade.

These are queries on one instrument. `protection.py` updates the orders' status, and `closing.py` plans their calls.
"""

from decimal import Decimal
from typing import NamedTuple

from quorum.agents.executor.constants import MIN_FRACTION_AFTER_FEES
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import RequestedOrder
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import ZERO, floor_to_step, to_tick, total
from quorum.ledger.order_states import PROTECTIVE
from quorum.ledger.triggers import level_of


class ProtectiveOrder(NamedTuple):
    """A stop or a take-profit, with the quantity that it must close and its trigger price."""

    order: RequestedOrder
    quantity: Decimal
    trigger_price: Decimal


def active_protective_orders(instrument: TradedInstrument) -> list[ProtectiveOrder]:
    """Return each stop and take-profit that protects an open quantity.

    If an entry has two of a kind, as while a stop is moved, the newer is used.
    """
    wanted = (order for order in instrument.orders.values() if order.role in PROTECTIVE and order.is_wanted)
    newest_by_lot_and_role = {(order.lot_id, order.role): order for order in wanted}
    tick_size = instrument.market.tick_size

    active: list[ProtectiveOrder] = []
    for order in newest_by_lot_and_role.values():
        request = order.request
        lot = instrument.lots.get(order.lot_id)
        if lot:
            to_protect = lot.quantity
        elif request.protects:  # its entry holds nothing
            to_protect = ZERO
        else:  # it is tied to no entry
            to_protect = order.remaining

        # All stops together, and all take-profits together, may close no more than the position.
        already_covered = total(earlier.quantity for earlier in active if earlier.order.role == order.role)
        quantity = min(to_protect, order.remaining, instrument.closable_quantity(request.side) - already_covered)
        trigger_price = level_of(request, lot.first_fill_price if lot else None, tick_size)
        if quantity > ZERO and trigger_price is not None:
            active.append(ProtectiveOrder(order, quantity, to_tick(trigger_price, tick_size)))
    return active


def unsent_limit_exits(instrument: TradedInstrument, now: int) -> list[RequestedOrder]:
    """Return the limit exits that may trade now and are not at the venue, so that the executor watches their price."""
    exits = (order for order in instrument.orders.values() if order.is_limit_exit and order.is_wanted)
    return [order for order in exits if order.request.place_from <= now and not instrument.placements_of(order)]


def tradable_quantity(instrument: TradedInstrument, quantity: Decimal, price: Decimal | None = None) -> Decimal:
    """Return how much of a quantity the venue lets one order close; 0 if that is below its minimum.

    Only spot markets insist on a notional, which is taken at `price`, or by default at the last price.
    """
    market = instrument.market
    quantity = floor_to_step(min(quantity, market.max_quantity or quantity), market.lot_size)

    # One absurd quote must not make a position unsellable, so at least half the entry price is assumed.
    if price is None:
        half_entry_price = instrument.cost / instrument.position / 2 if instrument.position != ZERO else ZERO
        price = max(instrument.last_price, half_entry_price)
    is_below_min_notional = market.kind == "spot" and quantity * price < market.min_notional
    return ZERO if is_below_min_notional or quantity < market.min_quantity else quantity


def is_dust(instrument: TradedInstrument, quantity: Decimal) -> bool:
    """Return whether a spot quantity is a remainder that is too small to sell."""
    if quantity == ZERO or instrument.market.kind != "spot" or not instrument.is_up_to_date:
        return False
    if tradable_quantity(instrument, quantity) > ZERO:
        return False

    # A whole entry is not dust, even if the venue has since raised its minimum above it. Fees may be paid in the coin,
    # so slightly less than the ordered quantity still counts as whole.
    entry_quantities = (
        placement.params.quantity
        for placement in instrument.ended_placements.values()
        if placement.order.role == "entry" and placement.order.lot_id in instrument.lots
    )
    return all(quantity < entry_quantity * MIN_FRACTION_AFTER_FEES for entry_quantity in entry_quantities)


def rests_in_full(instrument: TradedInstrument, protective: ProtectiveOrder) -> bool:
    """Return whether a stop or a take-profit rests at the venue in full, but for a remainder too small to trade."""
    placements = instrument.placements_of(protective.order)
    resting = total(placement.remaining for placement in placements if placement.status in ("open", "ending"))
    if resting == ZERO:
        return False
    uncovered = max(protective.quantity - resting, ZERO)
    return tradable_quantity(instrument, uncovered, protective.trigger_price) == ZERO


def lacks_stop(instrument: TradedInstrument) -> bool:
    """Return whether a position's stop is missing at the venue, although the venue supports stops of that size."""
    for protective in active_protective_orders(instrument):
        if protective.order.role == "stop" and instrument.market.has_stops:
            is_large_enough = tradable_quantity(instrument, protective.quantity, protective.trigger_price) > ZERO
            if is_large_enough and not rests_in_full(instrument, protective):
                return True
    return False


def must_rest_before_acceptance(instrument: TradedInstrument, protective: ProtectiveOrder) -> bool:
    """Return whether this is a moved stop that must first rest at the venue, since the desk then ends the old one."""
    order = protective.order
    is_pending_move = order.role == "stop" and bool(order.request.replaces) and not order.is_accepted
    if not is_pending_move or order.is_triggered or not instrument.market.has_stops:
        return False
    return tradable_quantity(instrument, protective.quantity, protective.trigger_price) > ZERO


def keeps_stops_without_position(instrument: TradedInstrument) -> bool:
    """Return whether the stops stay at the venue although it reports that the account lacks the whole position.

    That report may be wrong, so they stay if they could neither open a position nor sell the owner's holding.
    `shortfall` is the quantity that the account is reported to lack.
    """
    return ZERO < abs(instrument.position) <= instrument.shortfall and instrument.are_stops_limited_to_book_position


def is_stop_replacement_blocked(instrument: TradedInstrument) -> bool:
    """Return whether a resting stop must stay, because a suspension or an order of the owner would block a new one."""
    is_blocked = instrument.market.status == "suspended" or instrument.blocking_owner_order is not None
    return is_blocked and any(placement.order.role == "stop" for placement in instrument.working_placements.values())


def are_stops_lifted_for_add(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether the stops stay off the venue for a few seconds, because it would reject an add beside them.

    The executor watches their prices meanwhile. One that is reached ends the wait.
    """
    if state.is_stopping or any(order.is_triggered for order in instrument.orders.values()):
        return False
    return any(order.is_wanted and state.now < order.stops_lifted_until for order in instrument.orders.values())


def exit_awaits_entry(instrument: TradedInstrument, exit_order: RequestedOrder) -> bool:
    """Return whether an exit must wait for an earlier entry that is about to fill or be canceled."""
    # An entry that adds to a position and waits for an auction delays no exit, unless the market is one-sided: there,
    # the venue takes no buy and sell at once.
    may_overtake_auction = instrument.position != ZERO and not instrument.market.is_one_sided

    for entry in instrument.orders.values():
        is_earlier_entry = entry.role == "entry" and entry.arrival_number < exit_order.arrival_number
        if not is_earlier_entry or entry.request.side == exit_order.request.side:
            continue
        if entry.request.order_type != "market" and entry.is_wanted:  # a limit or stop entry may wait for ever
            continue
        if may_overtake_auction and any(placement.is_in_auction for placement in instrument.placements_of(entry)):
            continue
        return True
    return False
