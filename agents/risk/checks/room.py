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
from quorum.agents.common.sizing import Bound
from quorum.agents.state.entry import Entry
from quorum.agents.state.view import View
from quorum.schemas.book.book import Instrument

HUNDRED = Decimal(100)


def position(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional in the instrument."""
    return (_share(entry, name, entry.view.risk.exact[name], entry.held),)


def gross(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional of all positions, long plus short."""
    used = entry.held
    for _, notional in _others(entry):
        used = add(used, notional)
    return (_share(entry, name, entry.view.risk.exact[name], used),)


def net(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional on the entry's side less that of the hedges."""
    others = total(entry.view.leaning(k, entry.side) for k, _ in _others(entry))
    return (_share(entry, name, entry.view.risk.exact[name], add(others, entry.held)),)


def groups(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the gross notional of each group that the instrument is in. A hedge earns no credit here."""
    for label, group in entry.view.risk.limits.groups.items():
        if _is_named(entry, entry.index, group.instruments):
            others = total(notional for k, notional in _others(entry) if _is_named(entry, k, group.instruments))
            yield _share(entry, f"{name}.{label}", exact(group.max_exposure_pct), add(others, entry.held))


def quantity(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the units that are held, long plus short, in all listings that a limit names."""
    unit, view = multiply(entry.price, entry.instrument.multiplier), entry.view
    limits = [
        (most, total(view.most(k) for k, _ in _others(entry) if _is_named(entry, k, [key])))
        for key, most in entry.view.risk.limits.max_quantity.items()
        if _is_named(entry, entry.index, [key])
    ]
    if limits:
        most, elsewhere = min(limits, key=lambda limit: subtract(*limit))
        used = add(entry.held, multiply(elsewhere, unit))
        room = subtract(multiply(most, unit), used)
        yield Bound(name, most, room, after=lambda notional: divide(add(used, notional), unit), is_notional=False)


def _is_named(entry: Entry, k: int, names: Container[str]) -> bool:
    """Return whether one of an instrument's listings is named, so that routing is no way around a limit."""
    return any(entry.view.book.instruments[each].is_among(names) for each in entry.view.listings[k])


def order(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional of the order."""
    most = entry.view.risk.exact[name]
    return (Bound(name, most, most, after=lambda notional: notional),)


def leverage(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional per unit of the margin that is free after the fee."""
    instrument, free, fee = entry.instrument, _free(entry), _fee(entry, entry.index)
    most = largest_entry(instrument, free, entry.view.book.venue.at(instrument.id).taker_bps)

    def after(notional: Decimal) -> Decimal | None:
        left = subtract(free, multiply(notional, fee))
        return divide(notional, left) if left > ZERO else None

    return (Bound(name, Decimal(instrument.leverage), floor_to_step(most, COST_STEP), after=after),)


def cash(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound what the entry and its fee take from free cash. A short sale on spot ties up its whole notional."""
    least, free = entry.view.risk.exact[name], subtract(_free(entry), _fees_due(entry))
    rate = add(_initial(entry.instrument), _fee(entry, entry.index))
    most = floor_to_step(divide(subtract(free, percent_of(entry.equity, least)), rate), COST_STEP)
    return (Bound(name, least, most, after=lambda size: _pct(subtract(free, multiply(size, rate)), entry.equity)),)


def initial_margin(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the initial margin of all perpetuals and futures, at their last prices."""
    return _margin(entry, name, _initial)


def maintenance_margin(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound their maintenance margin."""
    return _margin(entry, name, _maintenance)


def _margin(entry: Entry, name: str, rate_of: Callable[[Instrument], Decimal]) -> Iterator[Bound]:
    if entry.instrument.kind != "spot":
        limit, rate, listed = entry.view.risk.exact[name], rate_of(entry.instrument), entry.view.book.instruments
        sizes = (*_others(entry), (entry.index, entry.held))
        used = total(multiply(size, rate_of(listed[k])) for k, size in sizes if listed[k].kind != "spot")
        most = to_step(divide(subtract(percent_of(entry.equity, limit), used), rate), COST_STEP)
        yield Bound(name, limit, most, after=lambda size: _pct(add(used, multiply(size, rate)), entry.equity))


def cross_distance(entry: Entry, name: str) -> Iterator[Bound]:
    """Bound the entry so that the account survives a move against all of its cross positions at once.

    The distance is the margin above maintenance over what a move of 100 % would take of it. Spot and isolated entries
    are bounded too, since they take their cash from the same account.
    """
    view, instrument, least = entry.view, entry.instrument, entry.view.risk.exact[name]
    free = subtract(_free(entry), _fees_due(entry))
    spare, at_risk = _cross_margin(view, free, (*_others(entry), (entry.index, entry.held)))
    is_cross = view.holding(entry.index).is_cross
    takes = add(_maintenance(instrument) if is_cross else _initial(instrument), _fee(entry, entry.index))
    risks = _loss(instrument, entry.side) if is_cross else ZERO

    def after(size: Decimal) -> Decimal | None:
        return _pct(subtract(spare, multiply(size, takes)), add(at_risk, multiply(size, risks)))

    if at_risk or risks:
        most = divide(subtract(spare, percent_of(at_risk, least)), add(takes, percent_of(risks, least)))
        yield Bound(name, least, floor_to_step(most, COST_STEP), after=after)


def withdrawable(view: View) -> Decimal:
    """Return the cash that can be paid out. Contracts keep their initial margin, and the limits on margin hold."""
    portfolio, listed = view.portfolio, view.book.instruments
    equity, holdings = view.equity(), [view.holding(k) for k in range(len(listed))]
    sizes = [multiply(view.most(k), view.unit(k)) for k in range(len(listed))]
    contracts = [(k, size) for k, size in enumerate(sizes) if size and listed[k].kind != "spot"]
    if not contracts:
        return min(portfolio.cash, equity)
    free = available(portfolio.cash, holdings)
    for held, size in zip(holdings, sizes, strict=True):  # an entry may fill before its cancel arrives
        free = subtract(free, divide(subtract(size, magnitude(held.value)), held.instrument.leverage))
    amounts = [free, equity]
    for name, rate_of in (("max_initial_margin_pct", _initial), ("max_maintenance_margin_pct", _maintenance)):
        if most := view.risk.exact.get(name):
            used = total(multiply(size, rate_of(listed[k])) for k, size in contracts)
            amounts.append(subtract(equity, divide(multiply(used, HUNDRED), most)))
    spare, at_risk = _cross_margin(view, free, contracts)
    return min(
        *amounts, subtract(spare, percent_of(at_risk, view.risk.exact.get("min_liquidation_distance_pct", ZERO)))
    )


def _cross_margin(view: View, free: Decimal, sizes: Iterable[tuple[int, Decimal]]) -> tuple[Decimal, Decimal]:
    """Return the margin above maintenance, and what a move of 100 % against the cross positions would take of it."""
    spare, at_risk = free, ZERO
    for k, size in sizes:
        if view.holding(k).is_cross:
            instrument, side = view.book.instruments[k], -1 if view.open_on(k, -1) else 1
            spare = add(spare, multiply(size, subtract(_initial(instrument), _maintenance(instrument))))
            at_risk = add(at_risk, multiply(size, _loss(instrument, side)))
    return spare, at_risk


def _initial(instrument: Instrument) -> Decimal:
    return divide(1, instrument.leverage)


def _maintenance(instrument: Instrument) -> Decimal:
    return divide(exact(instrument.maintenance_margin_pct), HUNDRED)


def _loss(instrument: Instrument, side: int) -> Decimal:
    """Return the spare margin that an adverse move takes per unit: the loss, and the change in maintenance margin."""
    return subtract(1, multiply(_maintenance(instrument), side))


def _share(entry: Entry, name: str, limit: Decimal, used: Decimal) -> Bound:
    """Return the bound that keeps `used` plus the entry within `limit` percent of equity."""
    most = subtract(percent_of(entry.equity, limit), used)
    return Bound(name, limit, most, "", lambda notional: _pct(add(used, notional), entry.equity))


def _pct(part: Decimal, whole: Decimal) -> Decimal | None:
    return divide(multiply(part, HUNDRED), whole) if whole else None


def _others(entry: Entry) -> Iterator[tuple[int, Decimal]]:
    """Yield each other active instrument and the largest notional that it may reach. Other listings must be flat."""
    view = entry.view
    for k in view.active():
        if k not in view.listings[entry.index]:
            yield k, multiply(view.most(k), view.unit(k))


def _fee(entry: Entry, k: int) -> Decimal:
    """Return the taker fee of the `k`-th instrument per unit of notional."""
    book = entry.view.book
    return divide(exact(book.venue.at(book.instruments[k].id).taker_bps), 10_000)


def _fees_due(entry: Entry) -> Decimal:
    """Return the fees of the entries in flight, and of the exit if this entry reverses a position."""
    closed = ZERO if entry.held else magnitude(entry.view.holding(entry.index).value)
    return total(multiply(size, _fee(entry, k)) for k, size in (*_unfilled(entry), (entry.index, closed)))


def _unfilled(entry: Entry) -> Iterator[tuple[int, Decimal]]:
    """Yield each instrument whose position stays, and the notional that its entries in flight may add."""
    view, portfolio = entry.view, entry.view.portfolio
    for k in view.active():
        if k != entry.index or entry.held:
            yield k, multiply(subtract(view.most(k), magnitude(portfolio.quantity(k))), view.unit(k))


def _free(entry: Entry) -> Decimal:
    """Return the cash that no position or entry in flight needs as payment or initial margin."""
    view, portfolio, index = entry.view, entry.view.portfolio, entry.index
    closed = ZERO if entry.held else multiply(portfolio.quantity(index), view.unit(index))
    cash, holdings = add(portfolio.cash, closed), []
    for k, unfilled in _unfilled(entry):
        holdings.append(entry.view.holding(k))
        cash = subtract(cash, divide(unfilled, holdings[-1].instrument.leverage))
    return available(cash, holdings)
