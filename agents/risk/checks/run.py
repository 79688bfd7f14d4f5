"""Applies the table of checks to an entry, and records what each check measured if `risk.log_checks` is on."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from itertools import repeat
from operator import attrgetter

from msgspec.structs import asdict, replace

from quorum.agents.common.money import ZERO, add, divide, figure, floor_to_step, level_on_tick, multiply, plain, to_cent
from quorum.agents.common.order import SIGN
from quorum.agents.common.records import BARS
from quorum.agents.common.sizing import SCALINGS, SIDE_OF, WAITING_FOR_EXITS, Denial, Sizing
from quorum.agents.risk.checks.prices import collar_price
from quorum.agents.state.entry import Bound, Entry, Reduces, Rejects
from quorum.agents.state.view import View
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.decisions import Checked, Clamp, TradeProposed

OwnChecks = Callable[[int, Sizing, Decimal], list[Bound] | Denial]
"""Returns what a risk file's checks make of an entry, given the time and the notional that the table allows."""
_MOST, _IS_NOTIONAL = attrgetter("most"), attrgetter("is_notional")


class Checks:
    """The rows of the table that are on for a book under its present limits."""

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
        instrument, equity = view.book.instruments[index], max(view.equity(), ZERO)
        unit, calendar = multiply(price, instrument.multiplier), view.calendars[index]
        entry = Entry(view, is_trial, terms, now, index, instrument, side, price, unit, equity, calendar)
        if quantity := view.open_on(index, side):
            entry.adds_to, entry.held = quantity, multiply(quantity, unit)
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
        failed += _without_room(entry, self._bounds(entry)) if price else ()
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
        if not quantity or size < instrument.min_notional:
            denial = _too_small(instrument, quantity, notional, sizing.clamps)
            return replace(denial, checks=tuple(_without_room(entry, bounds))) if self._logs else denial
        room = plain(min(map(_MOST, filter(_IS_NOTIONAL, every))))
        sizing.quantity, sizing.max_notional = quantity, plain(add(room, entry.held)) if entry.held else room
        sizing.collar_price = collar_price(entry) if self._has_collar else None
        if limit := sizing.limit_price or sizing.collar_price:  # a venue values an order at its limit
            worth = multiply(quantity, multiply(limit, instrument.multiplier))
            if worth < instrument.min_notional:
                return Denial("too small", "min_notional", str(instrument.min_notional), str(to_cent(worth)))
        sizing.closes_at = entry.calendar.closes_at(entry.now) if entry.calendar else 0
        if self._logs:
            sizing.checks = (
                *entry.passed,
                *map(_measured, bounds, repeat(size)),
                Checked(limit="lot_size", limit_value=f"{instrument.lot_size:f}", value=f"{plain(quantity):f}"),
                Checked(limit="min_notional", limit_value=f"{instrument.min_notional:f}", value=figure(size)),
            )
        return None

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
    if wait and wait.reason == WAITING_FOR_EXITS and view.market.rows.item(own[0], BARS) >= wait.until_bar:
        return None
    held = view.portfolio.held.difference(own)
    exits = [order for order in view.orders.working.values() if order.role == "exit" and order.index in held]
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
    instrument, lot, unit = entry.instrument, entry.instrument.lot_size, entry.unit
    smallest = multiply(level_on_tick(divide(instrument.min_notional, unit), lot, 1) or lot, unit)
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
