"""Turns a strategy's target into the instrument's goal, the sized position that orders then work towards.

No order is placed here, so of several targets in a row only the last one is traded.
"""

from __future__ import annotations

from decimal import Decimal
from operator import attrgetter

from msgspec.structs import asdict, replace

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import missed
from quorum.agents.goals.sizer import is_too_small, kept, present_size, size_entries, whole_lots
from quorum.agents.state.goals import Author, Goal, Reason, SizedLeg, Statement
from quorum.ledger.money import ZERO, exact, level_on_tick, to_step, to_tick
from quorum.ledger.position import sign
from quorum.schemas.events.targets import Leg, Levels, Target
from quorum.schemas.fields import MIN_PRICE

SAME = 1e-9
"""Sizes that differ by less are the same."""
PERCENTS = 100 * MIN_PRICE, 99.999999
"""The least and the greatest distance of a level that lies below the price, in percent."""
_SIZE = attrgetter("size")


def contradiction(legs: tuple[Leg, ...]) -> str:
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
    if (levels.stop and levels.stop_pct) or (levels.take_profit and levels.take_profit_pct):
        return "a level both as a price and in percent; give one of them"
    least, most = PERCENTS
    for name, highest in ("stop_pct", most), ("trail_pct", most), ("take_profit_pct", most if size < 0.0 else 10_000):
        if (percent := getattr(levels, name)) and not least <= percent <= highest:
            return f"a {name} of {percent:g}; give one from {least:g} to {highest}"
    return ""


def with_levels_of(earlier: Target, target: Target) -> Target:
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


def adopt(desk: Desk, holding: Holding, stated: Statement, equity: Decimal, author: Author = "strategy") -> None:
    """Make a strategy's target the position that the instrument's orders work towards, sized on the given equity."""
    target = stated.target
    side = _side_of(holding, target.legs)
    if desk.began_at and side != holding.goal.side and author != "operator":
        missed.report_unreached(desk, holding, "the signal has ended first")
    reason = Reason(target.reason, stated.stated_at, stated.cause if author == "vote" else stated.vote)
    goal = Goal(target, stated.cause, stated.unit, side, author=author, timing=stated.timing, reason=reason)
    old = _begin_goal(desk, holding, goal, equity)

    # At most one leg has no price. It says what to hold now.
    resting = []
    for leg in target.legs:
        if leg.limit or leg.trigger:
            resting.append(leg)
        elif leg.size and stated.unit == "weight":
            _hold_weight(desk, holding, leg, abs(leg.size) * stated.scale, equity, stated.tolerance_pct)
            _keep_entering(holding, old.now)
        elif leg.size:
            _hold_fraction(desk, holding, leg, old, equity)

    # The other legs are sized on top of that one.
    if len(resting) == len(target.legs):
        _go_on_reducing(holding, old)
    if resting:
        _rest(desk, holding, resting, old)

    if holding.trade and holding.trade.rolled and goal.most:  # to keep the position, its roll must still enter
        goal.now = goal.now or old.now
    size_entries(desk, holding, equity)
    desk.touch(holding)


def _begin_goal(desk: Desk, holding: Holding, goal: Goal, equity: Decimal) -> Goal:
    """Put a goal without legs in place, which keeps the position and the levels of its side. Return the old goal."""
    old = holding.goal
    holding.goal = goal
    if goal.side == old.side:
        goal.levels = old.levels
        goal.new_levels = old.new_levels

    if trade := holding.trade:
        if trade.side != goal.side:
            if old.side == trade.side and not trade.ended_by:
                trade.left_for = goal.reason
            if not holding.position.quantity:  # it is between two futures contracts, so nothing is left to close
                holding.trade = None

        # The size of the position is counted in the unit of the targets, which may have changed.
        if (old.unit, goal.unit) == ("weight", "fraction"):
            trade.size = 1.0
        if goal.full_quantity != old.full_quantity:
            trade.size = present_size(desk, holding, equity) or trade.size

    goal.most = kept(holding, goal.side).quantity
    goal.timed_side = goal.side
    return old


