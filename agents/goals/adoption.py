"""Turns a strategy's target into the instrument's goal, the sized position that orders then work towards.

No order is placed here, so of several targets in a row only the last one is traded.
"""

from decimal import Decimal
from operator import attrgetter

from msgspec.structs import asdict, replace

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import missed
from quorum.agents.goals.sizer import is_too_small, keepable_position, present_size, size_entries, whole_lots
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Goal, GoalSource, ReceivedTarget, SizedLeg, TradeReason
from quorum.ledger.money import ZERO, exact, level_on_tick, to_step, to_tick
from quorum.ledger.position import sign
from quorum.schemas.events.targets import Leg, Levels, Target
from quorum.schemas.fields import MIN_PRICE

SIZE_TOLERANCE = 1e-9
"""Sizes that differ by less are the same."""
LEVEL_PCT_RANGE = 100 * MIN_PRICE, 99.999999
"""The least and the greatest distance of a level that lies below the price, in percent."""
_SIZE = attrgetter("size")


def why_legs_invalid(legs: tuple[Leg, ...]) -> str:
    """Return why the orders (legs) that a strategy asks for are invalid together, or an empty string if
    they are valid.
    """
    for leg in legs:
        if (leg.reduces and not leg.limit) or (leg.trigger and (leg.reduces or not leg.size)):
            return "an exit without a `limit`, or with a `trigger`; to leave at a worse price, set a stop"
        if leg.at and any(each.limit or each.trigger for each in legs):
            return f'`at="{leg.at}"` beside a `limit` or a `trigger`; an auction trades at the market'
        if leg.levels and (problem := _wrong_levels(leg.levels, leg.size)):
            return problem
    return _wrong_together(legs) if len(legs) > 1 else ""


def is_exit(leg: Leg) -> bool:
    """Return whether a leg closes the whole position at once, at the market."""
    return not (leg.size or leg.waits)


def _wrong_together(legs: tuple[Leg, ...]) -> str:
    """Return why several legs contradict each other, or an empty string if they do not."""
    if any(leg.at for leg in legs):
        shares_auction = len({leg.at for leg in legs}) < len(legs)
        return "two positions for one time; give each its own `at`" if shares_auction else ""

    at_market = [leg for leg in legs if not (leg.limit or leg.trigger)]
    sizes = [leg.size for leg in legs]
    if len(at_market) > 1:
        return "two positions to hold now; give all but one a `limit` or a `trigger`"
    if at_market and not at_market[0].size and sizes.count(0.0) > 1:
        return "FLAT both at the market and at a `limit`; keep one, or give the entry a `take_profit`"
    if min(sizes) < 0.0 < max(sizes) and not all(leg.trigger or is_exit(leg) for leg in legs):
        return "orders on both sides, which only stop entries can be; give each a `trigger`"
    is_repeated = len(set(sizes)) < len(sizes)
    return "one position twice; each names all that is held at its price, as in 0.25, 0.5" if is_repeated else ""


def _wrong_levels(levels: Levels, size: float) -> str:
    """Return why the stop or the take-profit of a leg with this signed size is invalid, or an empty string."""
    if (levels.stop and levels.stop_pct) or (levels.take_profit and levels.take_profit_pct):
        return "a level both as a price and in percent; give one of them"

    # Only a long position's take-profit may be more than 100 % away.
    least, most = LEVEL_PCT_RANGE
    ceilings = {"stop_pct": most, "trail_pct": most, "take_profit_pct": most if size < 0.0 else 10_000}
    for name, highest in ceilings.items():
        percent = getattr(levels, name)
        if percent and not least <= percent <= highest:
            return f"a {name} of {percent:g}; give one from {least:g} to {highest}"
    return ""


