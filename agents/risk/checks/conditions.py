"""The measures of the checks that reject. Each returns a reading, or None if it passes and has nothing to log."""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.risk.checks.entry import TRIAL, Entry, Reading
from quorum.agents.rules.margin import Holding, cushion, price_after
from quorum.agents.rules.money import ZERO, divide, figure, multiply, subtract
from quorum.agents.rules.sizing import Sizing
from quorum.schemas.base import NS_PER_MIN, NS_PER_S

FAILED = Reading(passed=False)


def killed(entry: Entry) -> Reading | None:
    """Fail while the kill switch is pulled."""
    return FAILED if entry.standing.killed else None


def paused(entry: Entry) -> Reading | None:
    """Fail while an operator has paused the book."""
    return FAILED if entry.standing.paused else None


def breaker(entry: Entry) -> Reading | None:
    """Fail while a breaker halts the book or the instrument."""
    rule = entry.facts.breakers.halts(entry.index)
    return Reading(passed=False, limit=rule) if rule else None


def daily_loss(entry: Entry) -> Reading:
    """Measure the loss since midnight UTC. Its breaker decides, because that watches every price."""
    breakers, most = entry.facts.breakers, entry.facts.book.breakers.max_daily_loss_pct
    return Reading(breakers.halts(entry.index) != "daily_loss", f"{most:g}", f"{breakers.daily_loss_pct():.4f}")


def drawdown(entry: Entry) -> Reading:
    """Measure the loss since the peak of equity. Its breaker decides, too."""
    breakers, most = entry.facts.breakers, entry.facts.book.breakers.max_drawdown_pct
    return Reading(breakers.halts(entry.index) != "drawdown", f"{most:g}", f"{breakers.drawdown_pct():.4f}")


def restricted(entry: Entry) -> Reading:
    """Fail for an instrument on the restricted list."""
    is_listed = entry.instrument.is_among(entry.facts.limits.restricted)
    return Reading(not is_listed, value="listed" if is_listed else "not listed")


def hours(entry: Entry) -> Reading | None:
    """Fail outside the sessions of the instrument's venue."""
    if entry.calendar is None:
        return None
    closes_at = entry.calendar.closes_at(entry.now)
    minutes = -((entry.now - (closes_at or entry.calendar.next_open(entry.now))) // NS_PER_MIN)
    return Reading(closes_at > 0, value=f"{'closes' if closes_at else 'opens'} in {minutes} min")


def contract(entry: Entry) -> Reading | None:
    """Fail for a future that is about to expire, or whose predecessor still trades."""
    is_current = not entry.instrument.expiry or entry.facts.book.is_current(entry.instrument, entry.now)
    return None if is_current else Reading(passed=False, limit_value=entry.instrument.expiry)


def short_sale(entry: Entry) -> Reading | None:
    """Fail for a short position in an instrument that is not shortable."""
    return FAILED if entry.side < 0 and not entry.instrument.shortable else None


def old_position(entry: Entry) -> Reading | None:
    """Fail while an earlier position or entry on this side has not ended. An add waits only for orders."""
    orders = entry.facts.orders
    is_busy = orders.under_way(entry.index) if entry.terms.adds else entry.adds_to
    return FAILED if is_busy else None


def tick(entry: Entry) -> Reading:
    """Compare the price with one tick."""
    return Reading(entry.price >= entry.instrument.tick_size, entry.instrument.tick_size, entry.price)


def price_age(entry: Entry) -> Reading:
    """Measure the age of the last price, in seconds, rounded up."""
    most, age_s = entry.facts.limits.max_price_age_s, -((entry.facts.priced_at(entry.index) - entry.now) // NS_PER_S)
    return Reading(age_s <= most, most, age_s)


def halt_elsewhere(entry: Entry) -> Reading | None:
    """Fail while a routed symbol is halted at another venue."""
    rule = _elsewhere(entry)
    return Reading(passed=False, limit=rule) if rule else None


def held_elsewhere(entry: Entry) -> Reading | None:
    """Fail while a routed symbol is held at another venue."""
    return FAILED if _elsewhere(entry) == "" else None


def _elsewhere(entry: Entry) -> str | None:
    """Return the breaker of the first other listing that is in the way; empty if it is only held; else None."""
    facts = entry.facts
    for k in () if entry.standing is TRIAL else facts.orders.listings[entry.index]:
        if k != entry.index and ((rule := facts.breakers.halts(k)) or facts.orders.most(k)):
            return rule
    return None


def losing_pattern(entry: Entry) -> Reading | None:
    """Fail if a lesson in force matches the entry. Adds and manual trades are not judged."""
    terms, facts = entry.terms, entry.facts
    if terms.request or entry.held or entry.standing is TRIAL:
        return None
    found = facts.lessons.against(facts.orders.listings[entry.index][0], entry.side, entry.now)
    return Reading(passed=False, limit=found[0], value=found[1]) if found else None


def orders_today(entry: Entry) -> Reading:
    """Count the entries that were approved earlier in the UTC day."""
    most, count = entry.facts.exact["max_orders_per_day"], entry.standing.orders_today
    return Reading(count < most, most, count)


def open_orders(entry: Entry) -> Reading:
    """Count the entries that are working, each once, however many child orders it takes."""
    most, state = entry.facts.exact["max_open_orders"], entry.facts.orders.state
    count = len({*state.schedules, *(order.approval for order in state.working.values() if order.role == "entry")})
    return Reading(count < most, most, count)


def similar_trades(entry: Entry) -> Reading | None:
    """Measure how often similar trades won. Adds, and trades that a person requests or confirms, are not judged."""
    terms, rag, recalled = entry.terms, entry.facts.book.rag, entry.facts.trades.state.recalled
    if isinstance(terms, Sizing) or terms.request or terms.adds or entry.standing is TRIAL or not rag or not recalled:
        return None
    least, rate = rag.min_weighted_win_rate, recalled.win_rate
    return None if rate is None else Reading(rate >= least, least, rate)


def isolated_distance(entry: Entry) -> Reading | None:
    """Measure the move that liquidates an isolated position, in percent. Only its leverage matters, not its size."""
    instrument, price = entry.instrument, entry.price
    if instrument.kind == "spot" or instrument.margin_mode == "cross" or not price:
        return None
    new = Holding(instrument, Decimal(entry.side), multiply(multiply(price, instrument.multiplier), entry.side), price)
    parts = (part for part in (new, entry.facts.holding(entry.index)) if multiply(part.quantity, entry.side) > ZERO)
    move = min(multiply(subtract(price, price_after(part, cushion(part, ZERO, ()))), entry.side) for part in parts)
    least, distance = entry.facts.exact["min_liquidation_distance_pct"], divide(multiply(move, 100), price)
    return Reading(distance >= least, figure(least), figure(distance))
