"""Decides which changes to its settings and limits a running book accepts, given its positions and orders.

The desk applies these rules when a change is journaled, and the operator's tools before it is sent. Each function whose
name ends in `_refusal` returns a message for the operator, or an empty string if the change is accepted.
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
    """The number of orders that are working or requested."""

    @property
    def is_empty(self) -> bool:
        """Whether there is neither a position nor an order."""
        return self.quantity == 0 and self.orders == 0

    def __str__(self) -> str:
        """Describe the position and the orders in words."""
        orders = f"{self.orders} working order{'s' if self.orders > 1 else ''}" if self.orders else ""
        position = f"a position of {plain(self.quantity)}" if self.quantity else ""
        return " and ".join(filter(None, (position, orders)))


def settings_sha256(settings: str) -> str:
    """Return the SHA-256 of a book's settings, in hex. A change request quotes it to say which settings it replaces."""
    return sha256(settings.encode()).hexdigest()


# New settings


def name_refusal(book_name: str, settings: Book) -> str:
    """Return an error message if settings that were sent to a book have another name, or else an empty string."""
    if settings.name == book_name:
        return ""
    return f"name: these are settings of {settings.name}, sent to {book_name}; a book keeps its name"


def change_refusal(before: Book, after: Book, outstanding: Mapping[str, Outstanding], withdrawable: Decimal) -> str:
    """Return why a book with these positions and orders cannot switch to other settings, or an empty string."""
    if reason := _currency_refusal(before, after) or _account_refusal(before, after):
        return reason

    # Lowering the setting `cash` withdraws the difference.
    withdrawal = subtract(before.cash, after.cash)
    free_cash = max(withdrawable, ZERO)
    if withdrawal > free_cash:
        return (
            f"cash: {plain(withdrawal)} cannot be paid out, as only {plain(floor_to_step(free_cash, CENT))} is free; "
            "lower `cash` by less, or close positions first"
        )

    # An instrument with a position or orders must keep the definition under which they were opened.
    for spec in before.instruments:
        holding = outstanding.get(spec.id, Outstanding())
        if not holding.is_empty and (reason := _open_instrument_refusal(before, after, spec, holding)):
            return f"{spec.id}: {reason}"

    # A rule that knows instruments by their index needs one list to be the start of the other.
    is_flat = all(holding.is_empty for holding in outstanding.values())
    index_pairs = zip(before.instruments, after.instruments, strict=False)
    has_moved_instruments = any(old.id != new.id for old, new in index_pairs)
    if _depends_on_instrument_order(after) and has_moved_instruments and not is_flat:
        return (
            "instruments: the rule tells them apart by their place in the list, so another order could reverse open"
            " positions; add or remove only at the end, or close all positions first"
        )
    return ""


def _currency_refusal(before: Book, after: Book) -> str:
    """Return why new settings would change the currencies in which the book's history is kept, or an empty string."""
    if before.currency != after.currency:
        return (
            f"currency: cash and positions are in {before.currency}; retire the book and begin one in {after.currency}"
        )
    if before.conversions and before.foreign_cash != after.foreign_cash:
        return f"foreign_cash: the book's balances were kept with `{before.foreign_cash}`; retire it and begin another"

    # A foreign balance may remain after its positions are closed, and needs its exchange rate.
    new_pairs = _converting_pairs(after)
    for currency, pairs in _converting_pairs(before).items():
        if new_pairs.get(currency) != pairs:
            return (
                f"instruments: the book's {currency} must still be converted by {' and '.join(pairs)}; keep that and"
                f" an instrument in {currency}, with `traded: false` if you like"
            )
    return ""


def _converting_pairs(book: Book) -> dict[str, list[str]]:
    """Return the ids of the one or two currency pairs that convert each foreign currency to the book's."""
    return {
        currency: [book.instruments[index].id for index, _is_inverse in pairs]
        for currency, pairs in book.conversions.items()
        if pairs
    }


