"""The measures of the checks that reduce. Each returns the largest notional that its limit leaves for an entry.

Entries in flight count as filled at the last price, and exits as not filled. The exception is the other side of the
entry's own instrument, which the same proposal closes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal

from quorum.agents.risk.checks.entry import Entry
from quorum.agents.rules.margin import available, largest_entry
from quorum.agents.rules.money import (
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
)
from quorum.agents.rules.sizing import Bound

HUNDRED = Decimal(100)


def position(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional in the instrument."""
    return (_share(entry, name, entry.facts.exact[name], entry.held),)


def gross(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional of all positions, long plus short."""
    used = entry.held
    for _, notional in _others(entry):
        used = add(used, notional)
    return (_share(entry, name, entry.facts.exact[name], used),)


def order(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional of the order."""
    most = entry.facts.exact[name]
    return (Bound(name, most, most, after=lambda notional: notional),)


def leverage(entry: Entry, name: str) -> Iterable[Bound]:
    """Bound the notional per unit of the margin that is free after the fee."""
    instrument, free, fee = entry.instrument, _free(entry), _fee(entry, entry.index)
    most = largest_entry(instrument, free, entry.facts.book.venue.at(instrument.id).taker_bps)

    def after(notional: Decimal) -> Decimal | None:
        left = subtract(free, multiply(notional, fee))
        return divide(notional, left) if left > ZERO else None

    return (Bound(name, Decimal(instrument.leverage), floor_to_step(most, COST_STEP), after=after),)


def _share(entry: Entry, name: str, limit: Decimal, used: Decimal) -> Bound:
    """Return the bound that keeps `used` plus the entry within `limit` percent of equity."""
    most = subtract(percent_of(entry.equity, limit), used)
    return Bound(name, limit, most, "", lambda notional: _pct(add(used, notional), entry.equity))


def _pct(part: Decimal, whole: Decimal) -> Decimal | None:
    return divide(multiply(part, HUNDRED), whole) if whole else None


def _others(entry: Entry) -> Iterator[tuple[int, Decimal]]:
    """Yield each other instrument and the largest notional that it may reach. Other listings must be flat anyway."""
    orders, portfolio = entry.facts.orders, entry.facts.portfolio
    for k in range(len(orders.listings)):
        if k not in orders.listings[entry.index]:
            yield k, multiply(orders.most(k), portfolio.unit(k))


def _fee(entry: Entry, k: int) -> Decimal:
    """Return the taker fee of the `k`-th instrument per unit of notional."""
    book = entry.facts.book
    return divide(exact(book.venue.at(book.instruments[k].id).taker_bps), 10_000)


def _unfilled(entry: Entry) -> Iterator[tuple[int, Decimal]]:
    """Yield each instrument whose position stays, and the notional that its entries in flight may add."""
    orders, portfolio = entry.facts.orders, entry.facts.portfolio
    for k in range(len(orders.listings)):
        if k != entry.index or entry.held:
            yield k, multiply(subtract(orders.most(k), magnitude(portfolio.quantity(k))), portfolio.unit(k))


def _free(entry: Entry) -> Decimal:
    """Return the cash that no position or entry in flight needs as payment or initial margin."""
    portfolio, index = entry.facts.portfolio, entry.index
    closed = ZERO if entry.held else multiply(portfolio.quantity(index), portfolio.unit(index))
    cash, holdings = add(portfolio.state.cash, closed), []
    for k, unfilled in _unfilled(entry):
        holdings.append(entry.facts.holding(k))
        cash = subtract(cash, divide(unfilled, holdings[-1].instrument.leverage))
    return available(cash, holdings)