def with_inherited_levels(earlier: Target, target: Target) -> Target:
    """Return `target` with the stop and take-profit of an `earlier` one that it replaces, where it states none."""
    # The earlier levels are those of the leg that would have traded first: at the market, or else the smallest.
    with_levels = [leg for leg in earlier.legs if leg.levels and not (leg.reduces and leg.size)]
    if not with_levels:
        return target
    source = min(with_levels, key=lambda leg: (bool(leg.limit or leg.trigger), abs(leg.size)))

    def completed(leg: Leg) -> Leg:
        enters_same_side = leg.size * source.size > 0.0 and not leg.reduces
        is_limit_exit = not leg.size and leg.limit  # the position needs its stop until that fills
        if not (enters_same_side or is_limit_exit):
            return leg
        return replace(leg, levels=(leg.levels or Levels()).over(source.levels))

    return replace(target, legs=tuple(map(completed, target.legs)))


def adopt(
    desk: Desk, instrument: InstrumentState, stated: ReceivedTarget, equity: Decimal, source: GoalSource = "strategy"
) -> None:
    """Make a strategy's target the position that the instrument's orders work towards, sized on the given equity."""
    target = stated.target
    side = _side_of(instrument, target.legs)

    # A live book alerts if the change of side ends an entry that never filled.
    if desk.is_live and side != instrument.goal.side and source != "operator":
        missed.report_unreached(desk, instrument, "the signal has ended first")
    reason = TradeReason(target.reason, stated.received_at, stated.cause if source == "vote" else stated.vote_id)
    goal = Goal(target, stated.cause, stated.unit, side, source=source, timing=stated.timing, reason=reason)
    old = _begin_goal(desk, instrument, goal, equity)

    # At most one leg has no price. It says what to hold now.
    resting = []
    for leg in target.legs:
        if leg.limit or leg.trigger:
            resting.append(leg)
        elif leg.size and stated.unit == "weight":
            _hold_weight(desk, instrument, leg, abs(leg.size) * stated.scale, equity, stated.tolerance_pct)
            _keep_entering(instrument, old.market_leg)
        elif leg.size:
            _hold_fraction(desk, instrument, leg, old, equity)

    # The other legs are sized on top of that one.
    if len(resting) == len(target.legs):
        _go_on_reducing(instrument, old)
    if resting:
        _add_resting_legs(desk, instrument, resting, old)

    # To keep a position that is between two futures contracts, its roll must still enter.
    if instrument.trade and instrument.trade.pending_roll and goal.max_quantity:
        goal.market_leg = goal.market_leg or old.market_leg
    size_entries(desk, instrument, equity)
    agenda.mark_dirty(desk, instrument)


def _begin_goal(desk: Desk, instrument: InstrumentState, goal: Goal, equity: Decimal) -> Goal:
    """Put a goal without legs in place, which keeps the position and the levels of its side. Return the old goal."""
    old = instrument.goal
    instrument.goal = goal
    if goal.side == old.side:
        goal.levels = old.levels
        goal.pending_levels = old.pending_levels

    if trade := instrument.trade:
        # The exit will quote the reason of the target that left the position, even if newer ones follow.
        if trade.side != goal.side:
            if old.side == trade.side and not trade.ended_by:
                trade.exit_reason = goal.reason
            if not instrument.position.quantity:  # it is between two futures contracts, so nothing is left to close
                instrument.trade = None

        # The size of the position is counted in the unit of the targets, which may have changed. A former weight
        # counts as one full position.
        if (old.unit, goal.unit) == ("weight", "fraction"):
            trade.size = 1.0
        if goal.full_quantity != old.full_quantity:
            trade.size = present_size(desk, instrument, equity) or trade.size

    goal.max_quantity = keepable_position(instrument, goal.side).quantity
    goal.time_limit_side = goal.side
    return old


def _go_on_reducing(instrument: InstrumentState, old: Goal) -> None:
    """Keep an exit that is still to be done. A target whose legs all wait for a price does not take it back."""
    goal = instrument.goal
    trade = instrument.trade

    # The old goal cut the position down to its leg at the market, and more than that is still held.
    was_reducing = (
        goal.side == old.side and old.market_leg and old.market_leg.quantity == old.max_quantity < goal.max_quantity
    )
    if was_reducing:
        goal.max_quantity = old.max_quantity
        goal.market_leg = old.market_leg
    elif trade and old.target and not (trade.pending_roll or trade.ended_by) and _has_left(old.target, trade.side):
        trade.ended_by = "target"
        goal.max_quantity = ZERO