def _account_refusal(before: Book, after: Book) -> str:
    """Return why new settings would continue the book's history in another account, or an empty string."""
    # A paper book has no accounts, so its set is empty.
    old_testnet_flags = {account.testnet for account in before.accounts.values()}
    new_testnet_flags = {account.testnet for account in after.accounts.values()}
    if old_testnet_flags != new_testnet_flags:
        return (
            "accounts: a book cannot switch between paper and real money or a testnet; begin another under a new name"
        )

    # A venue or a contract may be added or removed. One that stays must still mean the same.
    for venue, old_account in before.accounts.items():
        new_account = after.accounts.get(venue, old_account)
        if new_account.name != old_account.name:
            return f"accounts.{venue}: the book's orders and fills are in {old_account.name}; begin another book"
        for id, contract in new_account.contracts.items():
            if old_account.contracts.get(id, contract) != contract:
                return f"accounts.{venue}.contracts: {id} cannot become another contract; add that under a new id"
    return ""


def _open_instrument_refusal(before: Book, after: Book, old_spec: Instrument, outstanding: Outstanding) -> str:
    """Return why new settings are refused for an instrument that has a position or orders, or an empty string."""
    new_spec = next((spec for spec in after.instruments if spec.id == old_spec.id), None)
    if reason := _definition_refusal(old_spec, new_spec, outstanding):
        return reason
    if _primary_listing(before, old_spec.id) != _primary_listing(after, old_spec.id):
        return f"another listing's signal would take over {outstanding}; close the position before changing routing"

    # A foreign position was paid either with exchanged cash or with a loan, and must be closed in the same way.
    # It is a loan if the venue charges swaps (overnight interest), which new settings could turn on or off.
    book_currency = money_of(before.currency)  # its canonical name, such as USD for USDT
    is_foreign = old_spec.quoted_in not in ("", book_currency)  # empty if the instrument names no currency
    if is_foreign and is_bought_outright(old_spec, before) != is_bought_outright(old_spec, after):
        return f"swaps decide whether cash is exchanged for it, so they cannot begin or end with {outstanding}"
    return ""


def _definition_refusal(before: Instrument, after: Instrument | None, outstanding: Outstanding) -> str:
    """Return why an instrument with a position or orders cannot get this definition or leave (None), or ""."""
    close_first = "set `closing: true` on it, wait until it is closed, and then"
    if after is None:
        return f"cannot leave the book with {outstanding}; {close_first} take it out"
    if before.multiplier != after.multiplier:
        return f"the multiplier cannot change with {outstanding}; {close_first} change it"
    for name in ("currency", "kind", "leverage", "margin_mode", "maintenance_margin_pct", "expiry"):
        if getattr(before, name) != getattr(after, name):
            return f"`{name}` cannot change with {outstanding}; {close_first} change it"

    # The new lot size must divide the position. It must also divide the old lot size, because a later stop has the
    # quantity of its entry.
    quantities = magnitude(outstanding.quantity), before.lot_size
    if before.lot_size != after.lot_size and any(remainder(quantity, after.lot_size) != 0 for quantity in quantities):
        return f"the lot size cannot become {plain(after.lot_size)} with {outstanding}; {close_first} change it"
    return ""


def _primary_listing(book: Book, instrument_id: str) -> str:
    """Return the id of the listing whose signal trades this instrument."""
    ids = [instrument.id for instrument in book.instruments]
    primary_index, *_ = book.listings[ids.index(instrument_id)]
    return ids[primary_index]


def _depends_on_instrument_order(book: Book) -> bool:
    """Return whether the book's rule may tell instruments apart by their index in its list."""
    rule = book.strategy.rule
    if isinstance(rule, str):  # a keyword, such as `none` or `external`
        return False

    # A portfolio returns its weights by index, unless its code refers to instruments by symbol.
    if rule.has_portfolio:
        return not rule.sees_symbols
    # A rule for one instrument at a time needs the order only if it reads its index, or pairs neighbors with `other()`.
    return rule.reads_places


def account_names(book: Book) -> set[str]:
    """Return a name for each of a book's trading accounts. Two books share an account if they have a name in common.

    With the user's own executor, one name stands for a separate account at each venue, so the venue is added to it.
    """
    return {
        f"{account.name} at {venue}" if account.kind == "own" else account.name
        for venue, account in book.accounts.items()
    }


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


def retirement_refusal(book_name: str, outstanding: Mapping[str, Outstanding]) -> str:
    """Return why a book cannot be retired now, or an empty string if it has no position and no order."""
    for instrument_name, holding in outstanding.items():
        if not holding.is_empty:
            return f"{instrument_name}: the book has {holding}; `quorum control kill {book_name}` closes everything"
    return ""


# Showing what has changed