def _go_on_reducing(holding: Holding, old: Goal) -> None:
    """Keep an exit that is still to be done. A target whose legs all wait for a price does not take it back."""
    goal = holding.goal
    trade = holding.trade
    was_reducing = goal.side == old.side and old.now and old.now.quantity == old.most < goal.most
    if was_reducing:
        goal.most = old.most
        goal.now = old.now
    elif trade and old.target and not (trade.rolled or trade.ended_by) and _has_left(old.target, trade.side):
        trade.ended_by = "target"
        goal.most = ZERO


def _has_left(target: Target, side: int) -> bool:
    """Return whether a target asks to be flat or on the other side at once."""
    return any(leg.size * side <= 0.0 and not (leg.limit or leg.trigger) for leg in target.legs)


def _side_of(holding: Holding, legs: tuple[Leg, ...]) -> int:
    """Return the side to be on. Stop entries and exits leave a position as it is, and any other leg names its side."""
    for leg in legs:
        if not (leg.trigger or (leg.limit and not leg.size)):
            return sign(leg.size)
    side = holding.goal.side
    return side if holding.goal.most and kept(holding, side).quantity else 0


def state_levels(goal: Goal, levels: Levels | None) -> None:
    """Set a new stop or take-profit for the whole wanted position. A level that is left out keeps its value."""
    if levels:
        goal.levels, goal.new_levels = levels.over(goal.levels), levels.over(goal.new_levels)


# The leg without a price


def _hold_fraction(desk: Desk, holding: Holding, leg: Leg, old: Goal, equity: Decimal) -> None:
    """Make the goal hold a fraction of a full position now. `old` is the goal that it replaces."""
    goal = holding.goal
    legs = goal.target.legs if goal.target else ()
    is_comparable = old.side == goal.side and old.full_quantity == goal.full_quantity

    # A ladder that is stated again must not undo what its other legs have traded, or the levels they have set.
    old_legs = old.target.legs if old.target and is_comparable else ()
    if old_legs and _orders(holding, old_legs) == _orders(holding, legs):
        goal.now = old.now
        goal.most = old.most
        state_levels(goal, _changes(old_legs[legs.index(leg)].levels, leg.levels))
        return
    state_levels(goal, leg.levels)

    # A changed size is that share of the present equity, whatever the position was bought for.
    wanted = abs(leg.size)
    least_change = max(SAME, (desk.book.exits.min_resize_pct or 0.0) / 100 - SAME)
    is_repeated = is_comparable and old.now is not None and abs(old.now.size - wanted) < SAME
    size, quantity = kept(holding, goal.side)
    if holding.trade and quantity and not is_repeated and abs(wanted - size) >= least_change:
        size = present_size(desk, holding, equity)
        holding.trade.size = size if abs(wanted - size) >= least_change else wanted

    if old.now and is_repeated and size < wanted + SAME:  # its entry goes on as it was sized
        goal.now = old.now
    elif quantity and wanted < size + least_change:  # it keeps or reduces the position, which needs no approval
        goal.most = quantity if wanted > size - least_change else reduced_to(holding, wanted)
        goal.now = SizedLeg(goal.side, wanted, quantity=goal.most, is_firm=True)
    else:
        goal.now = SizedLeg(goal.side, wanted)
    goal.now.levels = leg.levels


def _orders(holding: Holding, legs: tuple[Leg, ...]) -> list[object]:
    """Return legs without their levels. Prices are rounded, as a split has rounded those of the goal."""
    tick = holding.instrument.tick_size
    return [
        (x.size, x.reduces, *(price and to_tick(exact(price), tick) for price in (x.limit, x.trigger))) for x in legs
    ]


