"""Converts a wanted position's prices and quantities after a split, or when it rolls to the next futures contract."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals.adoption import size_trims
from quorum.agents.goals.sizer import kept, whole_lots
from quorum.agents.state.goals import Goal, Managed, Rolled, SizedLeg, Trade, Trigger
from quorum.ledger.corporate_actions import new_level, new_lots, per_new_share, with_levels
from quorum.ledger.money import exact, level_on_tick, plain, to_tick
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.targets import Levels, Target

Restate = Callable[[Decimal], Decimal]


def split_trigger(trigger: Trigger | None, split: CorporateActionApplied) -> Trigger | None:
    """Return a stop or a take-profit with its price or distance adjusted for a split."""
    return trigger and Trigger(new_level(trigger.price, split), new_level(trigger.distance, split), trigger.percent)


def split_goal(desk: Desk, holding: Holding, split: CorporateActionApplied) -> None:
    """Adjust the prices and quantities of an instrument's wanted position for a split."""
    _restate(
        desk,
        holding,
        lambda price: plain(to_tick(per_new_share(price, split), split.tick_size)),
        lambda quantity: new_lots(quantity, split, opens=True),
    )
    if holding.signal.vote and holding is holding.lead:  # each listing has its own split, but they share the vote
        holding.signal.vote = with_levels(holding.signal.vote, split.factor)
    if holding.trade and holding.trade.managed:
        holding.trade.managed.atr = per_new_share(holding.trade.managed.atr, split)
    for leg in holding.goal.adds:
        leg.stop, leg.take_profit = split_trigger(leg.stop, split), split_trigger(leg.take_profit, split)


def move_to_listing(old: Holding, new: Holding) -> None:
    """Move a wanted position to another venue's listing of the same asset, when orders are routed there."""
    new.goal, new.ending, old.goal = old.goal, old.ending, Goal()
    old.lead.routed_to, new.goal.sized_at = old.listings.index(new), 0


def find_trading_listings(desk: Desk) -> None:
    """After new settings, route each symbol to the listing with its position, or else with its goal."""
    leads = (each for each in desk.listed if each.lead is each)
    for lead in leads:
        trading = max(lead.listings, key=lambda each: (each.name in desk.active, bool(each.goal.target)))
        lead.routed_to = lead.listings.index(trading)
        for other in lead.listings:
            if other is not trading:
                other.goal = Goal()


@contextmanager
def tried_at(listing: Holding, goal: Goal) -> Iterator[None]:
    """Give a listing another goal for the duration of a dry run."""
    own = listing.goal
    listing.goal = goal
    yield
    listing.goal = own


def round_legs(desk: Desk, holding: Holding) -> None:
    """Round the limits and triggers of wanted orders to a new tick size, always away from the market."""
    goal, tick = holding.goal, holding.instrument.at(desk.now).tick_size
    for leg in (*goal.adds, *goal.reached):
        leg.limit, leg.trigger = level_on_tick(leg.limit, tick, -leg.side), level_on_tick(leg.trigger, tick, leg.side)
    for leg in goal.trims:
        leg.limit = level_on_tick(leg.limit, tick, leg.side)


def begin_roll(holding: Holding) -> None:
    """Record a futures position's quantity and entry price before it is closed, so that it can be reopened in the next
    contract.
    """
    trade = holding.trade
    if trade and not (trade.rolled or trade.ended_by):
        trade.rolled = Rolled(holding.held(trade.side), holding.entry_price())


def spread_of(old: Holding, new: Holding) -> float:
    """Return the next futures contract's price minus the expiring one's, from simultaneous prices if there are any."""
    if old.market.spread is not None:
        return old.market.spread
    return new.market.price - old.market.price if old.market.price and new.market.price else 0.0