def _has_left(target: Target, side: int) -> bool:
    """Return whether a target asks to be flat or on the other side at once."""
    return any(leg.size * side <= 0.0 and not (leg.limit or leg.trigger) for leg in target.legs)


def _side_of(instrument: InstrumentState, legs: tuple[Leg, ...]) -> int:
    """Return the side to be on. Stop entries and exits leave a position as it is, and any other leg names its side."""
    for leg in legs:
        if not (leg.trigger or (leg.limit and not leg.size)):
            return sign(leg.size)

    # No leg names a side, so the goal keeps its own for as long as it wants a position that it holds.
    side = instrument.goal.side
    return side if instrument.goal.max_quantity and keepable_position(instrument, side).quantity else 0


def set_levels(goal: Goal, levels: Levels | None) -> None:
    """Set a new stop or take-profit for the whole wanted position. A level that is left out keeps its value."""
    if levels:
        goal.levels, goal.pending_levels = levels.over(goal.levels), levels.over(goal.pending_levels)


# The leg without a price


def _hold_fraction(desk: Desk, instrument: InstrumentState, leg: Leg, old: Goal, equity: Decimal) -> None:
    """Make the goal hold a fraction of a full position now. `old` is the goal that it replaces."""
    goal = instrument.goal
    legs = goal.target.legs if goal.target else ()
    is_comparable = old.side == goal.side and old.full_quantity == goal.full_quantity

    # A ladder that is stated again must not undo what its other legs have traded, or the levels they have set.
    old_legs = old.target.legs if old.target and is_comparable else ()
    if old_legs and _legs_without_levels(instrument, old_legs) == _legs_without_levels(instrument, legs):
        goal.market_leg = old.market_leg
        goal.max_quantity = old.max_quantity
        set_levels(goal, _changed_levels(old_legs[legs.index(leg)].levels, leg.levels))
        return
    set_levels(goal, leg.levels)

    # A changed size is that share of the present equity, whatever the position was bought for.
    wanted = abs(leg.size)
    least_change = max(SIZE_TOLERANCE, (desk.book.exits.min_resize_pct or 0.0) / 100 - SIZE_TOLERANCE)
    is_repeated = is_comparable and old.market_leg is not None and abs(old.market_leg.size - wanted) < SIZE_TOLERANCE
    size, quantity = keepable_position(instrument, goal.side)
    if instrument.trade and quantity and not is_repeated and abs(wanted - size) >= least_change:
        # If prices have already brought the position near the wanted size, it counts as that size.
        size = present_size(desk, instrument, equity)
        instrument.trade.size = size if abs(wanted - size) >= least_change else wanted

    if old.market_leg and is_repeated and size < wanted + SIZE_TOLERANCE:  # its entry goes on as it was sized
        goal.market_leg = old.market_leg
    elif quantity and wanted < size + least_change:  # it keeps or reduces the position, which needs no approval
        goal.max_quantity = quantity if wanted > size - least_change else reduced_to(instrument, wanted)
        goal.market_leg = SizedLeg(goal.side, wanted, quantity=goal.max_quantity, is_approved=True)
    else:
        goal.market_leg = SizedLeg(goal.side, wanted)
    goal.market_leg.levels = leg.levels


def _legs_without_levels(instrument: InstrumentState, legs: tuple[Leg, ...]) -> list[object]:
    """Return legs without their levels. Prices are rounded, as a split has rounded those of the goal."""
    tick = instrument.spec.tick_size
    return [
        (x.size, x.reduces, *(price and to_tick(exact(price), tick) for price in (x.limit, x.trigger))) for x in legs
    ]


def _changed_levels(before: Levels | None, levels: Levels | None) -> Levels | None:
    """Return only those of the levels that differ from the ones `before`."""
    if before is None or levels is None:
        return levels
    return Levels(**{name: value for name, value in asdict(levels).items() if value != getattr(before, name)})


