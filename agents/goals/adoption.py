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
from quorum.agents.state.trading import Author, Goal, Reason, SizedLeg, Statement
from quorum.ledger.money import ZERO, exact, level_on_tick, to_step, to_tick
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
    if any(leg.at for leg in legs):
        return "two positions for one time; give each its own `at`" if len({x.at for x in legs}) < len(legs) else ""
    now, sizes = [leg for leg in legs if not (leg.limit or leg.trigger)], [leg.size for leg in legs]
    if len(now) > 1:
        return "two positions to hold now; give all but one a `limit` or a `trigger`"
    if now and not now[0].size and sizes.count(0.0) > 1:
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
    """Return a target in which any stop or take-profit left out is filled in from an earlier target that was never
    applied.
    """
    legs = (leg for leg in earlier.legs if leg.levels and not (leg.reduces and leg.size))
    if (source := min(legs, key=lambda leg: (bool(leg.limit or leg.trigger), abs(leg.size)), default=None)) is None:
        return target

    def completed(leg: Leg) -> Leg:
        is_heir = (leg.size * source.size > 0.0 and not leg.reduces) if leg.size else leg.limit
        return replace(leg, levels=(leg.levels or Levels()).over(source.levels)) if is_heir else leg

    return replace(target, legs=tuple(map(completed, target.legs)))


def adopt(desk: Desk, holding: Holding, stated: Statement, equity: Decimal, author: Author = "strategy") -> None:
    """Make a strategy's target the position that the instrument's orders work towards, sized on the given equity."""
    target, resting, side = stated.target, [], _side_of(holding, stated.target.legs)
    if desk.began_at and side != holding.goal.side and author != "operator":
        missed.report_unreached(desk, holding, "the signal has ended first")
    reason = Reason(target.reason, stated.stated_at, stated.cause if author == "vote" else stated.vote)
    goal = Goal(target, stated.cause, stated.unit, side, author=author, timing=stated.timing, reason=reason)
    old = _begin_goal(desk, holding, goal, equity)
    for leg in target.legs:
        if leg.limit or leg.trigger:
            resting.append(leg)
        elif leg.size and stated.unit == "weight":
            _hold_weight(desk, holding, leg, abs(leg.size) * stated.scale, equity, stated.tolerance_pct)
            _keep_entering(holding, old.now)
        elif leg.size:
            _hold_fraction(desk, holding, leg, old, equity)
    if len(resting) == len(target.legs):
        _go_on_reducing(holding, old)
    if resting:
        _rest(desk, holding, resting, old)
    if holding.trade and holding.trade.rolled and holding.goal.most:  # to keep it, the roll must still enter
        holding.goal.now = holding.goal.now or old.now
    size_entries(desk, holding, equity)
    desk.touch(holding)


def _begin_goal(desk: Desk, holding: Holding, goal: Goal, equity: Decimal) -> Goal:
    """Put a goal without legs in place, which keeps the position and the levels of its side. Return the old goal."""
    old, holding.goal, trade = holding.goal, goal, holding.trade
    if goal.side == old.side:
        goal.levels, goal.new_levels = old.levels, old.new_levels
    if trade and old.side == trade.side != goal.side and not trade.ended_by:
        trade.left_for = goal.reason
    if trade and trade.side != goal.side and not holding.position.quantity:  # it is between two futures contracts
        holding.trade = None
    if trade and (old.unit, goal.unit) == ("weight", "fraction"):  # what is held counts as a full position
        trade.size = 1.0
    if trade and goal.full_quantity != old.full_quantity:  # its sizes count other units than the old goal's
        trade.size = present_size(desk, holding, equity) or trade.size
    goal.most, goal.timed_side = kept(holding, goal.side)[1], goal.side
    return old


def _go_on_reducing(holding: Holding, old: Goal) -> None:
    """Keep an exit that is still to be done. A target whose legs all wait for a price does not take it back."""
    goal, trade = holding.goal, holding.trade
    if goal.side == old.side and old.now and old.now.quantity == old.most < goal.most:
        goal.most, goal.now = old.most, old.now
    elif trade and old.target and not (trade.rolled or trade.ended_by) and _has_left(old.target, trade.side):
        trade.ended_by, goal.most = "target", ZERO


