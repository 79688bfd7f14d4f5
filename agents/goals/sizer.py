"""Turns the sizes of a goal's entries into quantities. docs/risk.md has the formulas.

Only the increase is sized, at the price at which it will trade. When the strategy asks for another size at the market,
the open position counts at its present value. Otherwise it counts as the size that it was bought for, so a change of
price alone never causes a trade, and each step of a ladder trades its difference from the step below.

A *clamp* records, for the log, a setting that has made an entry smaller. Sizing a leg stores its clamps in it.
"""

from collections.abc import Iterator
from decimal import Context, Decimal
from math import sqrt
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.goals.levels import entry_protection, set_entry_levels
from quorum.agents.goals.votes import conviction, supporting_vote
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import Rejection
from quorum.agents.policy.sizing import LEAST_MOVE_TICKS, MAX_LEVERAGE
from quorum.agents.policy.suggested_levels import MIN_DISTANCE
from quorum.agents.state.goals import PriceLevel, SizedLeg
from quorum.agents.state.memory import Totals
from quorum.ledger.money import CONTEXT, ZERO, exact, floor_to_step, plain, to_cent
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import Clamp
from quorum.schemas.zones import DAY_S

VOLATILITY_BARS = 20
"""Volatility counts as measured from this number of closed bars."""
NEAREST_STOP_ATR = 0.5
"""A nearer stop is sized as if it were this many ATRs away, because the market runs through it."""
KELLY_PROBE = Decimal("0.1")
"""Kelly trades at least this share of `order_pct`. A book that stopped trading could never measure an edge again."""
_FLOAT_DIGITS = Context(prec=13, rounding=CONTEXT.rounding)


class Amount(NamedTuple):
    """A position on one side, in both of the ways in which it is counted."""

    size: float
    """This is in the unit of the strategy's targets, such as a fraction of a full position."""
    quantity: Decimal


_NOTHING = Amount(0.0, ZERO)


def max_target_size(limits: RiskSettings) -> int:
    """Return the largest multiple of a full position that a strategy may ask for: 1 if the book sets the order size."""
    sets_order_size = limits.order_pct or limits.order_quantity or limits.sizing != "fixed_fraction"
    return 1 if sets_order_size else MAX_LEVERAGE


def whole_lots(instrument: InstrumentState, quantity: Decimal) -> Decimal:
    """Round a quantity down to whole lots, ignoring float error: a third of three contracts is 1, and not 0."""
    return floor_to_step(_FLOAT_DIGITS.plus(quantity), instrument.spec.lot_size)


def is_too_small(instrument: InstrumentState, quantity: Decimal, price: Decimal) -> bool:
    """Return whether an order is below the venue's minimum quantity or minimum notional."""
    spec = instrument.spec
    return quantity < spec.lot_size or quantity * abs(price) * spec.multiplier < spec.min_notional


def position_unless_closing(instrument: InstrumentState, side: int) -> Amount:
    """Return the size and quantity of the position on this side that a new target may keep.

    It is nothing if there is no such position, or if it is being closed for good, as after a stop. During a futures
    roll, the quantity is the one that is being rolled.
    """
    trade = instrument.trade
    if trade is None or trade.side != side or trade.ended_by:
        return _NOTHING
    return Amount(trade.size, trade.pending_roll.quantity if trade.pending_roll else instrument.position_on(side))


def present_size(desk: Desk, instrument: InstrumentState, equity: Decimal) -> float:
    """Return the position on the goal's side as a multiple of a full position, at the last price and this equity.

    For example, half a position whose price has doubled while the cash stood still is 0.667.
    """
    bought_size, quantity = position_unless_closing(instrument, instrument.goal.side)
    trade = instrument.trade
    if not (trade and quantity):
        return bought_size

    # If the target or the book names the quantity of a full position, prices do not matter.
    fixed_quantity = instrument.goal.full_quantity or desk.limits.order_quantity
    if fixed_quantity:
        return float(quantity / fixed_quantity)

    # The position keeps the size that it was bought for if a full position follows from the distance to a stop and not
    # from prices, or if it cannot be valued now.
    unit_value = valuation.unit_value(desk, instrument, exact(instrument.market.price))
    if desk.limits.sizing == "risk_per_trade" or trade.pending_roll or unit_value <= ZERO:
        return bought_size
    full_quantity = _size_full_position(desk, instrument, SizedLeg(trade.side, bought_size), unit_value, equity)
    if isinstance(full_quantity, Rejection) or not (full_quantity and trade.vote_factor):
        return bought_size

    # Votes made the entries smaller than the strategy asked. Undo that, or the difference would be bought now.
    return float(quantity / full_quantity) / trade.vote_factor


