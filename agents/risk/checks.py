"""The pre-trade checks: what each measures, their table `CHECKS` at the end, and how it is applied to an entry.

Exits are never checked. docs/risk.md explains each check. `common.rejections` says when the strategy tries
again, for these rejections and all others.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from decimal import Decimal
from itertools import repeat
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import asdict, replace

from quorum.agents.common.bars import LATE_BAR_S
from quorum.agents.common.frame import BAR
from quorum.agents.common.margin import Holding, available, cushion, largest_entry, price_after
from quorum.agents.common.money import (
    COST_STEP,
    FINEST_TICK,
    ONE,
    ZERO,
    add,
    divide,
    exact,
    figure,
    floor_to_step,
    level_on_tick,
    magnitude,
    moved_by_bps,
    multiply,
    percent_of,
    plain,
    price_step,
    subtract,
    to_cent,
    to_step,
    to_tick,
    total,
)
from quorum.agents.common.order import SIGN, Order
from quorum.agents.common.rates import MAX_RATE_AGE_NS
from quorum.agents.common.records import DAY_START, HIGHEST, SEEN_AT, SEEN_KIND
from quorum.agents.common.rejections import DAY_IS_ENDING, NO_MEMBER, WAITING_FOR_EXITS, WAITING_FOR_VOTE, Denial
from quorum.agents.common.sizing import SCALINGS, SIDE_OF, Sizing, expected_fill, passed_level
from quorum.agents.state.entry import Bound, Entry, Reading, Reduces, Rejects, awaits_vote
from quorum.agents.state.market import Quote
from quorum.agents.state.risk import Effect
from quorum.agents.state.view import View
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, venue_of
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.risk import USUAL_PRICE_AGE_S
from quorum.schemas.events.decisions import Checked, Clamp, TradeProposed
from quorum.schemas.fields import LATEST_NS

OwnChecks = Callable[[int, Sizing, Decimal], list[Bound] | Denial]
"""Returns a risk file's caps on an entry, or its denial, given the time and the notional that the table allows."""
HALTS: tuple[Effect, ...] = ("no_increase", "flat")
FAILED = Reading(passed=False)
HUNDRED = Decimal(100)
_MOST, _IS_NOTIONAL = attrgetter("most"), attrgetter("is_notional")