def _has_left(target: Target, side: int) -> bool:
    return any(leg.size * side <= 0.0 and not (leg.limit or leg.trigger) for leg in target.legs)


def _side_of(holding: Holding, legs: tuple[Leg, ...]) -> int:
    """Return the side to be on. Stop entries and exits leave a position as it is, and any other leg names its side."""
    for leg in legs:
        if not (leg.trigger or (leg.limit and not leg.size)):
            return (leg.size > 0.0) - (leg.size < 0.0)
    side = holding.goal.side
    return side if holding.goal.most and kept(holding, side)[1] else 0


def state_levels(goal: Goal, levels: Levels | None) -> None:
    """Set a new stop or take-profit for the whole wanted position. A level that is left out keeps its value."""
    if levels:
        goal.levels, goal.new_levels = levels.over(goal.levels), levels.over(goal.new_levels)


# The leg without a price


def _hold_fraction(desk: Desk, holding: Holding, leg: Leg, old: Goal, equity: Decimal) -> None:
    goal = holding.goal
    wanted = abs(leg.size)
    legs = goal.target.legs if goal.target else ()
    is_comparable = old.side == goal.side and old.full_quantity == goal.full_quantity
    before = old.target.legs if old.target and is_comparable else ()
    if before and _orders(holding, before) == _orders(holding, legs):
        # A ladder that is stated again must not undo what its other legs have traded, or the levels they have set.
        goal.now, goal.most = old.now, old.most
        state_levels(goal, _changes(before[legs.index(leg)].levels, leg.levels))
        return
    state_levels(goal, leg.levels)

    # A changed size is that share of the present equity, whatever the position was bought for.
    least_change = max(SAME, (desk.book.exits.min_resize_pct or 0.0) / 100 - SAME)
    is_repeated = is_comparable and old.now is not None and abs(old.now.size - wanted) < SAME
    size, quantity = kept(holding, goal.side)
    if holding.trade and quantity and not is_repeated and abs(wanted - size) >= least_change:
        size = present_size(desk, holding, equity)
        holding.trade.size = size if abs(wanted - size) >= least_change else wanted

    if old.now and is_repeated and size < wanted + SAME:
        goal.now = old.now
    elif quantity and wanted < size + least_change:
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
    if before is None or levels is None:
        return levels
    return Levels(**{name: value for name, value in asdict(levels).items() if value != getattr(before, name)})


def _hold_weight(desk: Desk, holding: Holding, leg: Leg, weight: float, equity: Decimal, tolerance_pct: float) -> None:
    goal, price = holding.goal, exact(holding.market.price)
    held, unit = goal.most, desk.unit(holding, price)
    goal.now = SizedLeg(goal.side, weight, levels=leg.levels)
    state_levels(goal, leg.levels)
    if not held:
        return
    wanted = whole_lots(holding, exact(weight) * equity / unit) if unit > ZERO else held
    gap = whole_lots(holding, abs(wanted - held))
    if wanted and (gap * unit * 100 <= equity * exact(tolerance_pct) or is_too_small(holding, gap, price)):
        goal.now.quantity, goal.now.is_firm, goal.most = held, True, max(held, wanted)
    elif wanted < held:
        goal.most = goal.now.quantity = held - gap if wanted else ZERO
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
    goal, held = holding.goal, holding.held(holding.goal.side)
    if goal.now is None or held <= goal.most or goal.sized_at == desk.priced_seq:
        return
    exits = (x.open for x in holding.orders.working.values() if x.terms.role == "exit" and not x.is_canceling)
    sent = sum(exits, ZERO)
    is_sent = sent and held - goal.most - sent < holding.instrument.lot_size
    if not is_sent and (unit := desk.unit(holding, exact(holding.market.price))) > ZERO:
        wanted = whole_lots(holding, exact(goal.now.size) * max(desk.equity(), ZERO) / unit)
        goal.most = goal.now.quantity = wanted and held - whole_lots(holding, max(held - wanted, ZERO))
        goal.now.is_firm = True


