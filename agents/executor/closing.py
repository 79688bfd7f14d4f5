"""Works out which stops, take-profits and exits should be at the venue, and the next safe step towards that.

The closing orders that could fill must not add up to more than the position; `overlap.py` has those rules. So a limit
exit rests at the venue only if the position has no stop. Otherwise the executor holds it, and sends an
immediate-or-cancel order whenever the price is at the limit.
"""

from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

from quorum.agents.executor import auctions, stop_renewal, stop_slices
from quorum.agents.executor.calls import PlannedOrder, Priority, VenueCall
from quorum.agents.executor.constants import FAST_POLL_NS, MAX_LOST_CLOSES, POLL_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import ReadQuote
from quorum.agents.executor.orders import Amendment, RequestedOrder, TrackedPlacement
from quorum.agents.executor.overlap import (
    after_fresh_reads,
    blocked_by_entries_until,
    has_room_for,
    may_overlap_stops,
    must_cancel_for,
    resend_if_safe,
    unreserved_quantity,
)
from quorum.agents.executor.protective_orders import (
    ProtectiveOrder,
    active_protective_orders,
    are_stops_lifted_for_add,
    exit_awaits_entry,
    is_dust,
    is_stop_replacement_blocked,
    keeps_stops_without_position,
    must_rest_before_acceptance,
    rests_in_full,
    tradable_quantity,
    unsent_limit_exits,
)
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import ZERO, total
from quorum.ledger.order_states import PROTECTIVE

MAX_TRIES_WITH_FRESH_READS = 5
"""After this many tries, an exit beside its stop reads no trades first: that may use up a rate limit."""


class DueClose(NamedTuple):
    """An exit, or a triggered stop or take-profit, that is to reduce the position now, and the quantity to send."""

    order: RequestedOrder
    quantity: Decimal


def closing_order_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the venue calls that bring an instrument's stops, take-profits and exits closer to what they should be."""
    # At most one order is to reduce the position now. Stops may have to make room for it.
    protective_orders = active_protective_orders(instrument)
    close = _next_close(state, instrument, protective_orders)
    wanted_stops = _wanted_stops(state, instrument, protective_orders, close.order if close else None)

    # Cancel the closing orders that are no longer wanted, or are too large.
    for placement in instrument.working_placements.values():
        role = placement.order.role
        if role in PROTECTIVE and placement.params.order_type != "market":
            # A take-profit rests only as the OCO partner of a stop.
            stop = instrument.working_placements.get(placement.oco_partner_id) if role == "take_profit" else placement
            if stop is None or not _may_stop_stay(instrument, stop.order, wanted_stops):
                # If the stop is only being moved and the venue can amend it, the amendment is sent instead of a cancel.
                amendment = _amendment_for_move(instrument, placement, wanted_stops)
                yield VenueCall(Priority.CANCEL, placement, amendment=amendment)
        elif _is_oversized_close(instrument, placement):
            yield VenueCall(Priority.CANCEL, placement)
    yield from stop_renewal.renewal_calls(state, instrument)

    # Place those that are missing. While the position is in doubt, a stop or an exit could open an opposite one.
    # Resting limit exits may need canceling even then, so `_resting_limit_calls` makes that check itself.
    if instrument.can_rely_on_position:
        yield from _immediate_close_calls(state, instrument, close)
        for protective in wanted_stops:
            if instrument.market.has_stops and protective.order.may_rest:
                yield from stop_slices.resting_stop_calls(state, instrument, protective, protective_orders)
    yield from _resting_limit_calls(instrument, protective_orders, close, state.now)

    # The price is read more often while the executor has to act on it, because an order does not rest at the venue.
    limit_exits = unsent_limit_exits(instrument, state.now)
    if limit_exits or protective_orders:
        all_rest = not limit_exits and all(rests_in_full(instrument, protective) for protective in protective_orders)
        interval_ns = POLL_NS if all_rest else FAST_POLL_NS
        yield VenueCall(Priority.POLL, ReadQuote(instrument.market.instrument), instrument.quote_read_at + interval_ns)