class Checks:
    """The rows of the table that are on for a book under its present limits.

    They record what they measured if `risk.log_checks` is on.
    """

    def __init__(self, view: View, table: Iterable[Rejects | Reduces]) -> None:
        """Select the rows. Build another when the limits change."""
        limits = view.risk.limits
        self._view, self._logs = view, limits.log_checks
        self._has_collar = bool(limits.collar_last_bps or limits.collar_mid_bps)
        rows = [row for row in table if row.only is None or row.only(view.book)]
        settings = asdict(view.book.breakers) | asdict(limits)
        rows = [row for row in rows if settings.get(row.setting, True) not in (None, (), {})]
        self._rejecting = [(row.name, row.setting, row.measure) for row in rows if isinstance(row, Rejects)]
        self._reducing = [(row.setting, row.measure) for row in rows if isinstance(row, Reduces)]

    def admit(
        self, terms: TradeProposed | Sizing, now: int, index: int, price: Decimal, *, is_trial: bool = False
    ) -> Entry | Denial:
        """Apply the checks that reject. Return the entry for `cut`, or a denial for the first that fails."""
        view, side = self._view, SIGN[terms.side] if isinstance(terms, Sizing) else SIDE_OF[terms.target]
        instrument, equity = view.book.instruments[index].at(now), max(view.equity(), ZERO)
        highest = view.highest_price(index, price)
        if above := terms.trigger_price if side > 0 else not terms.trigger_price and terms.limit_price:
            highest = max(highest, level_on_tick(_decimal(above), instrument.tick_size, 1) or ZERO)
        unit = view.unit(index, highest)
        entry = Entry(view, is_trial, terms, now, index, instrument, side, price, unit, equity)
        if quantity := view.open_on(index, side):
            entry.adds_to, entry.open_notional = quantity, multiply(quantity, unit)
        failed: list[Checked] = []
        for reason, setting, measure in self._rejecting:
            found = measure(entry)
            if found is None or (found.passed and not self._logs):
                continue
            limit, limit_value, value = found.limit or setting, str(found.limit_value), str(found.value)
            if found.passed:
                entry.passed.append(Checked(limit=limit, limit_value=limit_value, value=value))
            elif self._logs:
                failed.append(Checked(limit=limit, limit_value=limit_value, value=value, reason=reason))
                if len(failed) == 1:
                    first = Denial(reason, limit, limit_value, value)
            else:
                return Denial(reason, limit, limit_value, value)
        if not failed:
            return entry
        failed += _without_room(entry, self._bounds(entry)) if unit > ZERO else ()
        return replace(first, checks=tuple(dict.fromkeys(failed)))

    def cut(self, entry: Entry, sizing: Sizing, notional: Decimal, own: OwnChecks | None) -> Denial | None:
        """Set an entry's size to what the table and the book's own risk checks leave of `notional`, or deny it."""
        instrument, bounds = entry.instrument, self._bounds(entry)
        caps: list[Bound] | Denial = []
        if own and (allowed := min(sizing.wanted, *map(_MOST, bounds))) > ZERO:
            caps = own(entry.now, sizing, allowed)
        if isinstance(caps, Denial):
            return caps
        every = bounds + caps
        if min(map(_MOST, every)) < notional:
            if waits := _awaited(entry, every):
                return Denial(WAITING_FOR_EXITS, waits.limit, figure(waits.value))
            notional = _clamped(notional, every, sizing.clamps)
        quantity = floor_to_step(divide(notional, entry.unit), instrument.lot_size)
        size = multiply(quantity, entry.unit)
        if not quantity or size < entry.min_notional:
            denial = _too_small(instrument, quantity, notional, sizing.clamps)
            return replace(denial, checks=tuple(_without_room(entry, bounds))) if self._logs else denial
        room = plain(min(map(_MOST, filter(_IS_NOTIONAL, every))))
        sizing.quantity = quantity
        sizing.max_notional = plain(add(room, entry.open_notional)) if entry.open_notional else room
        sizing.collar_price = collar_price(entry) if self._has_collar else None
        if limit := sizing.limit_price or sizing.collar_price:  # a venue values an order at its limit
            worth = multiply(quantity, multiply(limit, instrument.multiplier))
            if worth < instrument.min_notional:
                return Denial("too small", "min_notional", str(instrument.min_notional), str(to_cent(worth)))
        sizing.closes_at = _entry_cutoff(entry)
        if self._logs:
            worth = multiply(quantity, multiply(entry.price, instrument.multiplier))
            sizing.checks = (
                *entry.passed,
                *map(_measured, bounds, repeat(size)),
                Checked(limit="lot_size", limit_value=f"{instrument.lot_size:f}", value=f"{plain(quantity):f}"),
                Checked(limit="min_notional", limit_value=f"{instrument.min_notional:f}", value=figure(worth)),
            )
        return None

    def still_fits(self, now: int, index: int, side: int) -> bool:
        """Return whether the checks that reduce would leave the entries in flight their size, at their own prices."""
        view, instrument = self._view, self._view.book.instruments[index]
        orders = view.orders.in_flight(index)
        entries = [each for each in orders if each.role == "entry" and SIGN[each.side] == side and not each.canceling]
        if not entries:
            return True
        price, quantity = exact(view.price(index)), view.open_on(index, side)
        unit = view.unit(index, max(each.expected_price(price) for each in entries))
        if unit <= ZERO:
            return False
        terms = Sizing(proposal="", index=index, side="buy" if side > 0 else "sell", quantity=quantity, price=price)
        equity = max(view.equity(), ZERO)
        entry = Entry(view, False, terms, now, index, instrument, side, price, unit, equity)  # noqa: FBT003
        if entries[1:] or multiply(view.portfolio.quantity(index), side) > ZERO:  # an add counts what is in flight
            entry.adds_to, entry.open_notional, quantity = quantity, multiply(quantity, unit), ZERO
        room = min(map(_MOST, self._bounds(entry)))
        return room >= ZERO and floor_to_step(divide(room, unit), instrument.lot_size) >= quantity

    def _bounds(self, entry: Entry) -> list[Bound]:
        bounds: list[Bound] = []
        for setting, measure in self._reducing:
            bounds += measure(entry, setting)
        return bounds


def _awaited(entry: Entry, bounds: list[Bound]) -> Bound | None:
    """Return the limit that cuts an entry most, if it leaves more room once a working exit has filled.

    Only the strategy's new positions wait: nothing would propose a manual trade, an add or a roll again. One that has
    just waited in vain takes the room that there is.
    """
    terms = entry.terms
    if entry.is_trial or isinstance(terms, Sizing) or terms.request or terms.max_quantity:
        return None
    view, own = entry.view, entry.view.listings[entry.index]
    wait = view.risk.constraint("refusal", view.instruments[own[0]])
    if wait and wait.reason == WAITING_FOR_EXITS and view.bars(own[0]) >= wait.until_bar:
        return None
    others = view.portfolio.invested.difference(own)
    exits = [
        order
        for order in view.orders.working.values()
        if order.role == "exit" and order.index in others and not order.price
    ]
    lowest = min(map(_MOST, bounds))
    tightest = [bound for bound in bounds if bound.most == lowest]
    return tightest[0] if all(each.is_eased_by and any(map(each.is_eased_by, exits)) for each in tightest) else None


def _measured(bound: Bound, notional: Decimal, reason: str = "") -> Checked:
    """Return a limit and what it measures once an entry of this notional has filled."""
    value = bound.after(notional) if bound.after else None
    text = "" if value is None else figure(value)
    return Checked(limit=bound.limit, limit_value=figure(bound.value), value=text, reason=reason)


