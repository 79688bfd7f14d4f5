"""Compares a book's file with its account and with the running book. Nothing here changes anything."""

import time
from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Literal, NamedTuple

from msgspec.structs import replace

from quorum.agents.executor.core import restore
from quorum.agents.executor.reconcile import unprotected
from quorum.agents.executor.state import covered, sealed
from quorum.agents.policy.setting_changes import sharing_refusal
from quorum.archive.venue_calendars import with_venue_calendars
from quorum.connectors.venues.adapter_choice import instruments_at
from quorum.connectors.venues.protocol import Venue
from quorum.ledger.money import total
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.currencies import DOLLARS
from quorum.schemas.events.execution import FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import PROGRESS
from quorum.schemas.venue import Access, Market
from quorum.streams.event_log import EventLog
from quorum.streams.workers.executor.driver import compare
from quorum.streams.workers.sequencer.registry import Registry

MAX_SKEW_MS = 1_000
Verdict = Literal["ok", "warning", "failed", "unsafe"]
"""The result of an account check.

`failed` means that the venue would reject orders. `unsafe` means that the executor does not start or, for a check of
one instrument, opens no position in it. Few findings are `unsafe`, because an open position needs its executor.
"""


class AccountFinding(NamedTuple):
    """The result of one check. Unless it is `ok`, the text says what to do."""

    subject: str
    verdict: Verdict
    text: str


def _found(subject: str, fact: str, otherwise: Verdict, advice: str, *, is_ok: bool) -> AccountFinding:
    return AccountFinding(subject, "ok", fact) if is_ok else AccountFinding(subject, otherwise, f"{fact}; {advice}")


def check_account(book: Book, name: str, venue: Venue, *, cannot_withdraw: bool) -> Iterator[AccountFinding]:
    """Run all checks of the account `name`. Raises VenueError."""
    access = venue.access()
    markets = {market.instrument: market for market in venue.markets()}
    yield from check_access(access, cannot_withdraw=cannot_withdraw)
    for each in venue.instruments:
        yield from check_instrument(book, each, markets.get(each.id))
    yield from check_holdings(book, name, venue, markets.values())
    if (needed_s := book.basket_s(name)) > book.risk.max_order_delay_s:
        text = f"if all instruments are entered at once, the last may expire; raise it to {needed_s}"
        yield AccountFinding("risk.max_order_delay_s", "warning", text)


def check_instrument(book: Book, instrument: Instrument, market: Market | None) -> Iterator[AccountFinding]:
    """Check an instrument against the venue's rules. `market` is None if the venue does not list it."""
    if market is None or market.status != "trading":
        fact = "the venue has suspended it" if market else "the venue does not list it"
        yield AccountFinding(instrument.id, "failed", f"{fact}; check its id, or take it out of the book")
    if market:
        yield from _check_market(instrument, market)
        yield from _check_costs(book, market)


def check_access(access: Access, *, cannot_withdraw: bool) -> Iterator[AccountFinding]:
    """Check the API key's permissions, the clock's skew and the account's settings.

    `cannot_withdraw` is the operator's assurance that the key cannot withdraw funds, for venues that do not report
    this.
    """
    if access.can_trade is None:
        yield AccountFinding("key", "warning", "the venue does not say whether it may trade; the first order will show")
    else:
        fact = "may trade" if access.can_trade else "may not trade"
        yield _found("key", fact, "unsafe", "allow it at the venue", is_ok=access.can_trade)
    if access.can_withdraw is None:
        advice = "make sure on its website that it cannot, then add --key-cannot-withdraw"
        yield _found("key", "the venue does not say whether it can withdraw", "unsafe", advice, is_ok=cannot_withdraw)
    else:
        fact = "can withdraw funds" if access.can_withdraw else "cannot withdraw"
        yield _found("key", fact, "unsafe", "create one that can only trade", is_ok=not access.can_withdraw)
    skew = access.clock_skew_ms
    fact = "the venue does not tell its time" if skew is None else f"{skew:+} ms from the venue's"
    yield _found("clock", fact, "warning", "check NTP", is_ok=skew is not None and abs(skew) <= MAX_SKEW_MS)
    for problem in access.problems:
        yield AccountFinding("account", "unsafe", problem)


