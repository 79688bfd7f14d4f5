"""Turns a target into the instrument's goal, the sized position that orders then work towards.

No order is placed here, so of several targets in a row only the last one is traded. A target has at most one *market
leg*, which says what to hold now. Its *resting legs* wait for a limit or a trigger price; several form a *ladder*.
"""

from decimal import Decimal
from operator import attrgetter

from msgspec.structs import asdict, replace

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import missed
from quorum.agents.goals.sizer import is_too_small, position_unless_closing, present_size, size_entries, whole_lots
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Goal, GoalSource, ReceivedTarget, SizedLeg, TradeReason
from quorum.ledger.money import ZERO, exact, level_on_tick, to_step, to_tick
from quorum.ledger.position import sign
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.events.targets import Leg, Levels, Target

SIZE_TOLERANCE = 1e-9
"""Sizes that differ by less are the same."""
_SIZE = attrgetter("size")

_SIGNAL_ENDED = Problem("signal_ended")


def closes_at_market(leg: Leg) -> bool:
    """Return whether a leg closes the whole position at once, at the market."""
    return not (leg.size or leg.waits)


def with_inherited_levels(earlier: Target, target: Target) -> Target:
    """Return `target` with the stop and take-profit of an `earlier` one that it replaces, where it names none."""
    # A scale-out's levels begin only with its fill, so they are not inherited.
    candidates = [leg for leg in earlier.legs if leg.levels and not (leg.reduces and leg.size)]
    if not candidates:
        return target

    # The levels come from the leg that would have traded first: the one at the market, or else the smallest.
    source = min(candidates, key=lambda leg: (bool(leg.limit or leg.trigger), abs(leg.size)))

    legs = []
    for leg in target.legs:
        enters_same_side = leg.size * source.size > 0.0 and not leg.reduces
        is_limit_exit = not leg.size and leg.limit  # the position needs its stop until that fills
        if enters_same_side or is_limit_exit:
            legs.append(replace(leg, levels=(leg.levels or Levels()).over(source.levels)))
        else:
            legs.append(leg)
    return replace(target, legs=tuple(legs))


def make_goal(
    desk: Desk, instrument: InstrumentState, received: ReceivedTarget, equity: Decimal, source: GoalSource = "strategy"
) -> None:
    """Make a target the goal that the instrument's orders work towards, and size its entries on the given equity.

    The new goal's `max_quantity`, the most that it keeps, starts as the open position. Its market leg may change that.
    """
    target = received.target
    side = _wanted_side(instrument, target.legs)

    # A live book alerts if the change of side ends an entry that never filled.
    if desk.is_live and side != instrument.goal.side and source != "operator":
        missed.report_unreached(desk, instrument, _SIGNAL_ENDED)

    vote_id = received.cause if source == "vote" else received.vote_id
    reason = TradeReason(target.reason, received.received_at, vote_id)
    goal = Goal(
        target,
        received.cause,
        received.unit,
        side,
        source=source,
        scheduled_auction=received.scheduled_auction,
        reason=reason,
    )
    old_goal = instrument.goal
    _replace_goal(desk, instrument, goal, equity)

    # At most one leg has no price. It says what to hold now.
    resting_legs = []
    for leg in target.legs:
        if leg.limit or leg.trigger:
            resting_legs.append(leg)
        elif leg.size and received.unit == "weight":
            _set_weight_market_leg(
                desk, instrument, leg, abs(leg.size) * received.weight_scale, equity, received.tolerance_pct
            )
            _keep_working_entry(instrument, old_goal.market_leg)
        elif leg.size:
            _set_fraction_market_leg(desk, instrument, leg, old_goal, equity)

    # A target that does not say what to hold now lets an exit that has begun go on.
    do_all_legs_rest = len(resting_legs) == len(target.legs)
    if do_all_legs_rest:
        _keep_unfinished_exit(instrument, old_goal)

    # The legs that wait for a price are sized on top of the market leg.
    if resting_legs:
        _add_resting_legs(instrument, resting_legs, old_goal, desk.now)

    # To keep a position that is between two futures contracts, the entry into the next one must still go ahead.
    if instrument.trade and instrument.trade.pending_roll and goal.max_quantity:
        goal.market_leg = goal.market_leg or old_goal.market_leg
    size_entries(desk, instrument, equity)
    agenda.mark_dirty(desk, instrument)


