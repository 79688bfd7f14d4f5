"""Decides which changes to its settings and limits a running book accepts, given its positions and orders.

The desk applies these rules when a change is journaled, the operator's tools before it is sent.
"""

from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from hashlib import sha256
from math import inf
from typing import NamedTuple

import msgspec

from quorum.ledger.money import CENT, ZERO, floor_to_step, magnitude, plain, remainder, subtract
from quorum.ledger.rates import is_bought_outright
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.code import with_code_as
from quorum.schemas.book.logins import with_hidden_logins
from quorum.schemas.book.risk import NUMERIC_LIMITS, RiskSettings, is_lower_bound
from quorum.schemas.book.settings import bounded
from quorum.schemas.currencies import money_of


class Outstanding(NamedTuple):
    """A book's position and orders in one instrument."""

    quantity: Decimal = ZERO
    orders: int = 0
    """Number of orders that are working or requested."""

    def __str__(self) -> str:
        """Describe the position and the orders in words."""
        orders = f"{self.orders} working order{'s' if self.orders > 1 else ''}" if self.orders else ""
        position = f"a position of {plain(self.quantity)}" if self.quantity else ""
        return " and ".join(filter(None, (position, orders)))


def misnamed(name: str, book: Book) -> str:
    """Return an error message if the settings `book` name another book than `name`, and otherwise an empty string."""
    return (
        "" if name == book.name else f"name: these are settings of {book.name}, sent to {name}; a book keeps its name"
    )


def settings_sha256(settings: str) -> str:
    """Return the SHA-256 of a book's settings, in hex. A change request quotes it to say which settings it replaces."""
    return sha256(settings.encode()).hexdigest()


def change_refusal(before: Book, after: Book, outstanding: Mapping[str, Outstanding], free: Decimal) -> str:
    """Return why a book with these holdings cannot switch to other settings, or an empty string.

    `free` is the cash that can be withdrawn.
    """
    if reason := _money_refusal(before, after):
        return reason
    paid_out = subtract(before.cash, after.cash)
    if paid_out > max(free, ZERO):
        most = plain(floor_to_step(max(free, ZERO), CENT))
        return (
            f"cash: {plain(paid_out)} cannot be paid out, as only {most} is free; lower `cash` by less, or close "
            "positions first"
        )

    # An instrument with a position or orders must keep the terms on which they were opened.
    now = {instrument.id: instrument for instrument in after.instruments}
    for then in before.instruments:
        what = outstanding.get(then.id, Outstanding())
        if what != Outstanding():
            reason = _instrument_refusal(then, now.get(then.id), what)
            if not reason and _lead(before, then.id) != _lead(after, then.id):
                reason = f"another listing's signal would take over {what}; close the position before changing routing"
            is_foreign = not reason and then.quoted_in not in ("", money_of(before.currency))
            if is_foreign and is_bought_outright(then, before) != is_bought_outright(then, after):
                reason = f"swaps decide whether cash is exchanged for it, so they cannot begin or end with {what}"
            if reason:
                return f"{then.id}: {reason}"

    # A rule that knows instruments by their index needs one list to be the start of the other.
    is_flat = all(what == Outstanding() for what in outstanding.values())
    shorter, longer = sorted(([each.id for each in book.instruments] for book in (before, after)), key=len)
    if _reads_places(after) and shorter != longer[: len(shorter)] and not is_flat:
        return (
            "instruments: the rule tells them apart by their place in the list, so another order could reverse open"
            " positions; add or remove only at the end, or close all positions first"
        )
    return ""


