"""The measures of the checks that reject. Each returns a reading, or None if it passes and has nothing to log."""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.margin import Holding, cushion, price_after
from quorum.agents.common.money import ZERO, divide, figure, multiply, subtract
from quorum.agents.common.records import DAY_START, HIGHEST
from quorum.agents.state.entry import Entry, Reading
from quorum.agents.state.risk import Effect
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S

HALTS: tuple[Effect, ...] = ("no_increase", "flat")
FAILED = Reading(passed=False)


def killed(entry: Entry) -> Reading | None:
    """Fail while the kill switch is pulled."""
    return FAILED if "kill switch" in entry.view.risk.constraints.get("", ()) and not entry.is_trial else None


def paused(entry: Entry) -> Reading | None:
    """Fail while an operator has paused the book."""
    return FAILED if "paused" in entry.view.risk.constraints.get("", ()) and not entry.is_trial else None


def breaker(entry: Entry) -> Reading | None:
    """Fail while a breaker halts the book or the instrument."""
    rule = entry.view.risk.constraints and entry.view.open_breaker(entry.index, *HALTS)
    return Reading(passed=False, limit=rule) if rule else None


def daily_loss(entry: Entry) -> Reading:
    """Measure the loss since midnight UTC."""
    return _loss(entry, "daily_loss", DAY_START)


def drawdown(entry: Entry) -> Reading:
    """Measure the loss since the peak of equity."""
    return _loss(entry, "drawdown", HIGHEST)


def _loss(entry: Entry, name: str, mark: int) -> Reading:
    """Its breaker decides whether the check passes, because that watches every price."""
    view, opened = entry.view, entry.view.risk.constraint(name)
    is_halted = opened is not None and opened.effect in HALTS
    return Reading(not is_halted, f"{view.book.breakers.limit(name):g}", f"{view.loss_pct(mark):.4f}")


def restricted(entry: Entry) -> Reading:
    """Fail for an instrument on the restricted list."""
    is_listed = entry.instrument.is_among(entry.view.risk.limits.restricted)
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
    is_current = not entry.instrument.expiry or entry.view.book.is_current(entry.instrument, entry.now)
    return None if is_current else Reading(passed=False, limit_value=entry.instrument.expiry)


def short_sale(entry: Entry) -> Reading | None:
    """Fail for a short position in an instrument that is not shortable."""
    return FAILED if entry.side < 0 and not entry.instrument.shortable else None


def old_position(entry: Entry) -> Reading | None:
    """Fail while an earlier position or entry on this side has not ended. An add waits only for orders."""
    is_busy = entry.view.orders.under_way(entry.index) if entry.terms.adds else entry.adds_to
    return FAILED if is_busy else None


def tick(entry: Entry) -> Reading:
    """Compare the price with one tick."""
    return Reading(entry.price >= entry.instrument.tick_size, entry.instrument.tick_size, entry.price)


def price_age(entry: Entry) -> Reading:
    """Measure the age of the last price, in seconds, rounded up."""
    most, age_s = entry.view.risk.limits.max_price_age_s, -((entry.view.priced_at(entry.index) - entry.now) // NS_PER_S)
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
    view = entry.view
    for k in () if entry.is_trial else view.listings[entry.index]:
        if k != entry.index and ((rule := view.open_breaker(k, *HALTS)) or view.most(k)):
            return rule
    return None


def orders_today(entry: Entry) -> Reading:
    """Count the entries that were approved earlier in the UTC day."""
    state, most = entry.view.risk, entry.view.risk.exact["max_orders_per_day"]
    count = state.orders_today if entry.now // NS_PER_DAY == state.day and not entry.is_trial else 0
    return Reading(count < most, most, count)


def open_orders(entry: Entry) -> Reading:
    """Count the entries that are working, each once, however many child orders it takes."""
    most, state = entry.view.risk.exact["max_open_orders"], entry.view.orders
    count = len({*state.schedules, *(order.approval for order in state.working.values() if order.role == "entry")})
    return Reading(count < most, most, count)


def isolated_distance(entry: Entry) -> Reading | None:
    """Measure the move that liquidates an isolated position, in percent. Only its leverage matters, not its size."""
    instrument, price = entry.instrument, entry.price
    if instrument.kind == "spot" or instrument.margin_mode == "cross" or not price:
        return None
    new = Holding(instrument, Decimal(entry.side), multiply(entry.unit, entry.side), price)
    parts = (part for part in (new, entry.view.holding(entry.index)) if multiply(part.quantity, entry.side) > ZERO)
    move = min(multiply(subtract(price, price_after(part, cushion(part, ZERO, ()))), entry.side) for part in parts)
    least, distance = entry.view.risk.exact["min_liquidation_distance_pct"], divide(multiply(move, 100), price)
    return Reading(distance >= least, figure(least), figure(distance))
