"""Decides whether and when an order is tried again, after the venue has rejected, ended or lost its placement.

An entry is not tried again once the venue has rejected it. A closing order is, until it has failed `MAX_FAILURES` times
by a fault of its own. While it waits, the stop that was canceled to make room for it may return.
"""

from quorum.agents.executor import auctions, log
from quorum.agents.executor.constants import FAST_POLL_NS, MAX_FAILURES, MAX_RAPID_RETRIES, POLL_NS, RECONCILE_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import Place
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import ZERO
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.execution import DECLINED, OrderCanceled, OrderRejected
from quorum.schemas.venue import OrderReport, Refusal

MAX_TRIES_WITHOUT_STOP = 20
"""After this many tries, a closing order lets the stop return after all, unless reads meet a rate limit too."""
MAX_TRIES_IF_READS_THROTTLED = MAX_RAPID_RETRIES
"""If they do, it gets as many tries as the venue is likely to tolerate."""
CLOSED_RETRY_NS = 5 * NS_PER_MIN
"""A stop that a closed market refuses is tried again at this interval, and at the open."""
REFUSALS_BEFORE_ALERT = 2
"""A broker that is still ending the day's orders may refuse or end a new one once."""


def record_rejection(
    state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement, rejection: Refusal
) -> None:
    """Record that the venue has rejected a placement, and decide whether and when its order is tried again."""
    order = placement.order
    log.advance_placement(state, placement, "refusal", reason=rejection.reason)  # the log's word for a rejection

    # A busy venue or a late request is no fault of the order, and an order that has ended needs no retry. These count
    # as undelivered, not as failures. A suspended market may also answer "busy", but needs the longer wait given below.
    is_busy = rejection.kind == "busy" and instrument.market.status != "suspended"
    if _must_wait_for_open(state, instrument, placement, may_pass=is_busy or rejection.kind == "late"):
        _retry_by_open(state, instrument, placement)
        return
    if is_busy or rejection.kind == "late" or order.is_ended:
        order.undelivered_tries += 1
        if is_busy:
            _on_busy_venue(state, instrument, placement)
        return

    if placement.is_in_auction:  # it gets another chance as an ordinary order
        auctions.report_rejection(state, order, rejection.reason)
        instrument.mark_position_stale()
        return

    if rejection.kind == "invalid":  # the trading filters may have changed
        state.schedule_markets_read(after_last_read_ns=min(order.failures * POLL_NS, RECONCILE_NS))
    elif rejection.kind == "funds":  # the account may have lost some of the position
        state.next_reconcile_at = min(state.next_reconcile_at, state.now)

    if order.role == "entry":
        _end_rejected_entry(state, order, rejection)
    else:
        _retry_rejected_close(state, instrument, placement, rejection)


def _must_wait_for_open(
    state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement, *, may_pass: bool = False
) -> bool:
    """Return whether a placement that has failed is a stop in a closed market, and so is no reason to close.

    The venue may take no orders then, or judge the stop by a price from outside the session. A failure that `may_pass`
    in a moment gets a few quick tries first.
    """
    order = placement.order
    if placement.params.order_type != "stop" or order.is_ended or not instrument.awaits_open(state.now):
        return False

    # The desk waits for the answer to a moved stop, and the old one returns only once that is rejected.
    is_moved_stop = bool(order.request.replaces) and not order.is_accepted
    has_quick_tries_left = may_pass and order.undelivered_tries < MAX_FAILURES
    return not is_moved_stop and not has_quick_tries_left


def _retry_by_open(state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement) -> None:
    """Delay a stop that a closed market has refused, until the open at the latest. Alert if that happens twice."""
    stop = placement.order
    opens_at = instrument.calendar.opens_at(state.now) if instrument.calendar else state.now
    _delay_retry(placement, min(state.now + CLOSED_RETRY_NS, opens_at))
    instrument.mark_position_stale()

    stop.refusals_while_closed += 1
    if stop.refusals_while_closed == REFUSALS_BEFORE_ALERT:
        text = f"the venue takes no stop while the market is closed ({stop.last_venue_reason})"
        advice = "The executor tries again until the open. Keep the book running: the position has no stop."
        log.report_mismatch(state, VenueMismatch("stop", instrument.market.instrument, text, advice, halts=False))