def _replace_goal(desk: Desk, instrument: InstrumentState, goal: Goal, equity: Decimal) -> None:
    """Install a new goal that has no legs yet. It keeps the position and the levels of its side."""
    old_goal = instrument.goal
    instrument.goal = goal
    if goal.side == old_goal.side:
        goal.levels = old_goal.levels
        goal.pending_levels = old_goal.pending_levels

    trade = instrument.trade
    if trade and trade.side != goal.side:
        # The exit will quote the reason of the target that left the position, even if newer ones follow. That does
        # not apply if something else, such as a stop, has already begun to close it.
        if old_goal.side == trade.side and not trade.ended_by:
            trade.exit_reason = goal.reason
        if not instrument.position.quantity:  # it is between two futures contracts, so nothing is left to close
            instrument.trade = None

    # The position's size counts in the unit of the targets, which may have changed. A former weight counts as one full
    # position. If a size of 1 now stands for another quantity, the size is measured again.
    if trade:
        if (old_goal.unit, goal.unit) == ("weight", "fraction"):
            trade.size = 1.0
        if goal.full_quantity != old_goal.full_quantity:
            trade.size = present_size(desk, instrument, equity) or trade.size

    # Until its legs say otherwise, the goal keeps the open position on its side.
    goal.max_quantity = position_unless_closing(instrument, goal.side).quantity
    goal.time_limit_side = goal.side  # the side to give up when the target's time limit passes


def _keep_unfinished_exit(instrument: InstrumentState, old_goal: Goal) -> None:
    """Carry the old goal's unfinished exit into the new goal, whose legs all wait for a price and do not revoke it.

    A goal's `market_leg` is the position to hold now, and its `max_quantity` the most that it keeps.
    """
    goal = instrument.goal
    trade = instrument.trade

    # A partial exit: the old goal was cutting the position down to its market leg, and more than that is still open.
    open_quantity = goal.max_quantity  # a new goal starts by keeping all that is open
    old_leg = old_goal.market_leg
    was_capped_at_market_leg = old_leg is not None and old_leg.quantity == old_goal.max_quantity
    is_more_still_open = goal.side == old_goal.side and open_quantity > old_goal.max_quantity
    if was_capped_at_market_leg and is_more_still_open:
        goal.max_quantity = old_goal.max_quantity
        goal.market_leg = old_leg
        return

    # A full exit: the old target had a leg at the market that was flat or on the other side. The sizes of a target's
    # legs are negative for a short.
    if not (trade and old_goal.target):
        return
    if trade.pending_roll or trade.ended_by:  # a futures roll or another exit already decides what becomes of it
        return
    if any(leg.size * trade.side <= 0.0 and not (leg.limit or leg.trigger) for leg in old_goal.target.legs):
        trade.ended_by = "target"
        goal.max_quantity = ZERO


def _wanted_side(instrument: InstrumentState, legs: tuple[Leg, ...]) -> int:
    """Return the side that a target with these legs wants: 1 for long, -1 for short and 0 for flat."""
    # Stop entries and limit exits leave a position as it is until they fill. Any other leg names the side.
    for leg in legs:
        is_limit_exit = leg.limit and not leg.size
        if not (leg.trigger or is_limit_exit):
            return sign(leg.size)

    # No leg names a side, so the present goal's stays, as long as that goal wants to keep an open position.
    side = instrument.goal.side
    return side if instrument.goal.max_quantity and position_unless_closing(instrument, side).quantity else 0


def merge_levels(goal: Goal, levels: Levels | None) -> None:
    """Merge a new stop or take-profit into those of the whole wanted position. A level that is left out stays."""
    if levels:
        goal.levels = levels.over(goal.levels)
        goal.pending_levels = levels.over(goal.pending_levels)


# The market leg


