"""Updates an instrument's goal and its round trip, the `Trade`, with each fill. The position is already booked."""

from decimal import Decimal

from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import merge_levels, recompute_scale_out_quantities
from quorum.agents.goals.levels import atr_distance, tighter_stop
from quorum.agents.goals.progress import (
    change_side,
    close_and_lock_both_sides,
    close_and_lock_side,
    on_adjustment,
    reset_entry_sizes,
)
from quorum.agents.goals.votes import supporting_vote
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.suggested_levels import on_side
from quorum.agents.state.goals import ExitState, Goal, SizedLeg, Trade
from quorum.agents.state.orders import Lot, Order, OrderParams
from quorum.ledger.money import ZERO, distance_of, exact, level_on_tick
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.targets import Levels


def on_fill(
    desk: Desk, instrument: InstrumentState, fill: OrderFilled, order: Order | None, position_before: Decimal
) -> None:
    """Update the goal and the round trip after a fill has been booked. `order` is None if it is not the book's."""
    fill_side = 1 if fill.side == "buy" else -1
    reduced_side = -fill_side
    has_reduced = position_before * fill_side < ZERO

    if has_reduced and order is None and instrument.position_on(reduced_side):
        # Someone else has closed some of the position. The rest stays, with its stop.
        on_adjustment(desk, instrument, position_before)
    elif has_reduced:
        # A round trip that is already being closed for good keeps the first reason for that, and needs no new size.
        if instrument.trade and not instrument.trade.ended_by:
            _on_reduced(desk, instrument, instrument.trade, reduced_side, order, abs(position_before))

        # A future that is closed for a roll continues its round trip in the next contract.
        trade = instrument.trade
        is_rolling = trade is not None and trade.pending_roll is not None and not trade.ended_by
        if not (instrument.position_on(reduced_side) or is_rolling):
            _on_closed(desk, instrument, reduced_side)

    # Lots are stored under the id of their entry order, so there is one if this fill has opened or added anything.
    # That can be so even after a reduction: one fill can close a position and open the opposite one.
    lot = instrument.orders.lots.get(fill.order)
    if lot and lot.quantity:
        _on_increased(desk, instrument, fill, lot, max(position_before * fill_side, ZERO))


# Exits


def _on_reduced(
    desk: Desk, instrument: InstrumentState, trade: Trade, side: int, order: Order | None, quantity_before: Decimal
) -> None:
    """Update a round trip after a fill of `order` has reduced its position on this side.

    The order says why the position has shrunk, and so whether the round trip ends or only its size is lowered.
    """
    goal = instrument.goal
    quantity = instrument.position_on(side)

    # The round trip ends if it was closed from outside the book, by the strategy, or by a stop or a take-profit.
    if order is None:
        close_and_lock_side(desk, instrument, side, "closed")
        return
    if _has_strategy_left(instrument, trade, order, quantity_before):
        trade.ended_by = "target"  # the side is not locked, so that the strategy may enter it again
        return
    if order.protects:
        close_and_lock_side(desk, instrument, side, "stop" if order.params.role == "stop" else "take-profit")
        return

    is_limit_exit = order.params.limit and order.params.role == "exit"
    if is_limit_exit and goal.side == side:
        _on_scaled_out(desk, instrument, trade, order, quantity_before)
        return
    if trade.pending_roll:  # the position keeps its size in the next futures contract
        return

    # What remains is a reduction at the market. The size shrinks pro rata, and ends at exactly the wanted one.
    wanted_leg = goal.market_leg if goal.side == side else None
    if wanted_leg and wanted_leg.quantity == quantity:
        trade.size = wanted_leg.size
    else:
        trade.size *= float(quantity / quantity_before)

        # An older exit may have sold more than the newest weight asks for. Sized again, the entry restores the rest.
        if goal.unit == "weight":
            reset_entry_sizes(instrument)