def _check_market(ours: Instrument, market: Market) -> Iterator[AccountFinding]:
    kind = "spot" if market.kind == "margin" else market.kind
    rules: tuple[tuple[str, object, bool, Verdict], ...] = (
        ("kind", kind, ours.kind == kind, "warning" if market.kind == "margin" else "failed"),
        ("multiplier", market.multiplier, ours.multiplier == market.multiplier, "unsafe"),
        ("lot_size", market.lot_size, not ours.lot_size % market.lot_size, "failed"),
        ("tick_size", market.tick_size, ours.tick_size is not None and not ours.tick_size % market.tick_size, "failed"),
        ("min_notional", market.min_notional, ours.min_notional >= market.min_notional, "failed"),
    )
    for setting, theirs, fits, otherwise in rules:
        fact = f"{setting} is {_shown(getattr(ours, setting))}, at the venue {_shown(theirs)}"
        yield _found(ours.id, fact, otherwise, "use the venue's", is_ok=fits)
    if market.kind == "spot":
        yield _found(ours.id, "cannot be sold short", "failed", "set `shortable: false`", is_ok=not ours.shortable)
    if not market.has_stops:
        yield AccountFinding(
            ours.id, "warning", "stops cannot rest at this venue; they work only while the executor runs"
        )


def _check_costs(book: Book, market: Market) -> Iterator[AccountFinding]:
    if market.quote != book.currency:
        verdict: Verdict = "warning" if {market.quote, book.currency} <= DOLLARS else "unsafe"
        yield AccountFinding(
            market.instrument, verdict, f"is quoted in {market.quote}; set the book's `currency` to that"
        )
    for setting in ("maker_bps", "taker_bps"):
        ours = Decimal(str(getattr(book.venue.at(market.instrument), setting)))
        theirs = getattr(market, setting)
        fact = f"{setting} is {_shown(ours)}, at the venue {_shown(theirs)}"
        advice = "backtests may look too good"
        yield _found(market.instrument, fact, "warning", advice, is_ok=theirs is not None and ours >= theirs)


def check_holdings(book: Book, name: str, venue: Venue, markets: Iterable[Market]) -> Iterator[AccountFinding]:
    """Check the account's balances, holdings and open orders against the book.

    The book's log is not read, so only an order at the venue can show that the book has traded before.
    """
    holdings = venue.holdings()
    account = book.accounts[name]
    markets = [market for market in markets if market.status == "trading"]
    for currency in sorted({market.quote for market in markets}):
        balance = holdings.balances.get(currency, Decimal(0))
        fact = f"{_shown(balance)} {currency}, the book's cash at its start is {_shown(book.cash)}"
        yield _found("balance", fact, "warning", "sizes and limits follow from `cash`", is_ok=balance >= book.cash)
    for market in markets:
        id = market.instrument
        orders = venue.open_orders(market.instrument)
        own = sum(sealed(book.name, order.id) == order.id for order in orders)
        yield AccountFinding(id, "ok", f"open orders: {own} of the book, {len(orders) - own} of others")
        held = holdings.positions.get(id, Decimal(0))
        is_declared = abs(held) - covered(account.other_holdings.get(id, Decimal(0)), held) < market.lot_size
        advice = "a new book needs that in `other_holdings`; for a running one, use `quorum venue check --reconcile`"
        yield _found(id, f"the account holds {_shown(held)}", "warning", advice, is_ok=is_declared or bool(own))
        lot_value = max(market.min_quantity, market.lot_size) * market.multiplier * venue.quote(id).ask
        least = max(lot_value, market.min_notional)
        fits = least <= min(account.max_order_notional, account.max_position_notional)
        yield _found(id, f"the smallest order is worth {least:,.2f}", "failed", "raise the limits", is_ok=fits)


