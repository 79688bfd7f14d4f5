"""Carries a goal over to other prices and quantities: to new shares after a split, or to the next futures contract."""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.common.actions import new_level, new_lots, per_new_share
from quorum.agents.common.money import exact, plain, to_tick
from quorum.agents.core.desk import Desk, Holding
from quorum.agents.core.goals.adoption import size_trims
from quorum.agents.core.goals.sizer import kept, whole_lots
from quorum.agents.core.state import Goal, SizedLeg, Trigger
from quorum.agents.core.targets import Levels
from quorum.schemas.events.actions import ActionApplied


def split_trigger(trigger: Trigger | None, split: ActionApplied) -> Trigger | None:
    """Return a stop or a take-profit per new share."""
    return trigger and Trigger(new_level(trigger.price, split), new_level(trigger.distance, split), trigger.percent)


def split_goal(holding: Holding, split: ActionApplied) -> None:
    """Restate a goal in new shares."""
    _restate(
        holding,
        lambda price: plain(to_tick(per_new_share(price, split), split.tick_size)),
        lambda quantity: new_lots(quantity, split, opens=True),
    )
    for leg in holding.goal.adds:
        leg.stop, leg.take_profit = split_trigger(leg.stop, split), split_trigger(leg.take_profit, split)


def begin_roll(holding: Holding) -> None:
    """Remember the position in a future that is about to be closed for its expiry."""
    trade = holding.trade
    if trade and not (trade.rolled or trade.ended_by):
        trade.rolled = holding.held(trade.side), holding.entry_price()


def spread_of(old: Holding, new: Holding) -> float:
    """Return how much more the next contract costs: at the last common time, or else at the last prices."""
    if old.market.spread is not None:
        return old.market.spread
    return new.market.price - old.market.price if old.market.price and new.market.price else 0.0


def finish_roll(desk: Desk, old: Holding, new: Holding) -> None:
    """Hand the goal and the trade of a future that has been closed to the next contract."""
    goal, (size, quantity) = old.goal, kept(old, old.goal.side)
    if (quantity := min(quantity, goal.most)) and not (goal.now and goal.now.quantity >= quantity):
        goal.now = SizedLeg(goal.side, size, quantity=quantity, is_firm=True)
    new.goal, new.trade, new.ending = goal, old.trade if quantity else None, old.ending
    old.goal, old.trade = Goal(), None
    tick, spread = new.instrument.at(desk.now).tick_size, exact(float(f"{spread_of(old, new):.10g}"))
    ratio = old.instrument.multiplier / new.instrument.multiplier
    _restate(new, lambda price: plain(to_tick(price + spread, tick)), lambda units: whole_lots(new, units * ratio))
    for leg in goal.adds:
        leg.is_firm = False


def _restate(holding: Holding, price: Callable[[Decimal], Decimal], quantity: Callable[[Decimal], Decimal]) -> None:
    def moved(old: float | None) -> float | None:
        return old and float(price(exact(old)))

    def levels(old: Levels | None) -> Levels | None:
        return old and replace(old, stop=moved(old.stop), take_profit=moved(old.take_profit))

    goal, trade = holding.goal, holding.trade
    if target := goal.target:  # so that it is recognized when it is stated again
        legs = (
            replace(x, limit=moved(x.limit), trigger=moved(x.trigger), levels=levels(x.levels)) for x in target.legs
        )
        goal.target = replace(target, legs=tuple(legs))
    goal.most, goal.sized_at = quantity(goal.most), 0
    goal.levels, goal.new_levels = levels(goal.levels), levels(goal.new_levels)
    for leg in filter(None, (goal.now, *goal.adds, *goal.reached, *goal.trims)):
        leg.quantity, leg.price, leg.levels = quantity(leg.quantity), price(leg.price), levels(leg.levels)
        leg.is_firm &= bool(leg.quantity)  # less than a lot is left, which risk must say
        leg.limit, leg.trigger = leg.limit and price(leg.limit), leg.trigger and price(leg.trigger)
    if trade:
        trade.stop, trade.stated_stop, trade.widest_stop, trade.take_profit = (
            level and price(level) for level in (trade.stop, trade.stated_stop, trade.widest_stop, trade.take_profit)
        )
        trade.stops = {entry: price(stop) for entry, stop in trade.stops.items()}
        trade.rolled = trade.rolled and (quantity(trade.rolled[0]), price(trade.rolled[1]))
    size_trims(holding)
