"""Turns the sizes of a goal's entries into quantities. docs/risk.md has the formulas.

Only the increase is sized, at the price at which it will trade. What is already held counts as the size that it was
bought for, so a change of price alone never causes a trade.
"""

from __future__ import annotations

from decimal import Context, Decimal
from math import sqrt

from quorum.agents.common.levels import MIN_DISTANCE
from quorum.agents.common.money import CONTEXT, ZERO, exact, floor_to_step, plain, to_cent
from quorum.agents.common.rejections import Denial
from quorum.agents.common.sizing import LEAST_MOVE_TICKS
from quorum.agents.core.desk import Desk, Holding
from quorum.agents.core.goals.levels import protection_of, set_own_levels
from quorum.agents.core.state import SizedLeg, Trigger
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import Clamp
from quorum.schemas.zones import DAY_S

VOLATILITY_BARS = 20
"""Number of closed bars from which volatility counts as measured."""
UNSTOPPED_ATR = 2.0
"""Loss that is assumed of an entry without a stop."""
NEAREST_STOP_ATR = 0.5
"""A nearer stop is sized as if it were this far away, because the market runs through it."""
_FLOAT_DIGITS = Context(prec=13, rounding=CONTEXT.rounding)


def whole_lots(holding: Holding, quantity: Decimal) -> Decimal:
    """Round down a quantity that was computed from a float. A third of three contracts is one, whatever that says."""
    return floor_to_step(_FLOAT_DIGITS.plus(quantity), holding.instrument.lot_size)


def is_too_small(holding: Holding, quantity: Decimal, price: Decimal) -> bool:
    """Return whether the venue would refuse an order."""
    instrument = holding.instrument
    return quantity < instrument.lot_size or quantity * abs(price) * instrument.multiplier < instrument.min_notional


def kept(holding: Holding, side: int) -> tuple[float, Decimal]:
    """Return the size and the quantity of the position on a side, or zeros if it has none or is being stopped out."""
    trade = holding.trade
    if trade is None or trade.side != side or trade.ended_by:
        return 0.0, ZERO
    return trade.size, trade.rolled[0] if trade.rolled else holding.held(side)


def size_entries(desk: Desk, holding: Holding, equity: Decimal) -> Denial | None:
    """Size the entries that are not firm yet, at the present prices. Return why that is impossible, if it is."""
    goal, price, denial = holding.goal, exact(holding.market.price), None
    below: dict[int, tuple[float, Decimal]] = {}
    for leg in (goal.now, *goal.adds) if goal.now else goal.adds:
        size, quantity = below.get(leg.side) or kept(holding, leg.side)
        set_own_levels(desk, holding, leg, price)
        rest = ZERO  # what rounding takes from this leg goes to the next, so that a ladder reaches its full size
        if not leg.is_firm:
            found = _quantity(desk, holding, leg, size, quantity, price, equity)
            if isinstance(found, Decimal):
                held = kept(holding, leg.side)[1]
                leg.quantity = held + whole_lots(holding, found - held) if found > held else found
                rest = found - leg.quantity
            else:
                leg.quantity, denial = max(leg.quantity, whole_lots(holding, quantity)), found
        is_passed = leg is goal.now and leg.quantity < quantity <= goal.most
        below[leg.side] = (size, quantity) if is_passed else (leg.size, leg.quantity + rest)
    goal.sized_at = 0 if denial else desk.priced_seq
    return denial


