"""Follows a split or a delisting that the book has applied.

Some brokers cancel resting orders at a split and others adjust them, so the executor takes its own down. It places
them again once the venue quotes the new shares: an old quote would trigger a restated stop or take-profit. Until then
it places nothing in the instrument, and does not compare the position.

A stop may have sold new shares while the executor was down. Its trades are booked after the split.
"""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.executor.log import end, report, signal, write
from quorum.agents.executor.messages import ReadQuote
from quorum.agents.executor.state import (
    RECONCILE_NS,
    WATCH_NS,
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


def awaits_split(state: ExecutorState, inst: TradedInstrument, placed: Placed, seen: Sighting) -> bool:
    """Return whether to delay booking a stop's fill, because it looks like post-split shares and no split is known yet.

    After a downtime the data feed may be behind, so an old fill far from its trigger waits a minute for news of a
    split.
    """
    trade = seen.trade
    trigger = placed.placement.trigger_price
    is_stop = inst.has_shares and placed.order.role == "stop" and placed.placement.id in inst.live
    if not (is_stop and trigger) or inst.releases or state.is_read_only:
        return False
    has_grown = max(trade.quantity, placed.reported) > placed.placement.quantity
    if not has_grown and max(trade.price, trigger) < CLEAR_JUMP * min(trade.price, trigger):
        return False
    if split := next((each for each, _ in inst.actions.values() if each.action == "split"), None):
        return has_grown or _is_new_price(trade.price, split)
    return trade.at + RECONCILE_NS < seen.at and state.now < seen.at + RECONCILE_NS


def _is_at_rest(state: ExecutorState, inst: TradedInstrument) -> bool:
    """Return whether nothing can trade any more, and all trades in old shares are booked."""
    if inst.is_stale or any(each.status != "ending" or inst.unlisted(each) for each in inst.live.values()):
        return False
    ended = {number: each for each in inst.live.values() for number in each.venue_orders}
    waiting = [(ended.get(seen.trade.venue_order), seen) for seen in inst.unbooked.values()]
    if not waiting:
        return not inst.live
    return all(placed and awaits_split(state, inst, placed, seen) for placed, seen in waiting)


def tasks(inst: TradedInstrument) -> list[VenueCall]:
    """Return the venue calls needed before a split or a delisting is applied: cancel open orders, and read a quote."""
    quote = VenueCall(Rank.POLL, ReadQuote(inst.market.instrument), inst.quoted_at + WATCH_NS)
    return [*(VenueCall(Rank.CANCEL, placed) for placed in inst.live.values()), quote]


def settle(state: ExecutorState, inst: TradedInstrument) -> None:
    """Apply the oldest pending split or delisting, once no old order can fill and the venue quotes
    post-split prices.
    """
    action, last = next(iter(inst.actions.values()))
    is_split = action.action == "split"
    if inst.releases:  # an operator's write-off is the way out, so it waits for no quote
        is_ready = not (inst.live and inst.is_reachable)
    else:
        is_ready = _is_at_rest(state, inst) and (not is_split or _quotes_new_shares(inst, action))
    if inst.is_listed and (inst.position or inst.orders) and not is_ready:
        return
    if inst.position != action.held:
        text = f"the book applied a {action.action} to {action.held}, but the position is now {plain(inst.position)}"
        advice = "Close it at the venue, and take it out of the book with `quorum control write-off`."
        report(state, VenueMismatch("position", action.key, text, advice))
    for order in list(inst.orders.values()):
        is_old_entry = order.role == "entry" and order.arrival <= last
        if not is_split or (is_old_entry and in_new_shares(order.left, action) < action.lot_size):
            end(state, order, OrderCanceled, NO_LOT_LEFT if is_split else DELISTED)
    for placed in [each for each in inst.live.values() if each.status == "ending"]:
        signal(state, placed, "trades_add_up")  # they are booked next, like any late trade of an ended order
    change = plain(in_new_shares(inst.other, action) - inst.other if is_split else action.held)
    write(
        state,
        OtherHoldingChanged,
        f"{action.id}/followed",
        action.key,
        cause=action.id,
        quantity=change,
        reason="action",
    )
    inst.first_bid = None
    inst.is_confirmed = False
    state.round = []
    state.reconcile_at = 0
    inst.doubt()


def _quotes_new_shares(inst: TradedInstrument, split: CorporateActionApplied) -> bool:
    """Return whether the bid is nearer to the new price than to the old one, or has moved since the split."""
    if inst.quote is None or inst.quoted_at <= split.observed_at:
        return False
    bid = inst.quote.bid
    inst.first_bid = inst.first_bid or bid
    return bid != inst.first_bid or _is_new_price(bid, split)


def _is_new_price(price: Decimal, split: CorporateActionApplied) -> bool:
    return abs(price - split.price) < abs(per_new_share(price, split) - split.price)