def _shown(value: object) -> str:
    return f"{value.normalize():f}" if isinstance(value, Decimal) else str(value or "unknown")


def disagreement(file: Book, name: str, registry: Registry) -> str:
    """Return why an executor for the account `name` must not start with the settings `file`; empty if it may.

    The book must be running with real accounts, agree with the file on this account and its instruments, and not
    conflict with an earlier book over the account.
    """
    running = next((book for book in registry.books if book.name == file.name), None)
    if running is None:
        return f"no book {file.name} is running; start it with `quorum live` or `quorum books apply`"
    if not running.accounts:
        return f"the running book {file.name} trades on paper; give the book with the account a new name"
    if _terms(running, name) != _terms(with_venue_calendars(file, running), name):
        return (
            f"the file and the running book {file.name} differ in the account or instruments at {name}; see"
            " `quorum books apply --dry-run`, apply the file, and start the executor with it"
        )
    began = registry.started_at  # a later book must not keep the first one's executor from restarting
    return sharing_refusal(running, [book for book in registry.books if began(book.name) <= began(file.name)])


def _terms(book: Book, name: str) -> object:
    account = book.accounts.get(name)
    instruments = {each.id: replace(each, closing=False) for each in instruments_at(book, name)}
    return account and (account.name, account.testnet, account.contracts), book.currency, instruments


def reconciliation(book: Book, name: str, venue: Venue, event_log: EventLog) -> tuple[list[str], bool]:
    """Compare a book's log with its account. Return remarks with advice, and whether the two agree."""
    account = book.accounts[name]
    events, orphans = event_log.executions(book.name)
    differences, missed = compare(book.name, account, venue, events, time.time_ns)
    state = restore(book.name, account, venue.instruments, venue.markets(), [*events, *missed])
    unbooked = list(filter(None, map(_unbooked, missed)))
    remarks = []
    for key, inst in state.instruments.items():
        if (quantity := unprotected(inst)) and not inst.has_lost_orders:  # a lost stop may well rest
            remarks.append(f"warning: no stop rests at the venue for {quantity:f} {key}")
    remarks += (f"{each.kind}, {each.instrument}: {each.text}\n  what to do: {each.advice}" for each in differences)
    remarks += (f"{each.about}, {each.key}: {each.text}\n  what to do: {each.advice}" for each in orphans)
    remarks += (f"not booked: {text}\n  what to do: let the executor run; it books this" for text in unbooked)
    held = total(inst.position.copy_abs() for inst in state.instruments.values())
    if not unbooked and (remark := _desk_difference(book, name, held, event_log)):
        return [*remarks, remark], False
    return remarks, not (any(each.halts or each.kind == "market" for each in differences) or orphans or unbooked)


def _desk_difference(book: Book, name: str, held: Decimal, event_log: EventLog) -> str:
    """Describe how the desk's positions differ from the executor's, whose absolute quantities add up to `held`.

    An executor's login can read only the desk's total, so with several accounts this finds only one that is too low.
    """
    progress = (each for block in event_log.newest(PROGRESS, book.name) for each in reversed(block))
    booked = next((x.gross_quantity for x in progress if isinstance(x, JournalProcessed) and x.key == book.name), None)
    if booked is None or booked == held or (booked > held and len(book.accounts) > 1):
        return ""
    return (
        f"position: the desk's quantities add up to {_shown(booked)}, but the fills at {name} to {_shown(held)}\n"
        "  what to do: let the desk catch up; if this lasts, do not resume, and see docs/runbook.md#lost-topic"
    )


def _unbooked(event: Event) -> str:
    """Describe an event that would change the book's position or cash; return an empty string for any other."""
    match event:
        case OrderFilled():
            return f"{event.side} {event.quantity:f} {event.key} at {event.price:f}, order {event.order}"
        case FundingPaid():
            return f"funding of {event.amount:f} for {event.key}"
        case PositionAdjusted():
            return f"an adjustment of {event.quantity:f} {event.key}"
    return ""