def _money_refusal(before: Book, after: Book) -> str:
    """Return why the book's history would be that of other money, or an empty string."""
    if before.currency != after.currency:
        return (
            f"currency: cash and positions are in {before.currency}; retire the book and begin one in {after.currency}"
        )
    if before.conversions and before.foreign_cash != after.foreign_cash:
        return f"foreign_cash: the book's balances were kept with `{before.foreign_cash}`; retire it and begin another"
    kept = _pairs(after)
    for currency, pairs in _pairs(before).items():
        if kept.get(currency) != pairs:
            return (
                f"instruments: the book's {currency} must still be converted by {' and '.join(pairs)}; keep that and"
                f" an instrument in {currency}, with `traded: false` if you like"
            )
    return _account_refusal(before, after)


def _account_refusal(before: Book, after: Book) -> str:
    """Return why the book's history would be that of another account, or an empty string."""
    if {each.testnet for each in before.accounts.values()} != {each.testnet for each in after.accounts.values()}:
        return (
            "accounts: a book cannot switch between paper and real money or a testnet; begin another under a new name"
        )

    # A venue or a contract may be added or removed. One that stays must still mean the same.
    for venue, account in before.accounts.items():
        if after.accounts.get(venue, account).name != account.name:
            return f"accounts.{venue}: the book's orders and fills are in {account.name}; begin another book"
        for id, contract in after.accounts.get(venue, account).contracts.items():
            if account.contracts.get(id, contract) != contract:
                return f"accounts.{venue}.contracts: {id} cannot become another contract; add that under a new id"
    return ""


def _pairs(book: Book) -> dict[str, list[str]]:
    """Return the ids of the pairs that convert each foreign currency."""
    return {currency: [book.instruments[k].id for k, _ in legs] for currency, legs in book.conversions.items() if legs}


def account_names(book: Book) -> set[str]:
    """Return names that tell a book's accounts from all others. A user's own executor has an account at each venue."""
    accounts = book.accounts.items()
    return {f"{each.name} at {venue}" if each.kind == "own" else each.name for venue, each in accounts}


def sharing_refusal(book: Book, others: Iterable[Book]) -> str:
    """Return why a book cannot use its accounts beside other books, or an empty string.

    A venue keeps one balance per currency and one position per contract, so two books could not be reconciled.
    """
    names = account_names(book)
    for other in others:
        shared = names & account_names(other)
        if shared and other.name != book.name:
            return (
                f"{other.name} already trades in the account {min(shared)}; retire it, or give {book.name} a"
                " subaccount and a `profile`"
            )
    return ""


def _lead(book: Book, instrument: str) -> str:
    """Return the instrument whose signal trades this one."""
    names = [each.id for each in book.instruments]
    return names[book.listings[names.index(instrument)][0]]


def _reads_places(book: Book) -> bool:
    """Return whether the order of a book's instruments may mean something to its rule."""
    rule = book.strategy.rule
    if not isinstance(rule, str) and rule.has_portfolio:
        return not rule.sees_symbols
    return not isinstance(rule, str) and rule.reads_places


def _instrument_refusal(before: Instrument, after: Instrument | None, outstanding: Outstanding) -> str:
    """Return why this change to an instrument with a position or orders is refused, or an empty string."""
    close_first = "set `closing: true` on it, wait until it is closed, and then"
    if after is None:
        return f"cannot leave the book with {outstanding}; {close_first} take it out"
    if before.multiplier != after.multiplier:
        return f"the multiplier cannot change with {outstanding}; {close_first} change it"
    for name in ("currency", "kind", "leverage", "margin_mode", "maintenance_margin_pct", "expiry"):
        if getattr(before, name) != getattr(after, name):
            return f"`{name}` cannot change with {outstanding}; {close_first} change it"
    sizes = magnitude(outstanding.quantity), before.lot_size  # a later stop has the quantity of its entry, in old lots
    if before.lot_size != after.lot_size and any(remainder(size, after.lot_size) for size in sizes):
        return f"the lot size cannot become {plain(after.lot_size)} with {outstanding}; {close_first} change it"
    return ""


