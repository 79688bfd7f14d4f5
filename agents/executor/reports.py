"""Updates each placement's status from the venue's order reports. `retries.py` decides what follows a failure.

Fills are never taken from these reports, only from the venue's trades.
"""

from collections.abc import Sequence
from decimal import Decimal

from quorum.agents.executor import log, retries, stop_renewal
from quorum.agents.executor.constants import MAX_LOST_CLOSES, MAX_RAPID_RETRIES, POLL_NS, RECONCILE_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import Amend, Cancel, Find
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement, is_order_of_book
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, plain
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.execution import role_name
from quorum.schemas.venue import Market, OrderReport, Placement, Refusal

TRIGGER_ROUNDING = Decimal("0.001")
"""A venue may round a trigger price by this fraction."""
MAX_DIVIDEND = Decimal("0.05")
"""A broker may lower a sell stop's trigger by this fraction on an ex-date."""


def on_orders_sent(state: ExecutorState, sent: Sequence[Placement], result: list[OrderReport] | Refusal) -> None:
    """Handle the venue's response to new orders.

    An order that it omits, or calls a duplicate, is looked up afterwards.
    """
    instrument = state.instruments[sent[0].instrument]
    for params in sent:
        placement = instrument.working_placements[params.id]
        if isinstance(result, Refusal):
            # If the order was sent twice, the first request may still arrive.
            if result.kind != "duplicate" and not placement.is_resent:
                retries.record_rejection(state, instrument, placement, result)
        else:
            report = next((report for report in result if report.id == params.id), None)
            if report:
                _apply_report(state, instrument, placement, report)


def schedule_repeat_cancel(state: ExecutorState, command: Cancel | Amend) -> None:
    """Schedule a repeat cancel after a cancel or an amendment was sent, whatever the venue replied.

    The repeat is dropped once a status lookup shows that the order has ended or has been amended.
    """
    instrument = state.instruments[command.placement.instrument]
    client_id = command.placement.id
    placement = instrument.find_placement(client_id)
    if placement is None:  # the log lacks the order, and the list of open orders will show its end
        return

    if isinstance(command, Cancel):
        placement.cancels_sent += 1

    # A cancel that met a rate limit or a busy venue is repeated soon, but only `MAX_RAPID_RETRIES` times, since venues
    # ban clients that never relent. Otherwise the wait grows with the time for which the cancel has been pending.
    is_repeat_urgent = 0 < state.times_throttled(Cancel, client_id) < MAX_RAPID_RETRIES
    repeat_at = state.now if is_repeat_urgent else state.next_poll_at(placement.changed_at)
    placement.next_cancel_at = max(repeat_at, state.global_backoff.until) + NS_PER_S


def on_lookup(state: ExecutorState, params: Placement, report: OrderReport | None) -> None:
    """Handle the result of an order status lookup. `report` is None if the venue does not know the order."""
    instrument = state.instruments[params.instrument]
    placement = instrument.working_placements.get(params.id) or instrument.ended_placements[params.id]

    # A stop whose answer was not understood counts as rejected if its first lookup misses it.
    is_first_miss = report is None and placement.status == "sent" and placement.looked_up_at == 0
    if is_first_miss and placement.seems_rejected:
        retries.count_failure(state, placement)
    placement.looked_up_at = state.command_sent_at
    placement.lookup_answer_number = state.answer_number

    # "Unknown order" is believed only once so much time has passed that the order cannot still be on its way.
    deadline = _visible_by(instrument.market, params)
    if report is not None:
        _apply_report(state, instrument, placement, report)
    elif state.command_sent_at <= deadline:
        placement.next_lookup_at = min(state.next_poll_at(placement.changed_at), deadline + 1)
    else:
        _record_missing(state, instrument, placement)


def on_client_id(state: ExecutorState, instrument: TradedInstrument, venue_order_id: str, client_id: str) -> None:
    """Link a venue's order id to its client order id, so that an entry's fills can be booked even if lookups fail."""
    instrument.client_id_by_venue_id[venue_order_id] = client_id
    instrument.client_id_read_at = state.now
    if is_order_of_book(state.book, client_id):  # it may be a stop that the log lacks
        instrument.schedule_stop_search()

    # An entry that has traded has reached the venue, even if no answer has said so.
    placement = instrument.working_placements.get(client_id)
    if placement and placement.order.role == "entry" and placement.status == "sent":
        log.accept_order(state, placement.order, venue_order_id)
        log.advance_placement(state, placement, "seen_open", venue_order_id)


