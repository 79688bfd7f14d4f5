"""Halts an instrument whose shares have changed without a trade, as at a split that the book was not told of.

The book's quantities and levels may then be in old shares, and the venue's prices in new ones. So shares are counted
before anything acts on a position. While the count differs, nothing is placed and the stop stays as the broker has it.
The halt ends when the count agrees again: the split is booked, the position written off, or the change undone.
"""

from decimal import Decimal

from quorum.agents.executor import log
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import WRITE_OFF_COMMAND
from quorum.agents.executor.instrument import TradedInstrument, backed_quantity
from quorum.agents.executor.inventory import describe_order
from quorum.agents.executor.messages import ReadHoldings, ReadTrades
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import ZERO, plain
from quorum.schemas.events.execution import OrderRejected

HALTED = "the instrument is halted, because its shares have changed without a trade"
SPLIT_ROUNDING = Decimal("0.02")
"""At a split, rounding may change a stop's value by this fraction."""
HALT_ADVICE = (
    "The executor sends no order in it, not even for a kill. Check its stop at the venue now. A split ends this once"
    f" a feed of the book lists it. Otherwise run {WRITE_OFF_COMMAND}, and then close the"
    " shares at the venue. See docs/runbook.md#changed-shares."
)


def suggests_split(instrument: TradedInstrument) -> bool:
    """Return whether the number of shares, or a stop that the broker has adjusted, points to a stock split."""
    # The threshold is infinite if the book has stayed flat. Any change is then the owner's affair.
    if not instrument.has_shares or instrument.split_suspicion_threshold.is_infinite():
        return False
    if instrument.position == ZERO and instrument.account_holding == ZERO:
        return False

    lacks_shares = backed_quantity(instrument.position, instrument.account_holding) < abs(instrument.position)
    unexplained_change = instrument.account_holding - instrument.owner_holding - instrument.position
    return (
        lacks_shares
        or abs(unexplained_change) > instrument.split_suspicion_threshold
        or _has_broker_adjusted_stop_for_split(instrument)
    )


def _has_broker_adjusted_stop_for_split(instrument: TradedInstrument) -> bool:
    """Return whether the broker has restated a stop as for a split: another quantity and trigger, of the same value.

    This can show a split before the new shares are in the account.
    """
    resting = (placement for placement in instrument.working_placements.values() if placement.is_open_and_booked)
    sent_by_venue_id = {venue_id: placement.params for placement in resting for venue_id in placement.venue_order_ids}

    for report in instrument.venue_open_orders:
        sent = sent_by_venue_id.get(report.venue_order)
        if sent and sent.trigger_price and report.trigger_price:
            share_ratio = report.quantity / sent.quantity
            price_ratio = report.trigger_price / sent.trigger_price
            has_same_value = abs(share_ratio * price_ratio - 1) < SPLIT_ROUNDING
            have_both_changed = min(abs(share_ratio - 1), abs(price_ratio - 1)) > SPLIT_ROUNDING
            if has_same_value and have_both_changed:
                return True
    return False


