"""Halts an instrument whose shares have changed without a trade, as at a split that the book was not told of.

The book's quantities and levels may then be in old shares, and the venue's prices in new ones. So shares are counted
before anything acts on a position. While the count differs, nothing is placed and the stop stays as the broker has it.
The halt ends when the count agrees again: the split is booked, the position written off, or the change undone.
"""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.executor.inventory import terms_of
from quorum.agents.executor.log import end
from quorum.agents.executor.messages import ReadHoldings, ReadTrades
from quorum.agents.executor.state import (
    MAX_FAILURES,
    CallBackoff,
    ExecutorState,
    TradedInstrument,
    VenueMismatch,
    covered,
)
from quorum.agents.executor.tasks import Rank, VenueCall
from quorum.ledger.money import ZERO, plain
from quorum.schemas.events.execution import OrderRejected

HALTED = "the instrument is halted, because its shares have changed without a trade"
SAME_VALUE = Decimal("0.02")
"""Share of a stop's value by which rounding may change it at a split."""
WAY_OUT = (
    "The executor sends no order in it, not even for a kill. Check its stop at the venue now. A split ends this once"
    " a feed of the book lists it. Otherwise run `quorum control write-off`, and then close the"
    " shares at the venue. See docs/runbook/changed-shares.md."
)


def differs(inst: TradedInstrument) -> bool:
    """Return whether the broker's share count differs from the book's in a way that an unannounced split
    could explain.
    """
    if not inst.has_shares or inst.leeway.is_infinite() or not (inst.position or inst.held):
        return False
    lacks_some = covered(inst.position, inst.held) < abs(inst.position)
    return lacks_some or abs(inst.held - inst.other - inst.position) > inst.leeway or _has_split_stop(inst)


def _has_split_stop(inst: TradedInstrument) -> bool:
    """Return whether a stop has a new quantity and trigger, but its old value. The new shares may come later."""
    sent = {number: each.placement for each in inst.live.values() if each.is_steady for number in each.venue_orders}
    for shown in inst.listing:
        if (stop := sent.get(shown.venue_order)) and stop.trigger_price and shown.trigger_price:
            shares = shown.quantity / stop.quantity
            price = shown.trigger_price / stop.trigger_price
            if abs(shares * price - 1) < SAME_VALUE < min(abs(shares - 1), abs(price - 1)):
                return True
    return False


def on_holdings(state: ExecutorState, inst: TradedInstrument) -> None:
    """Compare the broker's share count with the book's.

    Start a reconciliation if no pending fill explains a difference.
    """
    inst.counted_at = state.now
    may_have_traded = any(each.status == "sent" or each.reported > each.booked for each in inst.live.values())
    if inst.count == "due" and differs(inst) and not may_have_traded:
        inst.count = "differs"
        state.reconcile_at = min(state.reconcile_at, state.now)
    elif inst.count == "due" or not differs(inst):
        inst.count = "agrees"


def review(state: ExecutorState, inst: TradedInstrument) -> None:
    """Lift a halt over a share count that now agrees, and request a new count before an order that
    waited for the open.
    """
    if inst.count == "differs" and not differs(inst):
        inst.count = "agrees"
    if any(inst.counted_at < order.request.place_from <= state.now for order in inst.orders.values()):
        inst.count_again()


def must_wait(state: ExecutorState, inst: TradedInstrument) -> bool:
    """Return whether orders must wait because the broker's share count differs from the book's, or is being checked.

    If the check itself keeps failing, stops and exits are not held up.
    """
    if not (inst.has_shares and inst.is_listed):
        return False
    if inst.count == "differs":
        is_certain = reported(state, inst) is not None or _has_split_stop(inst)
        return is_certain or not _keeps_failing(state, ReadTrades, inst.market.instrument)
    return inst.count == "due" and bool(inst.position) and not _keeps_failing(state, ReadHoldings, "")


def _keeps_failing(state: ExecutorState, read: type, instrument: str) -> bool:
    return state.backoffs.get((read, instrument), CallBackoff()).failures >= MAX_FAILURES


def reported(state: ExecutorState, inst: TradedInstrument) -> VenueMismatch | None:
    """Return the share-count mismatch that halts an instrument, or None until two reconciliations have confirmed it."""
    about = "position", inst.market.instrument
    return next((x for x in state.lasting if inst.count == "differs" and (x.kind, x.instrument) == about), None)


def settle(state: ExecutorState, inst: TradedInstrument) -> None:
    """Cancel entries, stop triggers and stop moves in an instrument that is halted for a suspected split.

    Post-split prices may have caused them by mistake. Exits are kept until the halt ends.
    """
    for order in list(inst.orders.values()) if reported(state, inst) else ():
        order.is_triggered = order.is_triggered and bool(order.filled)
        order.passed_at = 0
        if order.role == "entry" and inst.placed(order):
            order.cancel_reason = order.cancel_reason or HALTED
        elif order.request.replaces and not (order.is_accepted or inst.placed(order)):
            end(state, order, OrderRejected, HALTED)


def tasks(state: ExecutorState, inst: TradedInstrument) -> list[VenueCall]:
    """Return the venue calls for a share count in doubt: reading the holdings, and cancels that cannot wait.

    A stop is canceled if the shares are gone, so that it could only open a new position.
    """
    is_halted = reported(state, inst) is not None
    would_open = is_halted and not (inst.market.has_harmless_stops or covered(inst.position, inst.held))
    cancels = [
        VenueCall(Rank.CANCEL, placed)
        for placed in inst.live.values()
        if placed.status == "canceling"
        or would_open
        or (is_halted and (placed.order.is_limit_exit or placed.is_in_auction))
        or (placed.order.role == "entry" and not placed.order.is_wanted)
    ]
    return [*cancels, VenueCall(Rank.CLARIFY, ReadHoldings(), state.now)] if inst.count == "due" else cancels


def difference(inst: TradedInstrument) -> VenueMismatch:
    """Describe a mismatch between the broker's share count and the book's, with advice on how to resolve it.

    Extra shares in a long position only understate equity, so other instruments keep trading. Any other mismatch halts
    the whole book, because entries are sized by equity.
    """
    owners = f" (of which {plain(inst.other)} were not the book's)" if inst.other else ""
    stops = ", ".join(terms_of(order) for order in inst.listing if order.trigger_price)
    text = (
        f"the book holds {plain(inst.position)}, the venue {plain(inst.held)}{owners}, with"
        f" {f'the stop to {stops}' if stops else 'NO STOP'}; it is halted, because this may be a split or another"
        " corporate action"
    )
    is_understated = ZERO < inst.position < inst.held - inst.other
    return VenueMismatch("position", inst.market.instrument, text, WAY_OUT, halts=not is_understated)
