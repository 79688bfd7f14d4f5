"""`quorum venue check`: reads an account, and changes nothing there."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, cast

import typer

from quorum.cli.log_search import log_of
from quorum.cli.options import Overrides, ignore_options, refuse_options
from quorum.cli.printing import fail, say
from quorum.cli.venue.options import CannotWithdraw, Url, VenueName, chosen
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book
    from quorum.streams.event_log import EventLog
    from quorum.streams.kafka_log import KafkaLog
    from quorum.streams.workers.executor.driver import ExecutorLog


def check(
    ctx: typer.Context,
    which: Annotated[
        str,
        typer.Argument(
            help="A book with `accounts`; with --reconcile or --missed-trades, also a running book's name.",
            metavar="BOOK.yaml",
        ),
    ],
    reconcile: Annotated[bool, typer.Option("--reconcile", help="Compare a running book with its account.")] = False,
    missed_trades: Annotated[
        Path | None, typer.Option(help="Book trades that the venue no longer lists.", metavar="FILE.csv")
    ] = None,
    confirm: Annotated[str, typer.Option(help="Pass the book's name to book the missed trades.", metavar="BOOK")] = "",
    venue: VenueName = "",
    url: Url = "",
    cannot_withdraw: CannotWithdraw = False,
    overrides: Overrides = None,
) -> None:
    """Check that an account is ready for a book, without placing any order.

    The command checks the API key and its permissions, the clock, lot and tick sizes, multipliers, fees, balances and
    open orders. It needs no Kafka. The exit code is 1 if a check is `failed` (the venue would reject orders) or
    `unsafe` (Quorum would refuse to trade).

    With --reconcile, the command instead compares a running book's log with the account. It says what to do about each
    difference, and the exit code is 1 if there is any. The book can keep trading meanwhile. An order in flight may look
    like a difference, so run the command again to be sure.

    With --missed-trades, the command checks trades from a broker's statement against the log and the account, and with
    --confirm it books them. Stop the executor first. The file's columns are trade, order, time, quantity, price and
    fee; see docs/runbook.md#missed-trades.

    API keys are read from environment variables that are named after the exchange, such as QUORUM_VENUE_BINANCE_KEY and
    QUORUM_VENUE_BINANCE_SECRET.

    Example: quorum venue check real.yaml

    Example: quorum venue check --reconcile real.yaml
    """
    from quorum.books.files import parse_settings, read_settings
    from quorum.cli.real_money import book_findings
    from quorum.connectors.venues.adapter_choice import open_venue
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.streams.workers.executor.account_checks import check_account

    if missed_trades:
        refuse_options(ctx, "--missed-trades", "reconcile")
        ignore_options(ctx, "--missed-trades", "cannot_withdraw")
        book, _, name, event_log = _running(ctx, which, venue, overrides)
        _book_missed(book, name, url, event_log, missed_trades, confirm)
        return
    ignore_options(ctx, "a check without --missed-trades", "confirm")
    if reconcile:
        ignore_options(ctx, "--reconcile", "cannot_withdraw")
        _reconcile(ctx, which, venue, url, overrides)
        return
    refuse_options(ctx, "a check without --reconcile or --missed-trades", "log")
    settings = read_settings(Path(which), overrides)
    book = parse_settings(settings, Path(which))
    name = chosen(book, venue)
    verdicts = set()
    with closing(open_venue(book, name, credentials_of(book.accounts[name]), url)) as opened:
        findings = check_account(book, name, opened, cannot_withdraw=cannot_withdraw)
        for subject, verdict, text in chain(book_findings(book), findings):
            say(f"{verdict:8}{subject}: {text}")
            verdicts.add(verdict)
    if verdicts & {"failed", "unsafe"}:
        fail()


def _running(ctx: typer.Context, which: str, venue: str, overrides: Overrides) -> tuple[Book, Book, str, EventLog]:
    """Return the book that was named, its running version, the account's name and the log."""
    from quorum.books.files import inspect_book
    from quorum.streams.workers.executor.account_checks import disagreement
    from quorum.streams.workers.sequencer.registry import loaded_registry

    from_file = inspect_book(Path(which), overrides) if "." in which else None
    if from_file is None:
        refuse_options(ctx, "a running book's name", "overrides")
    else:
        chosen(from_file, venue)
    event_log = log_of(from_file.name if from_file else which)
    registry = loaded_registry(event_log)
    book = from_file or registry.book(which)
    name = chosen(book, venue)
    if reason := disagreement(book, name, registry):
        raise BookError(reason)
    return book, registry.book(book.name), name, event_log