def _record_missing(state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement) -> None:
    """Record that the venue does not know a placement, and have the position checked."""
    order = placement.order
    if order.role == "stop":
        # A stop that never arrived is a failure, unless that is counted already or another has taken its place.
        is_counted_or_harmless = placement.seems_rejected or placement.is_superseded
        if placement.status == "sent" and not is_counted_or_harmless:
            order.failures += 1
        elif placement.status == "open":  # someone else may have canceled it
            instrument.has_someone_else_acted = True
    log.advance_placement(state, placement, "absent", reason="the venue does not know the order")

    # If this is a closing order, the position's stop was canceled to make room for it. One that keeps getting lost is
    # put off, so that the stop can be placed again, unless the two may safely rest side by side. The call below leaves
    # any other kind of order alone.
    can_stop_rest_beside = order.is_triggered and instrument.is_duplicate_stop_harmless
    if order.undelivered_tries >= MAX_LOST_CLOSES and not can_stop_rest_beside:
        retries.delay_close_to_restore_stop(instrument, placement, state.now + RECONCILE_NS)
    placement.next_lookup_at = NEVER
    _recheck_position(state, instrument)


def on_open_orders(state: ExecutorState, instrument: TradedInstrument, open_orders: Sequence[OrderReport]) -> None:
    """Compare the venue's list of open orders with ours, and schedule a lookup for each of ours that is missing."""
    instrument.next_orders_read_at = state.now + POLL_NS
    instrument.orders_answer_number = state.answer_number

    # Brokers adjust, replace or cancel stops at a split, so a stop that has changed or gone calls for a share count.
    if any(earlier not in open_orders for earlier in instrument.venue_open_orders if earlier.trigger_price):
        instrument.schedule_split_check()
    instrument.venue_open_orders = list(open_orders)

    # Each of our orders is marked as missing and due for a lookup at once. Its report in the list then undoes that.
    for placement in instrument.working_placements.values():
        if _must_show_as_open(instrument.market, placement, state.command_sent_at):
            placement.next_lookup_at = 0
            placement.absent_from_open_orders_since = placement.absent_from_open_orders_since or state.now
    _apply_open_orders(state, instrument, open_orders)
    _record_untraceable_orders(state, instrument)


def _apply_open_orders(state: ExecutorState, instrument: TradedInstrument, open_orders: Sequence[OrderReport]) -> None:
    """Update our placements from the venue's list of open orders, and record the orders in it that we do not track."""
    # An open order is one that we track, one of the book's that the log lacks, or someone else's.
    missing_from_log = []
    unrecognized = []
    for report in open_orders:
        tracked = _placement_of_report(instrument, report)
        if tracked and tracked.status != "ended":
            _apply_report(state, instrument, tracked, report)
        elif tracked or is_order_of_book(state.book, report.id):
            missing_from_log.append(report)
            instrument.client_id_by_venue_id[report.venue_order] = report.id
        else:
            unrecognized.append(report)
    _store_owner_orders(instrument, unrecognized)

    # A new order that the log lacks may be a stop from an outage of the log. One that disappears may have filled.
    if any(report not in (instrument.orders_missing_from_log or ()) for report in missing_from_log):
        instrument.schedule_stop_search()
    if missing_from_log != instrument.orders_missing_from_log:
        instrument.orders_missing_from_log = missing_from_log
        _recheck_position(state, instrument)


