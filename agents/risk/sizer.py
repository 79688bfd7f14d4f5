"""Sizes an entry: works out the notional that it asks for, and lets the checks cut it. docs/risk.md has the formulas.

`order_pct` is the size of a fixed fraction and the most that any other method gets, so no estimate can make a trade
huge. Confidence then scales the size down. A method that cannot measure its risk denies the entry.
"""

from __future__ import annotations

from decimal import Context, Decimal
from math import sqrt

from quorum.agents.common.levels import MIN_DISTANCE
from quorum.agents.common.money import (
    CONTEXT,
    ONE,
    ZERO,
    add,
    divide,
    exact,
    floor_to_step,
    level_on_tick,
    multiply,
    percent_of,
    plain,
    to_cent,
    to_tick,
)
from quorum.agents.common.order import SIGN
from quorum.agents.common.records import ATR, VARIANCE
from quorum.agents.common.rejections import Denial
from quorum.agents.common.sizing import LEAST_MOVE_TICKS, Sizing, expected_fill
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.custom import own_checks
from quorum.agents.state.entry import Entry
from quorum.agents.state.portfolio import Totals
from quorum.agents.state.view import View
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import Clamp, TradeProposed
from quorum.schemas.events.execution import Side
from quorum.schemas.zones import DAY_S

VOLATILITY_BARS = 20
"""Number of closed bars from which volatility counts as measured."""
UNSTOPPED_ATR = 2.0
"""Loss that is assumed of an entry without a stop."""
NEAREST_STOP_ATR = 0.5
"""A nearer stop is sized as if it were this far away, because the market runs through it."""
PROBE = Decimal("0.1")
"""Share of `order_pct` that Kelly trades at least. A book that stopped trading could never measure an edge again."""
_HALF = Decimal("0.5")
_FLOAT_DIGITS = Context(prec=13, rounding=CONTEXT.rounding)


# Entries and exits


def last_price(risk: Risk, index: int) -> Decimal:
    """Return an instrument's last price as a decimal."""
    return exact(risk.view.price(index))


def size_entry(
    risk: Risk, event: TradeProposed, index: int, price: Decimal, *, is_trial: bool = False
) -> Sizing | Denial:
    """Return the size of the new position, with its levels rounded to ticks, or why it is denied.

    A trial leaves out the book's own risk checks.
    """
    entry = risk.checks.admit(event, event.observed_at, index, price, is_trial=is_trial)
    if isinstance(entry, Denial):
        return entry
    side, tick = entry.side, entry.instrument.tick_size
    sizing = Sizing(
        proposal=event.id,
        index=index,
        side="buy" if side > 0 else "sell",
        quantity=ZERO,
        price=to_tick(price, tick),
        order_pct=risk.state.limits.order_pct if event.weight is None else 0.0,
        adds_to=entry.adds_to,
    )
    if event.stop_price is not None:
        sizing.stop_price = level_on_tick(exact(event.stop_price), tick, -side)
    if event.target_price is not None:
        sizing.target_price = level_on_tick(exact(event.target_price), tick, side)
    if event.limit_price is not None:
        sizing.limit_price = level_on_tick(exact(event.limit_price), tick, -side)
    if event.trigger_price is not None:
        sizing.trigger_price = level_on_tick(exact(event.trigger_price), tick, side)
        sizing.either_side = event.either_side
    if event.stop_distance is not None:
        sizing.stop_pct = plain(exact(event.stop_pct)) if event.stop_pct else None
        sizing.stop_distance = plain(to_tick(exact(event.stop_distance), tick))
    if event.target_distance is not None:
        sizing.target_pct = plain(exact(event.target_pct)) if event.target_pct else None
        sizing.target_distance = plain(to_tick(exact(event.target_distance), tick))
    notional = _wanted(entry, event, sizing)
    if isinstance(notional, Denial):
        return notional
    sizing.wanted = notional
    own = None if is_trial or event.needs_confirmation else own_checks(risk)  # a failing check halts the book
    return risk.checks.cut(entry, sizing, notional, own) or sizing


def size_exit(risk: Risk, event: TradeProposed, index: int, price: Decimal) -> Sizing:
    """Return the size of the exit that a proposal to go flat leads to."""
    long, short = risk.view.left_to_close(index, 1), risk.view.left_to_close(index, -1)
    side: Side = "sell" if long > short else "buy"
    return Sizing(proposal=event.id, index=index, side=side, quantity=max(long, short), price=price)


