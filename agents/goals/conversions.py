"""Converts a goal's prices and quantities after a split, or moves the goal to another listing or futures contract."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import recompute_scale_out_quantities
from quorum.agents.goals.sizer import position_unless_closing, whole_lots
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Goal, PendingRoll, PriceLevel, SizedLeg, Trade
from quorum.ledger.corporate_actions import per_new_share, price_after_split, quantity_after_split, with_levels
from quorum.ledger.money import exact, level_on_tick, plain, to_tick
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.targets import Levels, Target

Conversion = Callable[[Decimal], Decimal]

# Splits and tick sizes


def level_after_split(level: PriceLevel | None, split: CorporateActionApplied) -> PriceLevel | None:
    """Return a stop or a take-profit with its price or distance adjusted for a split."""
    if level is None:
        return None
    return PriceLevel(price_after_split(level.price, split), price_after_split(level.distance, split), level.percent)


def split_goal(desk: Desk, instrument: InstrumentState, split: CorporateActionApplied) -> None:
    """Adjust the prices and quantities of an instrument's targets, goal, round trip and vote for a split."""
    # Prices are rounded to ticks. Quantities are rounded down to whole lots, like those of orders that open a position.
    _convert_instrument(
        desk,
        instrument,
        convert_price=lambda price: plain(to_tick(per_new_share(price, split), split.tick_size)),
        convert_quantity=lambda quantity: quantity_after_split(quantity, split, opens=True),
    )

    # Each listing reports the split, but they share the vote, which must be adjusted only once.
    if instrument.signal.vote and instrument is instrument.primary:
        instrument.signal.vote = with_levels(instrument.signal.vote, split.factor)

    # A split also scales distances between prices, which the conversion above leaves alone.
    if instrument.trade and instrument.trade.exit_state:
        instrument.trade.exit_state.atr = per_new_share(instrument.trade.exit_state.atr, split)
    for leg in instrument.goal.resting_entries:
        leg.stop = level_after_split(leg.stop, split)
        leg.take_profit = level_after_split(leg.take_profit, split)


def round_legs(instrument: InstrumentState, now: int) -> None:
    """Round the limits and triggers of a goal's legs to a new tick size, always away from the market."""
    goal = instrument.goal
    tick = instrument.spec.at(now).tick_size
    for leg in (*goal.resting_entries, *goal.filled_entries):
        leg.limit = level_on_tick(leg.limit, tick, -leg.side)
        leg.trigger = level_on_tick(leg.trigger, tick, leg.side)
    for leg in goal.scale_outs:
        leg.limit = level_on_tick(leg.limit, tick, leg.side)


# Listings


def move_to_listing(old: InstrumentState, new: InstrumentState) -> None:
    """Move a goal to another venue's listing of the same symbol, when orders are routed there."""
    new.goal = old.goal
    new.goal.sized_seq = 0  # it is sized again, because the new venue has another price and lot size
    old.goal = Goal()

    # A target that was computed before a side was given up, as at a stop, must not reopen it at the new venue either.
    new.signal_end = old.signal_end

    # The primary listing records which one trades.
    old.primary.routed_listing_index = old.listings.index(new)


def find_trading_listings(desk: Desk) -> None:
    """After new settings, route each symbol to the listing with its position, or else with its goal."""
    for instrument in desk.instrument_list:
        if instrument is not instrument.primary:  # each symbol is handled once
            continue
        listings = instrument.listings
        routed = max(listings, key=lambda listing: (listing.name in desk.active_instruments, bool(listing.goal.target)))
        instrument.routed_listing_index = listings.index(routed)

        # Only one listing of a symbol may have a goal.
        for listing in listings:
            if listing is not routed:
                listing.goal = Goal()


@contextmanager
def trial_goal(listing: InstrumentState, goal: Goal) -> Iterator[None]:
    """Give a listing another goal for the duration of a dry run."""
    real_goal = listing.goal
    listing.goal = goal
    yield
    listing.goal = real_goal


