"""Works out where stops and take-profits belong: those of an entry, and later those of the whole position."""

from decimal import Decimal
from operator import attrgetter

from quorum.agents.desk import Desk
from quorum.agents.goals import following
from quorum.agents.goals.votes import supporting_vote
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import STOP_WAITS
from quorum.agents.policy.suggested_levels import MIN_DISTANCE, on_side
from quorum.agents.state.goals import PriceLevel, SizedLeg, Trade
from quorum.ledger.money import ZERO, distance_of, exact, level_on_tick, plain, price_step, to_tick
from quorum.schemas.events.targets import Levels

TICK_TRAIL_STEP = Decimal("0.05")
"""Least move of a stop that trails ticks, as a share of its distance. Following each tick would flood the venue."""
_NONE = Levels()


def tighter_stop(side: int, one: Decimal | None, other: Decimal | None) -> Decimal | None:
    """Return the tighter of two stop prices: the higher for a long position, the lower for a short. None is ignored."""
    if one is None or other is None:
        return one or other
    return one if (one > other) == (side > 0) else other


def level_price(trigger: PriceLevel | None, fill: Decimal, way: int) -> Decimal | None:
    """Convert a stop or a take-profit to a price.

    A distance is added to the fill price (`way` 1) or subtracted (-1).
    """
    return (trigger.price or fill + way * (trigger.distance or ZERO)) if trigger else None


# Entries


def set_own_levels(desk: Desk, instrument: InstrumentState, leg: SizedLeg, price: Decimal) -> None:
    """Set an entry's expected fill price, and the stop and take-profit that it would have as a new position.

    Of several stops, the nearest is used. An approved resting entry keeps its values, so its order need not be
    replaced.
    """
    goal = instrument.goal
    side = leg.side
    if leg.is_approved and leg.price and leg is not goal.market_leg:
        return

    # It is expected to fill at its trigger if that is still ahead, and never beyond its limit.
    if leg.trigger and side * (leg.trigger - price) > ZERO:
        price = leg.trigger
    if leg.limit and side * (price - leg.limit) > ZERO:
        price = leg.limit
    leg.price = price

    levels = _stated_levels(instrument, leg)
    tick = instrument.spec.at(desk.now).tick_size

    # A vote for this side may suggest levels too. Its `target_price` is a take-profit.
    vote = supporting_vote(desk, instrument, side) if instrument.signal.vote else None
    leg.stop = _own_stop(desk, instrument, leg, levels, vote.stop_price if vote else None, tick)
    leg.take_profit = _own_take_profit(desk, instrument, leg, levels, vote.target_price if vote else None, tick)


def _stated_levels(instrument: InstrumentState, leg: SizedLeg) -> Levels:
    """Return the stop and the take-profit that the target names for an entry."""
    goal = instrument.goal
    return (goal.levels if leg is goal.market_leg else leg.levels) or _NONE


def is_voted_stop(instrument: InstrumentState, leg: SizedLeg, stop: PriceLevel | None) -> bool:
    """Return whether an entry's stop is a price that only the vote has named."""
    is_own_price = stop is not None and stop == leg.stop and stop.price is not None
    return is_own_price and not _stated_levels(instrument, leg).stop


def _own_stop(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, levels: Levels, voted: float | None, tick: Decimal | None
) -> PriceLevel | None:
    """Return the nearest of the stops that the strategy's `levels`, the book's settings and the vote ask for."""
    stop = None
    if levels.stop:
        stop = PriceLevel(level_on_tick(exact(levels.stop), tick, -leg.side))
    if atrs := desk.book.strategy.stop_atr:
        stop = _nearer(leg, stop, PriceLevel(distance=atr_distance(instrument, atrs, tick)))
    for percent in levels.stop_pct, levels.trail_pct, desk.book.exits.stop_pct:
        if percent:
            stop = _nearer(leg, stop, _in_percent(percent, leg.price, tick))

    # A vote's stop that the price has passed counts only if there is no other. Risk then rejects the entry.
    if voted and (stop is None or on_side(voted, float(leg.price), -leg.side)):
        stop = _nearer(leg, stop, PriceLevel(level_on_tick(exact(voted), tick, -leg.side)))
    return stop