def needs_sizing(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument's entries have no size yet, or one from before the last change of equity."""
    # `sized_seq` is the journal record that the sizes are based on, or 0 if there are none or they were discarded.
    return instrument.goal.sized_seq == 0 or instrument.goal.sized_seq < desk.equity_changed_seq


def size_entries(desk: Desk, instrument: InstrumentState, equity: Decimal) -> Rejection | None:
    """Set the quantity of each entry leg that is not yet approved, at current prices. Return a rejection if one fails.

    A leg's quantity is the whole position once it has filled, so each leg builds on a *base*: the position after the
    next smaller leg on its side. An approved leg keeps its quantity, and only serves as the base of the next.
    """
    goal = instrument.goal
    price = exact(instrument.market.price)
    rejection = None
    base_by_side: dict[int, tuple[float, Decimal]] = {}
    for leg in goal.entries:
        set_entry_levels(desk.book, instrument, leg, price, desk.now)

        # The first leg on a side builds on the open position.
        position = position_unless_closing(instrument, leg.side)
        base_size, base_quantity = base_by_side.get(leg.side, position)  # both are pairs of size and quantity

        # What rounding takes from this leg goes to the next, so that a ladder reaches its full size.
        rounding_remainder = ZERO
        if not leg.is_approved:
            if leg is goal.market_leg and goal.unit == "fraction":  # prices may have moved while it waited
                base_size = present_size(desk, instrument, equity)
            unrounded = _size_leg(desk, instrument, leg, base_size, base_quantity, price, equity)
            if isinstance(unrounded, Rejection):
                # A leg that cannot be sized keeps its quantity, but never asks for less than its base.
                rejection = unrounded
                leg.quantity = max(leg.quantity, whole_lots(instrument, base_quantity))
            else:
                # Only the increase is rounded to lots, because that is what the order is for.
                leg.quantity = unrounded
                if unrounded > position.quantity:
                    leg.quantity = position.quantity + whole_lots(instrument, unrounded - position.quantity)
                rounding_remainder = unrounded - leg.quantity

        # This leg is the base of the next. But filled resting legs may have made the open position larger than the
        # market leg. Unless it exceeds `max_quantity` and so will be cut, the next leg builds on that position instead.
        is_position_beyond_leg = leg is goal.market_leg and leg.quantity < base_quantity
        if is_position_beyond_leg and base_quantity <= goal.max_quantity:
            base_by_side[leg.side] = base_size, base_quantity
        else:
            base_by_side[leg.side] = leg.size, leg.quantity + rounding_remainder

    # After a rejection, the goal counts as not sized, so the next decision tries again.
    goal.sized_seq = 0 if rejection else desk.equity_changed_seq
    return rejection


def _size_leg(
    desk: Desk,
    instrument: InstrumentState,
    leg: SizedLeg,
    base_size: float,
    base_quantity: Decimal,
    price: Decimal,
    equity: Decimal,
) -> Decimal | Rejection:
    """Return the whole position once an entry leg has filled, before rounding, or why it cannot be sized.

    `base_size` and `base_quantity` are the position just below the leg. `price` is the last market price.
    """
    # A stop entry is sized at its trigger if that is still ahead. A limit entry is sized at the highest price at which
    # it is expected to fill, because a lower one would give too large a quantity. For a buy, that is the last price.
    # For a sale, it is the higher of the last price and its limit.
    if leg.trigger:
        price = max(price, leg.trigger) if leg.side > 0 else min(price, leg.trigger)
    elif leg.limit and leg.side < 0:
        price = max(price, leg.limit)

    if not price:
        return Rejection("stale price")
    unit_value = valuation.unit_value(desk, instrument, price)
    if unit_value <= ZERO:
        return Rejection("no exchange rate" if price > ZERO else "price below one tick")
    if desk.uses_atr and instrument.market.bars < desk.book.features.atr:  # its levels need the ATR
        return _too_few_bars(instrument, desk.book.features.atr)

    # A target counts in shares of equity, in multiples of a quantity that it names, or in fractions of a full position.
    if instrument.goal.unit == "weight":
        return max(base_quantity, whole_lots(instrument, exact(leg.size) * equity / unit_value))
    full_quantity = instrument.goal.full_quantity
    if full_quantity:
        requested = exact(leg.size) * full_quantity
        return max(base_quantity, _cap_at_order_size(desk, instrument, leg, requested, unit_value, equity))
    return _size_fraction(desk, instrument, leg, base_size, base_quantity, unit_value, equity)


def _size_fraction(
    desk: Desk,
    instrument: InstrumentState,
    leg: SizedLeg,
    base_size: float,
    base_quantity: Decimal,
    unit_value: Decimal,
    equity: Decimal,
) -> Decimal | Rejection:
    """Return `base_quantity` plus the fraction of a full position that takes it from `base_size` to the leg's size.

    The base is the position that the leg adds to: the open one, or that after the next smaller leg.
    `unit_value` is the notional of one unit. The leg's `clamps` and `vote_factor` record what has made it smaller.
    """
    leg.clamps = ()
    leg.vote_factor = 1.0
    full_quantity = desk.limits.order_quantity or _size_full_position(desk, instrument, leg, unit_value, equity)
    if isinstance(full_quantity, Rejection):
        return full_quantity

    # An add is sized at most like the position so far. A stop that has come near would otherwise make it huge.
    if desk.limits.sizing == "risk_per_trade" and base_size and base_quantity:
        full_quantity = min(full_quantity, base_quantity / exact(base_size))

    # The increase is `added_size` full positions. Above 1 that is leverage, which needs the book's permission and a leg
    # that is that large in the strategy's target. An `added_size` below 1 is applied in the next step.
    increase = full_quantity
    added_size = max(leg.size - base_size, 0.0)
    target = instrument.goal.target
    if added_size > 1.0 and target:
        largest_leg = max([1.0, *(abs(target_leg.size) for target_leg in target.legs)])
        increase *= exact(min(added_size, max_target_size(desk.limits), largest_leg))

    # The vote and an `added_size` below 1 scale the increase down. Each factor is logged with the approval.
    for name, logged_value, factor in _scalings(desk, instrument, leg.side, added_size):
        notional = increase * unit_value
        leg.clamps += (_clamp(name, logged_value, notional, notional * exact(factor)),)
        increase *= exact(factor)
        if name != "fraction":
            leg.vote_factor *= factor

    # An operator may have capped a manual trade.
    quantity = base_quantity + increase
    return quantity if leg.max_quantity is None else min(quantity, leg.max_quantity)


def _cap_at_order_size(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, requested: Decimal, unit_value: Decimal, equity: Decimal
) -> Decimal:
    """Return a requested quantity in whole lots, cut to the book's order size. The leg's `clamps` record a cut."""
    limits = desk.limits
    leg.clamps = ()

    # Only a book that sets no order size allows sizes above 1. It accepts any quantity here; risk limits apply later.
    if max_target_size(limits) > 1:
        return whole_lots(instrument, requested)

    if limits.order_quantity:
        max_quantity = limits.order_quantity
        clamp = _clamp("order_quantity", float(max_quantity), requested * unit_value, max_quantity * unit_value)
    else:
        max_quantity = equity * exact(desk.order_pct()) / 100 / unit_value
        clamp = _clamp("order_pct", desk.order_pct(), requested * unit_value, max_quantity * unit_value)
    if whole_lots(instrument, requested) > max_quantity:
        leg.clamps = (clamp,)
    return whole_lots(instrument, min(requested, max_quantity))


def _scalings(
    desk: Desk, instrument: InstrumentState, side: int, fraction: float
) -> Iterator[tuple[str, float, float]]:
    """Yield everything that scales a full position down, as its name, its value for the log, and its factor.

    `fraction` is the share of a full position that the entry is to add.
    """
    limits = desk.limits

    # Votes scale no entry of a fixed quantity.
    if desk.has_voters and limits.order_quantity is None:
        vote_conviction = conviction(desk, instrument, side)
        if limits.scale_by_conviction and vote_conviction < 1.0:
            yield "conviction", vote_conviction, vote_conviction

        # Low confidence halves the entry. The margin is for rounding: three votes of 0.7 average 0.6999999999999998.
        vote = supporting_vote(instrument, side, desk.now)
        confidence = vote.confidence if vote else vote_conviction
        if confidence < limits.confidence_threshold - 1e-9:
            yield "confidence_threshold", limits.confidence_threshold, 0.5

    if fraction < 1.0:
        yield "fraction", fraction, fraction


# The methods of sizing


def _size_full_position(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, unit_value: Decimal, equity: Decimal
) -> Decimal | Rejection:
    """Return the quantity of a full position by the book's method of sizing. The leg's `clamps` record any cut.

    `unit_value` is the notional of one unit.
    """
    # No method gets more than `order_pct` of equity, so that no bad estimate makes a position huge.
    limits = desk.limits
    max_notional = equity * exact(desk.order_pct()) / 100
    if limits.sizing == "fixed_fraction":
        return max_notional / unit_value
    if limits.sizing == "kelly":
        return _kelly_notional(desk, instrument, leg, unit_value, equity, max_notional) / unit_value

    # The other two methods divide a budget of risk by the risk of one unit, which is a distance in price.
    if limits.sizing == "volatility":
        budget_pct = limits.target_volatility_pct
        price_risk = _yearly_volatility(desk.book, instrument, desk.bar_s)
    else:
        budget_pct = limits.risk_per_trade_pct
        stop, _ = entry_protection(instrument, leg)
        price_risk = loss_at_stop(desk, instrument, leg.side, leg.price, stop)
    if isinstance(price_risk, Rejection):
        return price_risk

    quantity = equity * exact(budget_pct) / 100 / valuation.unit_value(desk, instrument, exact(price_risk))
    if quantity * unit_value > max_notional:
        leg.clamps = (_clamp("order_pct", desk.order_pct(), quantity * unit_value, max_notional),)
    return min(quantity, max_notional / unit_value)


def _kelly_notional(
    desk: Desk, instrument: InstrumentState, leg: SizedLeg, unit_value: Decimal, equity: Decimal, max_notional: Decimal
) -> Decimal:
    """Return the notional of a full position by the Kelly criterion, between a small probe and `max_notional`.

    The leg's `clamps` record it if one of these bounds applies.
    """
    limits = desk.limits
    totals = desk.memory.totals
    notional = equity * exact(limits.kelly_fraction * kelly(totals, limits.min_kelly_trades))

    # Without an edge the book still trades a small position, the probe, or it could never measure an edge again.
    lot_notional = instrument.spec.lot_size * unit_value
    venue_minimum = instrument.spec.min_notional * valuation.exchange_rate(desk, instrument)

    # The venue must accept the probe. Rounding down takes up to one lot from it, so that is added. Where the venue has
    # no minimum, 1.5 lots safely round down to one. Votes and fractions will scale it down, so it is scaled up first.
    min_probe = max(venue_minimum, lot_notional / 2) + lot_notional
    for _, _, factor in _scalings(desk, instrument, leg.side, leg.size):
        min_probe /= exact(factor or 1.0)
    probe = max(max_notional * KELLY_PROBE, min_probe)

    # The log shows the probe as a cut from the full order size, with the reason why Kelly's formula gives no more.
    if notional < probe < max_notional:
        clamp = _clamp("kelly_fraction", limits.kelly_fraction, max_notional, probe)
        leg.clamps = (replace(clamp, reason=_why_only_probe(totals, limits)),)
    elif notional > max_notional:
        leg.clamps = (_clamp("order_pct", desk.order_pct(), notional, max_notional),)
    return min(max(notional, probe), max_notional)


def kelly(totals: Totals, min_trades: int) -> float:
    """Return the notional per unit of equity that maximizes growth, or 0 if the closed trades show no edge.

    This is p / loss - (1 - p) / win, for the win rate p (Thorp 2006, The Kelly Criterion in Blackjack, Sports Betting
    and the Stock Market).
    """
    count = totals.wins + totals.losses
    if count < min_trades or not totals.won_pct or not totals.lost_pct:
        return 0.0

    # The win rate is lowered by its standard error, because betting too much costs more than betting too little.
    win_rate = totals.wins / count
    win_rate -= sqrt(win_rate * (1.0 - win_rate) / count)

    mean_win = totals.won_pct / totals.wins / 100.0
    mean_loss = totals.lost_pct / totals.losses / 100.0
    return max(0.0, win_rate / max(mean_loss, MIN_DISTANCE) - (1.0 - win_rate) / mean_win)


def _why_only_probe(totals: Totals, limits: RiskSettings) -> str:
    """Return why Kelly sizing trades only its minimum size."""
    count = totals.wins + totals.losses
    if count < limits.min_kelly_trades:
        return f"only {count} of {limits.min_kelly_trades} trades have closed"
    return f"{totals.wins} wins in {count} trades show {'too little edge' if totals.lost_pct else 'no loss yet'}"


def _yearly_volatility(book: Book, instrument: InstrumentState, bar_s: int) -> float | Rejection:
    """Return the annualized standard deviation of the price, or a rejection if it is unmeasured or next to nothing."""
    per_bar = sqrt(instrument.market.variance) * instrument.market.price
    rejection = _why_unmeasured(instrument, VOLATILITY_BARS, per_bar)
    if rejection:
        return rejection

    # The deviation grows with the square root of the number of bars in a year. Bars within a day count trading hours,
    # daily bars count trading days, and longer ones count calendar time.
    calendar = instrument.calendar
    days_per_year = book.periods_per_year if bar_s <= DAY_S else 365
    seconds_per_day = calendar.usual_day // NS_PER_S if calendar and bar_s < DAY_S else DAY_S
    return per_bar * sqrt(days_per_year * seconds_per_day / bar_s)


def loss_at_stop(
    desk: Desk, instrument: InstrumentState, side: int, entry_price: Decimal, stop: PriceLevel | None
) -> float | Rejection:
    """Return the loss per unit, as a price distance with costs, if a position entered at this price is stopped out.

    Return a rejection if the ATR is almost 0, or if there is no stop yet because it rests on too few bars to set one.
    """
    atr = instrument.market.atr
    atr_bars = desk.book.features.atr
    if stop is None:
        return _too_few_bars(instrument, atr_bars)
    distance = float(side * (entry_price - stop.price) if stop.price else stop.distance or ZERO)

    # Both the entry and the exit pay fees and slippage.
    fee_rates = float(valuation.fee_rate(desk.book, instrument, 1) + valuation.fee_rate(desk.book, instrument, -1))
    cost_rate = fee_rates + 2 * desk.book.venue.slippage_bps / 10_000

    # The market runs through a very near stop, so that counts as farther away.
    loss = max(distance, NEAREST_STOP_ATR * atr) + cost_rate * instrument.market.price
    if instrument.market.bars < atr_bars:  # for that floor, the bars so far are enough
        return _why_unmeasured(instrument, 0, max(distance, atr)) or loss
    return _why_unmeasured(instrument, atr_bars, atr) or loss


def _why_unmeasured(instrument: InstrumentState, bars_needed: int, move_per_bar: float) -> Rejection | None:
    """Return a rejection if the price's typical move per bar rests on too few bars, or is next to nothing."""
    if instrument.market.bars < bars_needed:
        return _too_few_bars(instrument, bars_needed)

    # Sizing divides by this move, so a price that stands still would get a huge position.
    min_move = max(LEAST_MOVE_TICKS * float(instrument.spec.tick_size or 0), MIN_DISTANCE * instrument.market.price)
    if move_per_bar < min_move:
        return Rejection("the price stands still", "move per bar", f"{min_move:g}", f"{move_per_bar:g}")
    return None


def _too_few_bars(instrument: InstrumentState, bars_needed: int) -> Rejection:
    """Return the rejection of an entry whose instrument has too few closed bars to measure its volatility."""
    return Rejection("volatility is not measured yet", "closed bars", str(bars_needed), str(instrument.market.bars))


def _clamp(name: str, value: float, before: Decimal, after: Decimal) -> Clamp:
    """Return the log's record that the setting `name` has cut an entry's notional from `before` to `after`."""
    return Clamp(limit=name, value=plain(exact(round(value, 6))), before=to_cent(before), after=to_cent(after))
