"""Follows a split or a delisting that the book has applied.

Some brokers cancel resting orders at a split and others adjust them, so the executor takes its own down. It places
them again once the venue quotes the new shares: an old quote would trigger a restated stop or take-profit. Until then
it places nothing in the instrument, and does not compare the position.

A stop may have sold new shares while the executor was down. Its trades are booked after the split.
"""

from decimal import Decimal

from quorum.agents.executor import log, prices
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import RECONCILE_NS, WRITE_OFF_COMMAND
from quorum.agents.executor.instrument import PendingAction, TradedInstrument, UnbookedTrade
from quorum.agents.executor.messages import ReadQuote
from quorum.agents.executor.orders import TrackedPlacement
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.corporate_actions import DELISTED, NO_LOT_LEFT, in_new_shares, per_new_share
from quorum.ledger.money import ZERO, plain
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import OrderCanceled
from quorum.schemas.events.placements import OtherHoldingChanged

MIN_SPLIT_RATIO = Decimal("1.15")
"""Two prices must differ by this factor to tell new shares from old ones."""


def fill_awaits_split(
    state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement, unbooked: UnbookedTrade
) -> bool:
    """Return whether to delay booking a stop's fill, because it looks like new shares of a split not yet applied."""
    trade = unbooked.trade
    trigger_price = placement.params.trigger_price
    is_stock_stop = instrument.has_shares and placement.order.role == "stop"
    is_working = placement.params.id in instrument.working_placements
    if not (is_stock_stop and is_working and trigger_price):
        return False

    # A write-off by the operator must not wait for a split, and an executor that only reads never applies one.
    if instrument.pending_write_offs or state.is_read_only:
        return False

    # New shares show as a fill that is larger than the order, or far from its trigger.
    exceeds_order = max(trade.quantity, placement.reported_filled) > placement.params.quantity
    if not exceeds_order and max(trade.price, trigger_price) < MIN_SPLIT_RATIO * min(trade.price, trigger_price):
        return False

    # If the book has announced a split, its price shows whether the fill is in new shares.
    for action, _ in instrument.pending_actions.values():
        if action.action == "split":
            return exceeds_order or _is_post_split_price(trade.price, action)

    # After a downtime the data feed may be behind, so an old fill waits a minute for news of a split.
    is_old_fill = trade.at + RECONCILE_NS < unbooked.read_at
    return is_old_fill and state.now < unbooked.read_at + RECONCILE_NS


