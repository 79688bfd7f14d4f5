"""Updates an instrument's goal (its wanted position and orders) as orders fill, expire or are refused.

This must be recorded as it happens: a flat position alone does not show whether it was stopped out or never entered.
"""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, missed, styles
from quorum.agents.goals.adoption import set_levels, size_scale_outs
from quorum.agents.goals.levels import atr_distance, tighter_stop
from quorum.agents.goals.votes import supporting_vote
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.suggested_levels import on_side
from quorum.agents.state.goals import EndReason, ExitState, Goal, SignalEnd, SizedLeg, Trade
from quorum.agents.state.orders import Lot, Order, OrderParams
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, distance_of, exact, level_on_tick
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.execution import CUT_SHORT, DECLINED, PASSED, OrderFilled
from quorum.schemas.events.targets import Levels

_IN_WORDS: dict[EndReason, str] = {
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


def give_up(desk: Desk, instrument: InstrumentState, side: int, why: EndReason) -> None:
    """Stop wanting a long or a short position until the strategy's next target. An opposite stop entry stays active."""
    goal = instrument.goal
    is_goals_side = goal.side == side
    if is_goals_side and why in ("passed", "time limit"):
        missed.report_unreached(desk, instrument, _IN_WORDS[why])

    # The signal behind this side must not open it again.
    if is_goals_side or any(leg.side == side for leg in goal.resting_entries):
        goal.resting_entries = [leg for leg in goal.resting_entries if leg.side != side]
        instrument.signal.locked_side = side
        if goal.source == "strategy":
            end_signal(desk, instrument, side, why)
    if is_goals_side:
        _turn_to(goal, 0)
        goal.market_leg = None
        goal.filled_entries = []

    # Whatever is still held on this side is closed at the next decision.
    trade = instrument.trade
    if trade and trade.side == side:
        trade.ended_by = why
        trade.pending_roll = None
        instrument.trade = trade if instrument.position_on(side) else None
    agenda.mark_dirty(desk, instrument)


def _turn_to(goal: Goal, side: int) -> None:
    """Give a goal another side, or none (0). It keeps no position, levels or scale-outs of the old one."""
    goal.side = side
    goal.max_quantity = ZERO
    goal.levels = None
    goal.pending_levels = None
    goal.scale_outs = []


def end_signal(desk: Desk, instrument: InstrumentState, side: int, why: EndReason) -> None:
    """Lock out the strategy's long or short signal, as after a stop, so that it does not open the position again."""
    instrument.signal_end = SignalEnd(desk.seq, side, why, desk.now)
    auctions.drop_side(desk, instrument, side)
    stated = instrument.signal.latest_target
    if stated is None:
        return

    # A target with an entry on the other side lives on for that side.
    goal = instrument.goal
    if goal.resting_entries or (goal.side and goal.side == -side):
        stated.side = -side
    elif not stated.is_locked_out:
        stated.is_locked_out = True
        if stated.unit == "fraction":
            name = instrument.primary.name
            reason = f"the strategy wants flat: {_IN_WORDS[why]}"
            desk.emit(PositionWanted, name, desk.cause, instrument=name, position=0.0, reason=reason)


def drop_entries(instrument: InstrumentState) -> None:
    """Drop all unfilled entries and keep the position.

    The next target can enter again, even if it repeats the last one.
    """
    goal = instrument.goal

    # An entry may still fill before its cancel arrives. That fill is kept, too.
    if goal.entries and instrument.position_on(goal.side) <= goal.max_quantity:
        largest = max(leg.quantity for leg in goal.entries)
        goal.max_quantity = max(goal.max_quantity, min(instrument.position_with_entries(goal.side), largest))

    goal.market_leg = None
    goal.resting_entries = []
    goal.filled_entries = []
    goal.entries_expire_at = NEVER
    if goal.target:
        goal.target = replace(goal.target, legs=())


def drop_leg(desk: Desk, instrument: InstrumentState, leg: SizedLeg, why: EndReason = "refused") -> None:
    """Drop an entry permanently, with the larger steps of its ladder.

    If nothing is held yet, give up that whole direction.
    """
    goal = instrument.goal
    trade = instrument.trade
    if trade and trade.side != leg.side:  # a reversal that may not enter still leaves at its trigger
        trade.requested_stop = tighter_stop(trade.side, trade.requested_stop, leg.trigger)
    if not instrument.position_with_entries(leg.side):
        give_up(desk, instrument, leg.side, why)
        return

    # The leg at the market settles for what is held, so that its rest is not ordered again.
    if leg is goal.market_leg:
        leg.quantity = min(leg.quantity, instrument.position_on(leg.side))
        leg.is_approved = True
    goal.resting_entries = [each for each in goal.resting_entries if each.side != leg.side or each.size < leg.size]


def give_up_all(desk: Desk, instrument: InstrumentState, why: EndReason) -> None:
    """Stop wanting any position, long or short, until the strategy's next target."""
    for side in 1, -1:
        give_up(desk, instrument, side, why)


def follow_deadlines(desk: Desk, instrument: InstrumentState) -> None:
    """Drop expired entries and end a wanted position at its time limit, or set a timer if that time is still ahead."""
    goal = instrument.goal
    if goal.entries_expire_at <= desk.now:
        drop_entries(instrument)
    elif goal.entries_expire_at < NEVER:
        agenda.set_timer(desk, goal.entries_expire_at, instrument)

    # The strategy's own time limit ends the position too, and not only its entries.
    until = goal.target.until if goal.target else 0
    if not until:
        return
    if until > desk.now:
        agenda.set_timer(desk, until, instrument)
    elif goal.time_limit_side:
        give_up(desk, instrument, goal.time_limit_side, "time limit")
    else:
        give_up_all(desk, instrument, "time limit")


def fix_entry_quantity(instrument: InstrumentState, leg: SizedLeg, quantity: Decimal) -> None:
    """Fix an entry's size at the position that risk has approved.

    A reduced size is final. Otherwise each new price could free a little headroom and cause another small order.
    """
    cut = leg.quantity - quantity
    leg.quantity = quantity
    leg.is_approved = True
    if not cut:
        return

    # A leg's quantity is the whole position at its price, so the legs above shrink by as much.
    for above in instrument.goal.resting_entries:
        if above.side == leg.side and above.size > leg.size and not above.is_approved:
            above.quantity -= cut


def follow_end(desk: Desk, instrument: InstrumentState, entry: Order, reason: str) -> None:
    """Decide what becomes of the unfilled rest of an entry order that has ended, for the executor's `reason`."""
    goal = instrument.goal
    params = entry.params

    # A live book alerts if the signal has ended before its market order could fill.
    if goal.side != params.side and not (entry.has_filled or params.limit or params.trigger):
        missed.report(desk, instrument, params.side, "the signal has ended before the venue filled the order")
    for leg in (goal.market_leg, *goal.resting_entries):
        if leg and params.is_entry(leg.side, leg.limit, leg.trigger):
            _follow_end_of_leg(desk, instrument, leg, entry, reason)


def _follow_end_of_leg(desk: Desk, instrument: InstrumentState, leg: SizedLeg, entry: Order, reason: str) -> None:
    """Settle, drop or retry the leg whose entry order has ended."""
    goal = instrument.goal
    trade = instrument.trade
    held = instrument.position_on(leg.side)
    is_at_market = leg is goal.market_leg
    is_unasked = not entry.is_canceling

    # A limit or the balance has left no headroom for the rest, so the entry counts as complete.
    if reason in CUT_SHORT and trade and held and (leg.is_approved or not entry.has_filled):
        fix_entry_quantity(instrument, leg, min(leg.quantity, held))
        trade.size = leg.size if is_at_market else max(trade.size, leg.size)
        goal.resting_entries = [each for each in goal.resting_entries if each is not leg]
        size_scale_outs(instrument)

    # The price was already beyond the stop or take-profit, so the trade is over, as if it had closed at once.
    elif (
        reason == PASSED
        and is_unasked
        and is_at_market
        and goal.unit == "fraction"
        and not instrument.position_with_entries(leg.side)
    ):
        drop_leg(desk, instrument, leg, "passed")

    # The account cannot take it, or it was a manual trade, which is tried once.
    elif (reason.startswith(DECLINED) and is_unasked) or goal.is_manual:
        drop_leg(desk, instrument, leg)

    elif is_unasked and styles.applies_to(desk, instrument, leg):
        _follow_limit_entry(instrument, leg, entry)

    # Prices will have moved by the time of the next order.
    elif leg.quantity > held and (is_at_market or desk.restriction_on(instrument, "stop", "close")):
        _size_rest_again(instrument, leg)


def _follow_limit_entry(instrument: InstrumentState, leg: SizedLeg, entry: Order) -> None:
    """Settle for what a limit order under `execution.style` has filled. If that is nothing, try with the next bar."""
    held = instrument.position_on(leg.side)
    if entry.has_filled and held:
        fix_entry_quantity(instrument, leg, min(leg.quantity, held))
    else:
        # Any bar that ends after the last closed one will do.
        leg.retry_bar_end_s = instrument.market.closed_until + 1
        _size_rest_again(instrument, leg)


def _size_rest_again(instrument: InstrumentState, leg: SizedLeg) -> None:
    """Have the rest of an entry sized again before its next order. A futures roll keeps its quantity."""
    leg.is_approved = bool(instrument.trade and instrument.trade.pending_roll)
    instrument.goal.sized_seq = 0


def reset_entry_sizes(instrument: InstrumentState) -> None:
    """Discard the approved sizes of unfilled entries, so that they are computed again at current prices."""
    goal = instrument.goal
    goal.sized_seq = 0
    for leg in (goal.market_leg, *goal.resting_entries):
        if leg and leg.quantity > instrument.position_on(leg.side):
            leg.is_approved = False
            leg.retry_bar_end_s = 0


def on_adjustment(desk: Desk, instrument: InstrumentState, before: Decimal) -> None:
    """Lower the wanted quantity after a position has shrunk without our order, so that the difference is not bought
    back.

    Causes are a fee paid in the traded coin, a write-off, and a trade by someone else.
    """
    side = 1 if before > ZERO else -1
    goal = instrument.goal
    if not instrument.position_on(side):
        give_up(desk, instrument, side, "closed")
    elif goal.side == side:
        # Each quantity is a whole position, so all of them move by the same amount.
        change = instrument.position_on(side) - abs(before)
        goal.max_quantity += change
        for leg in (goal.market_leg, *goal.resting_entries):
            if leg and leg.side == side:
                leg.quantity += change
        size_scale_outs(instrument)


def follow_cash_out(desk: Desk, instrument: InstrumentState, side: int) -> None:
    """Update the wanted position after a corporate action has replaced the whole position with cash.

    The book stops wanting that `side`, unless an entry order is still open. Its fill then starts a new round trip.
    """
    if instrument.position_with_entries(side):
        instrument.trade = None
    else:
        give_up(desk, instrument, side, "closed")


# Fills


def on_fill(desk: Desk, instrument: InstrumentState, fill: OrderFilled, order: Order | None, before: Decimal) -> None:
    """Update the wanted position and the current round trip after a fill.

    `before` is the signed position before the fill. `order` is None if the desk does not know the order.
    """
    side = 1 if fill.side == "buy" else -1
    has_reduced = before * side < ZERO
    if has_reduced and order is None and instrument.position_on(-side):  # the rest stays, with its stop
        on_adjustment(desk, instrument, before)
    elif has_reduced:
        if instrument.trade and not instrument.trade.ended_by:
            _on_reduced(desk, instrument, instrument.trade, -side, order, abs(before))
        if not (instrument.position_on(-side) or _is_between_contracts(instrument)):
            _on_closed(desk, instrument, -side)

    # One fill can close a position and open the opposite one.
    lot = instrument.orders.lots.get(fill.order)
    if lot and lot.quantity:
        _on_increased(desk, instrument, fill, lot, max(before * side, ZERO))


def _is_between_contracts(instrument: InstrumentState) -> bool:
    """Return whether a future is being closed for a roll, so that its round trip goes on in the next contract."""
    trade = instrument.trade
    return trade is not None and trade.pending_roll is not None and not trade.ended_by


def _on_reduced(
    desk: Desk, instrument: InstrumentState, trade: Trade, side: int, order: Order | None, before: Decimal
) -> None:
    """Update a round trip that has not been ended yet, after a fill has reduced its position from `before`."""
    goal = instrument.goal
    held = instrument.position_on(side)

    # The order that has filled says why the position shrank. Without an order of ours, it was closed from outside.
    if order is None:
        give_up(desk, instrument, side, "closed")
    elif _is_abandoned(instrument, trade, order, before):
        trade.ended_by = "target"
    elif order.protects:
        give_up(desk, instrument, side, "stop" if order.params.role == "stop" else "take-profit")
    elif order.params.limit and order.params.role == "exit" and goal.side == side:
        _scaled_out(desk, instrument, trade, order, before)
    elif trade.pending_roll:  # the position keeps its size in the next contract
        return
    elif goal.market_leg and goal.side == side and goal.market_leg.quantity == held:
        trade.size = goal.market_leg.size
    else:
        trade.size *= float(held / before)
        if goal.unit == "weight":  # an older exit may have sold more than the newest weight allows
            reset_entry_sizes(instrument)


def _on_closed(desk: Desk, instrument: InstrumentState, side: int) -> None:
    """End the round trip of a position that is now closed, and decide whether its goal may open it again."""
    if instrument.trade and instrument.trade.ended_by not in (None, "target"):
        instrument.signal.locked_side = side  # a vote from before the last fill is no new signal
    instrument.trade = None

    # The legs of a ladder that had filled are missing again.
    goal = instrument.goal
    goal.resting_entries = sorted([*goal.filled_entries, *goal.resting_entries], key=lambda leg: leg.size)
    goal.filled_entries = []
    if goal.side != side:
        return

    # A manual trade is never entered again, and a goal without entries cannot be.
    if goal.is_manual or not goal.entries:
        give_up(desk, instrument, side, "closed")
    elif all(leg.side != side for leg in goal.entries):  # nothing is left to reverse
        give_up_all(desk, instrument, "closed")
    else:  # a restriction has closed it, so it is entered afresh once that is lifted
        reset_entry_sizes(instrument)


def _is_abandoned(instrument: InstrumentState, trade: Trade, filled: Order, before: Decimal) -> bool:
    """Return whether a rule has left a position, or has come back before the exit could be canceled.

    Once such a position shrinks, it is closed. The new signal gets an entry of its own, with a new stop. A weight
    keeps what is left. `filled` is the order that has just reduced the position from `before`.
    """
    if instrument.goal.unit == "weight" or trade.pending_roll:
        return False
    if instrument.goal.side != trade.side:
        return True

    # Only an exit of the whole position counts. The order that has filled has shrunk together with the position.
    at_market = OrderParams("exit", -trade.side)
    for order in instrument.orders.working.values():
        whole = instrument.position_on(trade.side) if order is filled else before
        if order.is_canceling and order.params == at_market and order.open_quantity >= whole:
            return True
    return False


def _scaled_out(desk: Desk, instrument: InstrumentState, trade: Trade, order: Order, before: Decimal) -> None:
    """Update the goal after a scale-out has reduced the position from `before`."""
    goal = instrument.goal
    held = instrument.position_on(trade.side)
    if not held:
        give_up(desk, instrument, trade.side, "limit exit")
        return
    trade.size *= float(held / before)

    # A scale-out brings its own stop and take-profit once its order has filled, even if an add has left more to close.
    for leg in goal.scale_outs:
        if leg.limit == order.params.limit and not order.open_quantity:
            set_levels(goal, leg.levels)

    # Each scale-out that the position has fallen to is done.
    done = [leg for leg in goal.scale_outs if held <= leg.quantity < before]
    for leg in done:
        goal.scale_outs.remove(leg)
        set_levels(goal, leg.levels)
        if leg.quantity == held:
            trade.size = leg.size

    # What was sold is not bought back.
    goal.max_quantity = min(goal.max_quantity, held)
    goal.market_leg = None
    goal.filled_entries = []
    if trade.pending_roll:
        trade.pending_roll = trade.pending_roll._replace(quantity=trade.pending_roll.quantity - (before - held))


def _on_increased(desk: Desk, instrument: InstrumentState, fill: OrderFilled, lot: Lot, before: Decimal) -> None:
    """Open or enlarge the round trip after an entry's fill. `before` is what was held on its side."""
    goal = instrument.goal
    side = lot.side
    held = instrument.position_on(side)

    # The legs that the position had not reached before this fill, smallest first.
    legs = [leg for leg in goal.entries if leg.side == side and leg.quantity > before]
    filled_leg = legs[0] if legs else None

    # Of two stop entries on opposite sides, the first to fill decides the goal's side.
    if legs and not before and goal.side != side and not goal.market_leg:
        _turn_to(goal, side)
        goal.resting_entries = [leg for leg in goal.resting_entries if leg.side == side]

    trade = instrument.trade
    if trade is None or trade.side != side:
        trade = _on_opened(desk, instrument, fill, lot, filled_leg)
        instrument.trade = trade
    elif trade.pending_roll and not before:  # the roll has arrived in the next contract
        trade.entry_offset = trade.pending_roll.entry_price - fill.price
        trade.pending_roll = None
        trade.size = 0.0  # it is counted up again below
    else:
        _on_added(trade, fill, lot, filled_leg, float(before / held))

    # The size grows by the legs that the fill serves. A fill beyond them is no longer wanted, but it counts too,
    # because the next target starts from this size.
    accounted_for = before
    if legs and goal.side == side and not trade.ended_by:
        _reach_legs(instrument, trade, legs, before)
        accounted_for = legs[-1].quantity
    if held > accounted_for:
        trade.size += lot.size * float((held - accounted_for) / lot.ordered_quantity)


def _on_opened(desk: Desk, instrument: InstrumentState, fill: OrderFilled, lot: Lot, leg: SizedLeg | None) -> Trade:
    """Begin a round trip with the levels that its entry was placed with. `leg` is None if it is no longer wanted."""
    side = lot.side
    stop = lot.stop.price if lot.stop else None
    trade = Trade(side, min(fill.occurred_at, desk.now), requested_stop=stop, stop=stop)
    trade.take_profit = lot.take_profit.price if lot.take_profit else None
    if leg:
        levels = instrument.goal.levels if leg is instrument.goal.market_leg else leg.levels
        trade.trail_pct = (levels and levels.trail_pct) or 0.0

    if desk.exits:
        atr = measured_atr(desk, instrument)
        trade.exit_state = ExitState(side=side, opened_at=trade.opened_at, first_price=side * fill.price, atr=atr)
        if not atr:
            text = "the ATR is not measured yet; any exits that count in ATRs wait for it"
            desk.alert("info", f"{instrument.name}: {text}", instrument.name)

    # A stop that comes from trailing, the settings or a vote is a bound that no later target may widen.
    if stop and (trade.trail_pct or desk.book.sets_stop or desk.has_voters):
        trade.widest_stop = _widest_stop(desk, instrument, trade, fill.price)
    return trade


def _widest_stop(desk: Desk, instrument: InstrumentState, trade: Trade, fill_price: Decimal) -> Decimal | None:
    """Return the stop beyond which no later target may move a new position's, or None if only the strategy sets one.

    It is the nearest of the stops that the book's settings, trailing and the vote ask for.
    """
    side = trade.side
    tick = instrument.spec.at(desk.now).tick_size
    distances = []
    if atrs := desk.book.strategy.stop_atr:
        distances.append(atr_distance(instrument, atrs, tick))
    percents = trade.trail_pct, desk.book.exits.stop_pct
    distances += [distance_of(fill_price, exact(percent), tick) for percent in percents if percent]
    vote = supporting_vote(desk, instrument, side)
    voted_stop = on_side(vote.stop_price, float(fill_price), -side) if vote else None
    if voted_stop:
        distances.append(abs(fill_price - exact(voted_stop)))
    if not distances:
        return None

    # The stop that was placed with the entry stays, even if the fill has made it a little wider than that.
    nearest = level_on_tick(fill_price - side * min(distances), tick, -side)
    return tighter_stop(-side, trade.stop, nearest)


def _on_added(trade: Trade, fill: OrderFilled, lot: Lot, leg: SizedLeg | None, share_before: float) -> None:
    """Update a round trip after a fill has enlarged it. `share_before` is the old position's share of the new one."""
    is_first_fill = lot.quantity == fill.quantity
    if is_first_fill and not (leg and leg.has_filled):  # a retry of the same leg is no new add
        trade.add_count += 1

    # An add may bring a stop. If the position has none, that stop would end all of it, so it protects all of it.
    stop = lot.stop.price if lot.stop and is_first_fill else None
    if stop and not trade.stop:
        trade.stop = stop
        trade.requested_stop = stop
    elif stop and tighter_stop(trade.side, trade.stop, stop) != trade.stop:
        trade.stops_by_entry[fill.order] = stop

    # The gain in earlier futures contracts belongs only to the part that was held in them.
    if trade.add_count:
        trade.entry_offset *= exact(share_before)


def _reach_legs(instrument: InstrumentState, trade: Trade, legs: list[SizedLeg], before: Decimal) -> None:
    """Count an increase towards the legs above the earlier position, and drop the resting ones that it completes."""
    goal = instrument.goal
    held = instrument.position_on(trade.side)
    for leg in legs:
        # The trade's vote factor is the mean of its legs' factors, weighted by what each adds.
        if not leg.has_filled and leg.size > trade.size:
            added = 1.0 - trade.size / leg.size
            trade.vote_factor += added * (leg.vote_factor - trade.vote_factor)
        leg.has_filled = True

        # A resting leg brings its levels with its fill. Those in percent follow the new average price.
        if leg is not goal.market_leg:
            set_levels(goal, leg.levels)
        elif leg.levels and trade.add_count:
            set_levels(goal, Levels(stop_pct=leg.levels.stop_pct, take_profit_pct=leg.levels.take_profit_pct))

        if held < leg.quantity:  # it has filled in part
            trade.size += (leg.size - trade.size) * float((held - before) / (leg.quantity - before))
            break
        trade.size = leg.size
        leg.is_approved = True
        before = leg.quantity
        if held == leg.quantity:
            break

    # What has filled may be kept, up to the largest leg. Anything beyond that will be closed.
    goal.max_quantity = max(goal.max_quantity, min(held, legs[-1].quantity))
    if goal.resting_entries:
        goal.filled_entries += [leg for leg in goal.resting_entries if leg.side == trade.side and leg.quantity <= held]
        goal.resting_entries = [leg for leg in goal.resting_entries if leg.side != trade.side or leg.quantity > held]
    size_scale_outs(instrument)
