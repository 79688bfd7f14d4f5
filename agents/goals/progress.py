"""Updates an instrument's goal when its entries end or are rejected, its time is up, or its side is given up.

This must be recorded as it happens: a flat position alone does not show whether it was stopped out or never entered.
`fills.py` does the same for fills.
"""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, missed, styles
from quorum.agents.goals.adoption import recompute_scale_out_quantities
from quorum.agents.goals.levels import tighter_stop
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import EndReason, Goal, SignalEnd, SizedLeg
from quorum.agents.state.orders import Order
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.execution import CUT_SHORT, PASSED, why_declined

_END_REASON_TEXTS: dict[EndReason, str] = {
    "stop": "its stop has closed the position",
    "take-profit": "its take-profit has closed the position",
    "time limit": "its time is up",
    "limit exit": "its limit exit has closed the position",
    "exit": "one of the book's exits closes the position",
    "closed": "its position was closed, and it has no entry left",
    "gone": "the instrument is not in the universe, is delisted, or expires",
    "passed": "its entry was rejected, because the price had passed its stop or its take-profit",
    "refused": "its entry was rejected",
    "manual": "after a manual trade, it must return something else before it enters again",
    "long only": "the instrument is not shortable",
}

# Giving up a side


def close_and_lock_side(desk: Desk, instrument: InstrumentState, side: int, why: EndReason) -> None:
    """Make the goal flat on this side, and lock the side against new entries until the strategy's next target.

    The next decision sends the exit for whatever is still open. An opposite stop entry stays active.
    """
    goal = instrument.goal
    is_goals_side = goal.side == side

    # Alert if the entry never filled, because the price had "passed" its stop or take-profit, or its time ran out.
    if is_goals_side and why in ("passed", "time limit"):
        missed.report_unreached(desk, instrument, Problem("level_passed" if why == "passed" else "time_limit_reached"))

    # Neither the vote nor the target behind this side may open it again.
    if is_goals_side or any(leg.side == side for leg in goal.resting_entries):
        goal.resting_entries = [leg for leg in goal.resting_entries if leg.side != side]
        instrument.signal.locked_side = side
        if goal.source == "strategy":
            end_signal(desk, instrument, side, why)
    if is_goals_side:
        change_side(goal, 0)
        goal.market_leg = None
        goal.filled_entries = []

    # Whatever is still open on this side is closed at the next decision, and is not continued in the next futures
    # contract. If nothing is open, the round trip is over at once.
    trade = instrument.trade
    if trade and trade.side == side:
        trade.ended_by = why
        trade.pending_roll = None
        instrument.trade = trade if instrument.position_on(side) else None
    agenda.mark_dirty(desk, instrument)


def close_and_lock_both_sides(desk: Desk, instrument: InstrumentState, why: EndReason) -> None:
    """Stop wanting any position, long or short, until the strategy's next target."""
    for side in 1, -1:
        close_and_lock_side(desk, instrument, side, why)


def change_side(goal: Goal, side: int) -> None:
    """Give a goal another side, or none (0). It keeps no position, levels or scale-outs of the old one."""
    goal.side = side
    goal.max_quantity = ZERO
    goal.levels = None
    goal.pending_levels = None
    goal.scale_outs = []


def end_signal(desk: Desk, instrument: InstrumentState, side: int, why: EndReason) -> None:
    """Lock out the strategy's long or short signal, as after a stop, so that it does not open the position again.

    The goal must have no resting entries left on this side, so any that remain are on the other side.
    """
    instrument.signal_end = SignalEnd(desk.seq, side, why, desk.now)
    auctions.drop_queued_targets(desk, instrument, side)
    latest = instrument.signal.latest_target
    if latest is None:
        return

    # A target with an entry on the other side lives on for that side.
    goal = instrument.goal
    wants_other_side = goal.side != 0 and goal.side == -side
    if wants_other_side or goal.resting_entries:
        latest.side = -side
        return
    if latest.is_locked_out:
        return

    # Otherwise the target now counts as flat. The log shows that change of side, except for a portfolio's weights.
    latest.is_locked_out = True
    is_portfolio_weight = latest.unit == "weight"
    if not is_portfolio_weight:
        name = instrument.primary.name
        reason = f"the strategy wants flat: {_END_REASON_TEXTS[why]}"
        desk.emit(PositionWanted, name, desk.cause, instrument=name, position=0.0, reason=reason)