def _is_oversized_close(instrument: TradedInstrument, placement: TrackedPlacement) -> bool:
    """Return whether an open closing order exceeds the position. It could then close what the account's owner buys."""
    if placement.order.role == "entry" or not placement.is_open_and_booked:
        return False
    return placement.remaining > instrument.closable_quantity(placement.params.side)


def _wanted_stops(
    state: ExecutorState,
    instrument: TradedInstrument,
    protective_orders: list[ProtectiveOrder],
    closing_order: RequestedOrder | None,
) -> list[ProtectiveOrder]:
    """Return the stops that should rest at the venue now: those that need not make room for a close or an add."""
    if are_stops_lifted_for_add(state, instrument):
        return []
    stops = [protective for protective in protective_orders if protective.order.role == "stop"]

    # A stop that was sent but cannot be found may still trade. If the closing order needs that stop gone, it is blocked
    # until the doubt is settled, unless the venue would let only one of the two fill.
    is_close_blocked_by_lost_stop = any(
        must_cancel_for(instrument, closing_order, placement.order)
        for placement in instrument.working_placements.values()
        if placement.is_possibly_lost_stop
        and not (instrument.can_rely_on_reduce_only or instrument.is_duplicate_stop_harmless)
    )

    # All stops stay if they could not be placed again, or if the closing order could not be sent anyway.
    if is_stop_replacement_blocked(instrument) or is_close_blocked_by_lost_stop or not instrument.can_rely_on_position:
        return stops

    # A stop leaves for the closing order, or if it has triggered for less than the venue's minimum quantity.
    wanted = []
    for stop in stops:
        is_too_small_to_close = stop.order.is_triggered and tradable_quantity(instrument, stop.quantity) == ZERO
        if not is_too_small_to_close and not must_cancel_for(instrument, closing_order, stop.order):
            wanted.append(stop)
    return wanted


def _may_stop_stay(instrument: TradedInstrument, stop: RequestedOrder, wanted_stops: list[ProtectiveOrder]) -> bool:
    """Return whether a stop may stay at the venue, as it does if it is wanted or stands in for its replacement."""
    # The venue's report that the position is gone may be wrong, so stops that can do no harm stay.
    if keeps_stops_without_position(instrument):
        return True

    for wanted in wanted_stops:
        if wanted.order is stop:
            return True

        # The old stop stands in while its replacement has yet to rest at the venue. It stays if reduce-only lets both
        # rest at once, or if the new one could not be placed now, as while the position is in doubt.
        is_replacement = wanted.order.request.replaces == stop.request.id
        if is_replacement and must_rest_before_acceptance(instrument, wanted):
            can_place_new = instrument.can_rely_on_position and not is_stop_replacement_blocked(instrument)
            if instrument.can_rely_on_reduce_only or not can_place_new:
                return True
    return False


def _amendment_for_move(
    instrument: TradedInstrument, old_stop: TrackedPlacement, wanted_stops: list[ProtectiveOrder]
) -> Amendment | None:
    """Return the amendment that turns a resting stop into its replacement and saves a cancel; None if none fits."""
    # An amendment in effect places the new stop, which must wait while the position is in doubt. With reduce-only, none
    # is needed: the new stop is placed beside the old one.
    if not instrument.can_rely_on_position or instrument.can_rely_on_reduce_only:
        return None

    for order, quantity, trigger_price in wanted_stops:
        uncovered = quantity - total(placement.remaining for placement in instrument.placements_of(order))
        is_replacement = order.request.replaces == old_stop.order.request.id
        if is_replacement and old_stop.remaining <= uncovered and not order.is_triggered:
            return Amendment(order, old_stop.remaining, trigger_price)
    return None