def resize(risk: Risk, now: int, sizing: Sizing) -> Denial | None:
    """Check an entry that has waited and cut it to the current price and limits, or return why it is denied."""
    entry = risk.checks.admit(sizing, now, sizing.index, last_price(risk, sizing.index))
    if isinstance(entry, Denial):
        return entry
    sizing.price = to_tick(entry.price, entry.instrument.tick_size)
    notional = _still_wanted(entry, sizing)
    return notional if isinstance(notional, Denial) else risk.checks.cut(entry, sizing, notional, own_checks(risk))


# The notional that an entry asks for


def _wanted(entry: Entry, event: TradeProposed, sizing: Sizing) -> Decimal | Denial:
    """Return the notional of an entry, and add each reduction to its clamps."""
    view, limits, unit = entry.view, entry.view.risk.limits, entry.unit
    if (event.is_sized or event.weight is not None) and event.max_quantity:
        return multiply(event.max_quantity, unit)
    scalings = _scalings(limits, event)
    if limits.order_quantity is not None:
        notional = multiply(limits.order_quantity, unit)
    elif limits.sizing == "fixed_fraction":
        notional = _full(entry)
    else:
        asked, full = _asked(entry, sizing), _full(entry)
        if isinstance(asked, Denial):
            return asked
        if limits.sizing == "kelly" and asked < (probe := _probe(entry, full, scalings)):
            notional = _reduce(sizing, "kelly_fraction", limits.kelly_fraction, full, probe, _doubt(view, limits))
        else:
            notional = _reduce(sizing, "order_pct", limits.order_pct, asked, full)
    for name, value, factor in scalings:
        before, notional = notional, multiply(notional, factor)
        _reduce(sizing, name, value, before, notional)
    if limits.order_quantity is None:
        notional = _revalued(entry, sizing, notional)
    elif scalings:  # a third of three contracts is one, whatever the float says
        notional = multiply(_FLOAT_DIGITS.divide(notional, unit), unit)
    return notional if event.max_quantity is None else min(notional, multiply(event.max_quantity, unit))


def _still_wanted(entry: Entry, sizing: Sizing) -> Decimal | Denial:
    """Return the notional of an entry that has waited, during which the market and the limits may have moved."""
    limits, notional = entry.view.risk.limits, multiply(sizing.quantity, entry.unit)
    if limits.order_quantity is None and limits.order_pct < sizing.order_pct:
        notional = _reduce(sizing, "order_pct", limits.order_pct, notional, _revalued(entry, sizing, _full(entry)))
    if limits.sizing not in ("volatility", "risk_per_trade"):
        return notional
    asked = _asked(entry, sizing)
    name = "target_volatility_pct" if limits.sizing == "volatility" else "risk_per_trade_pct"
    if isinstance(asked, Denial):
        return asked
    return _reduce(sizing, name, getattr(limits, name), notional, _revalued(entry, sizing, asked))


def _sized_at(entry: Entry, sizing: Sizing) -> Decimal:
    """Return the price that turns a notional into units: a trigger or a sale's limit that lies ahead, or the last."""
    if sizing.trigger_price:
        return (max if entry.side > 0 else min)(entry.price, sizing.trigger_price)
    return max(entry.price, sizing.limit_price) if sizing.limit_price and entry.side < 0 else entry.price


def _revalued(entry: Entry, sizing: Sizing, notional: Decimal) -> Decimal:
    """Convert a notional from the sizing price to the price that limits use: the highest of market and entries."""
    unit = entry.view.unit(entry.index, _sized_at(entry, sizing))
    if unit == entry.unit:
        return notional
    return multiply(floor_to_step(divide(notional, unit), entry.instrument.lot_size), entry.unit)


def _asked(entry: Entry, sizing: Sizing) -> Decimal | Denial:
    """Return the notional that a method other than the fixed fraction asks for."""
    view, limits, equity = entry.view, entry.view.risk.limits, entry.equity
    if limits.sizing == "kelly":
        best = kelly(view.portfolio.totals, limits.min_kelly_trades)
        return multiply(equity, exact(limits.kelly_fraction * best))
    if limits.sizing == "volatility":
        budget_pct, risk = limits.target_volatility_pct, _yearly_volatility(view, sizing)
    else:
        budget_pct, risk = limits.risk_per_trade_pct, loss_at_stop(view, sizing)
        if not isinstance(risk, Denial):  # it is a share of the notional at the last price
            risk *= float(entry.price) / float(_sized_at(entry, sizing))
    return risk if isinstance(risk, Denial) else divide(percent_of(equity, exact(budget_pct)), exact(risk))