def _changes(before: Levels | None, levels: Levels | None) -> Levels | None:
    """Return only those of the levels that differ from the ones `before`."""
    if before is None or levels is None:
        return levels
    return Levels(**{name: value for name, value in asdict(levels).items() if value != getattr(before, name)})


def _hold_weight(desk: Desk, holding: Holding, leg: Leg, weight: float, equity: Decimal, tolerance_pct: float) -> None:
    """Make the goal hold a share of equity now. A position within `tolerance_pct` of equity from that is left alone."""
    goal = holding.goal
    goal.now = SizedLeg(goal.side, weight, levels=leg.levels)
    state_levels(goal, leg.levels)
    held = goal.most
    if not held:
        return

    price = exact(holding.market.price)
    unit = desk.unit(holding, price)
    wanted = whole_lots(holding, exact(weight) * equity / unit) if unit > ZERO else held
    gap = whole_lots(holding, abs(wanted - held))
    is_near_enough = gap * unit * 100 <= equity * exact(tolerance_pct) or is_too_small(holding, gap, price)

    # An increase is left to the sizer and to risk. The other two cases need no approval.
    if wanted and is_near_enough:
        goal.most = max(held, wanted)
        goal.now.quantity = held
        goal.now.is_firm = True
    elif wanted < held:
        goal.most = held - gap if wanted else ZERO
        goal.now.quantity = goal.most
        goal.now.is_firm = True


def _keep_entering(holding: Holding, before: SizedLeg | None) -> None:
    """Let a weight that is stated again keep its working entry. A higher price alone must not cancel that."""
    leg = holding.goal.now
    is_repeated = leg and before and not leg.is_firm and (leg.key, leg.levels) == (before.key, before.levels)
    if is_repeated and any(x.terms.role == "entry" and not x.is_canceling for x in holding.orders.working.values()):
        holding.goal.now = before


def rescale(holding: Holding, stated: Statement, scale: float) -> None:
    """Apply a new scale factor to a target weight, unless the size of its entry is already approved."""
    goal, stated.scale = holding.goal, scale
    if goal.unit == "weight" and goal.now and not goal.now.is_firm and stated.target.legs:
        goal.now.size = abs(stated.target.legs[0].size) * scale


def size_late_reduction(desk: Desk, holding: Holding) -> None:
    """Recompute how much to sell to reach a target weight, if prices have moved before the whole exit could be sent."""
    goal = holding.goal
    held = holding.held(goal.side)
    if goal.now is None or held <= goal.most or goal.sized_at == desk.priced_seq:
        return

    # An exit that is already under way keeps its size.
    exits = (x.open for x in holding.orders.working.values() if x.terms.role == "exit" and not x.is_canceling)
    sent = sum(exits, ZERO)
    if sent and held - goal.most - sent < holding.instrument.lot_size:
        return
    unit = desk.unit(holding, exact(holding.market.price))
    if unit <= ZERO:
        return

    wanted = whole_lots(holding, exact(goal.now.size) * max(desk.equity(), ZERO) / unit)
    to_sell = whole_lots(holding, max(held - wanted, ZERO))
    goal.most = wanted and held - to_sell
    goal.now.quantity = goal.most
    goal.now.is_firm = True


def reduced_to(holding: Holding, size: float) -> Decimal:
    """Return the quantity to keep when a position is reduced to `size`, which is in the unit of the strategy's target.

    Neither the part that is closed nor the part that is kept may be below the venue's minimum order size. If that
    leaves nothing to close, the whole quantity is kept.
    """
    held_size, held = kept(holding, holding.goal.side)
    if not size:
        return ZERO
    if size >= held_size:
        return held

    # What is kept must still be worth the venue's minimum at its stop, or that stop could not be placed.
    instrument = holding.instrument
    price = abs(exact(holding.market.price))
    stop = holding.trade.stop if holding.trade else None
    least_kept = max(instrument.lot_size, instrument.min_notional / instrument.multiplier / min(price, stop or price))

    closed = to_step(held * exact(1.0 - size / held_size), instrument.lot_size)
    closed = min(closed, whole_lots(holding, held - least_kept))
    return held if is_too_small(holding, closed, price) else held - closed