def _are_old_orders_finished(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether no placement from before a corporate action can trade, and all trades in old shares are booked."""
    if instrument.is_position_stale:
        return False
    placements = instrument.working_placements.values()
    if any(placement.status != "ending" or instrument.filled_without_trades(placement) for placement in placements):
        return False
    if not instrument.unbooked_trades:
        return not instrument.working_placements

    # Only trades in new shares may be left, since they are booked after the split.
    by_venue_id = {venue_id: placement for placement in placements for venue_id in placement.venue_order_ids}
    for unbooked in instrument.unbooked_trades.values():
        placement = by_venue_id.get(unbooked.trade.venue_order)
        if placement is None or not fill_awaits_split(state, instrument, placement, unbooked):
            return False
    return True


def calls_before_action(instrument: TradedInstrument) -> list[VenueCall]:
    """Return the venue calls needed before a split or a delisting is applied: cancel open orders, and read a quote."""
    cancels = [VenueCall(Priority.CANCEL, placement) for placement in instrument.working_placements.values()]
    read_quote = VenueCall(Priority.POLL, ReadQuote(instrument.market.instrument), prices.next_read_at(instrument))
    return [*cancels, read_quote]


def apply_when_ready(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Apply the oldest pending split or delisting, once no old order can fill and the venue quotes the new shares."""
    pending = next(iter(instrument.pending_actions.values()))
    action = pending.action
    if instrument.pending_write_offs:
        # An operator's write-off must work even if the venue never quotes again. It waits only for the cancels of the
        # old orders, and only while the venue answers.
        is_ready = not instrument.working_placements or not instrument.is_reachable
    else:
        is_ready = _are_old_orders_finished(state, instrument)
        if is_ready and action.action == "split":
            # The venue has made the split once its bid is nearer to the new price than to the old one. A bid that has
            # moved counts too, because it cannot be the last quote of the old shares, left standing.
            bid = _bid_after_split(instrument, action, state.now)
            instrument.first_bid_after_split = instrument.first_bid_after_split or bid
            has_bid_moved = bid != instrument.first_bid_after_split
            is_ready = bid is not None and (has_bid_moved or _is_post_split_price(bid, action))

    # There is nothing to wait for if the venue has delisted the instrument, or the book has no position and no orders.
    is_in_use = instrument.is_listed_at_venue and (instrument.position != ZERO or instrument.orders)
    if is_ready or not is_in_use:
        _apply_action(state, instrument, pending)


def _apply_action(state: ExecutorState, instrument: TradedInstrument, pending: PendingAction) -> None:
    """Apply a split or a delisting: end the orders that it voids, restate the holdings, and reconcile again."""
    action = pending.action
    position_at_desk = action.held
    if instrument.position != position_at_desk:
        text = (
            f"the book applied a {action.action} to {action.held}, but the position is now {plain(instrument.position)}"
        )
        advice = f"Close it at the venue, and take it out of the book with {WRITE_OFF_COMMAND}."
        log.report_mismatch(state, VenueMismatch("position", action.key, text, advice))

    _end_voided_orders(state, instrument, pending)
    _restate_holdings(state, instrument, action)

    # What the venue has said so far is out of date, so a new reconciliation starts at once.
    instrument.first_bid_after_split = None
    instrument.is_closable_quantity_known = False
    state.reconcile_reads = []
    state.next_reconcile_at = 0
    instrument.mark_position_stale()


def _end_voided_orders(state: ExecutorState, instrument: TradedInstrument, pending: PendingAction) -> None:
    """End the orders that a split or a delisting makes void, and the placements that only wait for their trades."""
    action = pending.action
    is_split = action.action == "split"

    # A delisting ends all orders. A split ends only the earlier entries of which less than a lot size is left.
    for order in list(instrument.orders.values()):
        is_old_entry = order.role == "entry" and order.arrival_number <= pending.last_arrival_number
        if not is_split or (is_old_entry and in_new_shares(order.remaining, action) < action.lot_size):
            log.end_order(state, order, OrderCanceled, NO_LOT_LEFT if is_split else DELISTED)

    # A placement is "ending" when the venue has ended it, but its trades are not all booked. Those in new shares can be
    # booked only after the split. So it is moved on to "ended" as if they added up, and they are booked as late trades.
    for placement in list(instrument.working_placements.values()):
        if placement.status == "ending":
            log.advance_placement(state, placement, "trades_add_up")


def _restate_holdings(state: ExecutorState, instrument: TradedInstrument, action: CorporateActionApplied) -> None:
    """Log how a split or a delisting changes the holding of the account's owner.

    Applying that event also restates the book's position and orders.
    """
    if action.action == "split":
        owner_change = in_new_shares(instrument.owner_holding, action) - instrument.owner_holding
    else:
        owner_change = action.held  # a delisting leaves the book's position to the owner
    log.write_event(
        state,
        OtherHoldingChanged,
        f"{action.id}/followed",
        action.key,
        cause=action.id,
        quantity=plain(owner_change),
        reason="action",
    )


def _bid_after_split(instrument: TradedInstrument, split: CorporateActionApplied, now: int) -> Decimal | None:
    """Return the bid that may show whether the venue has made a split, or None if there is none yet."""
    # A broker has until the open to make a split. Before that, its old shares may still be quoted, and a move of their
    # price would be mistaken for the split.
    old_holding = instrument.owner_holding + instrument.position
    has_old_shares = instrument.position != ZERO and instrument.account_holding == old_holding
    if instrument.is_closed(now) and has_old_shares:
        return None

    # Only a quote that was read after the book applied the split can show it.
    if instrument.quote is None or instrument.quote_read_at <= split.observed_at:
        return None
    return instrument.quote.bid


def _is_post_split_price(price: Decimal, split: CorporateActionApplied) -> bool:
    """Return whether a price fits the split's own price better as it is than if it were converted from old shares."""
    return abs(price - split.price) < abs(per_new_share(price, split) - split.price)