def _retry_rejected_close(
    state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement, rejection: Refusal
) -> None:
    """Decide when and how a rejected stop, take-profit or exit is tried again."""
    order = placement.order
    instrument.mark_position_stale()  # the position may be smaller than it seems

    # An order that the venue does not show yet may have closed the position, or reserved its coins or shares.
    are_coins_newly_locked = state.now < instrument.coins_reserved_by_unknown_since + POLL_NS
    has_lost_stop = any(other.is_possibly_lost_stop for other in instrument.working_placements.values())
    may_be_reserved = rejection.kind == "funds" and (are_coins_newly_locked or has_lost_stop)

    is_past_trigger = rejection.kind == "would_trigger" and not instrument.awaits_open(state.now)
    is_newly_past_trigger = is_past_trigger and not order.is_triggered
    can_send_market_order = state.log_outage_since == 0  # while the log is down, only stop orders are placed

    if instrument.market.status == "suspended" or instrument.blocking_owner_order:
        _delay_retry(placement, state.now + RECONCILE_NS)  # no fault of the order, so it counts as no failure
    elif instrument.orders_with_lost_close or may_be_reserved:
        _delay_retry(placement, state.now + FAST_POLL_NS)  # gives that other order time to show
    elif placement.oco_partner_id:
        order.failures += 1  # either half may be at fault: the stop is tried alone, at once
    elif is_newly_past_trigger and can_send_market_order:
        instrument.mark_triggered(order)  # the price is past the trigger already, so it closes at the market
    else:
        count_failure(state, placement)


def _on_busy_venue(state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement) -> None:
    """Handle a busy venue's rejection of an order: decide whether the position's stop is put back before the next try.

    A closing order needs the stop canceled. Normally the stop is placed again between two tries. But if the venue
    throttles the stop too, placing and canceling it could use up the rate limit for ever, so the closing order is
    retried without it for a while.
    """
    order = placement.order
    if order.undelivered_tries == MAX_FAILURES:  # check once whether the venue has suspended the market
        state.schedule_markets_read(after_last_read_ns=POLL_NS)

    # If reads are throttled too, all calls compete for one rate limit, so the closing order gets more tries and time.
    are_reads_throttled = state.now < state.shared_rate_limit_until
    max_tries_without_stop = MAX_TRIES_IF_READS_THROTTLED if are_reads_throttled else MAX_TRIES_WITHOUT_STOP
    within_ns = 2 * POLL_NS if are_reads_throttled else POLL_NS
    was_stop_throttled = _was_stop_throttled(state, instrument, order, within_ns)

    if order.undelivered_tries > max_tries_without_stop or not was_stop_throttled:
        delay_close_to_restore_stop(instrument, placement, state.now + min(order.undelivered_tries * NS_PER_S, POLL_NS))


def _was_stop_throttled(
    state: ExecutorState, instrument: TradedInstrument, rejected_order: RequestedOrder, within_ns: int
) -> bool:
    """Return whether the last try to place one of an instrument's stops has met a rate limit or a busy venue.

    That counts until `within_ns` after the end of the stop's backoff. `rejected_order` has just been throttled itself.
    """
    for stop in instrument.orders.values():
        # If `rejected_order` is a triggered stop, its market order's rejection is in this count, and proves nothing.
        ignored_rejections = 1 if stop is rejected_order else 0
        if stop.role == "stop" and state.times_throttled(Place, stop.request.id) > ignored_rejections:
            backoff = state.backoffs[Place, stop.request.id]
            if state.now < backoff.until + within_ns:
                return True
    return False


def _end_rejected_entry(state: ExecutorState, entry: RequestedOrder, rejection: Refusal) -> None:
    """End an entry that the venue has rejected. A lack of funds also raises an alert."""
    if rejection.kind == "forbidden":  # such as a short sale of a stock that cannot be borrowed today
        log.end_order(state, entry, OrderCanceled, f"{DECLINED}the venue forbids it: {rejection.reason}")
        return
    log.end_order(state, entry, OrderRejected, rejection.reason)
    if rejection.kind == "funds":
        text = "the account cannot pay for an entry"
        advice = "Fund it, or lower the book's `cash`."
        log.report_mismatch(state, VenueMismatch("balance", entry.request.instrument, text, advice, halts=False))


