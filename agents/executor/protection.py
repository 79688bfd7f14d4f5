"""Updates the status of stops, take-profits and exits from the state and the time, without calling the venue.

This is where they are accepted, triggered and ended, and where a pause or a kill is obeyed. `closing.py` then works
out the calls to the venue.
"""

from decimal import Decimal

from quorum.agents.executor import log, prices
from quorum.agents.executor.constants import CLOSE_BY_HAND, FAST_POLL_NS, MAX_FAILURES, POLL_NS, WRITE_OFF_COMMAND
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import RequestedOrder
from quorum.agents.executor.protective_orders import (
    ProtectiveOrder,
    active_protective_orders,
    exit_awaits_entry,
    is_dust,
    keeps_stops_without_position,
    must_rest_before_acceptance,
    rests_in_full,
    tradable_quantity,
    unsent_limit_exits,
)
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import ZERO, plain, to_cent, total
from quorum.ledger.order_states import NOT_RESTING, PROTECTIVE, TRIGGERED_LOT_TOO_SMALL
from quorum.schemas.base import derived_id
from quorum.schemas.events.execution import (
    REMOVED,
    OrderCanceled,
    OrderExpired,
    OrderRejected,
    PositionAdjusted,
    role_name,
)
from quorum.schemas.venue import OrderReport

NOTABLE_DUST = Decimal("0.01")
"""Dust raises an alert from this fraction of the account's largest order on."""


def defer_cancels_of_last_stops(instrument: TradedInstrument) -> None:
    """Defer the cancel of an open position's only stop, unless the strategy has removed that stop on purpose.

    Such a cancel means that the desk wrongly believes the position closed, for example after a false fill.
    """
    stops = [order for order in instrument.orders.values() if order.role == "stop"]
    for stop in stops:
        # A cancel that was deferred earlier takes effect as soon as the stop is no longer needed.
        reason = stop.cancel_reason or stop.deferred_cancel_reason
        if not reason:
            continue

        lot = instrument.lots.get(stop.lot_id)
        is_lot_open = (
            lot is not None and lot.quantity != ZERO and instrument.closable_quantity(stop.request.side) > ZERO
        )
        is_replaced = any(other.lot_id == stop.lot_id and other is not stop and other.is_wanted for other in stops)
        must_stay = is_lot_open and not is_replaced and reason != REMOVED
        stop.cancel_reason = "" if must_stay else reason
        stop.deferred_cancel_reason = reason if must_stay else ""


