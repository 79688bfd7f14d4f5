"""Follows a split or a delisting that the book has applied.

Some brokers cancel resting orders at a split and others adjust them, so the executor takes its own down. It places
them again once the venue quotes the new shares: an old quote would trigger a restated stop or take-profit. Until then
it places nothing in the instrument, and does not compare the position.

A stop may have sold new shares while the executor was down. Its trades are booked after the split.
"""

from decimal import Decimal

from quorum.agents.executor.log import end, report, signal, write
from quorum.agents.executor.messages import ReadQuote
from quorum.agents.executor.state import (
    RECONCILE_NS,
    WATCH_NS,
    WRITE_OFF_COMMAND,
    ExecutorState,
    Placed,
    Sighting,
    TradedInstrument,
    VenueMismatch,
)
from quorum.agents.executor.tasks import Rank, VenueCall
from quorum.ledger.corporate_actions import DELISTED, NO_LOT_LEFT, in_new_shares, per_new_share
from quorum.ledger.money import plain
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import OrderCanceled
from quorum.schemas.events.placements import OtherHoldingChanged

CLEAR_JUMP = Decimal("1.15")
"""Smallest factor between two prices that tells new shares from old ones."""


def awaits_split(state: ExecutorState, instrument: TradedInstrument, placed: Placed, seen: Sighting) -> bool:
    """Return whether to delay booking a stop's fill, because it looks like new shares of a split not yet applied.

    After a downtime the data feed may be behind, so an old fill far from its trigger waits a minute for news of a
    split.
    """
    trade = seen.trade
    trigger = placed.placement.trigger_price
    is_stop = instrument.has_shares and placed.order.role == "stop" and placed.placement.id in instrument.live
    if not (is_stop and trigger) or instrument.releases or state.is_read_only:
        return False

    # New shares show as a fill that is larger than the order, or far from its trigger.
    has_grown = max(trade.quantity, placed.reported) > placed.placement.quantity
    if not has_grown and max(trade.price, trigger) < CLEAR_JUMP * min(trade.price, trigger):
        return False

    split = next((each for each, _ in instrument.actions.values() if each.action == "split"), None)
    if split:
        return has_grown or _is_new_price(trade.price, split)
    is_old = trade.at + RECONCILE_NS < seen.at
    return is_old and state.now < seen.at + RECONCILE_NS


def _is_at_rest(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether nothing can trade any more, and all trades in old shares are booked."""
    live = instrument.live.values()
    if instrument.is_stale or any(each.status != "ending" or instrument.unlisted(each) for each in live):
        return False

    # Only trades in new shares may be left, since they are booked after the split.
    ended = {venue_order: each for each in live for venue_order in each.venue_orders}
    waiting = [(ended.get(seen.trade.venue_order), seen) for seen in instrument.unbooked.values()]
    if not waiting:
        return not instrument.live
    return all(placed and awaits_split(state, instrument, placed, seen) for placed, seen in waiting)


def tasks(instrument: TradedInstrument) -> list[VenueCall]:
    """Return the venue calls needed before a split or a delisting is applied: cancel open orders, and read a quote."""
    quote = VenueCall(Rank.POLL, ReadQuote(instrument.market.instrument), instrument.quoted_at + WATCH_NS)
    return [*(VenueCall(Rank.CANCEL, placed) for placed in instrument.live.values()), quote]


def settle(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Apply the oldest pending split or delisting, once no old order can fill and the venue quotes the new shares."""
    action, last_arrival = next(iter(instrument.actions.values()))
    is_split = action.action == "split"
    if instrument.releases:  # an operator's write-off is the way out, so it waits for no quote
        is_ready = not (instrument.live and instrument.is_reachable)
    else:
        is_ready = _is_at_rest(state, instrument)
        if is_ready and is_split:
            # The venue has made the split once its bid is nearer to the new price than to the old one, or has moved.
            bid = _bid_since(state, instrument, action)
            instrument.first_bid = instrument.first_bid or bid
            is_ready = bid is not None and (bid != instrument.first_bid or _is_new_price(bid, action))
    if instrument.is_listed and (instrument.position or instrument.orders) and not is_ready:
        return

    if instrument.position != action.held:  # the desk has applied it to another position
        text = (
            f"the book applied a {action.action} to {action.held}, but the position is now {plain(instrument.position)}"
        )
        advice = f"Close it at the venue, and take it out of the book with {WRITE_OFF_COMMAND}."
        report(state, VenueMismatch("position", action.key, text, advice))

    # A delisting ends all orders. A split ends only the earlier entries of which less than a lot is left.
    for order in list(instrument.orders.values()):
        is_old_entry = order.role == "entry" and order.arrival <= last_arrival
        if not is_split or (is_old_entry and in_new_shares(order.left, action) < action.lot_size):
            end(state, order, OrderCanceled, NO_LOT_LEFT if is_split else DELISTED)
    for placed in [each for each in instrument.live.values() if each.status == "ending"]:
        signal(state, placed, "trades_add_up")  # they are booked next, like any late trade of an ended order

    # Applying this event restates the book's position and orders too; see `log.py`.
    change = plain(in_new_shares(instrument.other, action) - instrument.other if is_split else action.held)
    write(
        state,
        OtherHoldingChanged,
        f"{action.id}/followed",
        action.key,
        cause=action.id,
        quantity=change,
        reason="action",
    )

    # What the venue has said so far is out of date, so a new reconciliation starts at once.
    instrument.first_bid = None
    instrument.is_confirmed = False
    state.round = []
    state.reconcile_at = 0
    instrument.doubt()


def _bid_since(state: ExecutorState, instrument: TradedInstrument, split: CorporateActionApplied) -> Decimal | None:
    """Return the bid that may show whether the venue has made a split, or None if there is none yet.

    A broker has until the open to make a split. Before that, its old shares may still be quoted, and their price moves.
    """
    is_closed = instrument.calendar is not None and instrument.calendar.opens_at(state.now) > state.now
    has_old_shares = instrument.position and instrument.held == instrument.other + instrument.position
    if (is_closed and has_old_shares) or instrument.quote is None or instrument.quoted_at <= split.observed_at:
        return None
    return instrument.quote.bid


def _is_new_price(price: Decimal, split: CorporateActionApplied) -> bool:
    return abs(price - split.price) < abs(per_new_share(price, split) - split.price)
