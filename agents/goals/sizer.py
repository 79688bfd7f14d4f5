"""Turns the sizes of a goal's entries into quantities. docs/risk.md has the formulas.

Only the increase is sized, at the price at which it will trade. When the strategy asks for another size at the market,
what is already held counts at its present value. Otherwise it counts as the size that it was bought for, so a change of
price alone never causes a trade, and each step of a ladder trades its difference from the step below.
"""

from collections.abc import Iterator
from decimal import Context, Decimal
from math import sqrt
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.goals.levels import entry_protection, set_own_levels
from quorum.agents.goals.votes import conviction, supporting_vote
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import Rejection
from quorum.agents.policy.sizing import LEAST_MOVE_TICKS, MAX_LEVERAGE
from quorum.agents.policy.suggested_levels import MIN_DISTANCE
from quorum.agents.state.goals import PriceLevel, SizedLeg
from quorum.agents.state.memory import Totals
from quorum.ledger.money import CONTEXT, ZERO, exact, floor_to_step, plain, to_cent
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import Clamp
from quorum.schemas.zones import DAY_S

VOLATILITY_BARS = 20
"""Number of closed bars from which volatility counts as measured."""
UNSTOPPED_ATR = 2.0
"""Loss that is assumed of an entry without a stop."""
NEAREST_STOP_ATR = 0.5
"""A nearer stop is sized as if it were this far away, because the market runs through it."""
PROBE = Decimal("0.1")
"""Share of `order_pct` that Kelly trades at least. A book that stopped trading could never measure an edge again."""
_FLOAT_DIGITS = Context(prec=13, rounding=CONTEXT.rounding)


class Amount(NamedTuple):
    """A position on one side, in both of the ways in which it is counted."""

    size: float
    """In the unit of the strategy's targets, such as a fraction of a full position."""
    quantity: Decimal


_NOTHING = Amount(0.0, ZERO)


def max_target_size(limits: RiskSettings) -> int:
    """Return the largest multiple of a full position that a strategy may ask for: 1 if the book sets its own order
    size.
    """
    states_size = limits.order_pct or limits.order_quantity or limits.sizing != "fixed_fraction"
    return 1 if states_size else MAX_LEVERAGE


def whole_lots(instrument: InstrumentState, quantity: Decimal) -> Decimal:
    """Round a quantity down to whole lots, ignoring float error: a third of three contracts is 1, and not 0."""
    return floor_to_step(_FLOAT_DIGITS.plus(quantity), instrument.spec.lot_size)


def is_too_small(instrument: InstrumentState, quantity: Decimal, price: Decimal) -> bool:
    """Return whether an order is below the venue's minimum quantity or minimum notional."""
    spec = instrument.spec
    return quantity < spec.lot_size or quantity * abs(price) * spec.multiplier < spec.min_notional


def keepable_position(instrument: InstrumentState, side: int) -> Amount:
    """Return the long (`side` 1) or short (-1) position that a new target may keep.

    It is nothing if there is no such position, or if it is being stopped out. During a futures roll, the quantity is
    the one that is being rolled.
    """
    trade = instrument.trade
    if trade is None or trade.side != side or trade.ended_by:
        return _NOTHING
    return Amount(trade.size, trade.pending_roll.quantity if trade.pending_roll else instrument.position_on(side))


def present_size(desk: Desk, instrument: InstrumentState, equity: Decimal) -> float:
    """Return the position on the goal's side as a multiple of a full position, at the last price and this equity.

    Half a position that has doubled while the cash stood still is 0.667. The size that it was bought for is returned if
    a full position follows from the distance to a stop and not from prices, or if it cannot be computed now.
    """
    size, quantity = keepable_position(instrument, instrument.goal.side)
    trade = instrument.trade
    if not (trade and quantity):
        return size

    # If the target or the book states the quantity of a full position, prices play no part.
    if stated := instrument.goal.full_quantity or desk.limits.order_quantity:
        return float(quantity / stated)

    unit = valuation.unit_value(desk, instrument, exact(instrument.market.price))
    if desk.limits.sizing == "risk_per_trade" or trade.pending_roll or unit <= ZERO:
        return size
    full = _full_position(desk, instrument, SizedLeg(trade.side, size), unit, equity)
    if isinstance(full, Rejection) or not (full and trade.vote_factor):
        return size

    # Votes made the entries smaller than the strategy asked. Undo that, or the difference would be bought now.
    return float(quantity / full) / trade.vote_factor