def _has_strategy_left(
    instrument: InstrumentState, trade: Trade, filled_order: Order, quantity_before: Decimal
) -> bool:
    """Return whether the strategy has left a position that `filled_order` has just reduced, so that all of it closes.

    That holds even if the strategy has come back before its exit could be canceled. The new signal then gets a new
    entry, with a new stop.
    """
    # A portfolio's weight and a futures roll keep what is left.
    if instrument.goal.unit == "weight" or trade.pending_roll:
        return False
    if instrument.goal.side != trade.side:
        return True

    # The strategy has come back if a market exit of the whole position is being canceled. The order that has filled
    # has shrunk together with the position; any other still has the quantity from before the fill.
    market_exit = OrderParams("exit", -trade.side)
    for order in instrument.orders.working.values():
        whole_position = instrument.position_on(trade.side) if order is filled_order else quantity_before
        if order.is_canceling and order.params == market_exit and order.open_quantity >= whole_position:
            return True
    return False


def _on_scaled_out(
    desk: Desk, instrument: InstrumentState, trade: Trade, order: Order, quantity_before: Decimal
) -> None:
    """Update the goal and the round trip after a limit exit, or scale-out, has reduced the position."""
    goal = instrument.goal
    quantity = instrument.position_on(trade.side)
    if not quantity:
        close_and_lock_side(desk, instrument, trade.side, "limit exit")
        return
    trade.size *= float(quantity / quantity_before)

    # A scale-out may name a new stop and take-profit for the rest of the position. They apply once its order has
    # filled, even if a later entry has kept the position above the scale-out's quantity, so that the next loop misses
    # it. Merging the same levels twice does no harm.
    for leg in goal.scale_outs:
        if leg.limit == order.params.limit and not order.open_quantity:
            merge_levels(goal, leg.levels)

    # A scale-out's quantity is the position that remains after it. Each one that the position has fallen to is done.
    completed = [leg for leg in goal.scale_outs if quantity <= leg.quantity < quantity_before]
    for leg in completed:
        goal.scale_outs.remove(leg)
        merge_levels(goal, leg.levels)
        if leg.quantity == quantity:
            trade.size = leg.size

    # What was closed is not entered again, neither here nor in the next futures contract.
    goal.max_quantity = min(goal.max_quantity, quantity)
    goal.market_leg = None
    goal.filled_entries = []
    roll = trade.pending_roll
    if roll:
        trade.pending_roll = roll._replace(quantity=roll.quantity - (quantity_before - quantity))


def _on_closed(desk: Desk, instrument: InstrumentState, side: int) -> None:
    """End the round trip of a position that is now closed, and decide whether its goal may open it again."""
    # If the book has ended it, as at a stop, and not a change of target, an older vote must not reopen this side.
    if instrument.trade and instrument.trade.ended_by not in (None, "target"):
        instrument.signal.locked_side = side
    instrument.trade = None

    # The book is flat, so the limit and stop entries that had filled go back to waiting for their prices.
    goal = instrument.goal
    goal.resting_entries = sorted([*goal.filled_entries, *goal.resting_entries], key=lambda leg: leg.size)
    goal.filled_entries = []
    if goal.side != side:  # a new target, a stop or the like has already taken the goal off this side
        return

    if goal.is_manual or not goal.entries:
        # A manual trade is never entered again, and a goal without entries cannot be.
        close_and_lock_side(desk, instrument, side, "closed")
    elif all(leg.side != side for leg in goal.entries):
        # Its only entries were to reverse the position, and nothing is left to reverse.
        close_and_lock_both_sides(desk, instrument, "closed")
    else:
        # The goal still wants this side, as when a restriction or a vote has closed it. It enters afresh when allowed.
        reset_entry_sizes(instrument)


# Entries