def schedule_retry_after_end(
    state: ExecutorState,
    instrument: TradedInstrument,
    placement: TrackedPlacement,
    report: OrderReport,
    *,
    is_young: bool,
) -> None:
    """Decide when an order is tried again, given the venue's report that its placement has ended.

    If the venue has ended it unasked and unfilled, the position is checked again too. That counts as a failure only if
    the placement `is_young`: less than a minute old.
    """
    order = placement.order
    if placement.status in ("sent", "open") and report.filled == ZERO:  # the executor has asked for no cancel
        instrument.mark_position_stale()
        instrument.schedule_split_check()

        # Unless its time was up, someone else has canceled such a stop. While the log is down, the executor then leaves
        # the stops alone.
        was_canceled_early = report.status == "canceled" and state.now < placement.expires_at
        instrument.has_someone_else_acted |= order.role == "stop" and was_canceled_early

        # It is no failure if an immediate-or-cancel order has found no taker at its limit.
        has_missed_its_price = order.is_limit_exit and placement.is_immediate
        # Nor if the venue has dropped a stop because an exit that seems lost has in fact closed the position.
        may_be_flat = order.role == "stop" and bool(instrument.orders_with_lost_close)
        # Nor if an earlier executor has canceled the stop for a new one, which was just discovered at the venue.
        may_be_replaced = state.now < instrument.stop_adopted_at + POLL_NS

        if has_missed_its_price or may_be_flat:
            _delay_retry(placement, state.now + FAST_POLL_NS)
        elif is_young and _must_wait_for_open(state, instrument, placement):
            _retry_by_open(state, instrument, placement)
        elif is_young and not may_be_replaced:
            count_failure(state, placement)
    elif placement.status == "canceling" and placement.is_immediate_close and order.is_limit_exit:
        _delay_retry(placement, state.now + POLL_NS)  # the executor has ended an immediate-or-cancel order itself


def delay_close_to_restore_stop(instrument: TradedInstrument, placement: TrackedPlacement, until: int) -> None:
    """Delay a closing order's next try until `until`, so that the stop that was canceled for it is placed again.

    Nothing is delayed where the stop would gain nothing by it.
    """
    order = placement.order
    is_closing = placement.is_immediate_close or (placement.is_in_auction and order.role == "exit")
    # With reduce-only, an exit that keeps failing is sent beside the stop, so the two need not take turns.
    may_overlap_stop = order.role == "exit" and instrument.can_rely_on_reduce_only
    # No stop can be placed at a venue without stop orders. And if the closing order is itself a triggered stop, which
    # closes at the market, it can go back to resting only while the price is not past its trigger.
    can_stop_rest = instrument.market.has_stops and (order.role != "stop" or order.may_rest)
    if is_closing and not may_overlap_stop and can_stop_rest:
        order.retry_at = until


def count_failure(state: ExecutorState, placement: TrackedPlacement) -> None:
    """Count a failure of a placement's order, and delay its next try by a second per failure, up to `POLL_NS`."""
    order = placement.order
    is_log_down = state.log_outage_since != 0

    # A triggered stop counts only the failures of its market order, not those of the stop order that it falls back on.
    # While the log is down, the executor places nothing but stop orders, so then these count too.
    if is_log_down or not placement.is_fallback_stop:
        order.failures += 1

    # For the same reason a stop is the only protection during such an outage, so its first retries come fast.
    wait_s = 1 if is_log_down and order.failures < MAX_RAPID_RETRIES else max(order.failures, 1)
    wait_ns = min(wait_s * NS_PER_S, POLL_NS)

    # The stop of the owner's holding is never given up, and venues ban clients that do not relent.
    instrument = state.instruments[placement.params.instrument]
    is_refused_for_good = order.role == "stop" and not order.is_triggered and order.failures > MAX_FAILURES
    if is_refused_for_good and instrument.protects_holding(order) and not is_log_down:
        wait_ns = RECONCILE_NS
    _delay_retry(placement, state.now + wait_ns)


def _delay_retry(placement: TrackedPlacement, until: int) -> None:
    """Delay the next try of a placement's order. A triggered stop has separate timers for resting and for closing."""
    if placement.is_fallback_stop:
        placement.order.retry_resting_at = until
    else:
        placement.order.retry_at = until