def obey_halts(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Mark the entries from before a pause or a kill for canceling. Carry out a kill if the desk sends no exits."""
    orders = instrument.orders.values()
    halted_at, reason = max((state.killed_at, "kill switch"), (state.paused_at, "paused"))  # the later of the two
    for order in orders:
        if order.role == "entry" and order.request.observed_at <= halted_at:
            order.cancel_reason = order.cancel_reason or reason

    # After a kill, the desk gets some time to send exits. One that waits for the closing auction is too slow to count.
    has_exit = any(order.is_market_exit and order.request.auction != "close" for order in orders)
    if state.now < state.killed_at + POLL_NS or has_exit:
        return

    # The rest affects only orders requested before the kill. So it does nothing without one, when `killed_at` is 0.
    _close_lots_from_before_kill(instrument, state.killed_at)

    # Stops and take-profits are canceled only once the instrument is known to be flat, with no order at the venue.
    has_exposure = instrument.position != ZERO or instrument.working_placements or instrument.orders_missing_from_log
    was_ever_reconciled = instrument.first_reconciled_at != 0
    if was_ever_reconciled and instrument.is_up_to_date and not has_exposure:
        _cancel_leftovers_of_kill(instrument, state.killed_at)


def _close_lots_from_before_kill(instrument: TradedInstrument, killed_at: int) -> None:
    """Close each lot from before a kill at the market, by triggering its stop, or else its take-profit.

    A lot with neither stays open, since no approved order could close it.
    """
    orders = instrument.orders.values()
    stops_first = sorted(active_protective_orders(instrument), key=lambda protective: protective.order.role != "stop")
    for order, _, _ in stops_first:
        is_lot_closing = any(other.is_triggered and other.lot_id == order.lot_id for other in orders)
        if order.request.observed_at <= killed_at and not is_lot_closing:
            instrument.mark_triggered(order)


def _cancel_leftovers_of_kill(instrument: TradedInstrument, killed_at: int) -> None:
    """Mark a flat instrument's stops and take-profits from before a kill for canceling.

    The desk normally does that, but one that was restored from a backup may not know them.
    """
    for order in instrument.orders.values():
        if order.role in PROTECTIVE and order.request.observed_at <= killed_at:
            # An entry that is still working, or was lost and may turn up, keeps its protection.
            may_still_fill = order.lot_id in instrument.orders or any(
                placement.status == "lost" and placement.order.lot_id == order.lot_id
                for placement in instrument.ended_placements.values()
            )
            if not may_still_fill:
                order.cancel_reason = order.cancel_reason or "kill switch"


def update_closing_orders(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Update the status of an instrument's closing orders, without calling the venue.

    This accepts stops and take-profits, rejects replacements of them that have failed, and triggers those whose price
    was passed without the venue acting. It also records whether the price has reached the limit of each unsent exit,
    writes off remainders too small to trade, and ends finished exits.
    """
    _alert_if_owner_order_blocks_closing(state, instrument)
    _reject_failed_replacements(state, instrument)

    protective_orders = active_protective_orders(instrument)
    for protective in protective_orders:
        _trigger_if_needed(state, instrument, protective)
    for order in unsent_limit_exits(instrument, state.now):
        prices.watch_level(instrument, order, order.request.limit_price or ZERO, state.now)
    _resolve_small_lots(state, instrument, protective_orders)

    # The desk cancels the old stop once its replacement is accepted, so a replacement must rest at the venue first.
    for order in list(instrument.orders.values()):
        if order.role in PROTECTIVE:
            must_rest_first = any(
                protective.order is order and must_rest_before_acceptance(instrument, protective)
                for protective in protective_orders
            )
            if not must_rest_first:
                log.accept_order(state, order)
        elif order.role == "exit" and not instrument.placements_of(order):
            _update_unsent_exit(state, instrument, order)


def describe_blocking_order(report: OrderReport) -> str:
    """Return the message that an order which the account's owner placed is blocking the book's stops and exits."""
    return f"your open order {report.venue_order} ({report.side} {plain(report.quantity)}) blocks new stops and exits"


def _alert_if_owner_order_blocks_closing(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Alert once for each order of the account's owner that blocks the book's stops and exits."""
    blocking = instrument.blocking_owner_order
    if blocking and blocking.venue_order != instrument.alerted_blocking_order_id:
        text = describe_blocking_order(blocking)
        advice = "Cancel it at the venue now: the position may have no stop. The executor then carries on by itself."
        log.report_mismatch(state, VenueMismatch("stop", instrument.market.instrument, text, advice, halts=False))
    instrument.alerted_blocking_order_id = blocking.venue_order if blocking else ""


def _reject_failed_replacements(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Reject the replacements of stops and take-profits that come too late, or that the venue does not take.

    The order that was to be replaced then counts again.
    """
    max_tries = 2 if instrument.market.has_oco else 1  # after an OCO order, the stop is tried alone
    for order in list(instrument.orders.values()):
        if order.request.replaces and not order.is_accepted and not instrument.placements_of(order):
            replaced = instrument.orders.get(order.request.replaces)
            if replaced is None or replaced.is_triggered:
                log.end_order(state, order, OrderRejected, NOT_RESTING)
            elif keeps_stops_without_position(instrument):
                log.end_order(state, order, OrderRejected, "the venue does not show the position")
            elif order.failures >= max_tries:
                log.end_order(state, order, OrderRejected, order.last_venue_reason)


def _trigger_if_needed(state: ExecutorState, instrument: TradedInstrument, protective: ProtectiveOrder) -> None:
    """Have a stop or a take-profit close at the market if the venue does not do that.

    That is so if its price has passed and it has not filled, or if the stop of an entry cannot be placed at all.
    """
    order = protective.order
    if order.is_triggered and order.role != "stop":  # only a stop's price is still watched after it has triggered
        return

    # A stop that the venue keeps rejecting closes what the book has bought, which would otherwise stay unprotected.
    # The owner's holding had no stop before either, so it stays, and the executor watches its price.
    must_trigger = False
    if _has_stop_failed(state, instrument, order):
        if instrument.protects_holding(order):
            _report_unprotected_holding(state, instrument, order)
        else:
            _report_forced_close(state, instrument, protective)
            must_trigger = True

    is_past_trigger = prices.watch_level(instrument, order, protective.trigger_price, state.now)
    if order.is_triggered:
        # A market order that did not arrive is delayed, so that a stop order can protect the position meanwhile. Past
        # the trigger no stop order can be placed, so the delay is cut short.
        if is_past_trigger and order.undelivered_tries > 0:
            order.retry_at = min(order.retry_at, state.now + FAST_POLL_NS)
        return

    # Once the price has passed, an order that rests at the venue gets some time to fill there. Only a later price shows
    # that the market has stayed beyond it.
    if is_past_trigger:
        has_had_time = instrument.priced_at - order.level_reached_at >= POLL_NS
        must_trigger |= not rests_in_full(instrument, protective) or has_had_time
    if must_trigger:
        instrument.mark_triggered(order)


def _has_stop_failed(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether the venue has rejected a stop too often, and waiting would not change that."""
    if order.role != "stop" or order.is_triggered or order.failures < MAX_FAILURES:
        return False

    # A closed market may take the stop at its open. And while a reconciliation suspects that the account holds less
    # than the book, the stop may only be too large.
    may_be_too_large = _has_unconfirmed_position_mismatch(state, instrument.market.instrument)
    return not instrument.awaits_open(state.now) and not may_be_too_large


def _has_unconfirmed_position_mismatch(state: ExecutorState, instrument_id: str) -> bool:
    """Return whether the last reconciliation found a difference in this position that the next has yet to confirm."""
    return any(
        mismatch.kind == "position" and mismatch.instrument == instrument_id and rounds == 1
        for mismatch, rounds in state.rounds_by_mismatch.items()
    )


def _report_unprotected_holding(state: ExecutorState, instrument: TradedInstrument, stop: RequestedOrder) -> None:
    """Halt the book, once, because the venue takes no stop for a holding that the book has taken over."""
    if stop.has_alerted_unprotected:
        return
    stop.has_alerted_unprotected = True
    text = f"your holding stays, but the venue refuses its stop ({stop.last_venue_reason or 'unknown error'})"
    advice = (
        "The executor keeps trying, and sells only if it sees the price reach the stop. To take the holding back, run"
        f" {WRITE_OFF_COMMAND}."
    )
    log.report_mismatch(state, VenueMismatch("stop", instrument.market.instrument, text, advice))


def _report_forced_close(state: ExecutorState, instrument: TradedInstrument, stop: ProtectiveOrder) -> None:
    """Alert that a position, or some of it, is closed at the market because its stop could not be placed."""
    position_size = abs(instrument.position)
    is_whole_position = stop.quantity == position_size
    subject = "the position" if is_whole_position else f"{plain(stop.quantity)} of the {plain(position_size)} held"
    reason = stop.order.last_venue_reason or "unknown error"
    text = f"{subject} is being closed, because its stop could not be placed ({reason})"
    advice = "Check how many stop orders the account may place, and that whatever is still held has a stop."
    log.report_mismatch(state, VenueMismatch("stop", instrument.market.instrument, text, advice))


def _resolve_small_lots(
    state: ExecutorState, instrument: TradedInstrument, protective_orders: list[ProtectiveOrder]
) -> None:
    """End the deadlock of a triggered stop or take-profit whose lot is below the venue's minimum order.

    If the lots are large enough together, the desk gets to close them with one exit. Otherwise the position is written
    off if it counts as dust, and else the operator is alerted.
    """
    triggered = [protective.order for protective in protective_orders if protective.order.is_triggered]
    if not triggered or not instrument.is_up_to_date or _has_closing_order(instrument):
        return

    # Nothing is done while a lot, or the rest of the position beside the lots, is large enough to trade by itself.
    order = triggered[0]
    closable = instrument.closable_quantity(order.request.side)
    lot_quantities = {protective.order.lot_id: protective.quantity for protective in protective_orders}.values()
    unprotected = closable - total(lot_quantities)
    if any(tradable_quantity(instrument, quantity) != ZERO for quantity in (*lot_quantities, unprotected)):
        return

    if tradable_quantity(instrument, closable) > ZERO:
        # The lots can trade together, but a stop may not trade more than its entry. The desk sends one exit for all.
        log.end_order(state, order, OrderCanceled, TRIGGERED_LOT_TOO_SMALL)
    elif is_dust(instrument, closable):
        if not instrument.working_placements:  # an entry may still make the position sellable
            _write_off_dust(state, instrument, order, closable)
    elif not any(other.has_alerted_too_small for other in triggered):
        order.has_alerted_too_small = True
        minimum = plain(instrument.market.min_quantity or instrument.market.min_notional)
        role = role_name(order.role)
        text = f"the position of {plain(closable)} has reached its {role}, but the venue's minimum order is {minimum}"
        log.report_mismatch(state, VenueMismatch("stop", instrument.market.instrument, text, CLOSE_BY_HAND))


def _update_unsent_exit(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> None:
    """Update an exit that has no order at the venue. It ends if it is late, keeps failing, or has too little left."""
    # The signal behind a late exit may have ended. The desk sends it again if it has not.
    if not order.is_accepted and 0 < order.request.place_by < state.now:
        log.end_order(state, order, OrderExpired)
        return
    if order.failures >= MAX_FAILURES:
        log.end_order(state, order, OrderRejected, order.last_venue_reason)
        return

    # The exit stays while the position may still change, or enough of it is left to trade.
    closable = instrument.closable_quantity(order.request.side)
    is_position_known = instrument.is_up_to_date or (instrument.position == ZERO and not instrument.is_listed_at_venue)
    may_position_change = not is_position_known or exit_awaits_entry(instrument, order)
    quantity = min(closable, order.remaining)
    if may_position_change or tradable_quantity(instrument, quantity, order.request.limit_price) > ZERO:
        if order.is_limit_exit:  # it may wait here for its price, so the venue cannot be the one to accept it
            log.accept_order(state, order)
        return

    _end_untradable_exit(state, instrument, order, closable)


def _end_untradable_exit(
    state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder, closable: Decimal
) -> None:
    """End an exit whose rest is too small to trade. `closable` is what is left of the position.

    If all of that is dust (too small to trade), it is written off first, provided that this exit has reduced it or is
    meant to close it. The exit stays until that write-off is possible.
    """
    is_market_or_partly_filled = order.is_market_exit or order.filled != ZERO
    closes_all = order.remaining >= closable and not instrument.working_placements
    if is_dust(instrument, closable) and (is_market_or_partly_filled or closes_all):
        awaits_limit_price = not is_market_or_partly_filled and order.level_reached_at == 0
        if awaits_limit_price:  # nothing is written off before the exit would have traded
            log.accept_order(state, order)
            return
        if any(placement.order.role != "entry" for placement in instrument.working_placements.values()):
            return  # another closing order may still trade
        _write_off_dust(state, instrument, order, closable)

    reason = "the rest is too small to trade" if closable > ZERO else "nothing is left to close"
    log.end_order(state, order, OrderCanceled, reason)


def _has_closing_order(instrument: TradedInstrument) -> bool:
    """Return whether there is a market exit, or any closing order at the venue."""
    has_exit = any(order.is_market_exit for order in instrument.orders.values())
    return has_exit or any(placement.order.role != "entry" for placement in instrument.working_placements.values())


def _write_off_dust(
    state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder, quantity: Decimal
) -> None:
    """Book a position that is too small to sell as lost, at a price of 0, and alert if it is worth a notable amount."""
    market = instrument.market
    worth = to_cent(quantity * instrument.last_price)

    # Dust is routine if it is near the venue's minimum order, or tiny beside the account's largest order.
    max_routine_worth = max(2 * market.min_notional, state.account.max_order_notional * NOTABLE_DUST)
    if worth > max_routine_worth:
        text = f"{plain(quantity)}, worth {worth} {market.quote}, is less than the venue trades, and is booked as lost"
        advice = "It stays in the account without a stop. Have fees charged in another currency, or use larger orders."
        log.report_mismatch(state, VenueMismatch("market", market.instrument, text, advice, halts=False))

    log.write_event(
        state,
        PositionAdjusted,
        derived_id(order.request.id, "dust", instrument.write_off_count),
        market.instrument,
        quantity=plain(-quantity),
        price=ZERO,
        reason="dust",
        order=order.request.id,
    )