def _record_untraceable_orders(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Count a placement as missing if its lookups keep failing, and two lists of open orders have lacked it.

    The trades then show how much of it has filled.
    """
    for placement in list(instrument.working_placements.values()):
        is_missing_again = 0 < placement.absent_from_open_orders_since <= state.now - POLL_NS
        is_untraceable = is_missing_again and state.keeps_failing(Find, placement.params.id)
        if is_untraceable and _must_show_as_open(instrument.market, placement, state.command_sent_at):
            _record_missing(state, instrument, placement)


def _placement_of_report(instrument: TradedInstrument, report: OrderReport) -> TrackedPlacement | None:
    """Return the placement that an open order at the venue is, by its client order id or else by the venue's id."""
    by_client_id = instrument.find_placement(report.id)
    if by_client_id:
        return by_client_id

    # A MetaTrader broker may overwrite the client id, and Alpaca chooses that of an attached stop.
    for placement in instrument.working_placements.values():
        is_client_id_useless = bool(placement.params.parent) or not report.id
        if is_client_id_useless and report.venue_order in placement.venue_order_ids:
            return placement
    return None


def _store_owner_orders(instrument: TradedInstrument, unrecognized: list[OrderReport]) -> None:
    """Store the account owner's open orders, given all those whose client id is not one of the book's."""
    # A stop that was attached to one of our entries may have an id that the broker chose. Until the entry's fill is
    # booked, only its side and trigger show that it is ours. All other orders are the owner's.
    placements = (*instrument.working_placements.values(), *instrument.ended_placements.values())
    attached_stops = (placement.params.attached for placement in placements if placement.params.stop_id)
    ours = {(stop.side, stop.trigger_price) for stop in attached_stops}
    was_blocked = instrument.blocking_owner_order is not None
    instrument.owner_orders = [report for report in unrecognized if (report.side, report.trigger_price) not in ours]

    # Orders that the owner's order has held up are tried again at once.
    if was_blocked and instrument.blocking_owner_order is None:
        for order in instrument.orders.values():
            order.retry_at = 0
            order.retry_resting_at = 0


def _must_show_as_open(market: Market, placement: TrackedPlacement, requested_at: int) -> bool:
    """Return whether a placement must be in a list of open orders that was requested at this time, unless it has ended.

    An unconfirmed entry does not count. Only a lookup settles it, since it could otherwise trade twice.
    """
    if placement.status == "sent":
        return placement.order.role != "entry" and requested_at > _visible_by(market, placement.params)
    return placement.status in ("open", "canceling")


def _recheck_position(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Have trades and holdings read before anything is closed."""
    instrument.mark_position_stale()
    instrument.schedule_split_check()
    instrument.is_closable_quantity_known = False
    state.next_reconcile_at = min(state.next_reconcile_at, state.now)


def _visible_by(market: Market, params: Placement) -> int:
    """Return when a placement is visible at the latest, even if a frozen executor sent it at the last moment."""
    return params.send_by + market.in_flight_s * NS_PER_S


def _apply_report(
    state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement, report: OrderReport
) -> None:
    """Update a placement from the venue's report of it, and decide when to look it up again."""
    if report.status == "rejected" and placement.status == "sent" and report.filled == ZERO:
        rejection = Refusal(kind="invalid", reason=report.reason or "rejected by the venue")
        retries.record_rejection(state, instrument, placement, rejection)
        return

    _track_stop_changes(state, instrument, placement, report)
    log.accept_order(state, placement.order, report.venue_order)
    placement.absent_from_open_orders_since = 0

    # Venues answer from caches, so the filled quantity never shrinks, unless the venue says that it is an estimate.
    if report.filled > max(placement.reported_filled, placement.booked_quantity):
        instrument.mark_position_stale()  # there are trades that have not been read
    min_filled = placement.booked_quantity if report.is_estimate else placement.reported_filled
    placement.reported_filled = max(min_filled, report.filled)

    # A placement that stays open for a minute shows that its order works, and so clears the order's failures. One that
    # ends sooner may count as a failure.
    is_young = state.now - placement.params.send_by < NS_PER_MIN
    if report.status == "open":
        _apply_open_report(state, placement, report)
        stop_renewal.record_expiry(state, instrument, placement, report)
        if not is_young:
            placement.order.failures = 0
        return

    # The placement has ended. It is looked up again only if its filled quantity is still an estimate.
    retries.schedule_retry_after_end(state, instrument, placement, report, is_young=is_young)
    default_reason = "" if report.status == "filled" else f"{report.status} at the venue"
    log.advance_placement(state, placement, "seen_ended", report.venue_order, report.reason or default_reason)
    placement.next_lookup_at = state.next_poll_at(placement.changed_at) if report.is_estimate else NEVER


def _apply_open_report(state: ExecutorState, placement: TrackedPlacement, report: OrderReport) -> None:
    """Record that the venue reports a placement as open, and decide when to look it up again."""
    log.advance_placement(state, placement, "seen_open", report.venue_order)
    if report.is_inactive:
        _report_inactive(state, placement.order)

    # A stop from an outage of the log may have been logged with a guessed quantity, and protect less than that.
    # It is marked for canceling, so that a stop for the right quantity can take its place.
    is_smaller_than_logged = 0 < report.quantity < placement.params.quantity
    if is_smaller_than_logged and placement.order.matches_unlogged_id(report.id):
        log.advance_placement(state, placement, "cancel")

    # The regular lists of open orders show when a resting order ends. Any other is about to end, and is polled.
    is_resting = placement.status == "open" and not placement.is_immediate
    placement.next_lookup_at = NEVER if is_resting else state.next_poll_at(placement.changed_at)


def _report_inactive(state: ExecutorState, order: RequestedOrder) -> None:
    """Alert once if the venue lists a stop, a take-profit or an exit as inactive.

    No other order is sent in its place: if this one became active, the two together could reverse the position.
    """
    if order.role != "entry" and not order.has_alerted_inactive:
        order.has_alerted_inactive = True
        text = f"the venue lists the {role_name(order.role)} as inactive, so it may not trade"
        advice = "Check it there now."
        # The kind "stop" stands for trouble with any closing order.
        log.report_mismatch(state, VenueMismatch("stop", order.request.instrument, text, advice, halts=False))


def _track_stop_changes(
    state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement, report: OrderReport
) -> None:
    """Compare a resting stop with the venue's report of it: record our amendment, or notice someone else's edit."""
    was_altered = placement.altered_report is not None
    placement.altered_report = None
    sent = placement.params
    is_unfilled = report.filled == ZERO and placement.booked_quantity == ZERO
    if report.status != "open" or not is_unfilled or sent.order_type != "stop":
        return

    is_amendable = bool(report.trigger_price) and instrument.market.amends_stops
    if placement.status == "canceling" and is_amendable:  # a stop has this status while it is being amended, too
        _confirm_amendment(state, placement, report)
    elif placement.status == "open":  # we have asked for no change, so any change is someone else's
        # A stop with another quantity or trigger than was sent is left to a reconciliation, which starts at once.
        has_shrunk = 0 < report.quantity < placement.remaining
        if is_stop_edited(instrument.market, sent, report) or has_shrunk:
            placement.altered_report = report
            if not was_altered:
                state.next_reconcile_at = min(state.next_reconcile_at, state.now)

        # Where stops can be amended, even the smallest change shows that someone else is managing this one.
        if is_amendable:
            has_changed = report.quantity != sent.quantity or report.trigger_price != sent.trigger_price
            instrument.has_someone_else_acted |= has_changed


def _confirm_amendment(state: ExecutorState, placement: TrackedPlacement, report: OrderReport) -> None:
    """Log a stop's pending amendment as done if the venue's report shows it, and the book still wants that stop."""
    amendment = placement.pending_amendment
    if amendment is None:
        return

    has_taken_effect = (report.quantity, report.trigger_price) == (amendment.quantity, amendment.trigger_price)
    if has_taken_effect and amendment.order.is_wanted:
        log.advance_placement(
            state,
            placement,
            "amended",
            order=amendment.order.request.id,
            quantity=plain(amendment.quantity),
            trigger_price=plain(amendment.trigger_price),
        )
        placement.pending_amendment = None
        placement.next_cancel_at = 0


def is_stop_edited(market: Market, sent: Placement, report: OrderReport) -> bool:
    """Return whether someone else has enlarged or moved a stop at the venue.

    A stock broker's own adjustments for splits and dividends are allowed for.
    """
    has_moved = False
    may_be_dividend = False
    if sent.trigger_price and report.trigger_price:
        drop = sent.trigger_price - report.trigger_price
        has_moved = abs(drop) > max(market.tick_size, sent.trigger_price * TRIGGER_ROUNDING)
        may_be_dividend = report.side == "sell" and 0 < drop <= sent.trigger_price * MAX_DIVIDEND

    may_be_shares = market.kind == "margin"  # brokers list all shares under this kind
    if not may_be_shares:  # only shares have splits and dividends
        return has_moved or report.quantity > sent.quantity

    # A split changes the quantity as well as the trigger, and a dividend lowers a sell stop a little.
    return has_moved and report.quantity == sent.quantity and not may_be_dividend
