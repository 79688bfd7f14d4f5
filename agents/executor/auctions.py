"""Decides which orders are sent to the venue's opening or closing auction, and when they are canceled.

Between the venue's cut-off time and the auction, such an order cannot be canceled. So it is sent there only if it is
unlikely to block another order. Otherwise it waits until its `place_from` time and goes out as an ordinary order.
"""

from collections.abc import Iterator

from quorum.agents.executor import log
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import SEND_WITHIN_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import ZERO
from quorum.ledger.order_states import PROTECTIVE, SIGN
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.execution import OrderExpired

CUTOFF_NS = {"open": 2 * NS_PER_MIN, "close": 10 * NS_PER_MIN}
"""From this long before an auction, US exchanges take no orders and no cancels for it: 9:28 and 15:50 in New York."""
EXIT_WINDOW_NS = 2 * NS_PER_MIN
"""Exits are sent this long before the cut-off. Their stops rest until then."""
OVERDUE_NS = 5 * NS_PER_MIN
"""An order is canceled this long after its auction. The venue may have queued it for the next day's."""


def _cutoff_at(order: RequestedOrder) -> int:
    """Return when the venue stops taking orders and cancels for an order's auction; 0 if the order is for none."""
    request = order.request
    return request.auction_at - CUTOFF_NS[request.auction] if request.auction else 0


def may_send_now(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether an order may be sent now: its earliest send time has come, or it can join its auction."""
    return order.request.place_from <= state.now or _may_join_auction(state, instrument, order)


def _may_join_auction(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether to send an order to its opening or closing auction now. Each order gets only one attempt."""
    request = order.request
    until_cutoff_ns = _cutoff_at(order) - state.now
    might_arrive_late = until_cutoff_ns < 2 * SEND_WITHIN_NS
    has_auctions = instrument.market.has_auctions and state.account.uses_auctions
    if might_arrive_late or not has_auctions or state.is_stopping:
        return False

    # A placement that was lost or throttled does not count as the attempt.
    was_tried = order.placement_count > order.undelivered_tries
    expires_before_auction = 0 < request.expires_at <= request.auction_at
    if order.skips_auction or was_tried or expires_before_auction:
        return False

    # An exit joins late, because its stop must be canceled for it.
    if order.role == "exit" and until_cutoff_ns > EXIT_WINDOW_NS:
        return False
    return not (request.post_only or request.is_stop_entry or _blocks_other_orders(instrument, order))


def _blocks_other_orders(instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether an order in the auction would hold up a stop, a take-profit or the other half of a reversal."""
    side = order.request.side
    others = [other for other in instrument.orders.values() if other is not order and other.is_wanted]

    # Only the stops and take-profits of an existing position count. Those whose entry (`lot_id`) is still working, as
    # this order itself may be, are taken to wait for its fill.
    protective = []
    if instrument.position != ZERO:
        protective = [other for other in others if other.role in PROTECTIVE and other.lot_id not in instrument.orders]

    # A venue that forbids open buys and sells at once (`is_one_sided`) takes no protective order beside an entry.
    if order.role == "entry":
        opposes_position = instrument.position * SIGN[side] < 0
        return opposes_position or (instrument.market.is_one_sided and bool(protective))

    # A reversal's entry must wait for its exit.
    is_reversal = any(other.role == "entry" and other.request.side == side for other in others)

    # A triggered stop or take-profit must close now, and not at the auction. What a partial exit leaves needs its stop.
    must_close_now = any(other.is_triggered for other in protective)
    is_partial_exit = order.remaining < instrument.closable_quantity(side)
    must_keep_stop = is_partial_exit and any(other.role == "stop" for other in protective)
    return is_reversal or must_close_now or must_keep_stop


def is_past_cutoff(placement: TrackedPlacement, now: int) -> bool:
    """Return whether an auction order can no longer be canceled, because the venue's cut-off time has passed."""
    return placement.is_in_auction and _cutoff_at(placement.order) <= now < placement.order.request.auction_at


def cancel_calls(instrument: TradedInstrument, now: int) -> Iterator[VenueCall]:
    """Yield cancels for auction orders that block another order, or are still open well after their auction."""
    for placement in instrument.working_placements.values():
        if placement.is_in_auction:
            is_overdue = now >= placement.order.request.auction_at + OVERDUE_NS
            if is_overdue or _blocks_other_orders(instrument, placement.order):
                yield VenueCall(Priority.CANCEL, placement)


def update_auction_orders(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Expire the orders that have missed the open or the close, and alert if a cancel comes after the cut-off time."""
    for order in list(instrument.orders.values()):
        if _has_missed_the_open(order, state.now):
            log.end_order(state, order, OrderExpired)

    for order in [order for order in instrument.orders.values() if order.request.auction]:
        request = order.request
        placements = instrument.placements_of(order)
        has_unreported_cancel = not order.is_wanted and not order.has_alerted_past_cutoff
        if request.auction == "close" and state.now >= request.auction_at and not placements:
            log.end_order(state, order, OrderExpired)  # a broker would queue it overnight
        elif has_unreported_cancel and any(is_past_cutoff(placement, state.now) for placement in placements):
            order.has_alerted_past_cutoff = True
            text = f"the {order.role} at the {request.auction} is past the venue's cut-off, and cannot be canceled"
            advice = "Expect it to fill. Keep the book and its executor running, so that they follow it up."
            log.report_mismatch(state, VenueMismatch("order", request.instrument, text, advice, halts=False))


def _has_missed_the_open(order: RequestedOrder, now: int) -> bool:
    """Return whether an exit that waited for the open was never sent, as after an outage.

    The strategy may have changed its mind on the bars since. If it has not, the desk sends a new exit at once.
    """
    is_unsent_exit = order.is_market_exit and order.placement_count == 0
    opens_at = order.request.place_from  # 0 for an order that did not have to wait
    return is_unsent_exit and 0 < opens_at < now - OVERDUE_NS


def report_rejection(state: ExecutorState, order: RequestedOrder, reason: str) -> None:
    """Alert that the venue has rejected an auction order, which will be sent as an ordinary order instead."""
    text = f"the venue has refused an {order.role} at the {order.request.auction}: {reason}"
    advice = "It is sent as an ordinary order at that time. If the account has no auctions, set its `auctions: false`."
    log.report_mismatch(state, VenueMismatch("market", order.request.instrument, text, advice, halts=False))
