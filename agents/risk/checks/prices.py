"""The measures of the checks on an entry's prices: its collars, its stop and its target."""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.levels import entry_price
from quorum.agents.common.money import (
    ZERO,
    add,
    divide,
    exact,
    figure,
    level_on_tick,
    magnitude,
    moved_by_bps,
    multiply,
    subtract,
)
from quorum.agents.common.sizing import Sizing, passed_level
from quorum.agents.state.entry import Entry, Reading
from quorum.agents.state.market import Quote
from quorum.schemas.base import NS_PER_S, venue_of


def from_last(entry: Entry) -> Reading:
    """Measure how far the order's price is from the last price."""
    return _distance(entry, entry.price, entry.view.risk.exact["collar_last_bps"])


def from_mid(entry: Entry) -> Reading:
    """Measure how far the order's price is from the middle of bid and ask."""
    return _distance(entry, _mid(entry), entry.view.risk.exact["collar_mid_bps"])


def _distance(entry: Entry, reference: Decimal, most: Decimal) -> Reading:
    """Measure in basis points. The order's price is its limit, else the quote that it would hit, else the last."""
    if not reference:
        return Reading(passed=False, limit_value=figure(most), value="no fresh quote")
    quote = _quote(entry)
    price = entry.terms.limit_price or (entry.price if quote is None else quote.ask if entry.side > 0 else quote.bid)
    bps = divide(multiply(magnitude(subtract(_decimal(price), reference)), 10_000), reference)
    return Reading(bps <= most, figure(most), figure(bps))


def collar_price(entry: Entry) -> Decimal | None:
    """Return the worst tick within all collars, or None if the venue cannot bound a fill."""
    limits, side = entry.view.risk.limits, entry.side
    account = entry.view.book.accounts.get(venue_of(entry.instrument.id))
    if account and account.kind == "metatrader":  # it refuses a limit that would trade at once
        return None
    collars = (entry.price, limits.collar_last_bps), (_mid(entry), limits.collar_mid_bps)
    edges = [moved_by_bps(reference, side * bps) for reference, bps in collars if bps]
    return level_on_tick(min(edges) if side > 0 else max(edges), entry.instrument.tick_size, -side)


def _quote(entry: Entry) -> Quote | None:
    quote, oldest = entry.view.market.quotes[entry.index], entry.now - entry.view.risk.limits.max_price_age_s * NS_PER_S
    return quote if quote and quote.occurred_at >= oldest else None


def _mid(entry: Entry) -> Decimal:
    quote = _quote(entry)
    return divide(add(exact(quote.bid), exact(quote.ask)), 2) if quote else ZERO


def stop(entry: Entry) -> Reading | None:
    """Fail if the entry would be stopped out as it fills."""
    return _level(entry, "stop_price") if entry.terms.stop_price else None


def target(entry: Entry) -> Reading | None:
    """Fail if the market is already beyond the entry's target."""
    return _level(entry, "target_price") if entry.terms.target_price else None


def _level(entry: Entry, name: str) -> Reading | None:
    terms = entry.terms
    market = float(entry.price) if isinstance(terms, Sizing) or entry.is_trial else terms.price
    found = passed_level(terms, market, entry.side)
    if found is None or found.limit != name:
        return None
    return Reading(passed=False, limit_value=found.limit_value, value=found.value)


def reward_to_risk(entry: Entry) -> Reading:
    """Measure the distance to the target over the distance to the stop, before fees.

    The ratio is compared as it is logged, so that 3 ATRs over 1.5 ATRs are 2 whatever the floats' last digits.
    """
    terms, least = entry.terms, entry.view.risk.exact["min_reward_to_risk"]
    price = exact(entry_price(float(entry.price), float(terms.limit_price) if terms.limit_price else None, entry.side))
    risk = _away(price, terms.stop_price, terms.stop_distance, -entry.side)
    reward = _away(price, terms.target_price, terms.target_distance, entry.side)
    if risk <= ZERO or reward <= ZERO:
        return Reading(not least, figure(least), "no stop" if risk <= ZERO else "no target")
    ratio, tick = figure(divide(reward, risk)), entry.instrument.tick_size
    # a confirmed entry's levels have been rounded to ticks, which must not fail what passed as a proposal
    is_rounded = isinstance(terms, Sizing) and add(reward, tick) > multiply(least, subtract(risk, tick))
    return Reading(is_rounded or Decimal(ratio) >= least, figure(least), ratio)


def _away(price: Decimal, level: Decimal | float | None, distance: Decimal | float | None, side: int) -> Decimal:
    """Return how far a level is above (side 1) or below (-1) a price; 0 if there is no level."""
    return multiply(subtract(_decimal(level), price), side) if level else _decimal(distance or ZERO)


def _decimal(number: Decimal | float) -> Decimal:
    return number if isinstance(number, Decimal) else exact(number)