def apply_deadlines(desk: Desk, instrument: InstrumentState) -> None:
    """Drop expired entries and end a wanted position at its time limit, or set a timer if that time is still ahead."""
    goal = instrument.goal
    if goal.entries_expire_at <= desk.now:
        drop_entries(instrument)
    elif goal.entries_expire_at < NEVER:
        agenda.set_timer(desk, goal.entries_expire_at, instrument)

    # The target's time limit ends the position too, and not only its entries.
    time_up_at = goal.target.until if goal.target else 0
    if not time_up_at:
        return
    if time_up_at > desk.now:
        agenda.set_timer(desk, time_up_at, instrument)
    elif goal.time_limit_side:
        close_and_lock_side(desk, instrument, goal.time_limit_side, "time limit")
    else:  # the target named no side, as with stop entries in both directions
        close_and_lock_both_sides(desk, instrument, "time limit")


def is_exit_final(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether no signal can take an exit back: an operator's, a restriction's, or the rest of a closed trade."""
    is_closing = instrument.trade is not None and instrument.trade.ended_by is not None
    return is_closing or instrument.goal.is_manual or bool(desk.restriction_on(instrument, "close"))


# Entries


def drop_entries(instrument: InstrumentState) -> None:
    """Drop all unfilled entries and keep the position. The next target can enter again, even if it is the same."""
    goal = instrument.goal

    # The book closes whatever exceeds `max_quantity`. An entry may still fill before its cancel arrives, so that cap is
    # raised to keep the fill, unless the position is above the cap and so is being reduced anyway.
    if goal.entries and instrument.position_on(goal.side) <= goal.max_quantity:
        largest_leg = max(leg.quantity for leg in goal.entries)
        position_after_late_fills = min(instrument.position_with_entries(goal.side), largest_leg)
        goal.max_quantity = max(goal.max_quantity, position_after_late_fills)

    goal.market_leg = None
    goal.resting_entries = []
    goal.filled_entries = []
    goal.entries_expire_at = NEVER

    # Without its legs, the target does not make the next one look like a repeat.
    if goal.target:
        goal.target = replace(goal.target, legs=())


def drop_leg(desk: Desk, instrument: InstrumentState, leg: SizedLeg, why: EndReason = "refused") -> None:
    """Drop an entry for good, with the larger legs on its side. Give up a side that has no position or order."""
    goal = instrument.goal
    trade = instrument.trade

    # A stop entry that would have reversed the position still closes it: its trigger becomes the stop.
    if trade and trade.side != leg.side:
        trade.requested_stop = tighter_stop(trade.side, trade.requested_stop, leg.trigger)
    if not instrument.position_with_entries(leg.side):
        close_and_lock_side(desk, instrument, leg.side, why)
        return

    # The market leg settles for the present position, so that its rest is not ordered again.
    if leg is goal.market_leg:
        leg.quantity = min(leg.quantity, instrument.position_on(leg.side))
        leg.is_approved = True
    goal.resting_entries = [other for other in goal.resting_entries if other.side != leg.side or other.size < leg.size]


def approve_entry_quantity(instrument: InstrumentState, leg: SizedLeg, quantity: Decimal) -> None:
    """Mark an entry leg as approved, with `quantity` as the whole position once it has filled.

    A reduced quantity is final. Otherwise each new price could free a little headroom and cause another small order.
    """
    cut = leg.quantity - quantity
    leg.quantity = quantity
    leg.is_approved = True
    if not cut:
        return

    # Each leg's quantity includes the legs below it, so the larger ones shrink by as much.
    for other in instrument.goal.resting_entries:
        if other.side == leg.side and other.size > leg.size and not other.is_approved:
            other.quantity -= cut


def reset_entry_sizes(instrument: InstrumentState) -> None:
    """Discard the approved sizes of unfilled entries, so that they are computed again at current prices.

    An entry that was waiting for the next bar to retry an unfilled limit order may then be sent at once.
    """
    goal = instrument.goal
    goal.sized_seq = 0
    for leg in (goal.market_leg, *goal.resting_entries):
        if leg and leg.quantity > instrument.position_on(leg.side):
            leg.is_approved = False
            leg.earliest_retry_bar_end_s = 0


def on_entry_end(desk: Desk, instrument: InstrumentState, entry: Order, reason: str) -> None:
    """Decide what becomes of the unfilled rest of an entry order that has ended, for the executor's `reason`."""
    goal = instrument.goal
    params = entry.params

    # A live book alerts if the signal has ended before its market order could fill.
    if goal.side != params.side and not (entry.has_filled or params.limit or params.trigger):
        missed.report(desk, instrument, params.side, Problem("signal_ended_before_fill"))

    # The order belongs to the legs with its side and prices.
    for leg in (goal.market_leg, *goal.resting_entries):
        if leg and params.is_entry(leg.side, leg.limit, leg.trigger):
            _resolve_leg(desk, instrument, leg, entry, reason)


def _resolve_leg(desk: Desk, instrument: InstrumentState, leg: SizedLeg, entry: Order, reason: str) -> None:
    """Complete, drop or retry the leg whose entry order has ended, for the executor's `reason`."""
    goal = instrument.goal
    trade = instrument.trade
    position = instrument.position_on(leg.side)
    is_market_leg = leg is goal.market_leg
    is_ended_by_venue = not entry.is_canceling

    # The account's limit or balance leaves no room for the rest, so the leg counts as complete with the open position.
    # The exception is a leg that has lost its approval since its order began to fill: it is about to be sized again.
    awaits_new_size = entry.has_filled and not leg.is_approved
    is_cut_short = reason in CUT_SHORT and not awaits_new_size
    if is_cut_short and trade and position:
        approve_entry_quantity(instrument, leg, min(leg.quantity, position))
        trade.size = leg.size if is_market_leg else max(trade.size, leg.size)
        goal.resting_entries = [other for other in goal.resting_entries if other is not leg]
        recompute_scale_out_quantities(instrument)
        return

    # The price had already passed the stop or take-profit. If nothing is open, the trade is over, as if it had closed
    # at once. A portfolio's weight is not given up for that.
    has_passed_level = reason == PASSED and is_ended_by_venue
    is_portfolio_weight = goal.unit == "weight"
    if (
        has_passed_level
        and is_market_leg
        and not is_portfolio_weight
        and not instrument.position_with_entries(leg.side)
    ):
        drop_leg(desk, instrument, leg, "passed")
        return

    # The account cannot take the order, or it was a manual trade, which is tried once.
    is_declined = why_declined(reason) is not None and is_ended_by_venue
    if is_declined or goal.is_manual:
        drop_leg(desk, instrument, leg)
        return

    # `execution.style` had made it a limit order. The leg settles for what that has filled, or else tries again after
    # any bar that ends later than the last closed one.
    if is_ended_by_venue and styles.applies_to(desk.book, instrument.goal, leg):
        if entry.has_filled and position:
            approve_entry_quantity(instrument, leg, min(leg.quantity, position))
        else:
            leg.earliest_retry_bar_end_s = instrument.market.closed_until + 1
            _reset_leg_size(instrument, leg)
        return

    # The rest is ordered again, at once or after a restriction on entries. Prices will have moved by then, so it is
    # sized anew. Without a restriction, a resting leg is ordered again with the quantity that it has.
    has_unfilled_rest = leg.quantity > position
    if has_unfilled_rest and (is_market_leg or desk.restriction_on(instrument, "stop", "close")):
        _reset_leg_size(instrument, leg)


def _reset_leg_size(instrument: InstrumentState, leg: SizedLeg) -> None:
    """Have the rest of an entry sized again before its next order. A futures roll keeps its quantity."""
    leg.is_approved = bool(instrument.trade and instrument.trade.pending_roll)
    instrument.goal.sized_seq = 0


# Changes of the position without an order


def on_adjustment(desk: Desk, instrument: InstrumentState, position_before: Decimal) -> None:
    """Move the goal's quantities with a position that has changed without an order, so that no order undoes that.

    Causes are a fee paid in the traded coin, a write-off, and a trade by someone else.
    """
    side = 1 if position_before > ZERO else -1
    goal = instrument.goal
    if not instrument.position_on(side):
        close_and_lock_side(desk, instrument, side, "closed")
    elif goal.side == side:
        # Each leg's quantity is a whole position, so all of them move by the same amount.
        change = instrument.position_on(side) - abs(position_before)
        goal.max_quantity += change
        for leg in (goal.market_leg, *goal.resting_entries):
            if leg and leg.side == side:
                leg.quantity += change
        recompute_scale_out_quantities(instrument)


def on_cash_out(desk: Desk, instrument: InstrumentState, side: int) -> None:
    """Update the goal after a corporate action has replaced the whole position on this side with cash."""
    if instrument.position_with_entries(side):
        instrument.trade = None  # an entry is still working, and its fill starts a new round trip
    else:
        close_and_lock_side(desk, instrument, side, "closed")