def _immediate_close_calls(
    state: ExecutorState, instrument: TradedInstrument, close: DueClose | None
) -> Iterator[VenueCall]:
    """Yield the calls that send market and immediate-or-cancel orders to reduce the position.

    One that seems lost is sent again. `close` is sent once the other closing orders leave enough position for it.
    """
    for placement in instrument.working_placements.values():
        is_lost_and_wanted = placement.is_possibly_lost_close and placement.order.is_wanted
        if is_lost_and_wanted and placement.remaining <= instrument.closable_quantity(placement.params.side):
            yield from resend_if_safe(instrument, placement, state.now)

    if close is None or close.quantity == ZERO or not has_room_for(instrument, close.order, close.quantity):
        return

    # A venue that forbids open buys and sells at once would reject the close while an entry is open, so it waits.
    due_at = blocked_by_entries_until(instrument)
    call = VenueCall(Priority.PROTECT, [_plan_close(close, state.now)], due_at)

    # An order that seems lost, or a stop that stays at the venue, may have closed the position already, so trades are
    # read just before sending. An order that keeps failing beside its stop skips that read, to spare the rate limit.
    overlaps_lost_order = any(may_overlap_stops(instrument, order) for order in instrument.orders_with_lost_close)
    overlaps_stop = may_overlap_stops(instrument, close.order)
    if overlaps_lost_order or (overlaps_stop and close.order.undelivered_tries < MAX_TRIES_WITH_FRESH_READS):
        yield from after_fresh_reads(state, instrument, call)
    else:
        yield call


def _plan_close(close: DueClose, now: int) -> PlannedOrder:
    """Return the order that closes now: immediate-or-cancel for a limit exit, and otherwise a market order."""
    order, quantity = close
    if order.is_limit_exit:
        return PlannedOrder(order, "limit", quantity, order.request.limit_price, time_in_force="ioc")

    # An exit is due ahead of its time only in order to join its auction.
    auction = order.request.auction if now < order.request.place_from else None
    return PlannedOrder(order, "market", quantity, time_in_force=auction or "gtc")


def _resting_limit_calls(
    instrument: TradedInstrument, protective_orders: list[ProtectiveOrder], close: DueClose | None, now: int
) -> Iterator[VenueCall]:
    """Yield the calls that place limit exits at the venue, or cancel them while another order needs the position."""
    # A limit exit reserves its quantity, which a stop or a triggered take-profit needs. If the venue forbids open buys
    # and sells at once (`is_one_sided`), the exit must also make room for an entry.
    must_make_room = any(order.role == "stop" or order.is_triggered for order, _, _ in protective_orders)
    if instrument.market.is_one_sided:
        # Every entry counts, except a stop entry that is not at the venue and still waits for its trigger price.
        must_make_room |= any(
            not order.request.is_stop_entry or order.level_reached_at != 0 or instrument.placements_of(order)
            for order in instrument.orders.values()
            if order.role == "entry"
        )

    needed_quantity = close.quantity if close else ZERO
    for placement in instrument.working_placements.values():
        is_resting = placement.order.is_limit_exit and not placement.is_immediate
        if is_resting and (must_make_room or unreserved_quantity(instrument, placement.params.side) < needed_quantity):
            yield VenueCall(Priority.CANCEL, placement)
    if must_make_room or close or not instrument.can_rely_on_position or instrument.market.status != "trading":
        return

    for order in unsent_limit_exits(instrument, now):
        if order.retry_at > now:
            continue
        limit_price = order.request.limit_price
        free_quantity = max(unreserved_quantity(instrument, order.request.side), ZERO)
        quantity = tradable_quantity(instrument, min(order.remaining, free_quantity), limit_price)
        if quantity > ZERO:
            # A limit exit protects nothing, so it has only the priority of an entry. As a time, an arrival number is
            # long past. So all these calls are due, and the oldest order goes first.
            planned = PlannedOrder(order, "limit", quantity, limit_price)
            yield VenueCall(Priority.ENTER, [planned], due_at=order.arrival_number)


