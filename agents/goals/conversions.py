"""Converts a wanted position's prices and quantities after a split, or when it rolls to the next futures contract."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import size_scale_outs
from quorum.agents.goals.sizer import keepable_position, whole_lots
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import ExitState, Goal, PendingRoll, PriceLevel, SizedLeg, Trade
from quorum.ledger.corporate_actions import new_level, new_lots, per_new_share, with_levels
from quorum.ledger.money import exact, level_on_tick, plain, to_tick
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.targets import Levels, Target

Conversion = Callable[[Decimal], Decimal]


def split_level(trigger: PriceLevel | None, split: CorporateActionApplied) -> PriceLevel | None:
    """Return a stop or a take-profit with its price or distance adjusted for a split."""
    return trigger and PriceLevel(new_level(trigger.price, split), new_level(trigger.distance, split), trigger.percent)


def split_goal(desk: Desk, instrument: InstrumentState, split: CorporateActionApplied) -> None:
    """Adjust the prices and quantities of an instrument's wanted position for a split."""
    _convert(
        desk,
        instrument,
        lambda price: plain(to_tick(per_new_share(price, split), split.tick_size)),
        lambda quantity: new_lots(quantity, split, opens=True),
    )

    # Each listing has its own split, but they share the vote.
    if instrument.signal.vote and instrument is instrument.primary:
        instrument.signal.vote = with_levels(instrument.signal.vote, split.factor)
    if instrument.trade and instrument.trade.exit_state:
        instrument.trade.exit_state.atr = per_new_share(instrument.trade.exit_state.atr, split)
    for leg in instrument.goal.resting_entries:
        leg.stop, leg.take_profit = split_level(leg.stop, split), split_level(leg.take_profit, split)


def move_to_listing(old: InstrumentState, new: InstrumentState) -> None:
    """Move a wanted position to another venue's listing of the same asset, when orders are routed there."""
    new.goal = old.goal
    new.goal.sized_seq = 0  # the new venue has its own price and lots
    new.signal_end = old.signal_end  # how the last signal ended, which the strategy's next target may not have seen
    old.goal = Goal()

    # The symbol's first listing records which one trades.
    old.primary.routed_index = old.listings.index(new)


def find_trading_listings(desk: Desk) -> None:
    """After new settings, route each symbol to the listing with its position, or else with its goal."""
    leads = (each for each in desk.instrument_list if each.primary is each)
    for lead in leads:
        trading = max(lead.listings, key=lambda each: (each.name in desk.active, bool(each.goal.target)))
        lead.routed_index = lead.listings.index(trading)
        for other in lead.listings:
            if other is not trading:
                other.goal = Goal()


@contextmanager
def trial_goal(listing: InstrumentState, goal: Goal) -> Iterator[None]:
    """Give a listing another goal for the duration of a dry run."""
    own = listing.goal
    listing.goal = goal
    yield
    listing.goal = own


def round_legs(desk: Desk, instrument: InstrumentState) -> None:
    """Round the limits and triggers of wanted orders to a new tick size, always away from the market."""
    goal = instrument.goal
    tick = instrument.spec.at(desk.now).tick_size
    for leg in (*goal.resting_entries, *goal.filled_entries):
        leg.limit, leg.trigger = level_on_tick(leg.limit, tick, -leg.side), level_on_tick(leg.trigger, tick, leg.side)
    for leg in goal.scale_outs:
        leg.limit = level_on_tick(leg.limit, tick, leg.side)


def begin_roll(instrument: InstrumentState) -> None:
    """Record a futures position's quantity and entry price before it is closed, so that it can be reopened in the next
    contract.
    """
    trade = instrument.trade
    if trade and not (trade.pending_roll or trade.ended_by):
        trade.pending_roll = PendingRoll(instrument.position_on(trade.side), instrument.entry_price())


def roll_spread(old: InstrumentState, new: InstrumentState) -> float:
    """Return the next futures contract's price minus the expiring one's, from simultaneous prices if there are any."""
    if old.market.spread is not None:
        return old.market.spread
    return new.market.price - old.market.price if old.market.price and new.market.price else 0.0