def _own_take_profit(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, levels: Levels, voted: float | None, tick: Decimal | None
) -> PriceLevel | None:
    """Return the take-profit that the strategy's `levels` ask for, or else the vote's, or else the book's."""
    if levels.take_profit:
        return PriceLevel(level_on_tick(exact(levels.take_profit), tick, leg.side))
    if levels.take_profit_pct:
        return _in_percent(levels.take_profit_pct, leg.price, tick)
    if levels.take_profit is not None:  # it was removed
        return None
    if voted and on_side(voted, float(leg.price), leg.side):
        return PriceLevel(level_on_tick(exact(voted), tick, leg.side))
    return _books_take_profit(desk, instrument, leg, tick)


def _books_take_profit(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, tick: Decimal | None
) -> PriceLevel | None:
    """Return the nearer of the take-profits that the book's settings give."""
    levels = []
    if atrs := desk.book.strategy.take_profit_atr:
        levels.append(PriceLevel(distance=atr_distance(instrument, atrs, tick)))
    percent = desk.book.exits.take_profit_pct
    if percent and (leg.side > 0 or percent < 100):  # noqa: PLR2004 - no price falls by 100 %
        levels.append(_in_percent(percent, leg.price, tick))
    return min(levels, key=attrgetter("distance"), default=None)


def atr_distance(instrument: InstrumentState, atrs: float, tick: Decimal | None) -> Decimal:
    """Convert a multiple of the average true range to a price distance, rounded to whole ticks."""
    return plain(to_tick(exact(max(atrs * instrument.market.atr, MIN_DISTANCE * abs(instrument.market.price))), tick))


def _in_percent(percent: float, price: Decimal, tick: Decimal | None) -> PriceLevel:
    return PriceLevel(None, plain(distance_of(price, exact(percent), tick)), plain(exact(percent)))


def _nearer(leg: SizedLeg, stop: PriceLevel | None, other: PriceLevel) -> PriceLevel:
    """Return the tighter of two stops at an entry's expected price. `stop` wins a tie."""
    own = level_price(stop, leg.price, -leg.side)
    others = level_price(other, leg.price, -leg.side)
    return stop if stop and tighter_stop(leg.side, others, own) == own else other


def entry_protection(instrument: InstrumentState, leg: SizedLeg) -> tuple[PriceLevel | None, PriceLevel | None]:
    """Return the stop and the take-profit to place with an entry order.

    An entry that adds to a position uses that position's levels, so that all parts close together.
    """
    side = leg.side
    trade = instrument.trade
    goal = instrument.goal

    # Before a position is open, its levels are those that its first entry is expected to have.
    if trade and trade.side == side and not trade.ended_by:
        stop = trade.stop
        profit = trade.take_profit
    else:
        first = (
            goal.market_leg
            if goal.market_leg and goal.market_leg.side == side
            else next(x for x in goal.resting_entries if x.side == side)
        )
        if first is leg:
            return leg.stop, leg.take_profit
        tick = instrument.spec.tick_size
        stop = level_on_tick(level_price(first.stop, first.price, -side), tick, -side)
        profit = level_on_tick(level_price(first.take_profit, first.price, side), tick, side)

    # The levels of the leg at the market are the position's, so only a resting leg has its own.
    own = leg.levels if leg.levels and leg is not goal.market_leg else _NONE

    # An add keeps its own stop if that is a nearer price, or if it would fill beyond the position's stop.
    is_nearer = own.stop and leg.stop and tighter_stop(side, stop, leg.stop.price) != stop
    keeps_stop = not stop or is_nearer or ((own.stop or own.stop_pct) and side * (leg.price - stop) <= ZERO)
    its_stop = leg.stop if keeps_stop else PriceLevel(stop)

    # It keeps its own take-profit if that is a price, or if it would fill beyond the position's.
    if own.take_profit or (own.take_profit_pct and profit and side * (profit - leg.price) <= ZERO):
        return its_stop, leg.take_profit
    return its_stop, PriceLevel(profit) if profit else None


# Open positions


