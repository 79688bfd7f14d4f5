"""The measures of the checks that reduce. Each returns the largest notional that its limit leaves for an entry.

Entries in flight count as filled at the last price, and exits as not filled. The exception is the other side of the
entry's own instrument, which the same proposal closes.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from decimal import Decimal

from quorum.agents.common.margin import available, largest_entry
from quorum.agents.common.money import (
    COST_STEP,
    ZERO,
    add,
    divide,
    exact,
    floor_to_step,
    magnitude,
    multiply,
    percent_of,
    subtract,
    to_step,
    total,
)
from quorum.agents.common.order import SIGN, Order
from quorum.agents.state.entry import Bound, Entry
from quorum.agents.state.view import View
from quorum.schemas.book.book import Instrument

HUNDRED = Decimal(100)


def position(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional in the instrument."""
    return (_share(entry, name, entry.view.risk.exact[name], entry.held),)


def gross(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional of all positions, long plus short."""
    return (_share(entry, name, entry.view.risk.exact[name], _used(entry, View.largest_notional), _any_exit),)


def net(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional on the entry's side less that of the hedges."""
    limit, used = entry.view.risk.exact[name], _used(entry, View.leaning, entry.side)
    return (_share(entry, name, limit, used, lambda order: SIGN[order.side] == -entry.side),)


def groups(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the gross notional of each group that the instrument is in. A hedge earns no credit here."""
    for label, group in entry.view.risk.limits.groups.items():
        if _is_named(entry.view, entry.index, group.instruments):
            used = _used(entry, _in_group, label)
            yield _share(
                entry, f"{name}.{label}", exact(group.max_exposure_pct), used, _exit_among(entry, group.instruments)
            )


def _in_group(view: View, k: int, label: str) -> Decimal:
    return view.largest_notional(k) if _is_named(view, k, view.risk.limits.groups[label].instruments) else ZERO


def quantity(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the units that are held, long plus short, in all listings that a limit names."""
    unit, view = entry.unit, entry.view
    limits = [
        (most, view.total(_units, key, but=view.listings[entry.index]), key)
        for key, most in view.risk.limits.max_quantity.items()
        if _is_named(view, entry.index, [key])
    ]
    if limits:
        most, elsewhere, key = min(limits, key=lambda limit: subtract(limit[0], limit[1]))
        used = add(entry.held, multiply(elsewhere, unit))
        room, eases = subtract(multiply(most, unit), used), _exit_among(entry, [key])
        yield Bound(
            name, most, room, after=lambda size: divide(add(used, size), unit), is_notional=False, is_eased_by=eases
        )


def _units(view: View, k: int, key: str) -> Decimal:
    return view.most(k) if _is_named(view, k, [key]) else ZERO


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
    instrument, free, fee = entry.instrument, _free(entry), _fee(entry.view, entry.index)
    most = largest_entry(instrument, free, entry.view.book.venue.at(instrument.id).taker_bps)

    def after(notional: Decimal) -> Decimal | None:
        left = subtract(free, multiply(notional, fee))
        return divide(notional, left) if left > ZERO else None

    return (
        Bound(name, Decimal(instrument.leverage), floor_to_step(most, COST_STEP), after=after, is_eased_by=_any_exit),
    )


def cash(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound what the entry and its fee take from free cash. A short sale on spot ties up its whole notional."""
    least, free = entry.view.risk.exact[name], subtract(_free(entry), _fees_due(entry))
    rate = add(_initial(entry.instrument), _fee(entry.view, entry.index))
    most = floor_to_step(divide(subtract(free, percent_of(entry.equity, least)), rate), COST_STEP)

    def after(size: Decimal) -> Decimal | None:
        return _pct(subtract(free, multiply(size, rate)), entry.equity)

    return (Bound(name, least, most, after=after, is_eased_by=_any_exit),)


def initial_margin(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the initial margin of all perpetuals and futures, at their last prices."""
    return _margin(entry, name, _initial)


def maintenance_margin(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound their maintenance margin."""
    return _margin(entry, name, _maintenance)


def _margin(entry: Entry, name: str, rate_of: Callable[[Instrument], Decimal]) -> Iterator[Bound]:
    if entry.instrument.kind != "spot":
        view, rate = entry.view, rate_of(entry.instrument)
        others = view.total(_margin_of, rate_of, but=view.listings[entry.index])
        limit, used = view.risk.exact[name], add(others, multiply(entry.held, rate))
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
    spare = total((free, view.total(_cross_spare, but=own), _cross_spare(view, entry.index, entry.held)))
    at_risk = add(view.total(_cross_risk, but=own), _cross_risk(view, entry.index, entry.held))
    is_cross = view.holding(entry.index).is_cross
    takes = add(_maintenance(instrument) if is_cross else _initial(instrument), _fee(entry.view, entry.index))
    risks = _loss(instrument, entry.side) if is_cross else ZERO

    def after(size: Decimal) -> Decimal | None:
        return _pct(subtract(spare, multiply(size, takes)), add(at_risk, multiply(size, risks)))

    if at_risk or risks:
        most = divide(subtract(spare, percent_of(at_risk, least)), add(takes, percent_of(risks, least)))
        yield Bound(name, least, floor_to_step(most, COST_STEP), after=after, is_eased_by=_any_exit)


def withdrawable(view: View) -> Decimal:
    """Return the cash that can be paid out. Contracts keep their initial margin, and the limits on margin hold."""
    cash, equity, limits = view.portfolio.cash, view.equity(), view.risk.exact
    if not view.total(_margin_of, _initial):
        return min(cash, equity)
    free = add(cash, view.total(_frees))  # an entry may fill before its cancel arrives
    amounts = [free, equity]
    for name, rate_of in (("max_initial_margin_pct", _initial), ("max_maintenance_margin_pct", _maintenance)):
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
    return add(entry.view.total(amount_of, *terms, but=entry.view.listings[entry.index]), entry.held)


def _fee(view: View, k: int) -> Decimal:
    """Return the taker fee of the `k`-th instrument per unit of notional."""
    return divide(exact(view.book.venue.at(view.instruments[k]).taker_bps), 10_000)


def _unfilled(view: View, k: int) -> Decimal:
    """Return the notional that an instrument's entries in flight may add."""
    return multiply(subtract(view.most(k), magnitude(view.portfolio.quantity(k))), view.unit(k))


def _fees_in_flight(view: View, k: int) -> Decimal:
    return multiply(_unfilled(view, k), _fee(view, k))


def _fees_due(entry: Entry) -> Decimal:
    """Return the fees of the entries in flight, and of the exit if this entry reverses a position."""
    view, k = entry.view, entry.index
    if entry.held:
        return view.total(_fees_in_flight)
    return add(view.total(_fees_in_flight, but=(k,)), multiply(magnitude(view.value(k)), _fee(view, k)))


def _frees(view: View, k: int) -> Decimal:
    """Return what an instrument adds to free cash, which pays every notional in full. An entry in flight takes some."""
    held = view.holding(k)
    return subtract(available(ZERO, (held,)), divide(_unfilled(view, k), held.instrument.leverage))


def _free(entry: Entry) -> Decimal:
    """Return the cash that no position or entry in flight needs as payment or initial margin."""
    view, k = entry.view, entry.index
    freed = view.total(_frees) if entry.held else add(view.total(_frees, but=(k,)), view.value(k))
    return add(view.portfolio.cash, freed)