def _next_close(
    state: ExecutorState, instrument: TradedInstrument, protective_orders: list[ProtectiveOrder]
) -> DueClose | None:
    """Return the one order that is to reduce the position now, if any. Its quantity is 0 while it is under way."""
    # Only one closing order is under way at a time, unless a triggered stop may overtake those that seem lost.
    in_flight = [placement for placement in instrument.working_placements.values() if placement.is_immediate_close]
    if in_flight:
        for order, quantity, _ in protective_orders:
            if order.retry_at <= state.now and _may_overtake(instrument, order, in_flight):
                tradable = tradable_quantity(instrument, quantity)
                if tradable > ZERO:
                    return DueClose(order, tradable)
        return DueClose(in_flight[-1].order, ZERO)

    # Nothing closes beside an unknown order that may close the position too. Nor does anything while the venue would
    # reject new closing orders: the resting stop would be canceled for the close, and could not be placed again.
    if instrument.may_have_unknown_closing_order or is_stop_replacement_blocked(instrument):
        return None

    # An order that is too small to trade counts only if the position is dust, whose stop must go for the write-off.
    ready = []
    for order, quantity in _due_closes(state, instrument, protective_orders):
        if quantity != ZERO and order.retry_at <= state.now:
            tradable = tradable_quantity(instrument, quantity)
            if tradable > ZERO or is_dust(instrument, instrument.closable_quantity(order.request.side)):
                ready.append(DueClose(order, tradable))

    # Prefer an order that can trade, and then one that need not wait for a cancel.
    return min(
        ready,
        key=lambda close: (close.quantity == ZERO, not has_room_for(instrument, close.order, close.quantity)),
        default=None,
    )


def _due_closes(
    state: ExecutorState, instrument: TradedInstrument, protective_orders: list[ProtectiveOrder]
) -> list[DueClose]:
    """Return each order that wants to close now, with its quantity: triggered ones, market exits, then limit exits."""
    closes = [
        DueClose(order, tradable_quantity(instrument, quantity))
        for order, quantity, _ in protective_orders
        if order.is_triggered
    ]

    # Until a market exit may be sent, it is left out, so that the stops stay.
    for order in instrument.orders.values():
        is_unsent_exit = order.is_market_exit and order.is_wanted and not instrument.placements_of(order)
        if is_unsent_exit and auctions.may_send_now(state, instrument, order):
            if exit_awaits_entry(instrument, order):
                continue
            closes.append(DueClose(order, min(order.remaining, instrument.closable_quantity(order.request.side))))

    for order in unsent_limit_exits(instrument, state.now):
        if order.level_reached_at != 0:
            quantity = min(order.remaining, instrument.closable_quantity(order.request.side))
            closes.append(DueClose(order, tradable_quantity(instrument, quantity)))

    # What an exit in an auction will close is not available to the others.
    in_auction = (placement for placement in instrument.working_placements.values() if placement.is_in_auction)
    committed = total(placement.remaining for placement in in_auction if placement.order.role == "exit")
    if committed == ZERO:
        return closes
    return [
        DueClose(order, min(quantity, max(instrument.closable_quantity(order.request.side) - committed, ZERO)))
        for order, quantity in closes
    ]


def _may_overtake(instrument: TradedInstrument, stop: RequestedOrder, in_flight: list[TrackedPlacement]) -> bool:
    """Return whether a triggered stop may send its market order while the closing orders `in_flight` seem to be lost.

    Past its trigger the stop cannot rest, so waiting would leave the position unprotected.
    """
    if stop.role != "stop" or not stop.is_triggered:
        return False
    if is_stop_replacement_blocked(instrument):  # a resting stop, once canceled for the close, could not return
        return False

    # If the stop's own market order is lost, that is repeated once. Every working placement must then be a lost close
    # or a lost stop, so that there is no entry whose fill the surplus order could close.
    tries_in_flight = sum(placement.order is stop for placement in in_flight)
    if tries_in_flight > 0:
        working = instrument.working_placements.values()
        are_all_lost = all(placement.is_possibly_lost_close or placement.is_possibly_lost_stop for placement in working)
        return tries_in_flight < MAX_LOST_CLOSES and are_all_lost and instrument.is_duplicate_stop_harmless

    # The orders in flight are those of others. All must seem lost, and none may be one that the stop has to make room
    # for, since both could then trade.
    return all(
        placement.is_possibly_lost_close and not must_cancel_for(instrument, placement.order, stop)
        for placement in in_flight
    )
