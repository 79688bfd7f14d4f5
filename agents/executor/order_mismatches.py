"""Finds what is wrong with the book's orders at the venue: stuck ones, altered stops, and those that the log lacks.

`reconcile.py` calls this in each round. A kill may also have to cancel an order that the log lacks.
"""

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.executor import log, prices
from quorum.agents.executor.constants import CLOSE_BY_HAND, FAST_POLL_NS, MAX_FAILURES, RECONCILE_NS
from quorum.agents.executor.instrument import TradedInstrument, backed_quantity
from quorum.agents.executor.messages import Cancel
from quorum.agents.executor.orders import TrackedPlacement
from quorum.agents.executor.protective_orders import active_protective_orders, lacks_stop, rests_in_full
from quorum.agents.executor.reports import is_stop_edited
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import ZERO, floor_to_step, plain, total
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import role_name
from quorum.schemas.venue import OrderReport, Placement

MAX_UNDELIVERED_TRIES = 5
"""After this many undelivered placements in a row, a stop or an exit raises an alert."""
KEEP_STOP_ADVICE = (
    "Leave the position's stop at the venue, or set one if it has none: the executor cannot replace it. Check that no"
    " other cluster runs this book, and restore `orders` (docs/runbook.md#lost-topic). Or close the position while its"
    " market is open: run `quorum control kill BOOK`, only then cancel the stop at the venue, and close there what"
    " remains."
)
CANCEL_ORDER_ADVICE = (
    "The log was restored from a backup, or a copy of this book runs elsewhere. End any copy, then cancel the order at"
    " the venue: the executor places the stop that its log has. Or close the position with `quorum control kill BOOK`."
)
LOST_FILLS_ADVICE = (
    "The log was restored from a backup, topic `fills` has lost records, or a copy of this book runs elsewhere."
    " Leave a stop at the venue while its position is open: the executor can neither protect nor close what its log"
    " lacks. Run `quorum control kill BOOK`, then cancel the book's orders at the venue and at once close there what"
    " it has opened (docs/runbook.md#lost-topic)."
)


