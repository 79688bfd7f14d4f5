"""Works out where stops and take-profits belong: those of an entry, and later those of the whole position."""

from decimal import Decimal
from operator import attrgetter
from typing import Literal

from quorum.agents.desk import Desk
from quorum.agents.goals import following
from quorum.agents.goals.votes import supporting_vote
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.suggested_levels import MIN_DISTANCE, on_side
from quorum.agents.state.goals import Goal, PriceLevel, SizedLeg, Trade
from quorum.ledger.money import ZERO, distance_of, exact, level_on_tick, plain, price_step, to_tick
from quorum.ledger.position import sign
from quorum.schemas.book.book import Book
from quorum.schemas.book.holdings import HeldPosition
from quorum.schemas.events.targets import Levels

TICK_TRAIL_STEP = Decimal("0.05")
"""A stop that trails ticks moves by at least this share of its distance. Following each tick would flood the venue."""
DEFAULT_STOP_ATR = 2.0
"""An entry that is sized by its risk, and for which nothing names a stop, gets one this many ATRs away."""
_NO_LEVELS = Levels()


def tighter_stop(side: int, one: Decimal | None, other: Decimal | None) -> Decimal | None:
    """Return the tighter of two stop prices: the higher for a long position, the lower for a short. None is ignored."""
    if one is None or other is None:
        return one or other
    return one if (one > other) == (side > 0) else other


def level_price(level: PriceLevel | None, fill_price: Decimal, direction: int) -> Decimal | None:
    """Return a stop or a take-profit as a price. A distance lies above the fill price (`direction` 1) or below (-1)."""
    if level is None:
        return None
    return level.price or fill_price + direction * (level.distance or ZERO)


def atr_distance(instrument: InstrumentState, atrs: float, tick: Decimal | None) -> Decimal:
    """Convert a multiple of the average true range to a price distance in whole ticks. A flat market still gets one."""
    distance = max(atrs * instrument.market.atr, MIN_DISTANCE * abs(instrument.market.price))
    return plain(to_tick(exact(distance), tick))


# Entries


def set_entry_levels(book: Book, instrument: InstrumentState, leg: SizedLeg, price: Decimal, now: int) -> None:
    """Set an entry's expected fill price, and the stop and take-profit that it would have as a new position.

    `price` is the last market price.
    """
    # An approved resting entry keeps its values, so that its order need not be replaced.
    goal = instrument.goal
    if leg.is_approved and leg.price and leg is not goal.market_leg:
        return

    # It is expected to fill at its trigger if that is still ahead, and never beyond its limit.
    side = leg.side
    if leg.trigger and side * (leg.trigger - price) > ZERO:
        price = leg.trigger
    if leg.limit and side * (price - leg.limit) > ZERO:
        price = leg.limit
    leg.price = price

    # A vote for this side may suggest levels too. Its `target_price` is a take-profit.
    requested = _requested_levels(goal, leg)
    vote = supporting_vote(instrument, side, now) if instrument.signal.vote else None
    tick = instrument.spec.at(now).tick_size
    leg.stop = _entry_stop(book, instrument, leg, requested, vote.stop_price if vote else None, tick)
    leg.take_profit = _entry_take_profit(book, instrument, leg, requested, vote.target_price if vote else None, tick)

    # A size that follows from the loss at the stop keeps to its budget only if that stop is placed. A target that
    # names a weight or a quantity is not sized that way.
    is_sized_by_risk = book.risk.sizing == "risk_per_trade" and goal.unit == "fraction" and not goal.full_quantity
    if is_sized_by_risk and leg.stop is None and instrument.market.bars >= book.features.atr:
        leg.stop = PriceLevel(distance=atr_distance(instrument, DEFAULT_STOP_ATR, tick))


def holding_levels(
    book: Book, instrument: InstrumentState, holding: HeldPosition, now: int
) -> tuple[Decimal | None, Decimal | None]:
    """Return the stop and the take-profit of a position that the user holds.

    A level that is not stated is the one that the book's settings give an entry at the stated cost, or else now.
    """
    side = sign(holding.quantity)
    tick = instrument.spec.at(now).tick_size
    present_price = exact(instrument.market.price)
    stop, take_profit = _book_levels(book, instrument, side, exact(holding.price or instrument.market.price), tick)

    # After a long rise, the distance in today's average true ranges can exceed the cost.
    if stop is not None and stop <= ZERO:
        stop, _ = _book_levels(book, instrument, side, present_price, tick)

    stop = exact(holding.stop) if holding.stop else stop
    take_profit = exact(holding.take_profit) if holding.take_profit else take_profit
    return _positive_on_tick(stop, tick, -side), _positive_on_tick(take_profit, tick, side)