# Futures rolls


def begin_roll(instrument: InstrumentState) -> None:
    """Record a futures position's quantity and entry price before it closes, to continue it in the next contract."""
    trade = instrument.trade
    if trade and not (trade.pending_roll or trade.ended_by):
        trade.pending_roll = PendingRoll(instrument.position_on(trade.side), instrument.entry_price())


def roll_spread(expiring: InstrumentState, successor: InstrumentState) -> float:
    """Return the next futures contract's price minus the expiring one's, from simultaneous prices if there are any."""
    # A future's `spread` is that difference, and not the one between bid and ask.
    simultaneous_calendar_spread = expiring.market.spread
    if simultaneous_calendar_spread is not None:
        return simultaneous_calendar_spread
    if expiring.market.price and successor.market.price:
        return successor.market.price - expiring.market.price
    return 0.0


def finish_roll(desk: Desk, expiring: InstrumentState, successor: InstrumentState) -> None:
    """Transfer the goal and the round trip from an expiring future, which is now closed, to the next contract."""
    if expiring.goal.is_manual:  # a manual position ends with its contract
        expiring.goal = Goal(cause=expiring.goal.cause, source="operator")

    # The next contract enters what was kept in the old one, as a quantity that is already approved.
    goal = expiring.goal
    size, quantity = position_unless_closing(expiring, goal.side)
    quantity = min(quantity, goal.max_quantity)
    is_covered_by_market_leg = goal.market_leg is not None and goal.market_leg.quantity >= quantity
    if quantity and not is_covered_by_market_leg:
        goal.market_leg = SizedLeg(goal.side, size, quantity=quantity, is_approved=True)

    # The goal and the targets move to the next contract. So does the round trip, if anything is kept.
    successor.goal = goal
    successor.trade = expiring.trade if quantity else None
    successor.signal_end = expiring.signal_end
    successor.signal.latest_target = expiring.signal.latest_target
    if expiring.name in desk.auction_targets:
        desk.auction_targets[successor.name] = desk.auction_targets.pop(expiring.name)
    expiring.goal = Goal()
    expiring.trade = None
    expiring.signal.latest_target = None
    _convert_to_next_contract(desk, expiring, successor)


def _convert_to_next_contract(desk: Desk, expiring: InstrumentState, successor: InstrumentState) -> None:
    """Restate the goal that a future's next contract has just taken over in that contract's prices and quantities."""
    # Prices move by the difference between the contracts, and quantities by the ratio of their multipliers.
    tick = successor.spec.at(desk.now).tick_size
    spread = exact(float(f"{roll_spread(expiring, successor):.10g}"))  # ten digits drop the subtraction's float error
    ratio = expiring.spec.multiplier / successor.spec.multiplier
    _convert_instrument(
        desk,
        successor,
        convert_price=lambda price: plain(to_tick(price + spread, tick)),
        convert_quantity=lambda contracts: whole_lots(successor, contracts * ratio),
    )

    # Resting entries are sized and checked again in the new contract.
    for leg in successor.goal.resting_entries:
        leg.is_approved = False


# Converting prices and quantities. One that is None or 0 is not set, and stays so.


def _convert_instrument(
    desk: Desk, instrument: InstrumentState, convert_price: Conversion, convert_quantity: Conversion
) -> None:
    """Convert every price and quantity in an instrument's targets, goal and round trip, for a split or a roll."""
    # The goal's target is converted too, so that it is recognized when the strategy repeats it at the new prices.
    goal = instrument.goal
    if goal.target:
        goal.target = _converted_target(goal.target, convert_price, convert_quantity)

    # The listings of a symbol share its latest and its queued targets, which must be converted only once.
    if instrument is instrument.primary:
        for received in (instrument.signal.latest_target, *desk.auction_targets.get(instrument.name, ())):
            if received:
                received.target = _converted_target(received.target, convert_price, convert_quantity)

    goal.max_quantity = convert_quantity(goal.max_quantity)
    goal.sized_seq = 0  # its entries are sized again
    goal.levels = _converted_levels(goal.levels, convert_price)
    goal.pending_levels = _converted_levels(goal.pending_levels, convert_price)
    for leg in (goal.market_leg, *goal.resting_entries, *goal.filled_entries, *goal.scale_outs):
        if leg:
            _convert_leg(leg, convert_price, convert_quantity)

    if instrument.trade:
        _convert_trade(instrument.trade, convert_price, convert_quantity)
    recompute_scale_out_quantities(instrument)