def wanted_stop(desk: Desk, instrument: InstrumentState, trade: Trade) -> Decimal | None:
    """Return the price at which a position's stop should now be, after applying new levels and trailing.

    If a stop entry in the opposite direction would reverse the position, the stop is no farther away than its trigger.
    """
    goal = instrument.goal
    side = trade.side
    if goal.pending_levels:
        _take_levels(instrument, trade, goal.pending_levels, instrument.spec.at(desk.now).tick_size)
        goal.pending_levels = None
    if trade.trail_pct:
        _trail(desk, instrument, trade)
    trade.best_price = None  # it has been followed, so the record starts again

    stop = tighter_stop(side, trade.requested_stop, trade.widest_stop)
    for leg in goal.resting_entries:
        if leg.side != side:
            stop = tighter_stop(side, stop, leg.trigger)
    if stop is None and (goal.resting_entries or goal.scale_outs):
        _point_out_waiting_stop(desk, instrument, trade)
    return stop


def is_tighter(trade: Trade, stop: Decimal | None) -> bool:
    """Return whether a stop at this price risks no more than the position's present one. None stands for no stop."""
    return tighter_stop(trade.side, trade.stop, stop) == stop


def move_stop(instrument: InstrumentState, trade: Trade, stop: Decimal | None) -> None:
    """Set a position's stop price. If the stop is widened, it also replaces the separate stops of later entries."""
    if not is_tighter(trade, stop):
        trade.stops_by_entry = {}
        instrument.goal.sized_seq = 0  # an add that was sized by the nearer stop would risk more than its budget
    trade.stop = stop


def keep_stop(trade: Trade) -> None:
    """Keep a position's current stop, after the risk checks have refused the wider stop that was requested."""
    trade.requested_stop = trade.stop


def _take_levels(instrument: InstrumentState, trade: Trade, levels: Levels, tick: Decimal | None) -> None:
    """Apply newly stated levels to an open position. A percentage counts from its average entry price."""

    def level(price: float | None, percent: float | None, way: int) -> Decimal | None:
        if not percent:
            return level_on_tick(exact(price), tick, way) if price else None
        entry = trade.pending_roll.entry_price if trade.pending_roll else instrument.entry_price()
        entry = round(entry / tick, 6) * tick if tick else entry  # the rounding of an average must not cost a tick
        return level_on_tick(entry + way * distance_of(entry, exact(percent), tick), tick, way)

    # None leaves a level as it is, and 0 removes it.
    if levels.stop is not None or levels.stop_pct is not None:
        trade.requested_stop = level(levels.stop, levels.stop_pct, -trade.side)
    if levels.take_profit is not None or levels.take_profit_pct is not None:
        trade.take_profit = level(levels.take_profit, levels.take_profit_pct, trade.side)
    if levels.trail_pct is not None and levels.trail_pct != trade.trail_pct:
        trade.trail_pct = levels.trail_pct
        trade.best_price = None


def _trail(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Let the stop follow the best price, and ask for a decision at the price that would move it next."""
    side = trade.side
    tick = instrument.spec.at(desk.now).tick_size
    best = following.best_price(desk, instrument, trade)
    price = exact(instrument.market.price if best is None else best)
    factor = 1 - side * exact(trade.trail_pct) / 100  # from a price to its stop

    least_move = price_step(price, tick)
    if following.follows_ticks(desk):
        least_move = max(least_move, abs(price) * exact(trade.trail_pct) / 100 * TICK_TRAIL_STEP)

    # The first stop is set at once. Later ones must be at least `least_move` tighter.
    stop = trade.widest_stop
    if not stop or (best is not None and side * (price * factor - stop) >= least_move):
        stop = level_on_tick(price * factor, tick, -side) or least_move  # `or` only rules out None for the type checker
        trade.widest_stop = stop
        trade.widest_stop_kind = "trailing_stop"

    # Half a step early, so that the rounding of floats cannot miss the next move.
    following.watch_gain(desk, instrument, side, float((stop + side * least_move / 2) / factor))


def _point_out_waiting_stop(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Alert once if a position has no stop because the strategy put its stop only on an order that has
    not filled yet.
    """
    goal = instrument.goal
    signal = instrument.signal
    waiting = (
        leg.levels
        for leg in (*goal.resting_entries, *goal.scale_outs)
        if leg.levels and leg.size and leg.side == trade.side
    )
    if not signal.has_warned_of_waiting_stop and any(each.stop or each.stop_pct for each in waiting):
        signal.has_warned_of_waiting_stop = True
        advice = "to have one now, also return Want(side * fraction, stop=...)"
        desk.alert("info", f"A position in {instrument.name} {STOP_WAITS}; {advice}", instrument.name)