def _quantity(
    desk: Desk, holding: Holding, leg: SizedLeg, size: float, quantity: Decimal, price: Decimal, equity: Decimal
) -> Decimal | Denial:
    """Return the position at a leg before rounding, given the size and the quantity of the position just below it."""
    if leg.trigger:
        price = max(price, leg.trigger) if leg.side > 0 else min(price, leg.trigger)
    elif leg.limit and leg.side < 0:
        price = max(price, leg.limit)
    if (unit := desk.unit(holding, price)) <= ZERO:
        return Denial("no exchange rate" if price > ZERO else "price below one tick" if price else "stale price")
    if desk.uses_atr and holding.market.bars < desk.book.features.atr:
        return _too_few_bars(holding, desk.book.features.atr)
    if holding.goal.unit == "weight":
        return max(quantity, whole_lots(holding, exact(leg.size) * equity / unit))
    part, leg.clamps = max(leg.size - size, 0.0), ()
    full = desk.limits.order_quantity or _full_position(desk, holding, leg, unit, equity)
    if not isinstance(full, Decimal):
        return full
    if desk.limits.sizing == "risk_per_trade" and size and quantity:  # a stop that has come near would make it huge
        full = min(full, quantity / exact(size))
    if part < 1.0:
        leg.clamps += (_clamp("fraction", part, full * unit, full * unit * exact(part)),)
        full *= exact(part)
    return quantity + full


def _full_position(desk: Desk, holding: Holding, leg: SizedLeg, unit: Decimal, equity: Decimal) -> Decimal | Denial:
    """Return the quantity of a full position. No method gets more than `order_pct`, so no estimate makes it huge."""
    limits, most = desk.limits, equity * desk.exact["order_pct"] / 100
    if limits.sizing == "fixed_fraction":
        return most / unit
    if limits.sizing == "volatility":
        budget_pct, risk = limits.target_volatility_pct, _yearly_volatility(desk, holding)
    else:
        stop, _ = protection_of(holding, leg)
        budget_pct, risk = limits.risk_per_trade_pct, loss_at_stop(desk, holding, leg.side, leg.price, stop)
    if isinstance(risk, Denial):
        return risk
    asked = equity * exact(budget_pct) / 100 / desk.unit(holding, exact(risk))
    if asked * unit > most:
        leg.clamps = (_clamp("order_pct", limits.order_pct, asked * unit, most),)
    return min(asked, most / unit)


def _yearly_volatility(desk: Desk, holding: Holding) -> float | Denial:
    """Return the annualized standard deviation of the price."""
    per_bar, calendar = sqrt(holding.market.variance) * holding.market.price, holding.calendar
    days = desk.book.periods_per_year if desk.bar_s <= DAY_S else 365
    day_s = calendar.usual_day // NS_PER_S if calendar and desk.bar_s < DAY_S else DAY_S
    return _unmeasured(holding, VOLATILITY_BARS, per_bar) or per_bar * sqrt(days * day_s / desk.bar_s)


def loss_at_stop(desk: Desk, holding: Holding, side: int, entry: Decimal, stop: Trigger | None) -> float | Denial:
    """Return how much of the price is lost from an entry to its stop, with the fees and slippage of both fills."""
    atr = holding.market.atr
    if stop is None:
        distance = UNSTOPPED_ATR * atr
    else:
        distance = float(side * (entry - stop.price) if stop.price else stop.distance or ZERO)
    costs = float(desk.fee(holding, 1) + desk.fee(holding, -1)) + 2 * desk.book.venue.slippage_bps / 10_000
    loss = max(distance, NEAREST_STOP_ATR * atr) + costs * holding.market.price
    return _unmeasured(holding, desk.book.features.atr, atr) or loss


def _unmeasured(holding: Holding, bars_needed: int, move: float) -> Denial | None:
    """Return a denial if the typical `move` of the price per bar rests on too few bars, or is next to nothing."""
    if holding.market.bars < bars_needed:
        return _too_few_bars(holding, bars_needed)
    least = max(LEAST_MOVE_TICKS * float(holding.instrument.tick_size or 0), MIN_DISTANCE * holding.market.price)
    return Denial("the price stands still", "move per bar", f"{least:g}", f"{move:g}") if move < least else None


def _too_few_bars(holding: Holding, needed: int) -> Denial:
    return Denial("volatility is not measured yet", "closed bars", str(needed), str(holding.market.bars))


def _clamp(name: str, value: float, before: Decimal, after: Decimal) -> Clamp:
    return Clamp(limit=name, value=plain(exact(round(value, 6))), before=to_cent(before), after=to_cent(after))