def retirement_refusal(name: str, outstanding: Mapping[str, Outstanding]) -> str:
    """Return why a book cannot be retired now, or an empty string if it holds nothing."""
    for instrument, what in outstanding.items():
        if what != Outstanding():
            return f"{instrument}: the book has {what}; `quorum control kill {name}` closes everything"
    return ""


def differences(before: Book, after: Book) -> Iterator[tuple[str, object, object]]:
    """Yield the path, the old value and the new value of each setting that differs. A missing value is None."""
    return _differences("", _plain(before), _plain(after))


def _plain(book: Book) -> object:
    """Return a book as dicts, scalars and files, with instruments by id, and their order if it matters."""
    plain = msgspec.to_builtins(book, builtin_types=(Decimal,))  # so that 0.10 equals 0.1
    plain["instruments"] = {instrument.pop("id"): instrument for instrument in plain["instruments"]}
    if _reads_places(book):
        plain["order of instruments"] = ", ".join(plain["instruments"])
    return with_code_as(plain, lambda code: code)


def _differences(path: str, before: object, after: object) -> Iterator[tuple[str, object, object]]:
    if isinstance(before, dict) and isinstance(after, dict):
        for name in dict.fromkeys((*before, *after)):
            yield from _differences(f"{path}.{name}" if path else name, before.get(name), after.get(name))
    elif before != after:
        yield path, with_hidden_logins(before), with_hidden_logins(after)


# An operator's changes to the limits


def limits_with(limits: RiskSettings, changes: Mapping[str, float]) -> RiskSettings:
    """Return the limits with `changes` applied. Raises ValidationError if a change is not allowed."""
    fixed = sorted(changes.keys() - NUMERIC_LIMITS)
    if fixed:
        raise msgspec.ValidationError(f"no limits of these names can be changed: {', '.join(fixed)}")
    for name in sorted(changes.keys() - permitted(limits, changes).keys()):
        way = "fall" if is_lower_bound(name) else "rise"
        raise msgspec.ValidationError(f"the book lets {name} {way} to {loosest(limits, name):g} at most")
    if "collar_mid_bps" in changes and limits.collar_mid_bps is None:
        raise msgspec.ValidationError("collar_mid_bps needs quotes, which are kept only if the book's file sets it")

    # Changes arrive as floats, but a limit that is a count accepts only an int.
    whole = {name: int(value) if value.is_integer() else value for name, value in changes.items()}
    return bounded(msgspec.convert(msgspec.structs.asdict(limits) | whole, RiskSettings))


def permitted(limits: RiskSettings, changes: Mapping[str, float]) -> dict[str, float]:
    """Filter an operator's changes to risk limits, keeping those that stay within what the book's settings allow."""
    return {
        name: value
        for name, value in changes.items()
        if (value >= loosest(limits, name) if is_lower_bound(name) else value <= loosest(limits, name))
    }


def surviving(before: RiskSettings, after: RiskSettings, changes: Mapping[str, float]) -> dict[str, float]:
    """Return which of an operator's overrides of risk limits stay in force when the book gets new settings.

    An override stays if the settings leave its limit unchanged, or tighten it less than the override does.
    """

    def survives(name: str, value: float) -> bool:
        # With this sign, a smaller number is always tighter. A limit that is off is the loosest.
        sign = -1 if is_lower_bound(name) else 1
        old, new = (inf if each is None else sign * each for each in (getattr(before, name), getattr(after, name)))
        return new == old or sign * value < new < old

    return permitted(after, {name: value for name, value in changes.items() if survives(name, value)})


def loosest(limits: RiskSettings, name: str) -> float:
    """Return the loosest value to which an operator may set the risk limit `name` in a running book.

    That is its entry in `may_rise_to` or `may_fall_to`, or else its configured value. It is infinite if the limit is
    off.
    """
    value: float | None = getattr(limits, name)
    if is_lower_bound(name):
        return -inf if value is None else limits.may_fall_to.get(name, value)
    return inf if value is None else limits.may_rise_to.get(name, value)