def _set_fraction_market_leg(
    desk: Desk, instrument: InstrumentState, leg: Leg, old_goal: Goal, equity: Decimal
) -> None:
    """Give the new goal its market leg, which holds a fraction of a full position.

    A target that repeats the old one keeps its market leg. Otherwise the wanted size is compared with that of the open
    position, which is then kept, cut or enlarged.
    """
    goal = instrument.goal
    legs = goal.target.legs if goal.target else ()

    # Sizes of two goals can be compared only if they are on one side, and a size of 1 stands for the same quantity.
    is_comparable = old_goal.side == goal.side and old_goal.full_quantity == goal.full_quantity

    # A ladder that is repeated must not undo what its other legs have traded, or the levels that they have set.
    old_legs = old_goal.target.legs if old_goal.target and is_comparable else ()
    tick = instrument.spec.tick_size
    repeats_all_legs = old_legs and _sizes_and_prices(old_legs, tick) == _sizes_and_prices(legs, tick)
    if repeats_all_legs:
        goal.market_leg = old_goal.market_leg
        goal.max_quantity = old_goal.max_quantity
        merge_levels(goal, _changed_levels(old_legs[legs.index(leg)].levels, leg.levels))
        return
    merge_levels(goal, leg.levels)

    # A change of size below `min_resize_pct` causes no trade.
    wanted_size = abs(leg.size)
    min_change = max(SIZE_TOLERANCE, (desk.book.exits.min_resize_pct or 0.0) / 100 - SIZE_TOLERANCE)
    old_leg = old_goal.market_leg
    repeats_size = is_comparable and old_leg is not None and abs(old_leg.size - wanted_size) < SIZE_TOLERANCE

    # A changed size is that share of the present equity, whatever the position was bought for. So the position is
    # revalued. If prices have already brought it near the wanted size, it is recorded as that size from now on.
    # `open_size` stays as measured, and the comparisons below allow for the same `min_change`.
    open_size, open_quantity = position_unless_closing(instrument, goal.side)
    asks_for_other_size = not repeats_size and abs(wanted_size - open_size) >= min_change
    if instrument.trade and open_quantity and asks_for_other_size:
        open_size = present_size(desk, instrument, equity)
        instrument.trade.size = open_size if abs(wanted_size - open_size) >= min_change else wanted_size

    is_position_within_target = open_size < wanted_size + SIZE_TOLERANCE
    wants_no_increase = wanted_size < open_size + min_change
    if old_leg and repeats_size and is_position_within_target:
        # The same entry goes on as it was sized.
        goal.market_leg = old_leg
    elif open_quantity and wants_no_increase:
        # To keep or to reduce the position needs no approval.
        is_kept = wanted_size > open_size - min_change
        goal.max_quantity = open_quantity if is_kept else quantity_after_reduction(instrument, wanted_size)
        goal.market_leg = SizedLeg(goal.side, wanted_size, quantity=goal.max_quantity, is_approved=True)
    else:
        # An increase is left to the sizer and to risk.
        goal.market_leg = SizedLeg(goal.side, wanted_size)
    goal.market_leg.levels = leg.levels


def _sizes_and_prices(legs: tuple[Leg, ...], tick: Decimal | None) -> list[object]:
    """Return what identifies each leg apart from its levels. Prices are rounded, as a split rounds those of a goal."""
    return [
        (
            leg.size,
            leg.reduces,
            leg.limit and to_tick(exact(leg.limit), tick),
            leg.trigger and to_tick(exact(leg.trigger), tick),
        )
        for leg in legs
    ]


def _changed_levels(old_levels: Levels | None, levels: Levels | None) -> Levels | None:
    """Return only those of the levels that differ from the old ones."""
    if old_levels is None or levels is None:
        return levels
    return Levels(**{name: value for name, value in asdict(levels).items() if value != getattr(old_levels, name)})


def _set_weight_market_leg(
    desk: Desk, instrument: InstrumentState, leg: Leg, weight: float, equity: Decimal, tolerance_pct: float
) -> None:
    """Give the new goal its market leg, which holds a share of equity, give or take `tolerance_pct` of equity."""
    goal = instrument.goal
    goal.market_leg = SizedLeg(goal.side, weight, levels=leg.levels)
    merge_levels(goal, leg.levels)

    # A new goal starts with the open position on its side as its maximum. Without one, the sizer does the rest.
    open_quantity = goal.max_quantity
    if not open_quantity:
        return

    # Without a price or an exchange rate the weight has no quantity, so the position stays as it is.
    price = exact(instrument.market.price)
    unit_value = valuation.unit_value(desk, instrument, price)
    wanted = whole_lots(instrument, exact(weight) * equity / unit_value) if unit_value > ZERO else open_quantity
    is_worth_a_lot = wanted != ZERO

    gap = whole_lots(instrument, abs(wanted - open_quantity))
    is_near_enough = gap * unit_value * 100 <= equity * exact(tolerance_pct) or is_too_small(instrument, gap, price)

    # To keep or to reduce the position needs no approval. A weight that is worth less than one lot closes all of it.
    # An increase is left to the sizer and to risk.
    if is_worth_a_lot and is_near_enough:
        goal.max_quantity = max(open_quantity, wanted)  # a late fill up to the weight may stay
        goal.market_leg.quantity = open_quantity
        goal.market_leg.is_approved = True
    elif wanted < open_quantity:
        goal.max_quantity = open_quantity - gap if is_worth_a_lot else ZERO
        goal.market_leg.quantity = goal.max_quantity
        goal.market_leg.is_approved = True