def _converted_float(value: float | None, convert: Conversion) -> float | None:
    """Return a price or a quantity that is a float, converted. None and 0 stay as they are."""
    return float(convert(exact(value))) if value else value


def _converted_levels(levels: Levels | None, convert_price: Conversion) -> Levels | None:
    """Return a target's levels with their prices converted. Percentages need no conversion."""
    if levels is None:
        return None
    stop = _converted_float(levels.stop, convert_price)
    take_profit = _converted_float(levels.take_profit, convert_price)
    return replace(levels, stop=stop, take_profit=take_profit)


def _converted_target(target: Target, convert_price: Conversion, convert_quantity: Conversion) -> Target:
    """Return a target with its prices and the quantity of its full position converted, for a split or a roll."""
    legs = tuple(
        replace(
            leg,
            limit=_converted_float(leg.limit, convert_price),
            trigger=_converted_float(leg.trigger, convert_price),
            levels=_converted_levels(leg.levels, convert_price),
        )
        for leg in target.legs
    )

    # A quantity that would round to nothing stays as it was, because 0 would mean that the target names none.
    full_quantity = _converted_float(target.full_quantity, convert_quantity) or target.full_quantity
    return replace(target, legs=legs, full_quantity=full_quantity)


def _convert_leg(leg: SizedLeg, convert_price: Conversion, convert_quantity: Conversion) -> None:
    """Convert the prices and quantities of a goal's leg, for a split or a roll. Those that it lacks stay None."""
    leg.quantity = convert_quantity(leg.quantity)
    leg.max_quantity = leg.max_quantity and convert_quantity(leg.max_quantity)
    leg.price = convert_price(leg.price)
    leg.limit = leg.limit and convert_price(leg.limit)
    leg.trigger = leg.trigger and convert_price(leg.trigger)
    leg.levels = _converted_levels(leg.levels, convert_price)

    # If less than a lot is left, the leg goes to risk again, which logs why it cannot be entered.
    if not leg.quantity:
        leg.is_approved = False


def _convert_trade(trade: Trade, convert_price: Conversion, convert_quantity: Conversion) -> None:
    """Convert the prices and the quantity of an open round trip, for a split or a roll. Missing levels stay None."""
    trade.stop = trade.stop and convert_price(trade.stop)
    trade.requested_stop = trade.requested_stop and convert_price(trade.requested_stop)
    trade.widest_allowed_stop = trade.widest_allowed_stop and convert_price(trade.widest_allowed_stop)
    trade.stops_by_entry = {order_id: convert_price(stop) for order_id, stop in trade.stops_by_entry.items()}
    trade.take_profit = trade.take_profit and convert_price(trade.take_profit)
    trade.best_price = _converted_float(trade.best_price, convert_price)
    roll = trade.pending_roll
    if roll:
        trade.pending_roll = PendingRoll(convert_quantity(roll.quantity), convert_price(roll.entry_price))

    # The exit rules store prices multiplied by the side. An infinite one stands for any price, or for none.
    exit_state = trade.exit_state
    if exit_state:
        side = trade.side
        exit_state.first_price = side * convert_price(side * exit_state.first_price)
        for memory in exit_state.memories.values():
            memory.prices = {
                name: side * convert_price(side * price) if price.is_finite() else price
                for name, price in memory.prices.items()
            }
