"""Decides which orders are sent to the venue's opening or closing auction, and when they are canceled.

Between the venue's cut-off time and the auction, such an order cannot be canceled. So it is sent there only if it is
unlikely to block another order. Otherwise it waits until its `place_from` time and goes out as an ordinary order.
"""

from collections.abc import Iterator

from quorum.agents.executor.log import end, report
from quorum.agents.executor.state import (
    SEND_WITHIN_NS,
    ExecutorState,
    Placed,
    RequestedOrder,
    TradedInstrument,
    VenueMismatch,
)
from quorum.agents.executor.tasks import Rank, VenueCall
from quorum.ledger.order_states import PROTECTIVE, SIGN
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.execution import OrderExpired

CUTOFF_NS = {"open": 2 * NS_PER_MIN, "close": 10 * NS_PER_MIN}
"""Time before an auction from which US exchanges take no orders and no cancels for it: 9:28 and 15:50 in New York."""
EXIT_LEAD_NS = 2 * NS_PER_MIN
"""Time before the cut-off at which exits are sent. Their stops rest until then."""
OVERDUE_NS = 5 * NS_PER_MIN
"""Time after its auction at which an order is canceled. The venue may have queued it for the next day's."""


def _cutoff(order: RequestedOrder) -> int:
    request = order.request
    return request.auction_at - CUTOFF_NS[request.auction] if request.auction else 0


def is_due(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether an order may be sent now: its earliest send time has come, or it can join its auction."""
    return order.request.place_from <= state.now or may_join(state, instrument, order)


def may_join(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether to send an order to its opening or closing auction now. Each order gets only one attempt."""
    request = order.request
    left_ns = _cutoff(order) - state.now
    has_auctions = instrument.market.has_auctions and state.account.uses_auctions
    if left_ns < 2 * SEND_WITHIN_NS or not has_auctions or state.is_stopping:
        return False

    # A placement that was lost or put off does not count as the attempt.
    was_tried = order.placements > order.unplaced
    expires_first = 0 < request.expires_at <= request.auction_at
    if order.skips_auction or was_tried or expires_first:
        return False

    # An exit joins late, because its stop must be canceled for it.
    is_early = order.role == "exit" and left_ns > EXIT_LEAD_NS
    return not (is_early or request.post_only or request.is_stop_entry or _is_in_the_way(instrument, order))


def _is_in_the_way(instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether an order in the auction would hold up a stop, a take-profit or the other half of a reversal."""
    side = order.request.side
    others = [each for each in instrument.orders.values() if each is not order and each.is_wanted]

    # Only the stops and take-profits of a position count, and only once their entry has ended.
    protective = [
        each for each in others if each.role in PROTECTIVE and each.lot not in instrument.orders and instrument.position
    ]
    if order.role == "entry":
        is_opposed = instrument.position * SIGN[side] < 0
        return is_opposed or (instrument.market.is_one_sided and bool(protective))

    # A reversal's entry must wait for its exit, and what a partial exit leaves must keep its stop.
    is_reversal = any(each.role == "entry" and each.request.side == side for each in others)
    leaves_some = order.left < instrument.closable(side)
    return is_reversal or any(each.is_triggered or (leaves_some and each.role == "stop") for each in protective)


def is_binding(state: ExecutorState, placed: Placed) -> bool:
    """Return whether an auction order can no longer be canceled, because the venue's cut-off time has passed."""
    return placed.is_in_auction and _cutoff(placed.order) <= state.now < placed.order.request.auction_at


def cancels(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield cancels for auction orders that block another order, or are still open well after their auction."""
    for placed in (each for each in instrument.live.values() if each.is_in_auction):
        if state.now >= placed.order.request.auction_at + OVERDUE_NS or _is_in_the_way(instrument, placed.order):
            yield VenueCall(Rank.CANCEL, placed)


def settle(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Expire unsent on-close orders once the close has passed, since a broker would queue them overnight.

    An exit that has missed the open expires too. Also report auction orders whose cancel came after the cut-off time.
    """
    for order in [each for each in instrument.orders.values() if _has_missed_its_time(state, each)]:
        end(state, order, OrderExpired)

    for order in [each for each in instrument.orders.values() if each.request.auction]:
        request = order.request
        placements = instrument.placed(order)
        if request.auction == "close" and state.now >= request.auction_at and not placements:
            end(state, order, OrderExpired)
        elif not (order.is_wanted or order.is_reported_binding) and any(is_binding(state, each) for each in placements):
            order.is_reported_binding = True
            text = f"the {order.role} at the {request.auction} is past the venue's cut-off, and cannot be canceled"
            advice = "Expect it to fill. Keep the book and its executor running, so that they follow it up."
            report(state, VenueMismatch("order", request.instrument, text, advice, halts=False))


def _has_missed_its_time(state: ExecutorState, order: RequestedOrder) -> bool:
    """Return whether an exit that waited for the open was never sent, as after an outage.

    The strategy may have changed its mind on the bars since. If it has not, the desk sends a new exit at once.
    """
    request = order.request
    is_unsent = order.is_market_exit and not order.placements
    return is_unsent and 0 < request.place_from < state.now - OVERDUE_NS


def report_refusal(state: ExecutorState, order: RequestedOrder, reason: str) -> None:
    """Alert that the venue has refused an auction order, which will be sent as an ordinary order instead."""
    text = f"the venue has refused an {order.role} at the {order.request.auction}: {reason}"
    advice = "It is sent as an ordinary order at that time. If the account has no auctions, set its `auctions: false`."
    report(state, VenueMismatch("market", order.request.instrument, text, advice, halts=False))