def _yearly_volatility(view: View, sizing: Sizing) -> float | Denial:
    """Return the annualized standard deviation of returns."""
    row, settings = view.market.rows[sizing.index], view.book.features
    per_bar = sqrt(row.item(VARIANCE))
    days = view.book.periods_per_year if settings.bar_s <= DAY_S else 365
    calendar, day_s = view.calendars[sizing.index], DAY_S
    if calendar and settings.bar_s < DAY_S:  # a day has only the bars of its sessions
        day_s = calendar.usual_day // NS_PER_S
    denial = _unmeasured(view, sizing, VOLATILITY_BARS, per_bar * float(sizing.price))
    return denial or per_bar * sqrt(days * day_s / settings.bar_s)


def loss_at_stop(view: View, sizing: Sizing) -> float | Denial:
    """Return the share of the notional that is lost at the stop, with the fees and slippage of both fills."""
    book, atr = view.book, view.market.rows.item(sizing.index, ATR)
    price, side = float(sizing.price), SIGN[sizing.side]
    if sizing.stop_price is None:
        distance = float(sizing.stop_distance or UNSTOPPED_ATR * atr)
    else:
        distance = side * (expected_fill(sizing, price, side) - float(sizing.stop_price))
    costs = (view.fee_bps(sizing.index, 1) + view.fee_bps(sizing.index, -1) + 2 * book.venue.slippage_bps) / 10_000
    return _unmeasured(view, sizing, book.features.atr, atr) or max(distance, NEAREST_STOP_ATR * atr) / price + costs


def _unmeasured(view: View, sizing: Sizing, bars_needed: int, move: float) -> Denial | None:
    """Return a denial if the typical `move` of the price per bar rests on too few bars, or is next to nothing."""
    bars = view.bars(sizing.index)
    if bars < bars_needed:
        return Denial("volatility is not measured yet", "closed bars", str(bars_needed), str(bars))
    tick = float(view.book.instruments[sizing.index].tick_size or 0)
    least = max(LEAST_MOVE_TICKS * tick, MIN_DISTANCE * float(sizing.price))
    return Denial("the price stands still", "move per bar", f"{least:g}", f"{move:g}") if move < least else None


def _probe(entry: Entry, full: Decimal, scalings: list[tuple[str, float, Decimal]]) -> Decimal:
    """Return Kelly's least notional: enough that the venue still takes it once it is scaled and rounded."""
    lot = multiply(entry.instrument.lot_size, entry.unit)
    smallest = add(max(entry.min_notional, multiply(lot, _HALF)), lot)
    for _, _, factor in scalings:
        smallest = divide(smallest, factor or ONE)
    return max(multiply(full, PROBE), smallest)


def _doubt(view: View, limits: RiskSettings) -> str:
    """Return why Kelly trades only its least size."""
    totals = view.portfolio.totals
    count = totals.wins + totals.losses
    if count < limits.min_kelly_trades:
        return f"only {count} of {limits.min_kelly_trades} trades have closed"
    return f"{totals.wins} wins in {count} trades show {'too little edge' if totals.lost_pct else 'no loss yet'}"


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
    win, loss = totals.won_pct / totals.wins / 100.0, totals.lost_pct / totals.losses / 100.0
    return max(0.0, rate / max(loss, MIN_DISTANCE) - (1.0 - rate) / win)


def _full(entry: Entry) -> Decimal:
    """Return the notional of a fixed fraction."""
    return percent_of(entry.equity, entry.view.risk.exact["order_pct"])


def _scalings(limits: RiskSettings, event: TradeProposed) -> list[tuple[str, float, Decimal]]:
    """Return the name, the value and the factor of everything in the signal that scales the size."""
    scalings = []
    if limits.order_quantity is None:
        if limits.scale_by_conviction:
            scalings.append(("conviction", event.conviction, exact(event.conviction)))
        confidence = event.conviction if event.confidence is None else event.confidence
        # The mean of three votes of 0.7 is 0.6999999999999998, which is not meant to be below 0.7.
        if confidence < limits.confidence_threshold - 1e-9:
            scalings.append(("confidence_threshold", limits.confidence_threshold, _HALF))
    if event.fraction is not None:
        scalings.append(("fraction", event.fraction, exact(event.fraction)))
    return scalings


def _reduce(sizing: Sizing, name: str, value: float, before: Decimal, most: Decimal, reason: str = "") -> Decimal:
    """Return the smaller notional, and record a clamp if that is `most`."""
    if before <= most:
        return before
    figure = plain(exact(round(value, 6)))
    sizing.clamps.append(Clamp(limit=name, value=figure, before=to_cent(before), after=to_cent(most), reason=reason))
    return most