def _without_room(entry: Entry, bounds: list[Bound]) -> Iterator[Checked]:
    """Yield the limits that even the smallest order would break, each with what it would measure."""
    lot, unit = entry.instrument.lot_size, entry.unit
    smallest = multiply(level_on_tick(divide(entry.min_notional, unit), lot, 1) or lot, unit)
    return (_measured(bound, smallest, "too small") for bound in bounds if bound.most < smallest)


def _clamped(notional: Decimal, bounds: list[Bound], clamps: list[Clamp]) -> Decimal:
    """Return what the bounds leave of a notional. Each that cuts it is added to `clamps`."""
    for bound in bounds:
        if notional > bound.most:
            after = max(bound.most, ZERO)
            value, before = plain(bound.value), to_cent(notional)
            clamps.append(
                Clamp(limit=bound.limit, value=value, before=before, after=to_cent(after), reason=bound.reason)
            )
            notional = after
    return notional


def _too_small(instrument: Instrument, quantity: Decimal, notional: Decimal, clamps: list[Clamp]) -> Denial:
    """Return the denial of an entry that the venue would not take. It names the last limit that cut it, if any did."""
    if cuts := [clamp for clamp in clamps if clamp.limit not in SCALINGS]:
        return Denial("too small", cuts[-1].limit, str(cuts[-1].value), cuts[-1].reason or str(to_cent(notional)))
    smallest = "min_notional" if quantity else "lot_size"
    return Denial("too small", smallest, str(getattr(instrument, smallest)), str(to_cent(notional)))


# Checks that reject. Each measure returns a reading, or None if it passes and has nothing to log.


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
    """Measure the loss since the day began."""
    return _loss_since(entry, "daily_loss", DAY_START)


def drawdown(entry: Entry) -> Reading:
    """Measure the loss since the peak of equity."""
    return _loss_since(entry, "drawdown", HIGHEST)


def _loss_since(entry: Entry, name: str, mark: int) -> Reading:
    """Measure the loss since a mark. Fail only if its breaker halts the book: the breaker sees every price."""
    view, opened = entry.view, entry.view.risk.constraint(name)
    is_halted = opened is not None and opened.effect in HALTS
    return Reading(not is_halted, f"{view.book.breakers.limit(name):g}", f"{view.loss_pct(mark):.4f}")


def restricted(entry: Entry) -> Reading:
    """Fail for an instrument on the restricted list."""
    is_listed = entry.instrument.is_among(entry.view.risk.limits.restricted)
    return Reading(not is_listed, value="listed" if is_listed else "not listed")