def _hold_weight(
    desk: Desk, instrument: InstrumentState, leg: Leg, weight: float, equity: Decimal, tolerance_pct: float
) -> None:
    """Make the goal hold a share of equity now. A position within `tolerance_pct` of equity from that is left alone."""
    goal = instrument.goal
    goal.market_leg = SizedLeg(goal.side, weight, levels=leg.levels)
    set_levels(goal, leg.levels)
    held = goal.max_quantity  # `_begin_goal` has set it to the position that may be kept
    if not held:
        return

    price = exact(instrument.market.price)
    unit = valuation.unit_value(desk, instrument, price)
    wanted = whole_lots(instrument, exact(weight) * equity / unit) if unit > ZERO else held
    gap = whole_lots(instrument, abs(wanted - held))
    is_near_enough = gap * unit * 100 <= equity * exact(tolerance_pct) or is_too_small(instrument, gap, price)

    # An increase is left to the sizer and to risk. The other two cases need no approval.
    if wanted and is_near_enough:
        # Nothing is traded, and a late fill up to the weight may stay.
        goal.max_quantity = max(held, wanted)
        goal.market_leg.quantity = held
        goal.market_leg.is_approved = True
    elif wanted < held:
        goal.max_quantity = held - gap if wanted else ZERO
        goal.market_leg.quantity = goal.max_quantity
        goal.market_leg.is_approved = True


def _keep_entering(instrument: InstrumentState, before: SizedLeg | None) -> None:
    """Let a weight that is stated again keep its working entry. A higher price alone must not cancel that."""
    leg = instrument.goal.market_leg
    is_repeated = leg and before and not leg.is_approved and (leg.key, leg.levels) == (before.key, before.levels)
    if is_repeated and any(x.params.role == "entry" and not x.is_canceling for x in instrument.orders.working.values()):
        instrument.goal.market_leg = before


def rescale(instrument: InstrumentState, stated: ReceivedTarget, scale: float) -> None:
    """Apply a new scale factor to a target weight, unless the size of its entry is already approved."""
    goal = instrument.goal
    stated.scale = scale
    if goal.unit == "weight" and goal.market_leg and not goal.market_leg.is_approved and stated.target.legs:
        goal.market_leg.size = abs(stated.target.legs[0].size) * scale


def size_late_reduction(desk: Desk, instrument: InstrumentState) -> None:
    """Recompute how much to sell to reach a target weight, if prices have moved before the whole exit could be sent."""
    goal = instrument.goal
    held = instrument.position_on(goal.side)
    if goal.market_leg is None or held <= goal.max_quantity or goal.sized_seq == desk.priced_seq:
        return

    # An exit that is already under way keeps its size.
    exits = (
        x.open_quantity for x in instrument.orders.working.values() if x.params.role == "exit" and not x.is_canceling
    )
    sent = sum(exits, ZERO)
    if sent and held - goal.max_quantity - sent < instrument.spec.lot_size:
        return
    unit = valuation.unit_value(desk, instrument, exact(instrument.market.price))
    if unit <= ZERO:
        return

    wanted = whole_lots(instrument, exact(goal.market_leg.size) * max(valuation.equity(desk), ZERO) / unit)
    to_sell = whole_lots(instrument, max(held - wanted, ZERO))

    # A weight that is worth less than one lot closes the whole position.
    goal.max_quantity = wanted and held - to_sell
    goal.market_leg.quantity = goal.max_quantity
    goal.market_leg.is_approved = True


def reduced_to(instrument: InstrumentState, size: float) -> Decimal:
    """Return the quantity to keep when a position is reduced to `size`, which is in the unit of the strategy's target.

    Neither the part that is closed nor the part that is kept may be below the venue's minimum order size. If that
    leaves nothing to close, the whole quantity is kept.
    """
    held_size, held = keepable_position(instrument, instrument.goal.side)
    if not size:
        return ZERO
    if size >= held_size:
        return held

    # What is kept must still be worth the venue's minimum at its stop, or that stop could not be placed.
    spec = instrument.spec
    price = abs(exact(instrument.market.price))
    stop = instrument.trade.stop if instrument.trade else None
    least_kept = max(spec.lot_size, spec.min_notional / spec.multiplier / min(price, stop or price))

    closed = to_step(held * exact(1.0 - size / held_size), spec.lot_size)
    closed = min(closed, whole_lots(instrument, held - least_kept))
    return held if is_too_small(instrument, closed, price) else held - closed


# The legs that wait for a price