def needs_sizing(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument's entries have no size yet, or one from before the last change of equity."""
    return not instrument.goal.sized_seq or instrument.goal.sized_seq < desk.priced_seq


def size_entries(desk: Desk, instrument: InstrumentState, equity: Decimal) -> Rejection | None:
    """Compute the quantities of entries that are not yet approved, at current prices. Return a denial if that fails."""
    goal = instrument.goal
    price = exact(instrument.market.price)
    rejection = None
    below: dict[int, tuple[float, Decimal]] = {}  # by side, the size and the quantity once the last leg has filled
    for leg in goal.entries:
        set_own_levels(desk, instrument, leg, price)
        held = keepable_position(instrument, leg.side)
        size, quantity = below.get(leg.side, held)

        rest = ZERO  # what rounding takes from this leg goes to the next, so that a ladder reaches its full size
        if not leg.is_approved:
            if leg is goal.market_leg and goal.unit == "fraction":  # prices may have moved while it waited
                size = present_size(desk, instrument, equity)
            found = _quantity(desk, instrument, leg, size, quantity, price, equity)
            if isinstance(found, Rejection):
                rejection = found
                leg.quantity = max(leg.quantity, whole_lots(instrument, quantity))
            else:
                # Only the increase is rounded to lots, because that is what the order is for.
                is_increase = found > held.quantity
                leg.quantity = held.quantity + whole_lots(instrument, found - held.quantity) if is_increase else found
                rest = found - leg.quantity

        # If the ladder has already filled beyond its leg at the market, the next leg builds on what is held.
        is_overtaken = leg is goal.market_leg and leg.quantity < quantity <= goal.max_quantity
        below[leg.side] = (size, quantity) if is_overtaken else (leg.size, leg.quantity + rest)
    goal.sized_seq = 0 if rejection else desk.priced_seq
    return rejection


def _quantity(
    desk: Desk,
    instrument: InstrumentState,
    leg: SizedLeg,
    size: float,
    quantity: Decimal,
    price: Decimal,
    equity: Decimal,
) -> Decimal | Rejection:
    """Return the position at a leg before rounding, given the size and the quantity of the position just below it."""
    # A buy limit is sized at the last price, because that is higher and the order then cannot be too large.
    if leg.trigger:
        price = max(price, leg.trigger) if leg.side > 0 else min(price, leg.trigger)
    elif leg.limit and leg.side < 0:
        price = max(price, leg.limit)

    if not price:
        return Rejection("stale price")
    unit = valuation.unit_value(desk, instrument, price)
    if unit <= ZERO:
        return Rejection("no exchange rate" if price > ZERO else "price below one tick")
    if desk.uses_atr and instrument.market.bars < desk.book.features.atr:
        return _too_few_bars(instrument, desk.book.features.atr)

    # A target counts in weights, in a stated quantity, or in fractions of a full position.
    if instrument.goal.unit == "weight":
        return max(quantity, whole_lots(instrument, exact(leg.size) * equity / unit))
    if stated := instrument.goal.full_quantity:
        return max(quantity, _within_stated_size(desk, instrument, leg, exact(leg.size) * stated, unit, equity))
    return _topped_up(desk, instrument, leg, size, quantity, unit, equity)


def _topped_up(
    desk: Desk,
    instrument: InstrumentState,
    leg: SizedLeg,
    size: float,
    quantity: Decimal,
    unit: Decimal,
    equity: Decimal,
) -> Decimal | Rejection:
    """Return `quantity` plus the part of a full position that takes it from `size` up to the leg's size.

    `unit` is the notional of one unit. The leg's `clamps` and `vote_factor` record what has made that part smaller.
    """
    leg.clamps = ()
    leg.vote_factor = 1.0
    full = desk.limits.order_quantity or _full_position(desk, instrument, leg, unit, equity)
    if isinstance(full, Rejection):
        return full
    if desk.limits.sizing == "risk_per_trade" and size and quantity:  # a stop that has come near would make it huge
        full = min(full, quantity / exact(size))

    # Only a target can ask for leverage, and not the sum of past adds.
    increase = full
    part = max(leg.size - size, 0.0)
    target = instrument.goal.target
    if part > 1.0 and target:
        largest_leg = max([1.0, *(abs(each.size) for each in target.legs)])
        increase *= exact(min(part, max_target_size(desk.limits), largest_leg))

    # Each factor that makes it smaller is logged with the approval.
    for name, value, factor in _scalings(desk, instrument, leg.side, part):
        leg.clamps += (_clamp(name, value, increase * unit, increase * unit * exact(factor)),)
        increase *= exact(factor)
        if name != "fraction":
            leg.vote_factor *= factor
    return quantity + increase if leg.max_quantity is None else min(quantity + increase, leg.max_quantity)


def _within_stated_size(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, asked: Decimal, unit: Decimal, equity: Decimal
) -> Decimal:
    """Return the quantity that a strategy has asked for in whole lots, but no more than a size that the book states."""
    limits = desk.limits
    leg.clamps = ()

    # A book that states no size of its own accepts any quantity here. The risk limits still apply later.
    if max_target_size(limits) > 1:
        return whole_lots(instrument, asked)

    if limits.order_quantity:
        most = limits.order_quantity
        clamp = _clamp("order_quantity", float(most), asked * unit, most * unit)
    else:
        most = equity * exact(desk.order_pct()) / 100 / unit
        clamp = _clamp("order_pct", desk.order_pct(), asked * unit, most * unit)
    if whole_lots(instrument, asked) > most:
        leg.clamps = (clamp,)
    return whole_lots(instrument, min(asked, most))


def _scalings(desk: Desk, instrument: InstrumentState, side: int, part: float) -> Iterator[tuple[str, float, float]]:
    """Yield the name, the value and the factor of everything that scales a full position down.

    `part` is the fraction of a full position to enter. A vote below `confidence_threshold` halves the entry.
    """
    limits = desk.limits
    if desk.has_voters and limits.order_quantity is None:
        convinced = conviction(desk, instrument, side)
        vote = supporting_vote(desk, instrument, side)
        if limits.scale_by_conviction and convinced < 1.0:
            yield "conviction", convinced, convinced
        # The mean of three votes of 0.7 is 0.6999999999999998, which is not meant to be below 0.7.
        if (vote.confidence if vote else convinced) < limits.confidence_threshold - 1e-9:
            yield "confidence_threshold", limits.confidence_threshold, 0.5
    if part < 1.0:
        yield "fraction", part, part


def _full_position(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, unit: Decimal, equity: Decimal
) -> Decimal | Rejection:
    """Return the quantity of a full position. No method gets more than `order_pct`, so no estimate makes it huge."""
    limits = desk.limits
    most = equity * exact(desk.order_pct()) / 100
    if limits.sizing == "fixed_fraction":
        return most / unit
    if limits.sizing == "kelly":
        return _by_kelly(desk, instrument, leg, unit, equity, most) / unit

    # The other two methods divide a budget of risk by the risk of one unit, which is a distance in price.
    if limits.sizing == "volatility":
        budget_pct = limits.target_volatility_pct
        risk = _yearly_volatility(desk, instrument)
    else:
        budget_pct = limits.risk_per_trade_pct
        stop, _ = entry_protection(instrument, leg)
        risk = loss_at_stop(desk, instrument, leg.side, leg.price, stop)
    if isinstance(risk, Rejection):
        return risk

    asked = equity * exact(budget_pct) / 100 / valuation.unit_value(desk, instrument, exact(risk))
    if asked * unit > most:
        leg.clamps = (_clamp("order_pct", desk.order_pct(), asked * unit, most),)
    return min(asked, most / unit)


def _by_kelly(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, unit: Decimal, equity: Decimal, most: Decimal
) -> Decimal:
    """Return the notional of a full position by the Kelly criterion: at least a small probe, and at most `most`."""
    limits = desk.limits
    totals = desk.memory.totals
    asked = equity * exact(limits.kelly_fraction * kelly(totals, limits.min_kelly_trades))

    # The venue must still take the probe after it has been scaled down and rounded to lots.
    lot = instrument.spec.lot_size * unit
    smallest = max(instrument.spec.min_notional * valuation.exchange_rate(desk, instrument), lot / 2) + lot
    for _, _, factor in _scalings(desk, instrument, leg.side, leg.size):
        smallest /= exact(factor or 1.0)
    probe = max(most * PROBE, smallest)

    if asked < probe < most:
        clamp = _clamp("kelly_fraction", limits.kelly_fraction, most, probe)
        leg.clamps = (replace(clamp, reason=_why_least_size(totals, limits)),)
    elif asked > most:
        leg.clamps = (_clamp("order_pct", desk.order_pct(), asked, most),)
    return min(max(asked, probe), most)


def kelly(totals: Totals, min_trades: int) -> float:
    """Return the notional per unit of equity that maximizes growth, or 0 if the trades show no edge.

    This is p / loss - (1 - p) / win (Thorp 2006, The Kelly Criterion in Blackjack, Sports Betting and the Stock
    Market). The win rate p is lowered by its standard error, because betting too much costs more than too little.
    """
    count = totals.wins + totals.losses
    if count < min_trades or not totals.won_pct or not totals.lost_pct:
        return 0.0
    rate = totals.wins / count
    rate -= sqrt(rate * (1.0 - rate) / count)
    win = totals.won_pct / totals.wins / 100.0
    loss = totals.lost_pct / totals.losses / 100.0
    return max(0.0, rate / max(loss, MIN_DISTANCE) - (1.0 - rate) / win)


def _why_least_size(totals: Totals, limits: RiskSettings) -> str:
    """Return why Kelly trades only its least size."""
    count = totals.wins + totals.losses
    if count < limits.min_kelly_trades:
        return f"only {count} of {limits.min_kelly_trades} trades have closed"
    return f"{totals.wins} wins in {count} trades show {'too little edge' if totals.lost_pct else 'no loss yet'}"


def _yearly_volatility(desk: Desk, instrument: InstrumentState) -> float | Rejection:
    """Return the annualized standard deviation of the price, or a denial if it is unmeasured or next to nothing."""
    # The deviation per bar grows with the square root of the number of bars in a year of trading time.
    per_bar = sqrt(instrument.market.variance) * instrument.market.price
    calendar = instrument.calendar
    days = desk.book.periods_per_year if desk.bar_s <= DAY_S else 365
    day_s = calendar.usual_day // NS_PER_S if calendar and desk.bar_s < DAY_S else DAY_S
    return _deny_unmeasured(instrument, VOLATILITY_BARS, per_bar) or per_bar * sqrt(days * day_s / desk.bar_s)


def loss_at_stop(
    desk: Desk, instrument: InstrumentState, side: int, entry: Decimal, stop: PriceLevel | None
) -> float | Rejection:
    """Return the loss per unit, as a price distance, if a position entered at the price `entry` is stopped out.

    It includes the fees and slippage of both fills. Without a stop, a distance of `UNSTOPPED_ATR` ATRs is assumed.
    Return a denial if the ATR is based on too few bars, or is almost 0.
    """
    atr = instrument.market.atr
    if stop is None:
        distance = UNSTOPPED_ATR * atr
    else:
        distance = float(side * (entry - stop.price) if stop.price else stop.distance or ZERO)
    costs = (
        float(valuation.fee_rate(desk, instrument, 1) + valuation.fee_rate(desk, instrument, -1))
        + 2 * desk.book.venue.slippage_bps / 10_000
    )
    loss = max(distance, NEAREST_STOP_ATR * atr) + costs * instrument.market.price
    return _deny_unmeasured(instrument, desk.book.features.atr, atr) or loss


def _deny_unmeasured(instrument: InstrumentState, bars_needed: int, move: float) -> Rejection | None:
    """Return a denial if the typical `move` of the price per bar rests on too few bars, or is next to nothing."""
    if instrument.market.bars < bars_needed:
        return _too_few_bars(instrument, bars_needed)
    least = max(LEAST_MOVE_TICKS * float(instrument.spec.tick_size or 0), MIN_DISTANCE * instrument.market.price)
    return Rejection("the price stands still", "move per bar", f"{least:g}", f"{move:g}") if move < least else None


def _too_few_bars(instrument: InstrumentState, needed: int) -> Rejection:
    return Rejection("volatility is not measured yet", "closed bars", str(needed), str(instrument.market.bars))


def _clamp(name: str, value: float, before: Decimal, after: Decimal) -> Clamp:
    return Clamp(limit=name, value=plain(exact(round(value, 6))), before=to_cent(before), after=to_cent(after))