def hours(entry: Entry) -> Reading | None:
    """Fail outside the hours in which the book enters at the instrument's venue."""
    if (allowed := entry.view.entry_hours[entry.index]) is None:
        return None
    closes_at = allowed.closes_at(entry.now)
    minutes = -((entry.now - (closes_at or allowed.next_open(entry.now))) // NS_PER_MIN)
    return Reading(closes_at > 0, value=f"{'closes' if closes_at else 'opens'} in {minutes} min")


def end_of_day(entry: Entry) -> Reading | None:
    """Fail from the time at which the book closes its positions for the day."""
    return FAILED if entry.view.flat_span(entry.index, entry.now)[0] <= entry.now else None


def _entry_cutoff(entry: Entry) -> int:
    """Return when one of the two checks above begins to fail; 0 if neither ever does."""
    allowed, (flat_from, _) = entry.view.entry_hours[entry.index], entry.view.flat_span(entry.index, entry.now)
    ends_at = min(flat_from, allowed.closes_at(entry.now)) if allowed else flat_from
    return ends_at if ends_at <= LATEST_NS else 0


def contract(entry: Entry) -> Reading | None:
    """Fail for a future that is about to expire, or whose predecessor still trades."""
    view, instrument = entry.view, entry.instrument
    if not instrument.expiry:
        return None
    is_current = view.book.is_current(instrument, entry.now) and not view.risk.constraint("roll", instrument.id)
    return None if is_current else Reading(passed=False, limit_value=entry.instrument.expiry)


def membership(entry: Entry) -> Reading | None:
    """Fail for an instrument that has not joined the universe, or has left it."""
    return None if entry.instrument.is_member(entry.now) else FAILED


def short_sale(entry: Entry) -> Reading | None:
    """Fail for a short position in an instrument that is not shortable."""
    return FAILED if entry.side < 0 and not entry.instrument.shortable else None


def vote(entry: Entry) -> Reading | None:
    """Fail for an entry at the market until this bar's vote is in. A veto would come too late to cancel it."""
    return FAILED if awaits_vote(entry) else None


def old_position(entry: Entry) -> Reading | None:
    """Fail while an earlier position or entry on this side has not ended.

    An add waits only for cancels and market orders. One that rests itself may follow a market entry.
    """
    terms = entry.terms
    if not terms.adds:
        return FAILED if entry.adds_to else None
    rests, orders = terms.limit_price or terms.trigger_price, entry.view.orders.in_flight(entry.index)
    is_busy = any(each.canceling or not (each.price or (rests and each.role == "entry")) for each in orders)
    return FAILED if is_busy else None


def tick(entry: Entry) -> Reading:
    """Compare the price with one tick."""
    least = entry.instrument.tick_size or FINEST_TICK
    return Reading(entry.price >= least, least, entry.price)


def price_age(entry: Entry) -> Reading:
    """Measure the age of the last price, in seconds of trading time, rounded up.

    The limit allows for the wait between bars, but not for a bar that arrives late, as after a downtime. That one gets
    `LATE_BAR_S`, and whatever the book has added to the recommended limit for the sake of a delayed feed.
    """
    view, seen = entry.view, entry.view.market.seen
    most, priced_at, clock = view.risk.limits.max_price_age_s, view.priced_at(entry.index), view.clocks[entry.index]
    if seen.item(entry.index, SEEN_KIND) == BAR:
        late_s = LATE_BAR_S + max(0, most - max(USUAL_PRICE_AGE_S, 2 * view.book.features.bar_s))
        if clock.age(priced_at, seen.item(entry.index, SEEN_AT)) > late_s * NS_PER_S:
            most = min(most, late_s)
    age_s = -(-clock.age(priced_at, entry.now) // NS_PER_S)
    return Reading(age_s <= most, most, age_s)


def exchange_rate(entry: Entry) -> Reading | None:
    """Fail if a pair that converts the instrument's currency has no price, or has had none for too long."""
    view = entry.view
    oldest = entry.now - MAX_RATE_AGE_NS - view.bar_ns
    for index, _ in view.rates.legs.get(view.rates.currency(entry.index), ()):
        if view.price(index) <= 0.0 or view.priced_at(index) < oldest:
            return Reading(passed=False, limit=view.instruments[index])
    return None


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
        if k != entry.index and ((rule := view.open_breaker(k, *HALTS)) or view.largest_quantity(k)):
            return rule
    return None


def orders_today(entry: Entry) -> Reading:
    """Count the entries that were approved earlier in the day."""
    state, most = entry.view.risk, entry.view.risk.exact["max_orders_per_day"]
    count = state.orders_today if entry.view.day(entry.now) == state.day and not entry.is_trial else 0
    return Reading(count < most, most, count)


def open_orders(entry: Entry) -> Reading:
    """Count the entries that are working, each once, however many child orders it takes."""
    most, state = entry.view.risk.exact["max_open_orders"], entry.view.orders
    count = len({*state.schedules, *(order.approval for order in state.working.values() if order.role == "entry")})
    return Reading(count < most, most, count)


def isolated_distance(entry: Entry) -> Reading | None:
    """Measure the move that liquidates an isolated position, in percent. Only its leverage matters, not its size."""
    instrument, price = entry.instrument, entry.price
    if instrument.kind == "spot" or instrument.margin_mode == "cross" or entry.unit <= ZERO:
        return None
    new = Holding(
        instrument,
        Decimal(entry.side),
        multiply(entry.view.unit(entry.index, price), entry.side),
        price,
        entry.view.rate(entry.index),
    )
    parts = (part for part in (new, entry.view.holding(entry.index)) if multiply(part.quantity, entry.side) > ZERO)
    move = min(multiply(subtract(price, price_after(part, cushion(part, ZERO, ()))), entry.side) for part in parts)
    least, distance = entry.view.risk.exact["min_liquidation_distance_pct"], divide(multiply(move, 100), price)
    return Reading(distance >= least, figure(least), figure(distance))


# Checks that reject an entry's prices: its collars, its stop and its target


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
    reference = _shifted(entry, reference) if entry.terms.limit_price else reference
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
    edges = [moved_by_bps(_shifted(entry, reference), side * bps) for reference, bps in collars if bps]
    return level_on_tick(min(edges) if side > 0 else max(edges), entry.instrument.tick_size, -side)


def _shifted(entry: Entry, reference: Decimal) -> Decimal:
    """Return a collar's reference as it will be when the entry trades. For a stop entry, that is its trigger."""
    trigger = entry.terms.trigger_price
    return (max if entry.side > 0 else min)(reference, _decimal(trigger)) if trigger else reference


def _quote(entry: Entry) -> Quote | None:
    quote, most = entry.view.market.quotes[entry.index], entry.view.risk.limits.max_price_age_s * NS_PER_S
    return quote if quote and entry.view.clocks[entry.index].age(quote.occurred_at, entry.now) <= most else None


def _mid(entry: Entry) -> Decimal:
    quote = _quote(entry)
    return divide(add(exact(quote.bid), exact(quote.ask)), 2) if quote else ZERO


def stop(entry: Entry) -> Reading | None:
    """Fail if the entry would be stopped out as it fills."""
    return _level(entry, "stop_price") if entry.terms.stop_price else None


def stop_distance(entry: Entry) -> Reading | None:
    """Fail if a long entry's stop would lie at or below zero, where it protects nothing."""
    if entry.side < 0 or not entry.terms.stop_distance:
        return None
    tick = price_step(entry.price, entry.instrument.tick_size)
    price = floor_to_step(exact(expected_fill(entry.terms, entry.price, 1)), tick)
    distance = to_tick(_decimal(entry.terms.stop_distance), tick)
    return None if distance < price else Reading(passed=False, limit_value=figure(price), value=figure(distance))


def target(entry: Entry) -> Reading | None:
    """Fail if the entry would fill beyond its target."""
    return _level(entry, "target_price") if entry.terms.target_price else None


def _level(entry: Entry, name: str) -> Reading | None:
    terms = entry.terms
    market = float(entry.price) if isinstance(terms, Sizing) or entry.is_trial else terms.price
    found = passed_level(terms, market, entry.side)
    if found is None or found.limit != name:
        return None
    return Reading(passed=False, limit_value=found.limit_value, value=found.value)


def reward_to_risk(entry: Entry) -> Reading | None:
    """Measure the distance to the target over the distance to the stop, before fees. A roll has passed this before.

    The ratio is compared as it is logged, so that 3 ATRs over 1.5 ATRs are 2 whatever the floats' last digits.
    """
    if entry.is_roll:
        return None
    terms, least = entry.terms, entry.view.risk.exact["min_reward_to_risk"]
    price = exact(expected_fill(terms, entry.price, entry.side))
    risk = _away(price, terms.stop_price, terms.stop_distance, -entry.side)
    reward = _away(price, terms.target_price, terms.target_distance, entry.side)
    if risk <= ZERO or reward <= ZERO:
        return Reading(not least, figure(least), "no stop" if risk <= ZERO else "no target")
    ratio, tick = figure(divide(reward, risk)), price_step(price, entry.instrument.tick_size)
    # a confirmed entry's levels have been rounded to ticks, which must not fail what passed as a proposal
    is_rounded = isinstance(terms, Sizing) and add(reward, tick) > multiply(least, subtract(risk, tick))
    return Reading(is_rounded or Decimal(ratio) >= least, figure(least), ratio)


def _away(price: Decimal, level: Decimal | float | None, distance: Decimal | float | None, side: int) -> Decimal:
    """Return how far a level is above (side 1) or below (-1) a price; 0 if there is no level."""
    return multiply(subtract(_decimal(level), price), side) if level else _decimal(distance or ZERO)


def _decimal(number: Decimal | float) -> Decimal:
    return number if isinstance(number, Decimal) else exact(number)


# Checks that reduce. Each measure returns the largest notional that its limit leaves for an entry.
# Entries in flight count as filled, at the last price or their own if that is higher, and exits as not filled.
# The exception is the other side of the entry's own instrument, which the same proposal closes.


def position_exposure(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional in the instrument."""
    return (_share(entry, name, entry.view.risk.exact[name], entry.open_notional),)


def gross_exposure(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional of all positions, long plus short."""
    return (_share(entry, name, entry.view.risk.exact[name], _used(entry, View.largest_notional), _any_exit),)


def net_exposure(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional on the entry's side less that of the hedges."""
    limit, used = entry.view.risk.exact[name], _used(entry, View.net_notional, entry.side)
    return (_share(entry, name, limit, used, lambda order: SIGN[order.side] == -entry.side),)


def group_exposure(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the gross notional of each group that the instrument is in. A hedge earns no credit here."""
    for label, group in entry.view.risk.limits.groups.items():
        if _is_named(entry.view, entry.index, group.instruments):
            used = _used(entry, _in_group, label)
            yield _share(
                entry, f"{name}.{label}", exact(group.max_exposure_pct), used, _exit_among(entry, group.instruments)
            )


def _in_group(view: View, k: int, label: str) -> Decimal:
    return view.largest_notional(k) if _is_named(view, k, view.risk.limits.groups[label].instruments) else ZERO


def max_quantity(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the units that are held, long plus short, in all listings that a limit names."""
    unit, view = entry.unit, entry.view
    limits = [
        (most, view.total(_units, key, but=view.listings[entry.index]), key)
        for key, most in view.risk.limits.max_quantity.items()
        if _is_named(view, entry.index, [key])
    ]
    if limits:
        most, elsewhere, key = min(limits, key=lambda limit: subtract(limit[0], limit[1]))
        used = add(entry.open_notional, multiply(elsewhere, unit))
        room, eases = subtract(multiply(most, unit), used), _exit_among(entry, [key])
        yield Bound(
            name, most, room, after=lambda size: divide(add(used, size), unit), is_notional=False, is_eased_by=eases
        )


def _units(view: View, k: int, key: str) -> Decimal:
    return view.largest_quantity(k) if _is_named(view, k, [key]) else ZERO


def _is_named(view: View, k: int, names: Container[str]) -> bool:
    """Return whether one of an instrument's listings is named, so that routing is no way around a limit."""
    return any(view.book.instruments[each].is_among(names) for each in view.listings[k])


def _any_exit(order: Order) -> bool:
    return True


def _exit_among(entry: Entry, names: Container[str]) -> Callable[[Order], bool]:
    return lambda order: _is_named(entry.view, order.index, names)


def order_notional(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional of the order."""
    most = entry.view.risk.exact[name]
    return (Bound(name, most, most, after=lambda size: size),)


def leverage(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional per unit of the margin that is free after the fee."""
    instrument, free, fee = entry.instrument, _free(entry), _fee(entry.view, entry.index, entry.side)
    most = largest_entry(instrument, free, entry.view.fee_bps(entry.index, entry.side))

    def after(notional: Decimal) -> Decimal | None:
        left = subtract(free, multiply(notional, fee))
        return divide(notional, left) if left > ZERO else None

    return (
        Bound(name, Decimal(instrument.leverage), floor_to_step(most, COST_STEP), after=after, is_eased_by=_any_exit),
    )


def free_cash(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound what the entry and its fee take from free cash. A short sale on spot ties up its whole notional."""
    least, free = entry.view.risk.exact[name], subtract(_free(entry), _fees_due(entry))
    rate = add(_initial(entry.instrument), _fee(entry.view, entry.index, entry.side))
    most = floor_to_step(divide(subtract(free, percent_of(entry.equity, least)), rate), COST_STEP)

    def after(size: Decimal) -> Decimal | None:
        return _pct(subtract(free, multiply(size, rate)), entry.equity)

    return (Bound(name, least, most, after=after, is_eased_by=_any_exit),)


def margin_used(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the initial or the maintenance margin of all perpetuals and futures, at their last prices."""
    if entry.instrument.kind != "spot":
        view, rate_of = entry.view, _MARGIN_RATES[name]
        rate = rate_of(entry.instrument)
        others = view.total(_margin_of, rate_of, but=view.listings[entry.index])
        limit, used = view.risk.exact[name], add(others, multiply(entry.open_notional, rate))
        most = to_step(divide(subtract(percent_of(entry.equity, limit), used), rate), COST_STEP)
        yield Bound(
            name,
            limit,
            most,
            after=lambda size: _pct(add(used, multiply(size, rate)), entry.equity),
            is_eased_by=lambda order: view.book.instruments[order.index].kind != "spot",
        )


def _margin_of(view: View, k: int, rate_of: Callable[[Instrument], Decimal]) -> Decimal:
    instrument = view.book.instruments[k]
    return ZERO if instrument.kind == "spot" else multiply(view.largest_notional(k), rate_of(instrument))


def cross_distance(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the entry so that the account survives a move against all of its cross positions at once.

    The distance is the margin above maintenance over what a move of 100 % would take of it. Spot and isolated entries
    are bounded too, since they take their cash from the same account.
    """
    view, instrument, least = entry.view, entry.instrument, entry.view.risk.exact[name]
    free, own = subtract(_free(entry), _fees_due(entry)), view.listings[entry.index]
    spare = total((free, view.total(_cross_spare, but=own), _cross_spare(view, entry.index, entry.open_notional)))
    at_risk = add(view.total(_cross_risk, but=own), _cross_risk(view, entry.index, entry.open_notional))
    is_cross = view.holding(entry.index).is_cross
    takes = add(
        _maintenance(instrument) if is_cross else _initial(instrument), _fee(entry.view, entry.index, entry.side)
    )
    risks = _loss(instrument, entry.side) if is_cross else ZERO

    def after(size: Decimal) -> Decimal | None:
        return _pct(subtract(spare, multiply(size, takes)), add(at_risk, multiply(size, risks)))

    if at_risk or risks:
        most = divide(subtract(spare, percent_of(at_risk, least)), add(takes, percent_of(risks, least)))
        yield Bound(name, least, floor_to_step(most, COST_STEP), after=after, is_eased_by=_any_exit)


def withdrawable(view: View) -> Decimal:
    """Return the cash that can be paid out. Contracts keep their initial margin, and the limits on margin hold."""
    cash, equity, limits = view.cash(), view.equity(), view.risk.exact
    if not view.total(_margin_of, _initial):
        return min(cash, equity)
    free = add(cash, view.total(_frees))  # an entry may fill before its cancel arrives
    amounts = [free, equity]
    for name, rate_of in _MARGIN_RATES.items():
        if most := limits.get(name):
            amounts.append(subtract(equity, divide(multiply(view.total(_margin_of, rate_of), HUNDRED), most)))
    needed = percent_of(view.total(_cross_risk), limits.get("min_liquidation_distance_pct", ZERO))
    return min(*amounts, subtract(add(free, view.total(_cross_spare)), needed))


def _cross_spare(view: View, k: int, notional: Decimal | None = None) -> Decimal:
    """Return a cross position's initial margin less its maintenance margin; by default at its largest notional."""
    instrument, size = view.book.instruments[k], view.largest_notional(k) if notional is None else notional
    return (
        multiply(size, subtract(_initial(instrument), _maintenance(instrument))) if view.holding(k).is_cross else ZERO
    )


def _cross_risk(view: View, k: int, notional: Decimal | None = None) -> Decimal:
    """Return what a move of 100 % against a cross position would take of the spare margin."""
    instrument, size = view.book.instruments[k], view.largest_notional(k) if notional is None else notional
    return multiply(size, _loss(instrument, -1 if view.open_on(k, -1) else 1)) if view.holding(k).is_cross else ZERO


def _initial(instrument: Instrument) -> Decimal:
    return divide(1, instrument.leverage)


def _maintenance(instrument: Instrument) -> Decimal:
    return divide(exact(instrument.maintenance_margin_pct), HUNDRED)


_MARGIN_RATES = {"max_initial_margin_pct": _initial, "max_maintenance_margin_pct": _maintenance}


def _loss(instrument: Instrument, side: int) -> Decimal:
    """Return the spare margin that an adverse move takes per unit: the loss, and the change in maintenance margin."""
    return subtract(1, multiply(_maintenance(instrument), side))


def _share(
    entry: Entry, name: str, limit: Decimal, used: Decimal, is_eased_by: Callable[[Order], bool] | None = None
) -> Bound:
    """Return the bound that keeps `used` plus the entry within `limit` percent of equity."""
    equity = entry.equity
    most = subtract(percent_of(equity, limit), used)
    return Bound(name, limit, most, after=lambda size: _pct(add(used, size), equity), is_eased_by=is_eased_by)


def _pct(part: Decimal, whole: Decimal) -> Decimal | None:
    return divide(multiply(part, HUNDRED), whole) if whole else None


def _used(entry: Entry, amount_of: Callable[..., Decimal], *terms: object) -> Decimal:
    """Return what the other instruments, and the position that an entry adds to, use of a limit.

    Other listings of the entry's symbol must be flat.
    """
    return add(entry.view.total(amount_of, *terms, but=entry.view.listings[entry.index]), entry.open_notional)


def _fee(view: View, k: int, side: int) -> Decimal:
    """Return the taker fee of the `k`-th instrument per unit of notional."""
    return divide(exact(view.fee_bps(k, side)), 10_000)


def _min_fee(view: View, k: int) -> Decimal:
    return multiply(view.book.venue.at(view.instruments[k]).min_fee, view.rate(k))


def _order_fee(view: View, k: int, side: int, notional: Decimal) -> Decimal:
    """Return the most that an order pays. The minimum counts on top, since it does not cover taxes."""
    return add(multiply(notional, _fee(view, k, side)), _min_fee(view, k)) if notional else ZERO


def _unfilled(view: View, k: int) -> Decimal:
    """Return the notional that an instrument's entries in flight may add."""
    return multiply(subtract(view.largest_quantity(k), magnitude(view.portfolio.quantity(k))), view.largest_unit(k))


def _fees_in_flight(view: View, k: int) -> Decimal:
    return _order_fee(view, k, 1 if view.open_on(k, 1) > view.open_on(k, -1) else -1, _unfilled(view, k))


def _fees_due(entry: Entry) -> Decimal:
    """Return the fees of the entries in flight, and of the exit if this entry reverses a position."""
    view, k = entry.view, entry.index
    if entry.open_notional:
        return view.total(_fees_in_flight)
    return add(view.total(_fees_in_flight, but=(k,)), _order_fee(view, k, entry.side, magnitude(view.value(k))))


def _frees(view: View, k: int) -> Decimal:
    """Return what an instrument adds to free cash, which pays every notional in full. An entry in flight takes some."""
    holding = view.holding(k)
    return subtract(available(ZERO, (holding,)), divide(_unfilled(view, k), holding.instrument.leverage))


def _free(entry: Entry) -> Decimal:
    """Return the cash that no position or entry in flight needs as payment or initial margin, less `min_fee`."""
    view, k = entry.view, entry.index
    freed = view.total(_frees) if entry.open_notional else add(view.total(_frees, but=(k,)), view.value(k))
    return subtract(add(view.cash(), freed), _min_fee(view, k))


# The limits that instruments share, for judging many entries at once


class Shared(NamedTuple):
    """A limit on a sum over instruments."""

    name: str
    pct: Decimal
    """The most that the sum may be, in percent of equity."""
    room: Decimal
    """What positions and working orders leave of that, in the book's currency."""
    takes: Callable[[int, int], Decimal]
    """Returns what a unit of notional adds to the sum, given the instrument and the side."""


def shared_limits(view: View, entered: Iterable[int] = ()) -> Iterator[Shared]:
    """Yield the shared limits that are set. Each of the instruments in `entered` is about to pay a minimum fee."""
    limits, equity, instruments = view.risk.exact, max(view.equity(), ZERO), view.book.instruments

    def shared(name: str, pct: Decimal, used: Decimal, takes: Callable[[int, int], Decimal]) -> Shared:
        return Shared(name, pct, subtract(percent_of(equity, pct), used), takes)

    def net(name: str, side: int) -> Shared:
        return shared(name, limits[name], view.total(View.net_notional, side), lambda _, own: Decimal(own * side))

    def group(label: str) -> Shared:
        own = view.risk.limits.groups[label]
        pct, used = exact(own.max_exposure_pct), view.total(_in_group, label)
        return shared(f"groups.{label}", pct, used, lambda k, _: Decimal(_is_named(view, k, own.instruments)))

    def margin(name: str, rate_of: Callable[[Instrument], Decimal]) -> Shared:
        rates = [ZERO if each.kind == "spot" else rate_of(each) for each in instruments]
        return shared(name, limits[name], view.total(_margin_of, rate_of), lambda k, _: rates[k])

    yield shared("max_exposure_pct", limits["max_exposure_pct"], view.total(View.largest_notional), lambda *_: ONE)
    yield from (net("max_net_exposure_pct", side) for side in (1, -1) if "max_net_exposure_pct" in limits)
    yield from map(group, view.risk.limits.groups)
    yield from (margin(name, rate_of) for name, rate_of in _MARGIN_RATES.items() if name in limits)
    if "min_cash_pct" in limits or view.has_derivatives:
        fees = add(view.total(_fees_in_flight), total(_min_fee(view, k) for k in entered))
        yield shared(
            "min_cash_pct" if "min_cash_pct" in limits else "leverage",
            subtract(HUNDRED, limits.get("min_cash_pct", ZERO)),
            subtract(add(equity, fees), add(view.cash(), view.total(_frees))),
            lambda k, side: add(_initial(instruments[k]), _fee(view, k, side) if view.price(k) else ZERO),
        )


# The table


def _margined(book: Book) -> bool:
    return book.has_derivatives


def _logged(book: Book) -> bool:
    return book.risk.log_checks


def _routed(book: Book) -> bool:
    return book.execution.route


CHECKS: tuple[Rejects | Reduces, ...] = (
    Rejects("kill switch", "", killed),
    Rejects("paused", "", paused),
    Rejects("breaker", "", breaker),
    Rejects("breaker", "max_daily_loss_pct", daily_loss, _logged),
    Rejects("breaker", "max_drawdown_pct", drawdown, _logged),
    Rejects("restricted", "restricted", restricted),
    Rejects("not the current contract", "expiry", contract, _margined),
    Rejects(NO_MEMBER, "member", membership, lambda book: book.has_members),
    Rejects("not shortable", "", short_sale, lambda book: not all(each.shortable for each in book.instruments)),
    Rejects("the venue is closed", "hours", hours),
    Rejects(
        DAY_IS_ENDING, "strategy.flat_before_close_min", end_of_day, lambda book: book.strategy.flat_before_close_min
    ),
    Rejects("the old position is still closing", "", old_position),
    Rejects(WAITING_FOR_VOTE, "", vote, lambda book: book.waits_for_votes),
    Rejects("price below one tick", "tick_size", tick),
    Rejects("stale price", "max_price_age_s", price_age),
    Rejects("no exchange rate", "", exchange_rate, lambda book: bool(book.conversions)),
    Rejects("breaker", "", halt_elsewhere, _routed),
    Rejects("the old position is still closing", "", held_elsewhere, _routed),
    Rejects("too many orders", "max_orders_per_day", orders_today),
    Rejects("too many open orders", "max_open_orders", open_orders),
    Rejects("outside the price collar", "collar_last_bps", from_last),
    Rejects("outside the price collar", "collar_mid_bps", from_mid),
    Rejects("the price has passed the stop", "stop_price", stop),
    Rejects("the stop is too wide", "stop_distance", stop_distance),
    Rejects("the price has passed the target", "target_price", target),
    Rejects("too little reward for the risk", "min_reward_to_risk", reward_to_risk),
    Rejects("too close to liquidation", "min_liquidation_distance_pct", isolated_distance, _margined),
    Reduces("position size", "max_quantity", max_quantity),
    Reduces("exposure per instrument", "max_position_pct", position_exposure),
    Reduces("gross exposure", "max_exposure_pct", gross_exposure),
    Reduces("net exposure", "max_net_exposure_pct", net_exposure),
    Reduces("group exposure", "groups", group_exposure),
    Reduces("available cash", "min_cash_pct", free_cash),
    Reduces("leverage", "leverage", leverage, _margined),
    Reduces("initial margin", "max_initial_margin_pct", margin_used, _margined),
    Reduces("maintenance margin", "max_maintenance_margin_pct", margin_used, _margined),
    Reduces("distance to liquidation", "min_liquidation_distance_pct", cross_distance, _margined),
    Reduces("order notional", "max_order_notional", order_notional),
)
"""Every check, in the order in which it is applied. A row is off, and costs nothing, if its setting under `risk` or
`breakers` is empty or if `only` is false for the book."""