def passed_level(
    side: int, price: Decimal, stop: Decimal | None, take_profit: Decimal | None
) -> tuple[Literal["stop", "take-profit"], Decimal] | None:
    """Return the level of a position that a price has reached, with its name; None if it has reached neither."""
    if stop and side * (price - stop) <= ZERO:
        return "stop", stop
    return ("take-profit", take_profit) if take_profit and side * (price - take_profit) >= ZERO else None


def _book_levels(
    book: Book, instrument: InstrumentState, side: int, price: Decimal, tick: Decimal | None
) -> tuple[Decimal | None, Decimal | None]:
    """Return the stop and the take-profit that the book's settings alone give an entry that fills at `price`."""
    leg = SizedLeg(side, size=1.0, price=price)
    stop = _entry_stop(book, instrument, leg, _NO_LEVELS, None, tick)
    take_profit = _entry_take_profit(book, instrument, leg, _NO_LEVELS, None, tick)
    return level_price(stop, price, -side), level_price(take_profit, price, side)


def _positive_on_tick(level: Decimal | None, tick: Decimal | None, direction: int) -> Decimal | None:
    return level_on_tick(level, tick, direction) if level and level > ZERO else None


def _requested_levels(goal: Goal, leg: SizedLeg) -> Levels:
    """Return the stop and the take-profit that the target names for an entry. The market leg has the goal's."""
    return (goal.levels if leg is goal.market_leg else leg.levels) or _NO_LEVELS


def is_voted_stop(instrument: InstrumentState, leg: SizedLeg, stop: PriceLevel | None) -> bool:
    """Return whether an entry's stop is a price that only the vote has named."""
    # The book's settings give only distances. So a leg's stop with a fixed price is the target's or else the vote's.
    if stop is None or stop != leg.stop or stop.price is None:
        return False
    return not _requested_levels(instrument.goal, leg).stop


def _entry_stop(
    book: Book,
    instrument: InstrumentState,
    leg: SizedLeg,
    requested: Levels,
    voted_price: float | None,
    tick: Decimal | None,
) -> PriceLevel | None:
    """Return the nearest of the stops that the strategy's target, the book's settings and the vote ask for."""
    stop = None
    if requested.stop:
        stop = PriceLevel(level_on_tick(exact(requested.stop), tick, -leg.side))
    if book.strategy.stop_atr:
        stop = _nearer_stop(leg, stop, PriceLevel(distance=atr_distance(instrument, book.strategy.stop_atr, tick)))
    for percent in requested.stop_pct, requested.trail_pct, book.exits.stop_pct:
        if percent:
            stop = _nearer_stop(leg, stop, _percent_level(percent, leg.price, tick))

    # A vote's stop that the price has passed counts only if there is no other. Risk then rejects the entry.
    if voted_price and (stop is None or on_side(voted_price, float(leg.price), -leg.side)):
        stop = _nearer_stop(leg, stop, PriceLevel(level_on_tick(exact(voted_price), tick, -leg.side)))
    return stop


def _entry_take_profit(
    book: Book,
    instrument: InstrumentState,
    leg: SizedLeg,
    requested: Levels,
    voted_price: float | None,
    tick: Decimal | None,
) -> PriceLevel | None:
    """Return the take-profit that the strategy's target asks for, or else the vote's, or else the book's."""
    if requested.take_profit:
        return PriceLevel(level_on_tick(exact(requested.take_profit), tick, leg.side))
    if requested.take_profit_pct:
        return _percent_level(requested.take_profit_pct, leg.price, tick)
    if requested.take_profit is not None:  # with 0, the strategy asks for none
        return None

    # The vote's price counts only while it is still ahead of the entry's.
    if voted_price and on_side(voted_price, float(leg.price), leg.side):
        return PriceLevel(level_on_tick(exact(voted_price), tick, leg.side))

    # Of the book's two settings, the nearer one applies.
    candidates = []
    if book.strategy.take_profit_atr:
        candidates.append(PriceLevel(distance=atr_distance(instrument, book.strategy.take_profit_atr, tick)))
    percent = book.exits.take_profit_pct
    if percent and (leg.side > 0 or percent < 100):  # noqa: PLR2004 - no price falls by 100 %
        candidates.append(_percent_level(percent, leg.price, tick))
    return min(candidates, key=attrgetter("distance"), default=None)


