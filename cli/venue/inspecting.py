"""`quorum venue check`: reads an account, and changes nothing."""

from __future__ import annotations

import time
from contextlib import closing
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.cluster import loaded_registry, log_of, running_book
from quorum.cli.options import Overrides, refuse_options
from quorum.cli.printing import fail, say
from quorum.cli.venue.options import CannotWithdraw, Url, VenueName, chosen
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.schemas.base import Event


def check(
    ctx: typer.Context,
    which: Annotated[
        str,
        typer.Argument(
            help="A book with `accounts`; with --reconcile, also a running book's name.", metavar="BOOK.yaml"
        ),
    ],
    reconcile: Annotated[bool, typer.Option("--reconcile", help="Compare a running book with its account.")] = False,
    venue: VenueName = "",
    url: Url = "",
    cannot_withdraw: CannotWithdraw = False,
    overrides: Overrides = None,
) -> None:
    """Check an account against a book, without placing anything.

    Checks key, permissions, clock, lot and tick sizes, multipliers, fees, balances and open orders. Needs no Kafka.
    Exits with 1 if a check is `failed` (the venue would reject orders) or `unsafe` (the executor would not trade).

    --reconcile instead reads the book's log, says what to do about each difference, and exits with 1 if there is one.
    The executor can keep running. An order that is under way may show as a difference; run it again to be sure.

    The keys of the exchange binance are in QUORUM_VENUE_BINANCE_KEY and QUORUM_VENUE_BINANCE_SECRET.

    Example: quorum venue check real.yaml

    Example: quorum venue check --reconcile real.yaml
    """
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.connectors.venues.opening import open_venue
    from quorum.storage.book.files import inspect_book
    from quorum.streams.executor.checks import check_access, check_holdings, check_instrument

    if reconcile:
        refuse_options(ctx, "--reconcile", "cannot_withdraw")
        _reconcile(ctx, which, venue, url, overrides)
        return
    book = inspect_book(Path(which), overrides)
    name, verdicts = chosen(book, venue), set()
    with closing(open_venue(book, name, credentials_of(book.accounts[name]), url)) as opened:
        access = check_access(opened.access(), cannot_withdraw=cannot_withdraw)
        markets = {market.instrument: market for market in opened.markets()}
        filters = (check_instrument(book, each, markets.get(each.id)) for each in opened.instruments)
        for subject, verdict, text in chain(access, *filters, check_holdings(book, name, opened, markets.values())):
            say(f"{verdict:8}{subject}: {text}")
            verdicts.add(verdict)
    if verdicts & {"failed", "unsafe"}:
        fail()


def _reconcile(ctx: typer.Context, which: str, venue: str, url: str, overrides: Overrides) -> None:
    from quorum.agents.executor.core import restore
    from quorum.agents.executor.reconcile import unprotected
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.connectors.venues.opening import open_venue
    from quorum.storage.book.files import inspect_book
    from quorum.streams.executor.checks import disagreement
    from quorum.streams.executor.driver import compare

    from_file = inspect_book(Path(which), overrides) if "." in which else None
    if from_file is None:
        refuse_options(ctx, "a running book's name", "overrides")
    else:
        chosen(from_file, venue)
    event_log = log_of(from_file.name if from_file else which)
    registry = loaded_registry(event_log)
    book = from_file or running_book(registry, which)
    name = chosen(book, venue)
    if reason := disagreement(book, name, registry):
        raise BookError(reason)
    account = book.accounts[name]
    with closing(open_venue(book, name, credentials_of(account), url)) as opened:
        events, orphans = event_log.executions(book.name)
        differences, missed = compare(book.name, account, opened, events, time.time_ns)
        state = restore(book.name, account, opened.instruments, opened.markets(), [*events, *missed])
    for key, inst in state.instruments.items():
        if quantity := unprotected(inst):
            say(f"warning: no stop rests at the venue for {quantity:f} {key}")
    unbooked = list(filter(None, map(_unbooked, missed)))
    for difference in differences:
        say(f"{difference.kind}, {difference.instrument}: {difference.text}\n  what to do: {difference.advice}")
    for orphan in orphans:
        say(f"{orphan.about}, {orphan.key}: {orphan.text}\n  what to do: {orphan.advice}")
    for text in unbooked:
        say(f"not booked: {text}\n  what to do: let the executor run; it books this")
    is_applied = account.other_holdings == running_book(registry, book.name).accounts[name].other_holdings
    if not is_applied:
        say(
            f"not applied: {which} and the running book differ in `other_holdings`\n"
            f"  what to do: run `quorum books apply {which}` and restart the executor; do not resume before that"
        )
    if any(each.halts or each.kind == "market" for each in differences) or orphans or unbooked or not is_applied:
        fail()
    say(f"{book.name} and {name} agree; if a difference halted it: `quorum control resume {book.name}`")


def _unbooked(event: Event) -> str:
    """Describe an event that would change the book's position or cash; return an empty string for any other."""
    from quorum.schemas.events.execution import FundingPaid, OrderFilled, PositionAdjusted

    match event:
        case OrderFilled():
            return f"{event.side} {event.quantity:f} {event.key} at {event.price:f}, order {event.order}"
        case FundingPaid():
            return f"funding of {event.amount:f} for {event.key}"
        case PositionAdjusted():
            return f"an adjustment of {event.quantity:f} {event.key}"
    return ""