def on_holdings(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Compare the broker's share count with the book's if a count is due, and clear a difference that has gone.

    A new difference starts a reconciliation, unless a pending fill may explain it.
    """
    instrument.shares_counted_at = state.now
    may_have_traded = any(
        placement.status == "sent" or placement.reported_filled > placement.booked_quantity
        for placement in instrument.working_placements.values()
    )
    if not suggests_split(instrument):
        instrument.share_count_status = "agrees"
    elif instrument.share_count_status == "due":
        if may_have_traded:  # a fill that is not booked yet may explain the difference
            instrument.share_count_status = "agrees"
        else:
            instrument.share_count_status = "differs"
            state.next_reconcile_at = min(state.next_reconcile_at, state.now)


def update_status(instrument: TradedInstrument, now: int) -> None:
    """Update whether the broker's share count agrees with the book's, or must be read again to rule out a split."""
    # Only a difference that a split could explain counts, and it halts the instrument's orders for as long as it does.
    was_split_suspected = instrument.share_count_status == "differs"
    if was_split_suspected and not suggests_split(instrument):
        instrument.share_count_status = "agrees"

    # An order may have waited for the market's open, and a split may have taken effect since the last count.
    send_times = (order.request.place_from for order in instrument.orders.values())
    has_order_become_due = any(instrument.shares_counted_at < send_at <= now for send_at in send_times)
    if has_order_become_due:
        instrument.schedule_split_check()


def blocks_orders(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether orders must wait because a stock split is suspected, or the check for one is still to come.

    The sign of a split is that the broker's share count differs from the book's. If the check itself keeps failing,
    stops and exits are not held up.
    """
    if not (instrument.has_shares and instrument.is_listed_at_venue):
        return False
    if instrument.share_count_status == "differs":
        # Until a split is certain, a trade that has not been read may explain the difference.
        is_certain = confirmed_share_mismatch(state, instrument) is not None or _has_broker_adjusted_stop_for_split(
            instrument
        )
        return is_certain or not state.keeps_failing(ReadTrades, instrument.market.instrument)

    needs_count = instrument.share_count_status == "due" and instrument.position != ZERO
    return needs_count and not state.keeps_failing(ReadHoldings, "")


def confirmed_share_mismatch(state: ExecutorState, instrument: TradedInstrument) -> VenueMismatch | None:
    """Return the share-count mismatch that halts an instrument, or None until two reconciliations have confirmed it."""
    if instrument.share_count_status != "differs":
        return None
    for mismatch in state.confirmed_mismatches:
        if mismatch.kind == "position" and mismatch.instrument == instrument.market.instrument:
            return mismatch
    return None


def update_halted_orders(state: ExecutorState, instrument: TradedInstrument) -> None:
    """If a suspected split halts an instrument, cancel its open entries, undo triggers, and reject replacements.

    A replacement moves a stop or a take-profit. Post-split prices may have caused any of these by mistake. Exits are
    kept until the halt ends.
    """
    if confirmed_share_mismatch(state, instrument) is None:
        return

    for order in list(instrument.orders.values()):
        if order.filled == ZERO:
            order.is_triggered = False
        order.level_reached_at = 0
        if order.role == "entry" and instrument.placements_of(order):
            order.cancel_reason = order.cancel_reason or HALTED
        elif order.request.replaces and not (order.is_accepted or instrument.placements_of(order)):
            log.end_order(state, order, OrderRejected, HALTED)


def calls_while_blocked(state: ExecutorState, instrument: TradedInstrument) -> list[VenueCall]:
    """Return the venue calls to make while an unreported stock split is suspected, or is still to be ruled out.

    These are a read of the holdings, and the cancels that cannot wait. If the broker's share count is confirmed to
    differ from the book's, the instrument is halted, and its orders may have quantities and prices from before a split.
    """
    is_halted = confirmed_share_mismatch(state, instrument) is not None

    # If the shares are gone, a stop could only open a new position, unless the venue prevents that.
    are_shares_gone = is_halted and backed_quantity(instrument.position, instrument.account_holding) == ZERO
    could_open_position = are_shares_gone and not instrument.market.has_harmless_stops

    calls = []
    for placement in instrument.working_placements.values():
        may_have_pre_split_price = is_halted and (placement.order.is_limit_exit or placement.is_in_auction)
        is_unwanted_entry = placement.order.role == "entry" and not placement.order.is_wanted
        if placement.status == "canceling" or could_open_position or may_have_pre_split_price or is_unwanted_entry:
            calls.append(VenueCall(Priority.CANCEL, placement))

    must_count_shares = instrument.share_count_status == "due"
    if must_count_shares:
        calls.append(VenueCall(Priority.CLARIFY, ReadHoldings(), state.now))
    return calls


def describe_mismatch(instrument: TradedInstrument) -> VenueMismatch:
    """Describe a mismatch between the broker's share count and the book's, with advice on how to resolve it."""
    owner_text = (
        f" (of which {plain(instrument.owner_holding)} were not the book's)" if instrument.owner_holding else ""
    )
    stops = ", ".join(describe_order(report) for report in instrument.venue_open_orders if report.trigger_price)
    stop_text = f"the stop to {stops}" if stops else "NO STOP"
    text = (
        f"the book holds {plain(instrument.position)}, the venue {plain(instrument.account_holding)}{owner_text},"
        f" with {stop_text}; it is halted, because this may be a split or another corporate action"
    )

    # Extra shares in a long position only understate equity, so other instruments keep trading. Any other mismatch
    # halts the whole book, because entries are sized by equity.
    is_understated = ZERO < instrument.position < instrument.account_holding - instrument.owner_holding
    return VenueMismatch("position", instrument.market.instrument, text, HALT_ADVICE, halts=not is_understated)