# The legs that wait for a price


def _rest(desk: Desk, holding: Holding, legs: list[Leg], old: Goal) -> None:
    """Add a target's legs that wait for a price to the goal, as entries and as scale-outs."""
    goal = holding.goal
    held_size, held = kept(holding, goal.side)
    size_now = goal.now.size if goal.now else 0.0
    is_reducing = goal.now is not None and goal.most < held
    base_size = size_now if is_reducing else max(held_size, size_now)  # once the leg at the market has traded

    for leg in legs:
        sized = _on_ticks(desk, holding, leg)
        is_own_side = sized.side == goal.side

        # A leg's levels begin with its fill. They apply at once if the position is already there, or is to be closed.
        is_held = abs(sized.size - held_size) < SAME or _is_filling(holding, sized)
        if is_own_side and (is_held or not sized.size):
            state_levels(goal, leg.levels)

        if leg.reduces or not leg.size:
            if is_own_side:
                goal.trims.append(sized)
        elif not is_own_side or sized.size > base_size + SAME:
            goal.adds.append(sized)
        elif sized.size > size_now:
            goal.reached.append(sized)
    goal.adds.sort(key=_SIZE)
    goal.trims.sort(key=_SIZE, reverse=True)

    # The first entry of a new position opens with all levels that were stated so far.
    _inherit_levels(goal, old)
    if goal.adds and goal.side and not (held or goal.now):
        state_levels(goal, goal.adds[0].levels)
        goal.adds[0].levels = goal.levels
    _keep_approved(holding, old)
    size_trims(holding)


def _on_ticks(desk: Desk, holding: Holding, leg: Leg) -> SizedLeg:
    """Return a resting leg with its side, and with its prices rounded to ticks away from the market."""
    tick = holding.instrument.at(desk.now).tick_size
    side = sign(leg.size) or holding.goal.side
    direction = -side if leg.reduces or not leg.size else side
    limit = level_on_tick(exact(leg.limit), tick, -direction) if leg.limit else None
    trigger = level_on_tick(exact(leg.trigger), tick, side) if leg.trigger else None
    return SizedLeg(side, abs(leg.size), limit, trigger, leg.levels)


def _is_filling(holding: Holding, leg: SizedLeg) -> bool:
    """Return whether a working entry with this leg's side and prices has begun to fill."""
    orders = holding.orders.working.values()
    return any(order.has_filled and order.terms.is_entry(leg.side, leg.limit, leg.trigger) for order in orders)


def _inherit_levels(goal: Goal, old: Goal) -> None:
    """Let a stop entry that opens a position keep the levels that it leaves out when it is moved."""
    for side in 1, -1:
        new = next((leg for leg in goal.adds if leg.side == side), None)
        before = next((leg for leg in old.adds if leg.side == side), None)
        if new and before and side not in (goal.side, old.side):
            new.levels = new.levels.over(before.levels) if new.levels else before.levels


def _keep_approved(holding: Holding, old: Goal) -> None:
    """Let an entry that is stated again keep its quantity, so that its order keeps its place in the queue."""
    approved = {leg.key: leg for leg in old.adds if leg.is_firm}
    for leg in holding.goal.adds:
        before = approved.get(leg.key)
        if before and before.levels == leg.levels and old.full_quantity == holding.goal.full_quantity:
            leg.quantity, leg.is_firm, leg.price = before.quantity, True, before.price
            leg.stop, leg.take_profit = before.stop, before.take_profit
            leg.vote_factor = before.vote_factor


def size_trims(holding: Holding) -> None:
    """Compute how much of the position is to remain after each of its partial limit exits."""
    for leg in holding.goal.trims:
        leg.quantity = reduced_to(holding, leg.size)
