"""Compares a book's file with its account and with the running book. Nothing here changes anything."""

import time
from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Literal, NamedTuple

from msgspec.structs import replace

from quorum.agents.executor.core import restore
from quorum.agents.executor.instrument import backed_quantity
from quorum.agents.executor.order_mismatches import unprotected_quantity
from quorum.agents.executor.orders import is_order_of_book
from quorum.agents.policy.setting_changes import sharing_refusal
from quorum.archive.venue_calendars import with_venue_calendars
from quorum.connectors.venues.adapter_choice import instruments_at
from quorum.connectors.venues.protocol import Venue
from quorum.ledger.money import total
from quorum.schemas.base import Event
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.currencies import DOLLARS
from quorum.schemas.events.execution import FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import PROGRESS
from quorum.schemas.venue import Access, Holdings, Market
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


def _finding(subject: str, fact: str, failure_verdict: Verdict, advice: str, *, is_ok: bool) -> AccountFinding:
    """Return a check's result: `ok` with the fact alone, or else `failure_verdict` with the advice added."""
    if is_ok:
        return AccountFinding(subject, "ok", fact)
    return AccountFinding(subject, failure_verdict, f"{fact}; {advice}")


def check_account(book: Book, venue_name: str, venue: Venue, *, cannot_withdraw: bool) -> Iterator[AccountFinding]:
    """Yield the result of each check of a book's account at one venue. Raises VenueError."""
    access = venue.access()
    markets = {market.instrument: market for market in venue.markets()}
    yield from check_access(access, cannot_withdraw=cannot_withdraw)
    for instrument in venue.instruments:
        yield from check_instrument(book, instrument, markets.get(instrument.id))
    yield from check_holdings(book, venue_name, venue, markets.values())

    # Orders are sent one after the other, so the last entry of a full basket is sent this late.
    needed_s = book.basket_s(venue_name)
    if needed_s > book.risk.max_order_delay_s:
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
        yield _finding("key", fact, "unsafe", "allow it at the venue", is_ok=access.can_trade)

    # A leaked key that can withdraw would lose the whole account.
    if access.can_withdraw is None:
        advice = "make sure on its website that it cannot, then add --key-cannot-withdraw"
        yield _finding("key", "the venue does not say whether it can withdraw", "unsafe", advice, is_ok=cannot_withdraw)
    else:
        fact = "can withdraw funds" if access.can_withdraw else "cannot withdraw"
        yield _finding("key", fact, "unsafe", "create one that can only trade", is_ok=not access.can_withdraw)

    skew_ms = access.clock_skew_ms
    fact = "the venue does not tell its time" if skew_ms is None else f"{skew_ms:+} ms from the venue's"
    yield _finding("clock", fact, "warning", "check NTP", is_ok=skew_ms is not None and abs(skew_ms) <= MAX_SKEW_MS)

    for problem in access.problems:
        yield AccountFinding("account", "unsafe", problem)


def _check_market(instrument: Instrument, market: Market) -> Iterator[AccountFinding]:
    """Check that the book's description of an instrument fits the venue's rules for it."""
    # A book has no kind "margin". It calls such an instrument, a stock at a broker, "spot".
    kind = "spot" if market.kind == "margin" else market.kind

    # Each rule is a setting, its value at the venue, whether the two fit, and the verdict if they do not.
    # The book's steps may be coarser than the venue's, as long as they are multiples.
    rules: tuple[tuple[str, object, bool, Verdict], ...] = (
        ("kind", kind, instrument.kind == kind, "warning" if market.kind == "margin" else "failed"),
        ("multiplier", market.multiplier, instrument.multiplier == market.multiplier, "unsafe"),
        ("lot_size", market.lot_size, not instrument.lot_size % market.lot_size, "failed"),
        (
            "tick_size",
            market.tick_size,
            instrument.tick_size is not None and not instrument.tick_size % market.tick_size,
            "failed",
        ),
        ("min_notional", market.min_notional, instrument.min_notional >= market.min_notional, "failed"),
    )
    for setting, venue_value, is_ok, failure_verdict in rules:
        fact = f"{setting} is {_format_value(getattr(instrument, setting))}, at the venue {_format_value(venue_value)}"
        yield _finding(instrument.id, fact, failure_verdict, "use the venue's", is_ok=is_ok)

    if market.kind == "spot":
        yield _finding(
            instrument.id, "cannot be sold short", "failed", "set `shortable: false`", is_ok=not instrument.shortable
        )
    if not market.has_stops:
        yield AccountFinding(
            instrument.id, "warning", "stops cannot rest at this venue; they work only while the executor runs"
        )
    if market.has_only_day_orders:
        text = "its stops may last only for the day, as when a stock is hard to borrow; only a running book renews them"
        yield AccountFinding(instrument.id, "warning", text)