def _add_resting_legs(desk: Desk, instrument: InstrumentState, legs: list[Leg], old: Goal) -> None:
    """Add a target's legs that wait for a price to the goal, as entries and as scale-outs."""
    goal = instrument.goal
    held_size, held = keepable_position(instrument, goal.side)
    size_now = goal.market_leg.size if goal.market_leg else 0.0
    is_reducing = goal.market_leg is not None and goal.max_quantity < held
    base_size = size_now if is_reducing else max(held_size, size_now)  # once the leg at the market has traded

    for leg in legs:
        sized = _on_ticks(desk, instrument, leg)
        is_own_side = sized.side == goal.side

        # A leg's levels begin with its fill. They apply at once if the position is already there, or is to be closed.
        is_held = abs(sized.size - held_size) < SIZE_TOLERANCE or _is_filling(instrument, sized)
        if is_own_side and (is_held or not sized.size):
            set_levels(goal, leg.levels)

        # A leg is an exit, an entry that is still ahead, or a step of a ladder that the position already covers.
        if leg.reduces or not leg.size:
            if is_own_side:
                goal.scale_outs.append(sized)
        elif not is_own_side or sized.size > base_size + SIZE_TOLERANCE:
            goal.resting_entries.append(sized)
        elif sized.size > size_now:
            goal.filled_entries.append(sized)
    goal.resting_entries.sort(key=_SIZE)
    goal.scale_outs.sort(key=_SIZE, reverse=True)

    # The first entry of a new position opens with all levels that were stated so far.
    _inherit_levels(goal, old)
    if goal.resting_entries and goal.side and not (held or goal.market_leg):
        set_levels(goal, goal.resting_entries[0].levels)
        goal.resting_entries[0].levels = goal.levels
    _keep_approved(instrument, old)
    size_scale_outs(instrument)


def _on_ticks(desk: Desk, instrument: InstrumentState, leg: Leg) -> SizedLeg:
    """Return a resting leg with its side, and with its prices rounded to ticks away from the market."""
    tick = instrument.spec.at(desk.now).tick_size
    side = sign(leg.size) or instrument.goal.side

    # An exit's order goes against the side of its position.
    direction = -side if leg.reduces or not leg.size else side
    limit = level_on_tick(exact(leg.limit), tick, -direction) if leg.limit else None
    trigger = level_on_tick(exact(leg.trigger), tick, side) if leg.trigger else None
    return SizedLeg(side, abs(leg.size), limit, trigger, leg.levels)


def _is_filling(instrument: InstrumentState, leg: SizedLeg) -> bool:
    """Return whether a working entry with this leg's side and prices has begun to fill."""
    orders = instrument.orders.working.values()
    return any(order.has_filled and order.params.is_entry(leg.side, leg.limit, leg.trigger) for order in orders)


def _inherit_levels(goal: Goal, old: Goal) -> None:
    """Keep the stop and take-profit of a stop entry if the strategy moves its trigger without stating them again."""
    for side in 1, -1:
        if side in (goal.side, old.side):  # the goal itself remembers the levels of its own side
            continue
        new = next((leg for leg in goal.resting_entries if leg.side == side), None)
        before = next((leg for leg in old.resting_entries if leg.side == side), None)
        if new and before:
            new.levels = new.levels.over(before.levels) if new.levels else before.levels


def _keep_approved(instrument: InstrumentState, old: Goal) -> None:
    """Let an entry that is stated again keep its quantity, so that its order keeps its place in the queue."""
    approved = {leg.key: leg for leg in old.resting_entries if leg.is_approved}
    for leg in instrument.goal.resting_entries:
        before = approved.get(leg.key)
        if before and before.levels == leg.levels and old.full_quantity == instrument.goal.full_quantity:
            leg.quantity = before.quantity
            leg.is_approved = True
            leg.price = before.price
            leg.stop = before.stop
            leg.take_profit = before.take_profit
            leg.vote_factor = before.vote_factor


def size_scale_outs(instrument: InstrumentState) -> None:
    """Compute how much of the position is to remain after each of its partial limit exits."""
    for leg in instrument.goal.scale_outs:
        leg.quantity = reduced_to(instrument, leg.size)