def _keep_working_entry(instrument: InstrumentState, old_leg: SizedLeg | None) -> None:
    """Keep the old goal's market leg if a portfolio repeats its weight while the entry for it is still working.

    Sized again at a higher price, the weight would be a smaller quantity, and that entry would be canceled.
    """
    leg = instrument.goal.market_leg
    if not (leg and old_leg) or leg.is_approved:  # a leg that is approved this early enters nothing
        return
    is_repeated = (leg.key, leg.levels) == (old_leg.key, old_leg.levels)  # a key is the side, size and prices
    if not is_repeated:
        return

    working = instrument.orders.working.values()
    if any(order.params.role == "entry" and not order.is_canceling for order in working):
        instrument.goal.market_leg = old_leg


def rescale(instrument: InstrumentState, received: ReceivedTarget, scale: float) -> None:
    """Apply a new scale factor to a target weight, unless the size of its entry is already approved."""
    goal = instrument.goal
    received.weight_scale = scale
    if goal.unit == "weight" and goal.market_leg and not goal.market_leg.is_approved and received.target.legs:
        goal.market_leg.size = abs(received.target.legs[0].size) * scale


def resize_unsent_reduction(desk: Desk, instrument: InstrumentState) -> None:
    """Recompute how much to close to reach a target weight, if prices have moved before the whole exit was sent."""
    goal = instrument.goal
    quantity = instrument.position_on(goal.side)
    is_sized_at_latest_prices = goal.sized_seq == desk.equity_changed_seq
    if goal.market_leg is None or quantity <= goal.max_quantity or is_sized_at_latest_prices:
        return

    # An exit that is already under way in full keeps its size.
    being_closed = ZERO
    for order in instrument.orders.working.values():
        if order.params.role == "exit" and not order.is_canceling:
            being_closed += order.open_quantity
    if being_closed and quantity - goal.max_quantity - being_closed < instrument.spec.lot_size:
        return

    unit_value = valuation.unit_value(desk, instrument, exact(instrument.market.price))
    if unit_value <= ZERO:  # there is no price or no exchange rate
        return
    wanted = whole_lots(instrument, exact(goal.market_leg.size) * max(valuation.equity(desk), ZERO) / unit_value)
    to_close = whole_lots(instrument, max(quantity - wanted, ZERO))

    # A weight that is worth less than one lot closes the whole position.
    goal.max_quantity = quantity - to_close if wanted else wanted
    goal.market_leg.quantity = goal.max_quantity
    goal.market_leg.is_approved = True


def quantity_after_reduction(instrument: InstrumentState, size: float) -> Decimal:
    """Return the quantity to keep when a position is reduced to `size`, which is in the unit of the strategy's target.

    Neither what is closed nor what is kept may be below the venue's minimum order. If that leaves nothing to close,
    the whole quantity is kept.
    """
    open_size, quantity = position_unless_closing(instrument, instrument.goal.side)
    if not size:
        return ZERO
    if size >= open_size:
        return quantity

    # What is kept must still be worth the venue's minimum at its stop, or that stop could not be placed.
    spec = instrument.spec
    price = abs(exact(instrument.market.price))
    stop = instrument.trade.stop if instrument.trade else None
    min_kept = max(spec.lot_size, spec.min_notional / spec.multiplier / min(price, stop or price))

    to_close = to_step(quantity * exact(1.0 - size / open_size), spec.lot_size)
    to_close = min(to_close, whole_lots(instrument, quantity - min_kept))
    return quantity if is_too_small(instrument, to_close, price) else quantity - to_close


# The resting legs