def _check_costs(book: Book, market: Market) -> Iterator[AccountFinding]:
    """Check that the market is quoted in the book's currency, and that the book does not understate its fees."""
    if market.quote != book.currency:
        # One kind of dollar is worth about as much as another, so such a mismatch is only a warning.
        verdict: Verdict = "warning" if {market.quote, book.currency} <= DOLLARS else "unsafe"
        yield AccountFinding(
            market.instrument, verdict, f"is quoted in {market.quote}; set the book's `currency` to that"
        )

    for setting in ("maker_bps", "taker_bps"):
        book_bps = Decimal(str(getattr(book.venue.at(market.instrument), setting)))
        venue_bps = getattr(market, setting)
        fact = f"{setting} is {_format_value(book_bps)}, at the venue {_format_value(venue_bps)}"
        advice = "backtests may look too good"
        yield _finding(
            market.instrument, fact, "warning", advice, is_ok=venue_bps is not None and book_bps >= venue_bps
        )


def check_holdings(book: Book, venue_name: str, venue: Venue, markets: Iterable[Market]) -> Iterator[AccountFinding]:
    """Check the account's balances, holdings and open orders against the book.

    The book's log is not read, so only an order at the venue can show that the book has traded before.
    """
    holdings = venue.holdings()
    account = book.accounts[venue_name]
    markets = [market for market in markets if market.status == "trading"]

    for currency in sorted({market.quote for market in markets}):
        balance = holdings.balances.get(currency, Decimal(0))
        fact = f"{_format_value(balance)} {currency}, the book's cash at its start is {_format_value(book.cash)}"
        yield _finding("balance", fact, "warning", "sizes and limits follow from `cash`", is_ok=balance >= book.cash)

    for market in markets:
        yield from _check_orders_and_position(book.name, account, venue, market, holdings)
        yield _check_smallest_order(account, market, venue.quote(market.instrument).ask)


def _check_orders_and_position(
    book_name: str, account: AccountSettings, venue: Venue, market: Market, holdings: Holdings
) -> Iterator[AccountFinding]:
    """Count an instrument's open orders, and warn of a position that is neither the book's nor declared as other."""
    instrument_id = market.instrument
    orders = venue.open_orders(instrument_id)
    book_order_count = sum(is_order_of_book(book_name, order.id) for order in orders)
    counts = f"open orders: {book_order_count} of the book, {len(orders) - book_order_count} of others"
    yield AccountFinding(instrument_id, "ok", counts)

    # The executor would report such a position as a mismatch. An open order of the book's suggests it is the book's.
    position = holdings.positions.get(instrument_id, Decimal(0))
    declared_holding = account.other_holdings.get(instrument_id, Decimal(0))
    undeclared_quantity = abs(position) - backed_quantity(declared_holding, position)
    is_explained = undeclared_quantity < market.lot_size or book_order_count > 0
    advice = "a new book needs that in `other_holdings`; for a running one, use `quorum venue check --reconcile`"
    yield _finding(instrument_id, f"the account holds {_format_value(position)}", "warning", advice, is_ok=is_explained)


def _check_smallest_order(account: AccountSettings, market: Market, ask_price: Decimal) -> AccountFinding:
    """Check that the account's limits allow at least the smallest order that the venue accepts."""
    smallest_quantity = max(market.min_quantity, market.lot_size)
    smallest_notional = max(smallest_quantity * market.multiplier * ask_price, market.min_notional)
    fits_limits = smallest_notional <= min(account.max_order_notional, account.max_position_notional)
    fact = f"the smallest order is worth {smallest_notional:,.2f}"
    return _finding(market.instrument, fact, "failed", "raise the limits", is_ok=fits_limits)


def _format_value(value: object) -> str:
    """Return a setting's value for a message: a decimal without trailing zeros, and "unknown" for a missing value."""
    return f"{value.normalize():f}" if isinstance(value, Decimal) else str(value or "unknown")