def reconcile_altered_stops(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield a mismatch for each stop whose quantity or trigger price was changed at the venue.

    If the previous reconciliation saw the same change, the stop is also canceled, so that a correct one replaces it.
    """
    # Venues shrink reduce-only orders to the position, so a smaller stop counts only if it covers less than that.
    placements = instrument.working_placements.values()
    stops = [placement for placement in placements if placement.order.role == "stop" and placement.is_open_and_booked]
    resting = total(stop.altered_report.quantity if stop.altered_report else stop.remaining for stop in stops)
    position_in_account = backed_quantity(instrument.position, instrument.account_holding)
    unprotected = position_in_account - resting
    is_underprotected = unprotected >= instrument.market.lot_size

    for stop in stops:
        report = stop.altered_report
        sent = stop.params
        if report is None or not (is_underprotected or is_stop_edited(instrument.market, sent, report)):
            continue
        text = (
            f"the stop for {sent.quantity} at {sent.trigger_price} has been changed at the venue"
            f" to {plain(report.quantity)} at {report.trigger_price or sent.trigger_price}"
        )
        advice = "A running executor replaces it. Check that it has, and do not edit the book's orders."
        mismatch = VenueMismatch("stop", instrument.market.instrument, text, advice)

        # The stop is canceled only if it can be placed again.
        is_blocked = instrument.blocking_owner_order is not None or state.log_outage_since != 0
        can_be_replaced = instrument.can_rely_on_position and instrument.market.status == "trading" and not is_blocked
        was_seen_before = mismatch in state.rounds_by_mismatch
        account_has_whole_position = instrument.shortfall == ZERO
        if was_seen_before and can_be_replaced and account_has_whole_position:
            log.advance_placement(state, stop, "cancel")
        yield mismatch


def orders_not_in_log(instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield differences for the book's orders that are missing from the log, above all those open at the venue."""
    if instrument.has_lost_orders:
        text = "the log has lost orders of the open position, so its stop and exits may not work"
        yield VenueMismatch("stop", instrument.market.instrument, text, KEEP_STOP_ADVICE)

    lot_size = instrument.market.lot_size
    covered_by_logged_stops = total(
        quantity for order, quantity, _ in active_protective_orders(instrument) if order.role == "stop"
    )
    orders_without_lot = [order for order in instrument.orders.values() if order.lot_id not in instrument.lots]
    for report in instrument.orders_missing_from_log or ():
        # A stop that was placed during an outage of the log is no difference while its entry's fill is not yet booked.
        if not instrument.is_up_to_date and any(order.matches_unlogged_id(report.id) for order in orders_without_lot):
            continue

        # The order may be a stop, so canceling it is good advice only if the stops in the log cover the position. They
        # must cover the account's holding too, which includes what an entry that the log has lost may have opened.
        closable_in_account = instrument.account_holding if report.side == "sell" else -instrument.account_holding
        if instrument.closable_quantity(report.side) - covered_by_logged_stops >= lot_size:
            advice = KEEP_STOP_ADVICE
        elif closable_in_account - covered_by_logged_stops >= lot_size:
            advice = LOST_FILLS_ADVICE
        else:
            advice = CANCEL_ORDER_ADVICE
        yield _describe_not_in_log(report, advice)


def _describe_not_in_log(report: OrderReport, advice: str) -> VenueMismatch:
    """Return the mismatch for an open order of the book that the log lacks. Equal arguments give an equal one."""
    text = f"the open order {report.venue_order} ({report.side} {report.quantity}) is the book's, but not in its log"
    return VenueMismatch("order", report.instrument, text, advice)


def cancels_for_kill(state: ExecutorState, instrument: TradedInstrument) -> Iterator[Cancel]:
    """Yield a cancel for one of the book's orders that is missing from the log and blocks the kill switch from closing.

    No exit is sent beside such an order, since both could fill. But it may be the position's only protection, so it is
    canceled only if the position can be closed right away: the market is open, and no order of the owner is in the way.
    """
    reports = instrument.orders_missing_from_log
    if not reports or instrument.market.status != "trading" or instrument.blocking_owner_order:
        return
    can_close_safely = instrument.is_up_to_date or instrument.can_rely_on_reduce_only
    if state.is_stopping or not can_close_safely:
        return

    # A kill closes a position by triggering its stop or take-profit. Those requested after the last kill are exempt.
    protective_orders = active_protective_orders(instrument)
    is_killed = any(protective.order.request.observed_at <= state.killed_at for protective in protective_orders)

    # The unknown orders may go only if each is a closing order, and the stops in the log cover all that is held. The
    # proof of the latter is that two reconciliations in a row have reported the order with the advice to cancel it.
    are_all_redundant = all(
        instrument.closable_quantity(report.side) > ZERO
        and _describe_not_in_log(report, CANCEL_ORDER_ADVICE) in state.confirmed_mismatches
        for report in reports
    )
    if is_killed and not instrument.is_closed(state.now) and are_all_redundant:
        report = min(reports, key=lambda report: bool(report.trigger_price))  # stops are canceled last
        yield _cancel_of_reported_order(report, state.now)


def _cancel_of_reported_order(report: OrderReport, now: int) -> Cancel:
    """Return the cancel of an order that is missing from the log, and so is known only from the venue's report."""
    params = Placement(
        id=report.id,
        instrument=report.instrument,
        side=report.side,
        order_type="stop" if report.trigger_price else "limit",
        quantity=report.quantity,
        trigger_price=report.trigger_price,
        send_by=now,
    )
    return Cancel(params, report.venue_order)


def record_cancel_for_kill(state: ExecutorState, cancel: Cancel) -> None:
    """Log that an order which is missing from the log will be canceled, before the cancel is sent.

    An executor that has been replaced cannot write to the log, and so cannot send the cancel.
    """
    instrument = state.instruments[cancel.placement.instrument]
    reports = instrument.orders_missing_from_log or ()
    report = next(report for report in reports if report.venue_order == cancel.venue_order)

    # The cancel is repeated only if two more reconciliations still find the order.
    del state.rounds_by_mismatch[_describe_not_in_log(report, CANCEL_ORDER_ADVICE)]
    instrument.next_orders_read_at = 0
    state.next_reconcile_at = min(state.next_reconcile_at, state.now + FAST_POLL_NS)

    text = f"the kill cancels order {report.venue_order}, which the log lacks"
    advice = "Check that the position closes."
    log.report_mismatch(state, VenueMismatch("order", report.instrument, text, advice, halts=False))


def _answer_due_since(placement: TrackedPlacement) -> int:
    """Return the time from which the venue should have confirmed a placement, or its cancel.

    Shortly before an opening or closing auction, the venue takes no more cancels for it. So the answer to the cancel of
    an auction order is due only from the auction on.
    """
    awaits_auction = placement.is_in_auction and placement.status == "canceling"
    return max(placement.changed_at, placement.order.request.auction_at if awaits_auction else 0)


def stuck_orders(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield a difference for each order that has made no progress for too long, or that the venue keeps rejecting."""
    instrument_id = instrument.market.instrument

    # Whatever happened before this time must be visible at the venue by now, unless reads have just begun to fail.
    visible_before = state.now - instrument.market.in_flight_s * NS_PER_S
    is_brief_outage = instrument.reads_failing_since > state.now - RECONCILE_NS
    for client_id, placement in instrument.working_placements.items():
        are_trades_overdue = placement.changed_at < visible_before and not is_brief_outage
        is_unconfirmed = placement.status in ("sent", "canceling")
        # A read-only run is a one-off check of the account, which cannot wait for the trades to be listed.
        if instrument.filled_without_trades(placement) > ZERO and (are_trades_overdue or state.is_read_only):
            text = (
                f"order {client_id} has filled {plain(placement.reported_filled)},"
                f" but its trades add up to {plain(placement.booked_quantity)}"
            )
            advice = (
                "Check the position and its stop at the venue now, then book the trades with"
                " `quorum venue check BOOK --missed-trades FILE` (docs/runbook.md#missed-trades)."
            )
            yield VenueMismatch("trades", instrument_id, text, advice)
        elif is_unconfirmed and _answer_due_since(placement) < visible_before - RECONCILE_NS:
            text = f"the venue does not say what became of order {client_id}"
            advice = "Cancel it at the venue, and check that the position has a stop."
            yield VenueMismatch("order", instrument_id, text, advice)

    if instrument.position != ZERO:
        yield from _failing_closing_orders(instrument)


def _failing_closing_orders(instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield a mismatch for each stop, take-profit or exit whose trouble leaves an open position at risk."""
    instrument_id = instrument.market.instrument
    for order in instrument.orders.values():
        is_vital = order.is_triggered or order.role in ("stop", "exit")
        if order.deferred_cancel_reason:
            text = (
                f"the desk has canceled the stop of a position of {plain(instrument.position)}; the executor keeps it"
            )
            advice = "The desk has the wrong position: find the fill that the venue does not list."
            yield VenueMismatch("stop", instrument_id, text, advice)
        elif order.is_triggered and order.failures >= MAX_FAILURES:
            text = f"the venue refuses to close the position for its {role_name(order.role)}"
            yield VenueMismatch("stop", instrument_id, text, CLOSE_BY_HAND)
        elif is_vital and order.undelivered_tries >= MAX_UNDELIVERED_TRIES:
            text = f"the venue answers, but does not take the {role_name(order.role)}"
            advice = "Protect or close the position at the venue now, and check that the account may still trade."
            yield VenueMismatch("stop", instrument_id, text, advice)


def unwatched_stops(instrument: TradedInstrument, now: int) -> Iterator[VenueMismatch]:
    """Yield a mismatch if a stop does not rest at the venue, and the executor has no price to watch it by."""
    stops = (stop for stop in active_protective_orders(instrument) if stop.order.role == "stop")
    if prices.has_price_stalled(instrument, now) and not all(rests_in_full(instrument, stop) for stop in stops):
        text = "no stop rests at the venue, and its latest price is too old to trigger one"
        advice = "Watch the position yourself until the venue has prices again."
        yield VenueMismatch("stop", instrument.market.instrument, text, advice, halts=False)


def describe_unfinished_work(instrument: TradedInstrument) -> str:
    """Describe what failed venue calls have left undone, such as a fill without a stop; empty if there is nothing."""
    placements = instrument.working_placements.values()
    entries = (placement for placement in placements if placement.order.role == "entry")
    if instrument.reads_failing_since != 0 and any(instrument.filled_without_trades(entry) > ZERO for entry in entries):
        return "an entry has filled, but its trades cannot be read, so it may have no stop"

    has_missing_placement = any(placement.is_missed_by_lookup for placement in placements)
    has_undelivered_order = any(order.undelivered_tries > 0 for order in instrument.orders.values())
    if (has_missing_placement or has_undelivered_order) and lacks_stop(instrument):
        return "the position's stop is not at the venue"
    if any(placement.status == "canceling" and placement.cancels_sent >= MAX_FAILURES for placement in placements):
        return "an order cannot be canceled"
    return ""


def unprotected_quantity(instrument: TradedInstrument) -> Decimal:
    """Return the quantity of a position that no stop at the venue covers, rounded down to the lot size."""
    stops = (placement for placement in instrument.working_placements.values() if placement.order.role == "stop")
    resting = total(stop.remaining for stop in stops if stop.status == "open")
    return plain(floor_to_step(max(abs(instrument.position) - resting, ZERO), instrument.market.lot_size))