def _book_missed(book: Book, name: str, url: str, event_log: EventLog, statement: Path, confirm: str) -> None:
    from quorum.cli.venue.statement import read_statement
    from quorum.connectors.venues.adapter_choice import open_venue
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.schemas.events.execution import OrderFilled
    from quorum.streams.workers.executor.missed_trades import missed_trade_events

    trades = read_statement(statement)
    account = book.accounts[name]
    is_confirmed = confirm == book.name
    with closing(open_venue(book, name, credentials_of(account), url)) as opened:
        lacking = partial(missed_trade_events, trades, book.name, account, opened, time.time_ns)
        records = lacking(event_log.executions(book.name)[0])  # first, so that a wrong file disturbs no executor
        if records and is_confirmed:
            with _as_executor(book, name, event_log) as log:
                if records := lacking(list(log.read())):
                    log.append(records)
    fills = [each for each in records if isinstance(each, OrderFilled)]
    for fill in fills:
        fee = f"{'REBATE' if fill.fee < 0 else 'fee'} {abs(fill.fee):f}"
        verb = "booked" if is_confirmed else "would book"
        say(f"{verb}: {fill.side} {fill.quantity:f} {fill.key} at {fill.price:f}, {fee}")
    if len(fills) < len(trades):
        say(f"already booked: {len(trades) - len(fills)} of {len(trades)}")
    if fills and not is_confirmed:
        fail(f"nothing was written; a fill cannot be undone, so check prices and fees, then add --confirm {book.name}")
    say(f"start the executor, then check positions and stops with `quorum venue check --reconcile {book.name}`")


@contextmanager
def _as_executor(book: Book, name: str, event_log: EventLog) -> Iterator[ExecutorLog]:
    """Become the only writer of an account's fills: by the folder's lock, or on Kafka by fencing off the executor."""
    from quorum.connectors.venues.credentials import credentials_of, signing_secret
    from quorum.streams.transports.embedded.executor import DriverLog
    from quorum.streams.transports.embedded.log import EmbeddedLog

    if isinstance(event_log, EmbeddedLog):
        with event_log.store.owned():
            yield DriverLog(event_log.store, time.time_ns, name)
        return
    from quorum.streams.workers.executor.topics import FencedLog, require_current_secret

    kafka = cast("KafkaLog", event_log).kafka
    secret = signing_secret(book.accounts[name], credentials_of(book.accounts[name]))
    require_current_secret(kafka, book.name, name, secret)
    yield FencedLog(kafka, book.name, name, secret)


def _reconcile(ctx: typer.Context, which: str, venue: str, url: str, overrides: Overrides) -> None:
    from quorum.connectors.venues.adapter_choice import open_venue
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.streams.workers.executor.account_checks import reconciliation

    book, running, name, event_log = _running(ctx, which, venue, overrides)
    account = book.accounts[name]
    with closing(open_venue(book, name, credentials_of(account), url)) as opened:
        remarks, agrees = reconciliation(book, name, opened, event_log)
    say(*remarks)
    is_applied = account.other_holdings == running.accounts[name].other_holdings
    if not is_applied:
        say(
            f"not applied: {which} and the running book differ in `other_holdings`\n"
            f"  what to do: run `quorum books apply {which}` and restart the executor; do not resume before that"
        )
    if not (agrees and is_applied):
        fail()
    say(f"{book.name} and {name} agree; if a difference halted it: `quorum control resume {book.name}`")