def differences(before: Book, after: Book) -> Iterator[tuple[str, object, object]]:
    """Yield the path, the old value and the new value of each setting that differs. A missing value is None."""
    return _differences_under("", _comparable(before), _comparable(after))


def _comparable(book: Book) -> object:
    """Return a book's settings as nested dicts, in which equal settings compare equal."""
    settings = msgspec.to_builtins(book, builtin_types=(Decimal,))  # decimals stay, so that 0.10 equals 0.1
    del settings["origins"]

    # Instruments are compared by id. Their order counts only if the strategy can see it.
    settings["instruments"] = {instrument.pop("id"): instrument for instrument in settings["instruments"]}
    if _depends_on_instrument_order(book):
        settings["order of instruments"] = ", ".join(settings["instruments"])

    # The dict of each Python file becomes one `Code` object, so that it is compared as a whole and not field by field.
    return with_code_as(settings, lambda code: code)


def _differences_under(path: str, before: object, after: object) -> Iterator[tuple[str, object, object]]:
    """Yield the dotted path and both values of each leaf that differs between two nested dicts, with logins hidden."""
    if isinstance(before, dict) and isinstance(after, dict):
        for name in dict.fromkeys((*before, *after)):
            yield from _differences_under(f"{path}.{name}" if path else name, before.get(name), after.get(name))
    elif before != after:
        yield path, with_hidden_logins(before), with_hidden_logins(after)


# An operator's changes to the limits


def limits_with(limits: RiskSettings, changes: Mapping[str, float]) -> RiskSettings:
    """Return the risk limits with an operator's changes applied. Raise ValidationError if one is not allowed."""
    unchangeable = sorted(changes.keys() - NUMERIC_LIMITS)
    if unchangeable:
        raise msgspec.ValidationError(f"no limits of these names can be changed: {', '.join(unchangeable)}")

    too_loose = changes.keys() - permitted_changes(limits, changes).keys()
    if too_loose:
        name = min(too_loose)
        direction = "fall" if is_lower_bound(name) else "rise"
        raise msgspec.ValidationError(f"the book lets {name} {direction} to {loosest_value(limits, name):g} at most")
    if "collar_mid_bps" in changes and limits.collar_mid_bps is None:
        raise msgspec.ValidationError("collar_mid_bps needs quotes, which are kept only if the book's file sets it")

    # Changes arrive as floats, but a limit that is a count accepts only an int.
    typed_changes = {name: int(value) if value.is_integer() else value for name, value in changes.items()}
    return bounded(msgspec.convert(msgspec.structs.asdict(limits) | typed_changes, RiskSettings))


def permitted_changes(limits: RiskSettings, changes: Mapping[str, float]) -> dict[str, float]:
    """Return the operator's changes to risk limits that are no looser than the book's settings allow."""
    permitted = {}
    for name, value in changes.items():
        loosest = loosest_value(limits, name)
        is_permitted = value >= loosest if is_lower_bound(name) else value <= loosest
        if is_permitted:
            permitted[name] = value
    return permitted


def surviving_changes(before: RiskSettings, after: RiskSettings, changes: Mapping[str, float]) -> dict[str, float]:
    """Return the operator's changes to risk limits that stay in force when the book gets new settings."""
    surviving = {}
    for name, value in changes.items():
        old_setting = _looseness(name, getattr(before, name))
        new_setting = _looseness(name, getattr(after, name))

        # A change stays if the settings leave its limit as it was, or tighten it less than the operator has.
        if new_setting == old_setting or _looseness(name, value) < new_setting < old_setting:
            surviving[name] = value
    return permitted_changes(after, surviving)


def _looseness(limit_name: str, value: float | None) -> float:
    """Return a limit's value with the sign that makes a larger number looser. A limit that is off is the loosest."""
    if value is None:
        return inf
    return -value if is_lower_bound(limit_name) else value


def loosest_value(limits: RiskSettings, name: str) -> float:
    """Return the loosest value to which an operator may set the risk limit `name` in a running book.

    That is its value in `may_rise_to` or `may_fall_to`, or else its setting. It is infinite if the limit is off.
    """
    value: float | None = getattr(limits, name)
    if is_lower_bound(name):
        return -inf if value is None else limits.may_fall_to.get(name, value)
    return inf if value is None else limits.may_rise_to.get(name, value)