def finish_roll(desk: Desk, old: Holding, new: Holding) -> None:
    """Transfer the wanted position and the round trip from a closed, expiring future to the next contract."""
    if old.goal.request:  # a manual position ends with its contract
        old.goal = Goal(cause=old.goal.cause, author="operator")

    # The next contract enters what was kept in the old one, as a quantity that is already approved.
    goal = old.goal
    size, quantity = kept(old, goal.side)
    quantity = min(quantity, goal.most)
    if quantity and not (goal.now and goal.now.quantity >= quantity):
        goal.now = SizedLeg(goal.side, size, quantity=quantity, is_firm=True)

    new.goal = goal
    new.trade = old.trade if quantity else None
    new.ending = old.ending
    new.signal.stated = old.signal.stated
    if old.name in desk.scheduled:
        desk.scheduled[new.name] = desk.scheduled.pop(old.name)
    old.goal = Goal()
    old.trade = None
    old.signal.stated = None

    # Prices move by the difference between the contracts, and quantities by the ratio of their multipliers.
    tick = new.instrument.at(desk.now).tick_size
    spread = exact(float(f"{spread_of(old, new):.10g}"))
    ratio = old.instrument.multiplier / new.instrument.multiplier
    _restate(
        desk, new, lambda price: plain(to_tick(price + spread, tick)), lambda units: whole_lots(new, units * ratio)
    )
    for leg in goal.adds:
        leg.is_firm = False


def _restate(desk: Desk, holding: Holding, price: Restate, quantity: Restate) -> None:
    """Convert every price and every quantity in an instrument's targets, goal and round trip with these functions."""

    def moved(old: float | None) -> float | None:
        return old and float(price(exact(old)))

    def levels(old: Levels | None) -> Levels | None:
        return old and replace(old, stop=moved(old.stop), take_profit=moved(old.take_profit))

    def target(old: Target) -> Target:
        legs = (replace(x, limit=moved(x.limit), trigger=moved(x.trigger), levels=levels(x.levels)) for x in old.legs)
        full = old.full_quantity and float(quantity(exact(old.full_quantity)))
        return replace(old, legs=tuple(legs), full_quantity=full or old.full_quantity)

    goal, trade = holding.goal, holding.trade
    goal.target = goal.target and target(goal.target)  # so that it is recognized when it is stated again
    if holding is holding.lead:  # the listings of a symbol share its targets
        for stated in filter(None, (holding.signal.stated, *desk.scheduled.get(holding.name, ()))):
            stated.target = target(stated.target)
    goal.most, goal.sized_at = quantity(goal.most), 0
    goal.levels, goal.new_levels = levels(goal.levels), levels(goal.new_levels)
    for leg in filter(None, (goal.now, *goal.adds, *goal.reached, *goal.trims)):
        leg.quantity, leg.price, leg.levels = quantity(leg.quantity), price(leg.price), levels(leg.levels)
        leg.at_most = leg.at_most and quantity(leg.at_most)
        leg.is_firm &= bool(leg.quantity)  # less than a lot is left, which risk must say
        leg.limit, leg.trigger = leg.limit and price(leg.limit), leg.trigger and price(leg.trigger)
    if trade:
        _restate_trade(trade, price, quantity)
    size_trims(holding)


def _restate_trade(trade: Trade, price: Restate, quantity: Restate) -> None:
    trade.stop = trade.stop and price(trade.stop)
    trade.stated_stop = trade.stated_stop and price(trade.stated_stop)
    trade.widest_stop = trade.widest_stop and price(trade.widest_stop)
    trade.stops = {entry: price(stop) for entry, stop in trade.stops.items()}
    trade.take_profit = trade.take_profit and price(trade.take_profit)
    trade.best_price = trade.best_price and float(price(exact(trade.best_price)))
    if trade.rolled:
        trade.rolled = Rolled(quantity(trade.rolled.quantity), price(trade.rolled.entry_price))
    if trade.managed:  # its prices are negated for a short
        _restate_managed(trade.managed, lambda signed: trade.side * price(trade.side * signed))


def _restate_managed(managed: Managed, price: Restate) -> None:
    managed.first_price = price(managed.first_price)
    for memory in managed.memories.values():
        memory.prices = {name: price(each) if each.is_finite() else each for name, each in memory.prices.items()}