def _on_increased(
    desk: Desk, instrument: InstrumentState, fill: OrderFilled, lot: Lot, quantity_before: Decimal
) -> None:
    """Open or enlarge the round trip after an entry's fill, and count the fill towards the goal's entry legs.

    `lot` is what the entry's order has opened so far. `quantity_before` is the earlier position on its side.
    """
    goal = instrument.goal
    side = lot.side
    quantity = instrument.position_on(side)

    # The fill serves the legs that the position had not reached before, smallest first.
    unreached_legs = [leg for leg in goal.entries if leg.side == side and leg.quantity > quantity_before]
    filled_leg = unreached_legs[0] if unreached_legs else None

    # Of two stop entries on opposite sides, the first to fill decides the goal's side, and the other is dropped.
    opens_wanted_position = unreached_legs and not quantity_before
    is_goal_side_undecided = not goal.market_leg
    if opens_wanted_position and is_goal_side_undecided and goal.side != side:
        change_side(goal, side)
        goal.resting_entries = [leg for leg in goal.resting_entries if leg.side == side]

    # The fill opens a round trip, continues one in the next futures contract, or adds to one.
    trade = instrument.trade
    if trade is None or trade.side != side:
        trade = _open_trade(desk, instrument, fill, lot, filled_leg)
        instrument.trade = trade
    elif trade.pending_roll and not quantity_before:
        # The adjustment lets the round trip keep its entry price from before the roll. Its size is counted anew below.
        trade.roll_price_adjustment = trade.pending_roll.entry_price - fill.price
        trade.pending_roll = None
        trade.add_count_at_roll = trade.add_count
        trade.size = 0.0
    else:
        _on_added(trade, fill, lot, filled_leg, share_before=float(quantity_before / quantity))

    # The round trip's size, its share of a full position, grows by the legs that the fill serves.
    covered_quantity = quantity_before
    is_side_wanted = goal.side == side and not trade.ended_by
    if unreached_legs and is_side_wanted:
        _credit_legs(instrument, trade, unreached_legs, quantity_before)
        covered_quantity = unreached_legs[-1].quantity

    # A quantity beyond those legs is no longer wanted. It still adds its share of its order's size, because the next
    # target is compared with the size that the position really has.
    if quantity > covered_quantity:
        unwanted_share_of_order = float((quantity - covered_quantity) / lot.ordered_quantity)
        trade.size += lot.ordered_size * unwanted_share_of_order


def keep_taken_over(instrument: InstrumentState, cause: str, cost: Decimal | None) -> None:
    """Set the goal to the position that was taken over. It counts as full, so a signal for its side adds nothing.

    `cost` is the price that the user has paid, if it is known. Rules and voters then see it as the entry price.
    """
    trade = instrument.trade
    if trade is None:
        return
    trade.size = 1.0
    instrument.goal = Goal(cause=cause, side=trade.side, max_quantity=instrument.position_on(trade.side))
    if cost:
        trade.roll_price_adjustment += cost - instrument.entry_price()


def _open_trade(desk: Desk, instrument: InstrumentState, fill: OrderFilled, lot: Lot, leg: SizedLeg | None) -> Trade:
    """Return a new round trip with the levels that its entry was placed with. `leg` is None if no goal wants it now."""
    side = lot.side
    stop = lot.stop.price if lot.stop else None
    trade = Trade(side, opened_at=min(fill.occurred_at, desk.now), requested_stop=stop, stop=stop)
    trade.take_profit = lot.take_profit.price if lot.take_profit else None

    # The market leg has the goal's levels, and a resting leg has its own.
    if leg:
        levels = instrument.goal.levels if leg is instrument.goal.market_leg else leg.levels
        if levels and levels.trail_pct:
            trade.trail_pct = levels.trail_pct

    # The book's exit rules see prices multiplied by the side, so that higher is always better.
    if desk.exits_in_use:
        atr = measured_atr(desk.book, instrument)
        trade.exit_state = ExitState(side=side, opened_at=trade.opened_at, first_price=side * fill.price, atr=atr)
        if not atr:
            desk.alert("atr_not_measured", instrument.name, instrument=instrument.name)

    # A stop that comes from trailing, the settings or a vote is a bound that no later target may widen.
    if stop and (trade.trail_pct or desk.book.sets_stop or desk.has_voters):
        trade.widest_allowed_stop = _widest_allowed_stop(desk.book, instrument, trade, fill.price, desk.now)
    return trade