def reduced_to(holding: Holding, size: float) -> Decimal:
    """Return the quantity to keep when a position is reduced to `size`, which is in the unit of the strategy's target.

    Neither the part that is closed nor the part that is kept may be below the venue's minimum order size. If that
    leaves nothing to close, the whole quantity is kept.
    """
    held_size, held = kept(holding, holding.goal.side)
    if not size or size >= held_size:
        return held if size else ZERO
    instrument, price = holding.instrument, abs(exact(holding.market.price))
    stop = holding.trade.stop if holding.trade else None
    least = max(instrument.lot_size, instrument.min_notional / instrument.multiplier / min(price, stop or price))
    part = min(to_step(held * exact(1.0 - size / held_size), instrument.lot_size), whole_lots(holding, held - least))
    return held if is_too_small(holding, part, price) else held - part


# The legs that wait for a price


def _rest(desk: Desk, holding: Holding, legs: list[Leg], old: Goal) -> None:
    goal, tick = holding.goal, holding.instrument.at(desk.now).tick_size
    held_size, held = kept(holding, goal.side)
    size = goal.now.size if goal.now and goal.most < held else max(held_size, goal.now.size if goal.now else 0.0)
    for leg in legs:
        side, wanted = (leg.size > 0.0) - (leg.size < 0.0) or goal.side, abs(leg.size)
        reduces = leg.reduces or not wanted
        limit = level_on_tick(exact(leg.limit), tick, side if reduces else -side) if leg.limit else None
        trigger = level_on_tick(exact(leg.trigger), tick, side) if leg.trigger else None
        is_filling = any(
            x.has_filled and x.terms.is_entry(side, limit, trigger) for x in holding.orders.working.values()
        )
        if side == goal.side and (not wanted or abs(wanted - held_size) < SAME or is_filling):
            state_levels(goal, leg.levels)
        if reduces and side == goal.side:
            goal.trims.append(SizedLeg(side, wanted, limit, None, leg.levels))
        elif not reduces and (side != goal.side or wanted > size + SAME):
            goal.adds.append(SizedLeg(side, wanted, limit, trigger, leg.levels))
        elif not reduces and wanted > (goal.now.size if goal.now else 0.0):
            goal.reached.append(SizedLeg(side, wanted, limit, trigger, leg.levels))
    goal.adds.sort(key=_SIZE)
    goal.trims.sort(key=_SIZE, reverse=True)
    _inherit_levels(goal, old)
    if goal.adds and goal.side and not (held or goal.now):  # the first entry opens with all levels stated so far
        state_levels(goal, goal.adds[0].levels)
        goal.adds[0].levels = goal.levels
    _keep_approved(holding, old)
    size_trims(holding)


def _inherit_levels(goal: Goal, old: Goal) -> None:
    """Let a stop entry that opens a position keep the levels that it leaves out when it is moved."""
    for side in 1, -1:
        new, before = (next((leg for leg in each.adds if leg.side == side), None) for each in (goal, old))
        if new and before and side not in (goal.side, old.side):
            new.levels = new.levels.over(before.levels) if new.levels else before.levels


def _keep_approved(holding: Holding, old: Goal) -> None:
    """Let an entry that is stated again keep its quantity, so that its order keeps its place in the queue."""
    approved = {(leg.side, leg.size, leg.limit, leg.trigger): leg for leg in old.adds if leg.is_firm}
    for leg in holding.goal.adds:
        before = approved.get((leg.side, leg.size, leg.limit, leg.trigger))
        if before and before.levels == leg.levels and old.full_quantity == holding.goal.full_quantity:
            leg.quantity, leg.is_firm, leg.price = before.quantity, True, before.price
            leg.stop, leg.take_profit = before.stop, before.take_profit
            leg.vote_factor = before.vote_factor


def size_trims(holding: Holding) -> None:
    """Compute how much of the position is to remain after each of its partial limit exits."""
    for leg in holding.goal.trims:
        leg.quantity = reduced_to(holding, leg.size)