def _percent_level(percent: float, price: Decimal, tick: Decimal | None) -> PriceLevel:
    """Return a level that lies a percentage away from an entry's fill, which is expected at `price`."""
    return PriceLevel(None, plain(distance_of(price, exact(percent), tick)), plain(exact(percent)))


def _nearer_stop(leg: SizedLeg, stop: PriceLevel | None, other: PriceLevel) -> PriceLevel:
    """Return the tighter of two stops at an entry's expected price. `stop` wins a tie."""
    stop_price = level_price(stop, leg.price, -leg.side)
    other_price = level_price(other, leg.price, -leg.side)
    return stop if stop and tighter_stop(leg.side, other_price, stop_price) == stop_price else other


def entry_protection(instrument: InstrumentState, leg: SizedLeg) -> tuple[PriceLevel | None, PriceLevel | None]:
    """Return the stop and the take-profit to place with an entry order.

    An entry that adds to a position usually gets that position's levels, so that all of it closes together.
    """
    side = leg.side
    trade = instrument.trade
    goal = instrument.goal

    if trade and trade.side == side and not trade.ended_by:  # it adds to an open position that is not being closed
        position_stop = trade.stop
        position_profit = trade.take_profit
    else:
        # Before a position is open, its levels are those that its first entry is expected to have.
        first_leg = goal.market_leg
        if first_leg is None or first_leg.side != side:
            first_leg = next(entry for entry in goal.resting_entries if entry.side == side)
        if first_leg is leg:
            return leg.stop, leg.take_profit
        tick = instrument.spec.tick_size
        position_stop = level_on_tick(level_price(first_leg.stop, first_leg.price, -side), tick, -side)
        position_profit = level_on_tick(level_price(first_leg.take_profit, first_leg.price, side), tick, side)

    # The levels of the market leg are the position's, so only a resting leg can ask for different ones.
    requested = leg.levels if leg.levels and leg is not goal.market_leg else _NO_LEVELS
    return _stop_of_add(leg, requested, position_stop), _take_profit_of_add(leg, requested, position_profit)


def _stop_of_add(leg: SizedLeg, requested: Levels, position_stop: Decimal | None) -> PriceLevel | None:
    """Return the stop for an entry that adds to a position: the position's, unless the leg needs a separate one.

    `requested` has the levels that the strategy has named for this leg alone.
    """
    if not position_stop:
        return leg.stop

    # A requested stop price applies if it is tighter than the position's.
    if requested.stop and leg.stop and tighter_stop(leg.side, position_stop, leg.stop.price) != position_stop:
        return leg.stop

    # Any requested stop applies if the add would fill beyond the position's stop, which could not protect it.
    has_requested_stop = requested.stop or requested.stop_pct
    fills_beyond_stop = leg.side * (leg.price - position_stop) <= ZERO
    return leg.stop if has_requested_stop and fills_beyond_stop else PriceLevel(position_stop)


def _take_profit_of_add(leg: SizedLeg, requested: Levels, position_profit: Decimal | None) -> PriceLevel | None:
    """Return the take-profit for an entry that adds to a position: the position's, unless the leg has a separate one.

    `requested` has the levels that the strategy has named for this leg alone. A price there always applies. A
    percentage applies only if the add would fill beyond the position's take-profit, where that would be no profit.
    """
    fills_beyond_profit = position_profit and leg.side * (position_profit - leg.price) <= ZERO
    if requested.take_profit or (requested.take_profit_pct and fills_beyond_profit):
        return leg.take_profit
    return PriceLevel(position_profit) if position_profit else None


# Open positions


def wanted_stop(desk: Desk, instrument: InstrumentState, trade: Trade) -> Decimal | None:
    """Apply new levels and trailing to an open position, and return the price at which its stop should now be."""
    goal = instrument.goal
    side = trade.side
    if goal.pending_levels:
        _apply_levels(instrument, trade, goal.pending_levels, instrument.spec.at(desk.now).tick_size)
        goal.pending_levels = None
    if trade.trail_pct:
        _trail_stop(desk.book, instrument, trade, desk.now)
    trade.best_price = None  # trailing has used it, so the record starts again

    # No target can widen the stop that the book's settings or trailing have set.
    stop = tighter_stop(side, trade.requested_stop, trade.widest_allowed_stop)

    # If an opposite stop entry would reverse the position, the stop is no farther away than its trigger.
    for leg in goal.resting_entries:
        if leg.side != side:
            stop = tighter_stop(side, stop, leg.trigger)

    # The strategy may have named a stop only on a resting leg, unaware that it begins with that leg's fill.
    if stop is None and (goal.resting_entries or goal.scale_outs):
        _warn_if_stop_awaits_fill(desk, instrument, trade)
    return stop