def _add_resting_legs(instrument: InstrumentState, legs: list[Leg], old_goal: Goal, now: int) -> None:
    """Sort a target's legs that wait for a price into three lists of the new goal.

    `scale_outs` are limit exits, largest remaining position first. `resting_entries` are still to fill, smallest first.
    `filled_entries` are steps of a ladder that the open position already covers, and need no order. An exit from the
    other side, and an entry that the market leg covers, have nothing to trade and are left out.
    """
    goal = instrument.goal
    open_size, open_quantity = position_unless_closing(instrument, goal.side)

    # The resting legs build on the size that the position has once the market leg has traded.
    market_size = goal.market_leg.size if goal.market_leg else 0.0
    is_reducing = goal.market_leg is not None and goal.max_quantity < open_quantity
    base_size = market_size if is_reducing else max(open_size, market_size)

    for leg in legs:
        sized = _rounded_leg(leg, goal.side, instrument.spec.at(now).tick_size)
        is_on_goals_side = sized.side == goal.side

        # A leg's levels begin with its fill. They apply at once if the position is already there, or is to be closed.
        is_reached = abs(sized.size - open_size) < SIZE_TOLERANCE or _is_filling(instrument, sized)
        if is_on_goals_side and (is_reached or not sized.size):
            merge_levels(goal, leg.levels)

        is_exit = leg.reduces or not leg.size
        if is_exit:
            if is_on_goals_side:
                goal.scale_outs.append(sized)
        elif not is_on_goals_side or sized.size > base_size + SIZE_TOLERANCE:
            goal.resting_entries.append(sized)
        elif sized.size > market_size:
            goal.filled_entries.append(sized)
    goal.resting_entries.sort(key=_SIZE)
    goal.scale_outs.sort(key=_SIZE, reverse=True)
    _keep_levels_of_moved_stop_entries(goal, old_goal)

    # The first entry of a new position opens with all levels that were named so far.
    starts_flat = not (open_quantity or goal.market_leg)
    if starts_flat and goal.side and goal.resting_entries:
        first_entry = goal.resting_entries[0]
        merge_levels(goal, first_entry.levels)
        first_entry.levels = goal.levels

    _keep_approved_sizing(goal, old_goal)
    recompute_scale_out_quantities(instrument)


def _rounded_leg(leg: Leg, goal_side: int, tick: Decimal | None) -> SizedLeg:
    """Return a target's resting leg as a goal's leg: with its side, and its prices on ticks away from the market."""
    side = sign(leg.size) or goal_side  # an exit to flat has no sign

    # An exit's order goes against the side of its position. A buy limit is rounded down, and a sell limit up.
    order_side = -side if leg.reduces or not leg.size else side
    limit = level_on_tick(exact(leg.limit), tick, -order_side) if leg.limit else None

    # Only an entry can have a trigger, so its order is on `side`. A buy trigger is rounded up.
    trigger = level_on_tick(exact(leg.trigger), tick, side) if leg.trigger else None
    return SizedLeg(side, abs(leg.size), limit, trigger, leg.levels)


def _is_filling(instrument: InstrumentState, leg: SizedLeg) -> bool:
    """Return whether a working entry with this leg's side and prices has begun to fill."""
    orders = instrument.orders.working.values()
    return any(order.has_filled and order.params.is_entry(leg.side, leg.limit, leg.trigger) for order in orders)


def _keep_levels_of_moved_stop_entries(goal: Goal, old_goal: Goal) -> None:
    """Keep the stop and take-profit of a stop entry if the strategy moves its trigger without naming them again."""
    for side in 1, -1:
        if side in (goal.side, old_goal.side):  # the goal itself remembers the levels of its side
            continue
        new_leg = next((leg for leg in goal.resting_entries if leg.side == side), None)
        old_leg = next((leg for leg in old_goal.resting_entries if leg.side == side), None)
        if new_leg and old_leg:
            new_leg.levels = new_leg.levels.over(old_leg.levels) if new_leg.levels else old_leg.levels


def _keep_approved_sizing(goal: Goal, old_goal: Goal) -> None:
    """Copy all results of sizing to each resting entry that a new target repeats, if risk had approved it.

    Its order then stays as it is, and keeps its queue priority. A leg's `levels` are what the target requests. Sizing
    has derived the rest: the quantity, the expected fill price, the actual stop and take-profit, and the factor by
    which the vote has scaled the entry.
    """
    approved_legs = {leg.key: leg for leg in old_goal.resting_entries if leg.is_approved}
    for leg in goal.resting_entries:
        old_leg = approved_legs.get(leg.key)
        if old_leg and old_leg.levels == leg.levels and old_goal.full_quantity == goal.full_quantity:
            leg.quantity = old_leg.quantity
            leg.is_approved = True
            leg.price = old_leg.price
            leg.stop = old_leg.stop
            leg.take_profit = old_leg.take_profit
            leg.vote_factor = old_leg.vote_factor


def recompute_scale_out_quantities(instrument: InstrumentState) -> None:
    """Compute how much of the position is to remain after each of its partial limit exits."""
    for leg in instrument.goal.scale_outs:
        leg.quantity = quantity_after_reduction(instrument, leg.size)