def disagreement(file_book: Book, venue_name: str, registry: Registry) -> str:
    """Return why an executor at this venue must not start with the settings `file_book`; empty if it may.

    The book must be running with real accounts, agree with the file on this account and its instruments, and not
    conflict with an earlier book over the account.
    """
    running_book = next((book for book in registry.books if book.name == file_book.name), None)
    if running_book is None:
        return f"no book {file_book.name} is running; start it with `quorum live` or `quorum books apply`"
    if not running_book.accounts:
        return f"the running book {file_book.name} trades on paper; give the book with the account a new name"

    # A book gets default calendars when it goes live, such as the NYSE's for US stocks. Those are no difference.
    running_settings = _execution_settings(running_book, venue_name)
    file_settings = _execution_settings(with_venue_calendars(file_book, running_book), venue_name)
    if running_settings != file_settings:
        return (
            f"the file and the running book {file_book.name} differ in the account or instruments at {venue_name}; see"
            " `quorum books apply --check`, apply the file, and start the executor with it"
        )

    # Only earlier books count: a later one must not keep the first one's executor from restarting.
    started_at = registry.started_at(file_book.name)
    earlier_books = [book for book in registry.books if registry.started_at(book.name) <= started_at]
    return sharing_refusal(running_book, earlier_books)


def _execution_settings(book: Book, venue_name: str) -> object:
    """Return, for comparison, the settings on which a venue's executor and the running book must agree."""
    account = book.accounts.get(venue_name)

    # `closing` only tells the desk to wind a position down, so it may differ.
    instruments = {instrument.id: replace(instrument, closing=False) for instrument in instruments_at(book, venue_name)}

    # `contracts` says which contract of Interactive Brokers each instrument stands for.
    account_identity = (account.name, account.testnet, account.contracts) if account else None
    return account_identity, book.currency, instruments


def reconciliation(book: Book, venue_name: str, venue: Venue, event_log: EventLog) -> tuple[list[str], bool]:
    """Compare a book's log with its account. Return remarks with advice, and whether the two agree."""
    account = book.accounts[venue_name]
    events, log_inconsistencies = event_log.executions(book.name)

    # Work out what a running executor would find and book, without writing anything.
    differences, missed_events = compare(book.name, account, venue, events, time.time_ns)
    state = restore(book.name, account, venue.instruments, venue.markets(), [*events, *missed_events])
    unbooked = list(filter(None, map(_describe_unbooked, missed_events)))

    remarks = []
    for instrument_id, instrument in state.instruments.items():
        # If the log has lost orders, one of them may be a stop that does rest at the venue.
        quantity = unprotected_quantity(instrument)
        if quantity and not instrument.has_lost_orders:
            remarks.append(f"warning: no stop rests at the venue for {quantity:f} {instrument_id}")
    remarks += (
        f"{difference.kind}, {difference.instrument}: {difference.text}\n  what to do: {difference.advice}"
        for difference in differences
    )
    remarks += (
        f"{fault.about}, {fault.key}: {fault.text}\n  what to do: {fault.advice}" for fault in log_inconsistencies
    )
    remarks += (f"not booked: {text}\n  what to do: let the executor run; it books this" for text in unbooked)

    # The desk's positions can be compared only once all fills are booked.
    gross_quantity = total(instrument.position.copy_abs() for instrument in state.instruments.values())
    if not unbooked and (remark := _desk_difference(book, venue_name, gross_quantity, event_log)):
        return [*remarks, remark], False

    # A difference of kind "market" does not halt the book, but blocks the entries of its instrument.
    has_serious_difference = any(difference.halts or difference.kind == "market" for difference in differences)
    return remarks, not (has_serious_difference or log_inconsistencies or unbooked)


def _desk_difference(book: Book, venue_name: str, executor_total: Decimal, event_log: EventLog) -> str:
    """Return how the desk's positions differ from the executor's, or an empty string if they agree.

    An executor's login can read only the sum of the desk's absolute quantities, so sums are compared.
    """
    newest_first = (event for block in event_log.newest(PROGRESS, book.name) for event in reversed(block))
    desk_reports = (event for event in newest_first if isinstance(event, JournalProcessed) and event.key == book.name)
    desk_total = next((report.gross_quantity for report in desk_reports), None)
    if desk_total is None or desk_total == executor_total:
        return ""
    if desk_total > executor_total and len(book.accounts) > 1:  # the rest may be in the other accounts
        return ""

    return (
        f"position: the desk's quantities add up to {_format_value(desk_total)}, "
        f"but the fills at {venue_name} to {_format_value(executor_total)}\n"
        "  what to do: let the desk catch up; if this lasts, do not resume, and see docs/runbook.md#lost-topic"
    )


def _describe_unbooked(event: Event) -> str:
    """Describe an event that would change the book's position or cash; return an empty string for any other."""
    match event:
        case OrderFilled():
            return f"{event.side} {event.quantity:f} {event.key} at {event.price:f}, order {event.order}"
        case FundingPaid():
            return f"funding of {event.amount:f} for {event.key}"
        case PositionAdjusted():
            return f"an adjustment of {event.quantity:f} {event.key}"
    return ""
