"""The measures of the checks that reject. Each returns a reading, or None if it passes and has nothing to log."""

from __future__ import annotations

from quorum.agents.risk.checks.entry import TRIAL, Entry, Reading
from quorum.agents.rules.sizing import Sizing, passed_level
from quorum.schemas.base import NS_PER_S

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


def contract(entry: Entry) -> Reading | None:
    """Fail for a future that is about to expire, or whose predecessor still trades."""
    is_current = not entry.instrument.expiry or entry.facts.book.is_current(entry.instrument, entry.now)
    return None if is_current else Reading(passed=False, limit_value=entry.instrument.expiry)


def short_sale(entry: Entry) -> Reading | None:
    """Fail for a short position in an instrument that is not shortable."""
    return FAILED if entry.side < 0 and not entry.instrument.shortable else None


def old_position(entry: Entry) -> Reading | None:
    """Fail while an earlier position or entry on this side has not ended."""
    return FAILED if entry.facts.orders.open_on(entry.index, entry.side) else None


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


def orders_today(entry: Entry) -> Reading:
    """Count the entries that were approved earlier in the UTC day."""
    most, count = entry.facts.exact["max_orders_per_day"], entry.standing.orders_today
    return Reading(count < most, most, count)


def stop(entry: Entry) -> Reading | None:
    """Fail if the entry would be stopped out as it fills."""
    return _level(entry, "stop_price") if entry.terms.stop_price else None


def target(entry: Entry) -> Reading | None:
    """Fail if the market is already beyond the entry's target."""
    return _level(entry, "target_price") if entry.terms.target_price else None


def _level(entry: Entry, name: str) -> Reading | None:
    terms = entry.terms
    market = float(entry.price) if isinstance(terms, Sizing) or entry.standing is TRIAL else terms.price
    found = passed_level(terms, market, entry.side)
    if found is None or found.limit != name:
        return None
    return Reading(passed=False, limit_value=found.limit_value, value=found.value)