def finish_roll(desk: Desk, old: InstrumentState, new: InstrumentState) -> None:
    """Transfer the wanted position and the round trip from a closed, expiring future to the next contract."""
    if old.goal.is_manual:  # a manual position ends with its contract
        old.goal = Goal(cause=old.goal.cause, source="operator")

    # The next contract enters what was kept in the old one, as a quantity that is already approved.
    goal = old.goal
    size, quantity = keepable_position(old, goal.side)
    quantity = min(quantity, goal.max_quantity)
    if quantity and not (goal.market_leg and goal.market_leg.quantity >= quantity):
        goal.market_leg = SizedLeg(goal.side, size, quantity=quantity, is_approved=True)

    # The goal and the targets move to the next contract. So does the round trip, if anything is kept.
    new.goal = goal
    new.trade = old.trade if quantity else None
    new.signal_end = old.signal_end
    new.signal.latest_target = old.signal.latest_target
    if old.name in desk.auction_targets:
        desk.auction_targets[new.name] = desk.auction_targets.pop(old.name)
    old.goal = Goal()
    old.trade = None
    old.signal.latest_target = None

    # Prices move by the difference between the contracts, and quantities by the ratio of their multipliers.
    tick = new.spec.at(desk.now).tick_size
    spread = exact(float(f"{roll_spread(old, new):.10g}"))  # ten digits drop the float error of the subtraction
    ratio = old.spec.multiplier / new.spec.multiplier
    _convert(
        desk, new, lambda price: plain(to_tick(price + spread, tick)), lambda units: whole_lots(new, units * ratio)
    )

    # Resting entries are sized and checked again in the new contract.
    for leg in goal.resting_entries:
        leg.is_approved = False


def _convert(desk: Desk, instrument: InstrumentState, price: Conversion, quantity: Conversion) -> None:
    """Convert every price and every quantity in an instrument's targets, goal and round trip with these functions."""

    def moved(old: float | None) -> float | None:
        return old and float(price(exact(old)))

    def levels(old: Levels | None) -> Levels | None:
        return old and replace(old, stop=moved(old.stop), take_profit=moved(old.take_profit))

    def target(old: Target) -> Target:
        legs = (replace(x, limit=moved(x.limit), trigger=moved(x.trigger), levels=levels(x.levels)) for x in old.legs)
        full = old.full_quantity and float(quantity(exact(old.full_quantity)))
        return replace(old, legs=tuple(legs), full_quantity=full or old.full_quantity)

    goal = instrument.goal
    trade = instrument.trade
    goal.target = goal.target and target(goal.target)  # so that it is recognized when it is stated again
    if instrument is instrument.primary:  # the listings of a symbol share its targets
        for stated in filter(None, (instrument.signal.latest_target, *desk.auction_targets.get(instrument.name, ()))):
            stated.target = target(stated.target)
    goal.max_quantity = quantity(goal.max_quantity)
    goal.sized_seq = 0
    goal.levels, goal.pending_levels = levels(goal.levels), levels(goal.pending_levels)
    for leg in filter(None, (goal.market_leg, *goal.resting_entries, *goal.filled_entries, *goal.scale_outs)):
        leg.quantity, leg.price, leg.levels = quantity(leg.quantity), price(leg.price), levels(leg.levels)
        leg.max_quantity = leg.max_quantity and quantity(leg.max_quantity)
        leg.is_approved &= bool(leg.quantity)  # less than a lot is left, which risk must say
        leg.limit, leg.trigger = leg.limit and price(leg.limit), leg.trigger and price(leg.trigger)
    if trade:
        _convert_trade(trade, price, quantity)
    size_scale_outs(instrument)


def _convert_trade(trade: Trade, price: Conversion, quantity: Conversion) -> None:
    """Convert the prices and the quantity of an open round trip. Levels that it does not have stay None."""
    trade.stop = trade.stop and price(trade.stop)
    trade.requested_stop = trade.requested_stop and price(trade.requested_stop)
    trade.widest_stop = trade.widest_stop and price(trade.widest_stop)
    trade.stops_by_entry = {entry: price(stop) for entry, stop in trade.stops_by_entry.items()}
    trade.take_profit = trade.take_profit and price(trade.take_profit)
    trade.best_price = trade.best_price and float(price(exact(trade.best_price)))
    if trade.pending_roll:
        trade.pending_roll = PendingRoll(quantity(trade.pending_roll.quantity), price(trade.pending_roll.entry_price))
    if trade.exit_state:  # its prices are negated for a short
        _convert_exit_state(trade.exit_state, lambda signed: trade.side * price(trade.side * signed))


def _convert_exit_state(exit_state: ExitState, price: Conversion) -> None:
    exit_state.first_price = price(exit_state.first_price)
    for memory in exit_state.memories.values():
        memory.prices = {name: price(each) if each.is_finite() else each for name, each in memory.prices.items()}
