"""Halts an instrument whose shares have changed without a trade, as at a split that the book was not told of.

The book's quantities and levels may then be in old shares, and the venue's prices in new ones. So shares are counted
before anything acts on a position. While the count differs, nothing is placed and the stop stays as the broker has it.
The halt ends when the count agrees again: the split is booked, the position written off, or the change undone.
"""

from decimal import Decimal

from quorum.agents.executor.inventory import terms_of
from quorum.agents.executor.log import end
from quorum.agents.executor.messages import ReadHoldings, ReadTrades
from quorum.agents.executor.state import (
    MAX_FAILURES,
    WRITE_OFF_COMMAND,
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
    f" a feed of the book lists it. Otherwise run {WRITE_OFF_COMMAND}, and then close the"
    " shares at the venue. See docs/runbook.md#changed-shares."
)


def differs(instrument: TradedInstrument) -> bool:
    """Return whether the broker's share count differs from the book's in a way that a split could explain."""
    # `leeway` is the change without a trade that may be the owner's. It is infinite if the book has stayed flat.
    if not instrument.has_shares or instrument.leeway.is_infinite() or not (instrument.position or instrument.held):
        return False
    lacks_some = covered(instrument.position, instrument.held) < abs(instrument.position)
    change = instrument.held - instrument.other - instrument.position
    return lacks_some or abs(change) > instrument.leeway or _has_split_stop(instrument)


def _has_split_stop(instrument: TradedInstrument) -> bool:
    """Return whether the broker has restated a stop as for a split: another quantity and trigger, of the same value.

    This can show a split before the new shares are in the account.
    """
    steady = (placed for placed in instrument.live.values() if placed.is_steady)
    sent = {venue_order: placed.placement for placed in steady for venue_order in placed.venue_orders}

    for shown in instrument.listing:
        stop = sent.get(shown.venue_order)
        if stop and stop.trigger_price and shown.trigger_price:
            share_ratio = shown.quantity / stop.quantity
            price_ratio = shown.trigger_price / stop.trigger_price
            has_same_value = abs(share_ratio * price_ratio - 1) < SAME_VALUE
            have_both_changed = min(abs(share_ratio - 1), abs(price_ratio - 1)) > SAME_VALUE
            if has_same_value and have_both_changed:
                return True
    return False


def on_holdings(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Compare the broker's share count with the book's, if a count is due, and note a difference that has gone.

    A new difference starts a reconciliation, unless a pending fill may explain it.
    """
    instrument.counted_at = state.now
    may_have_traded = any(each.status == "sent" or each.reported > each.booked for each in instrument.live.values())
    if instrument.count == "due" and differs(instrument) and not may_have_traded:
        instrument.count = "differs"
        state.reconcile_at = min(state.reconcile_at, state.now)
    elif instrument.count == "due" or not differs(instrument):
        instrument.count = "agrees"


def review(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Lift a halt if the share count now agrees, and ask for a new count before an order that waited for the open."""
    if instrument.count == "differs" and not differs(instrument):
        instrument.count = "agrees"
    if any(instrument.counted_at < order.request.place_from <= state.now for order in instrument.orders.values()):
        instrument.count_again()


def must_wait(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether orders must wait because the broker's share count differs from the book's, or is being checked.

    If the check itself keeps failing, stops and exits are not held up.
    """
    if not (instrument.has_shares and instrument.is_listed):
        return False
    if instrument.count == "differs":
        # Until a split is certain, a trade that has not been read may explain the difference.
        is_certain = reported(state, instrument) is not None or _has_split_stop(instrument)
        return is_certain or not _keeps_failing(state, ReadTrades, instrument.market.instrument)
    return instrument.count == "due" and bool(instrument.position) and not _keeps_failing(state, ReadHoldings, "")


def _keeps_failing(state: ExecutorState, read: type, instrument: str) -> bool:
    return state.backoffs.get((read, instrument), CallBackoff()).failures >= MAX_FAILURES


def reported(state: ExecutorState, instrument: TradedInstrument) -> VenueMismatch | None:
    """Return the share-count mismatch that halts an instrument, or None until two reconciliations have confirmed it."""
    if instrument.count != "differs":
        return None
    about = "position", instrument.market.instrument
    return next((each for each in state.lasting if (each.kind, each.instrument) == about), None)


def settle(state: ExecutorState, instrument: TradedInstrument) -> None:
    """In an instrument that is halted for a suspected split, cancel open entries, undo triggers, and reject moves.

    Post-split prices may have caused them by mistake. Exits are kept until the halt ends.
    """
    if not reported(state, instrument):
        return

    for order in list(instrument.orders.values()):
        order.is_triggered = order.is_triggered and bool(order.filled)
        order.passed_at = 0
        if order.role == "entry" and instrument.placed(order):
            order.cancel_reason = order.cancel_reason or HALTED
        elif order.request.replaces and not (order.is_accepted or instrument.placed(order)):
            end(state, order, OrderRejected, HALTED)


def tasks(state: ExecutorState, instrument: TradedInstrument) -> list[VenueCall]:
    """Return the venue calls for a share count in doubt: reading the holdings, and cancels that cannot wait.

    A stop is canceled if the shares are gone, so that it could only open a new position.
    """
    is_halted = reported(state, instrument) is not None
    would_open = is_halted and not (
        instrument.market.has_harmless_stops or covered(instrument.position, instrument.held)
    )

    calls = []
    for placed in instrument.live.values():
        has_doubtful_terms = is_halted and (placed.order.is_limit_exit or placed.is_in_auction)
        is_unwanted_entry = placed.order.role == "entry" and not placed.order.is_wanted
        if placed.status == "canceling" or would_open or has_doubtful_terms or is_unwanted_entry:
            calls.append(VenueCall(Rank.CANCEL, placed))

    if instrument.count == "due":
        calls.append(VenueCall(Rank.CLARIFY, ReadHoldings(), state.now))
    return calls


def difference(instrument: TradedInstrument) -> VenueMismatch:
    """Describe a mismatch between the broker's share count and the book's, with advice on how to resolve it.

    Extra shares in a long position only understate equity, so other instruments keep trading. Any other mismatch halts
    the whole book, because entries are sized by equity.
    """
    owners = f" (of which {plain(instrument.other)} were not the book's)" if instrument.other else ""
    stops = ", ".join(terms_of(order) for order in instrument.listing if order.trigger_price)
    protection = f"the stop to {stops}" if stops else "NO STOP"
    text = (
        f"the book holds {plain(instrument.position)}, the venue {plain(instrument.held)}{owners}, with {protection};"
        " it is halted, because this may be a split or another corporate action"
    )
    is_understated = ZERO < instrument.position < instrument.held - instrument.other
    return VenueMismatch("position", instrument.market.instrument, text, WAY_OUT, halts=not is_understated)