def is_tighter(trade: Trade, stop: Decimal | None) -> bool:
    """Return whether a stop at this price risks no more than the position's present one. None stands for no stop."""
    return tighter_stop(trade.side, trade.stop, stop) == stop


def move_stop(instrument: InstrumentState, trade: Trade, stop: Decimal | None) -> None:
    """Set a position's stop price. If the stop is widened, it also replaces the separate stops of later entries."""
    if not is_tighter(trade, stop):
        trade.stops_by_entry = {}
        instrument.goal.sized_seq = 0  # size again: an add that was sized by the nearer stop would exceed its budget
    trade.stop = stop


def keep_stop(trade: Trade) -> None:
    """Keep a position's current stop, after risk has rejected the wider stop that was requested."""
    trade.requested_stop = trade.stop


def _apply_levels(instrument: InstrumentState, trade: Trade, levels: Levels, tick: Decimal | None) -> None:
    """Apply a target's new levels to an open position. A level of None stays as it is, and one of 0 is removed."""
    side = trade.side
    if levels.stop is not None or levels.stop_pct is not None:
        trade.requested_stop = _position_level(instrument, trade, levels.stop, levels.stop_pct, -side, tick)
    if levels.take_profit is not None or levels.take_profit_pct is not None:
        trade.take_profit = _position_level(instrument, trade, levels.take_profit, levels.take_profit_pct, side, tick)

    # A new trailing distance does not apply to the prices before it.
    if levels.trail_pct is not None and levels.trail_pct != trade.trail_pct:
        trade.trail_pct = levels.trail_pct
        trade.best_price = None


def _position_level(
    instrument: InstrumentState,
    trade: Trade,
    price: float | None,
    percent: float | None,
    direction: int,
    tick: Decimal | None,
) -> Decimal | None:
    """Return an open position's stop or take-profit on a tick, from a price or a percentage; None if it has neither.

    A percentage counts from the average entry price, upwards (`direction` 1) or downwards (-1).
    """
    if not percent:
        return level_on_tick(exact(price), tick, direction) if price else None

    entry_price = trade.pending_roll.entry_price if trade.pending_roll else instrument.entry_price()
    if tick:  # the rounding error of an average must not move the level by a tick
        entry_price = round(entry_price / tick, 6) * tick
    return level_on_tick(entry_price + direction * distance_of(entry_price, exact(percent), tick), tick, direction)


def _trail_stop(book: Book, instrument: InstrumentState, trade: Trade, now: int) -> None:
    """Let the stop trail the best price by `trail_pct`, and ask for a decision at the price that would move it next."""
    side = trade.side
    tick = instrument.spec.at(now).tick_size
    best_price = following.best_price_since_trailing(book.exits, instrument, trade)
    price = exact(instrument.market.price if best_price is None else best_price)
    stop_ratio = 1 - side * exact(trade.trail_pct) / 100  # a price times this is its stop

    # A stop that follows ticks moves in larger steps, or its updates would flood the venue.
    min_move = price_step(price, tick)
    if following.follows_ticks(book.exits):
        min_move = max(min_move, abs(price) * exact(trade.trail_pct) / 100 * TICK_TRAIL_STEP)

    # Trailing tightens the bound beyond which the stop may not lie. The first bound is set at once. Later ones must be
    # at least `min_move` tighter.
    stop = trade.widest_allowed_stop
    if not stop or (best_price is not None and side * (price * stop_ratio - stop) >= min_move):
        stop = level_on_tick(price * stop_ratio, tick, -side) or min_move  # `or` only rules out None for the checker
        trade.widest_allowed_stop = stop
        trade.widest_allowed_stop_kind = "trailing_stop"

    # The decision comes half a step early, so that the rounding of floats cannot miss the next move.
    next_move_price = float((stop + side * min_move / 2) / stop_ratio)
    following.decide_when_price_passes(book.exits, instrument, side, next_move_price)


def _warn_if_stop_awaits_fill(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Alert once if a position has no stop because the strategy has put it only on a leg that has not filled yet."""
    if instrument.signal.has_warned_of_waiting_stop:
        return

    goal = instrument.goal
    for leg in (*goal.resting_entries, *goal.scale_outs):
        has_stop = leg.levels and (leg.levels.stop or leg.levels.stop_pct)
        if has_stop and leg.size and leg.side == trade.side:
            instrument.signal.has_warned_of_waiting_stop = True
            desk.alert("stop_awaits_fill", instrument.name, instrument=instrument.name)
            return