def _widest_allowed_stop(
    book: Book, instrument: InstrumentState, trade: Trade, fill_price: Decimal, now: int
) -> Decimal | None:
    """Return the price beyond which no later target may move a new position's stop, or None if there is no such bound.

    It is the nearest of the stops that the book's settings, trailing and the vote ask for.
    """
    side = trade.side
    tick = instrument.spec.at(now).tick_size

    distances = []
    if book.strategy.stop_atr:
        distances.append(atr_distance(instrument, book.strategy.stop_atr, tick))
    percents = trade.trail_pct, book.exits.stop_pct
    distances += [distance_of(fill_price, exact(percent), tick) for percent in percents if percent]

    # The vote's stop counts only if it is on the losing side of the fill.
    vote = supporting_vote(instrument, side, now)
    voted_stop = on_side(vote.stop_price, float(fill_price), -side) if vote else None
    if voted_stop:
        distances.append(abs(fill_price - exact(voted_stop)))
    if not distances:
        return None

    # The stop that was placed with the entry stays, even if the fill price has made it a little wider than the bound.
    bound = level_on_tick(fill_price - side * min(distances), tick, -side)
    wider_stop = tighter_stop(-side, trade.stop, bound)  # what is tighter for a short is wider for a long
    return wider_stop  # noqa: RET504 - the name explains the negated side


def _on_added(trade: Trade, fill: OrderFilled, lot: Lot, leg: SizedLeg | None, share_before: float) -> None:
    """Update a round trip after a fill has enlarged it. `share_before` is the old position's share of the new one."""
    is_first_fill = lot.quantity == fill.quantity
    if is_first_fill and not (leg and leg.has_filled):  # a retry of the same leg is no new add
        trade.add_count += 1

    # An add may bring a stop. If the position has none, that stop would end all of it, so it protects all of it.
    # Otherwise the add keeps its stop only if that is tighter than the position's.
    stop = lot.stop.price if lot.stop and is_first_fill else None
    if stop and not trade.stop:
        trade.stop = stop
        trade.requested_stop = stop
    elif stop and tighter_stop(trade.side, trade.stop, stop) != trade.stop:
        trade.stops_by_entry[fill.order] = stop

    # The gain in earlier futures contracts belongs only to the share of the position that came from them.
    # Without an add since the roll, this fill only continues the roll's entry, so all of the position came from them.
    if trade.add_count > trade.add_count_at_roll:
        trade.roll_price_adjustment *= exact(share_before)


def _credit_legs(instrument: InstrumentState, trade: Trade, legs: list[SizedLeg], quantity_before: Decimal) -> None:
    """Count a position's increase towards its entry legs: raise the trade's size, and retire the completed legs.

    `legs` are those above `quantity_before`, smallest first. A leg's size and quantity are the whole position's.
    """
    goal = instrument.goal
    quantity = instrument.position_on(trade.side)
    quantity_below = quantity_before
    for leg in legs:
        # The vote has scaled each leg by a factor. The trade's factor is their mean, weighted by the size of each add.
        if not leg.has_filled and leg.size > trade.size:
            added_share = 1.0 - trade.size / leg.size
            trade.vote_factor += added_share * (leg.vote_factor - trade.vote_factor)
        leg.has_filled = True

        # The stop and take-profit of a resting leg apply from its fill on. Those of the market leg apply already, but
        # after an add its percentages are set again, so that they count from the new average price.
        if leg is not goal.market_leg:
            merge_levels(goal, leg.levels)
        elif leg.levels and trade.add_count:
            merge_levels(goal, Levels(stop_pct=leg.levels.stop_pct, take_profit_pct=leg.levels.take_profit_pct))

        # A leg that has partly filled adds its size pro rata.
        if quantity < leg.quantity:
            filled_share = float((quantity - quantity_below) / (leg.quantity - quantity_below))
            trade.size += (leg.size - trade.size) * filled_share
            break
        trade.size = leg.size
        leg.is_approved = True  # only unapproved legs are sized again, and a filled leg must keep its quantity
        quantity_below = leg.quantity
        if quantity == leg.quantity:
            break

    # What has filled may be kept, up to the largest leg. Anything beyond that will be closed.
    goal.max_quantity = max(goal.max_quantity, min(quantity, legs[-1].quantity))

    if goal.resting_entries:
        _retire_reached_entries(goal, trade.side, quantity)
    recompute_scale_out_quantities(instrument)


def _retire_reached_entries(goal: Goal, side: int, position_quantity: Decimal) -> None:
    """Move the resting entries on this side whose quantity the position has reached to the goal's filled entries."""
    resting = goal.resting_entries
    goal.filled_entries += [leg for leg in resting if leg.side == side and leg.quantity <= position_quantity]
    goal.resting_entries = [leg for leg in resting if leg.side != side or leg.quantity > position_quantity]
