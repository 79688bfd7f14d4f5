"""`quorum paper`: runs one book in one process, with its log in SQLite."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.live.live import Alerts, History
from quorum.cli.options import Overrides, Yes, refuse_options
from quorum.cli.printing import say, tell
from quorum.cli.venue.options import CannotWithdraw, Confirm
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.cli.live.executing import AccountOptions
    from quorum.cli.live.process import Process
    from quorum.schemas.book.book import Book
    from quorum.streams.embedded.log import EmbeddedLog
    from quorum.streams.journal.clock import SteadyClock
    from quorum.streams.ops.changes import Start

SPARE_SHARE = 0.02
"""Share of the time that kernels may take before they are compiled: about 200 prices a second."""
STOPPED = "its positions stay open, and the same command continues it"
UNCHANGED = "the file is not applied, and the book continues as it was"
START_S = 15.0
"""How long the start waits for the book to take its settings. They apply later if it is still recovering."""
PagePort = Annotated[int | None, typer.Option(min=0, max=65_535, help="Of the web UI. Default: 8600, or a free one.")]
VenueUrl = Annotated[
    str, typer.Option("--venue-url", help="A test venue for prices and orders. It gets the keys.", metavar="URL")
]


def paper(
    ctx: typer.Context,
    file: Annotated[Path, typer.Argument(help="Book to start or continue.", metavar="BOOK.yaml")],
    overrides: Overrides = None,
    feeds: Annotated[Path | None, typer.Option(help="Further feeds, such as news.", metavar="FEEDS.yaml")] = None,
    warm_up: History = "",
    alerts: Alerts = None,
    yes: Yes = False,
    port: PagePort = None,
    metrics_port: Annotated[int, typer.Option(min=0, max=65_535, help="Port for /metrics and /healthz; 0: off.")] = 0,
    url: VenueUrl = "",
    confirm: Confirm = "",
    cannot_withdraw: CannotWithdraw = False,
) -> None:
    """Trade one book live in one process, with its feeds and web UI.

    Needs no Kafka. An instrument such as BTC/USDT@binance implies its feed, and the book warms up from the venue's
    history. Orders are filled on paper, unless the book names `accounts`: then it trades REAL MONEY, after you confirm.

    Runs until Ctrl-C. The log is in ~/.local/state/quorum/paper/NAME, or below QUORUM_PAPER_DIR, and the same command
    continues from it, also after a crash. If the file has changed, the command shows what would change, and asks.
    `quorum status`, `control`, `books` and `why` work from another terminal. See docs/paper.md.

    Example: quorum paper examples/live.yaml

    Example: quorum paper btc.yaml --feeds feeds.yaml --alerts alerts.yaml
    """
    _require_extra()
    from quorum.cli.live.books import confirm_changes
    from quorum.cli.live.executing import AccountOptions
    from quorum.cli.live.process import Process
    from quorum.storage.book.files import load_book, trust_books
    from quorum.streams.embedded.log import EmbeddedLog
    from quorum.streams.journal.clock import SteadyClock
    from quorum.streams.supervision import tune_interpreter

    tune_interpreter(SPARE_SHARE)
    book, clock = load_book(file, overrides), SteadyClock()
    if not book.accounts:
        refuse_options(ctx, "a book without `accounts`", "confirm", "cannot_withdraw")
    event_log = EmbeddedLog.of(book.name)
    store = event_log.store
    with closing(store), Process(event_log, book.name, metrics_port, "127.0.0.1") as process:
        if is_known := store.exists:
            process.opened.enter_context(store.owned())
            if not event_log.has_book:
                raise store.moved_away()
            _take_waiting_changes(event_log)
            process.registry.load()
        past = event_log if is_known else None
        start = _settings(process, event_log, book, lambda each: process.add_feeds([each], feeds, url, past=past))
        if warm_up:
            process.add_warm_up(warm_up, [start.book])
        if alerts:
            _add_alerts(process, event_log, alerts)
        confirm_changes([book] if start.running not in (None, start.book) else [], yes=yes)
        trust_books([book] if start.file is book else [])
        for venue in (venue for venue, account in start.book.accounts.items() if account.kind != "own"):
            options = AccountOptions(venue, url, confirm, cannot_withdraw, shadow=False)
            _add_executor(process, event_log, _within(start.book, book), options, clock)
        _trade(process, event_log, start, port, clock, is_owned=is_known)


def _trade(
    process: Process, event_log: EmbeddedLog, start: Start, port: int | None, clock: SteadyClock, *, is_owned: bool
) -> None:
    """Take the ports, then create the log if it is new, and run until a signal comes."""
    from quorum.cli.live.terminal import Terminal
    from quorum.schemas.topics import PROGRESS
    from quorum.streams.embedded.worker import Worker

    decided = event_log.store.last(PROGRESS) if is_owned else None
    book, terminal = start.book, Terminal(event_log.store.event(decided).seq if decided else 0)
    announce = process.add_page(port, show=terminal.show)
    with process.serving() as stopping, nullcontext() if is_owned else event_log.store.owned():
        worker = Worker(event_log, process.registry, process.health, clock)
        with worker.deciding(stopping):
            _start(event_log, start)
            announce()
            with terminal:
                worker.run(process.parts, stopping)
    process.registry.load()
    say(f"{book.name} has been retired" if process.registry.retired else f"{book.name} is stopped; {STOPPED}")


def _require_extra() -> None:
    """Raise QuorumError unless the extra `feeds` is installed. Some of its modules belong to other extras too."""
    from importlib.util import find_spec

    from quorum.connectors.extras import not_installed

    for module in ("ccxt", "aiohttp", "prometheus_client", "fastapi", "uvicorn"):
        if find_spec(module) is None:
            raise QuorumError(not_installed(module, "feeds"))


def _take_waiting_changes(event_log: EmbeddedLog) -> None:
    """Decide on the settings and limits sent while the book was down. The file's edits and executors need them."""
    from quorum.schemas.events.control import BookChangeRequested, RulesChanged
    from quorum.schemas.topics import CONTROL
    from quorum.streams.embedded.host import Host

    store = event_log.store
    rows = (row for page in store.pages({CONTROL: store.fact("inputs_read")}) for row in page)
    if waiting := [row.position for row in rows if isinstance(store.event(row), BookChangeRequested | RulesChanged)]:
        host = Host(event_log)
        host.recover()
        while store.fact("inputs_read") < waiting[-1]:
            host.turn()


def _settings(process: Process, event_log: EmbeddedLog, file: Book, add_feeds: Callable[[Book], object]) -> Start:
    """Show and return the settings to start with, and add their feeds. Only a new book can fail for its file."""
    from quorum.cli.live.books import changes_of, edits_of
    from quorum.cli.live.process import keys_of
    from quorum.strategies.runtime import check_live_code
    from quorum.streams.ops.changes import Start, start_of

    running = next(iter(process.registry.books), None)
    try:
        start = start_of(process.registry, file)
        if edits_of(event_log, process.registry, [start]):
            check_live_code(start.book)
        process.hide(keys_of([start.book]))
        add_feeds(start.book)
    except QuorumError as error:
        if running is None:
            raise
        process.hide(keys_of([running]))
        changes_of(event_log, process.registry, [running])  # another book may have taken its account
        add_feeds(running)
        tell(f"{UNCHANGED}: {error}")
        return Start(running, running, running, is_edited=False)
    return start


def _start(event_log: EmbeddedLog, start: Start) -> None:
    """Send the book its settings if they have changed. Raises QuorumError if a new book refuses them."""
    from getpass import getuser

    from quorum.cli.cluster import is_kafka_chosen
    from quorum.streams.ops.commands import command

    try:
        for request in start.requests(getuser()):
            if (outcome := command(event_log, request, START_S)).status == "refused":
                raise QuorumError(outcome.sentence(request, START_S))  # noqa: TRY301
    except QuorumError as error:
        if start.running is None:
            raise
        tell(f"{UNCHANGED}: {error}")
    say(f"Its log is in {event_log.where}")
    if is_kafka_chosen():
        tell("QUORUM_KAFKA_BOOTSTRAP or _NAMESPACE is set; `status` and `control` reach this book only without them")


def _add_alerts(process: Process, event_log: EmbeddedLog, routes: Path) -> None:
    from quorum.streams.alerts.alerting import Sentinel
    from quorum.streams.embedded.alerter import Alerter

    dispatch = process.dispatch_of(routes)
    process.parts["alerts"] = lambda: Alerter(event_log, dispatch)
    process.parts["sentinel"] = lambda: Sentinel(event_log.where, lambda: event_log.store.failure, dispatch, "disk")


def _within(book: Book, file: Book) -> Book:
    """Return the book with account limits no higher than the file's, because no command may raise an executor's."""
    from msgspec.structs import replace

    if any(ours.testnet and not its.testnet for ours in file.accounts.values() for its in book.accounts.values()):
        raise QuorumError(f"{book.name} trades REAL MONEY, but its file says `testnet`; remove that, or use a new name")
    accounts = {name: each.tightened(file.accounts.get(name, each)) for name, each in book.accounts.items()}
    return replace(book, accounts=accounts)


def _add_executor(
    process: Process, event_log: EmbeddedLog, book: Book, options: AccountOptions, clock: SteadyClock
) -> None:
    """Add the executor of a real account, with the checks that it has on Kafka."""
    from quorum.cli.live.executing import confirm_real_money
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.connectors.venues.opening import open_venue
    from quorum.streams.embedded.executor import VenueExecutor
    from quorum.streams.executor.executing import require_safe

    name = options.venue
    credentials = credentials_of(book.accounts[name])
    process.hide(credentials.secrets)
    confirm_real_money(book, options)
    venue = process.opened.enter_context(closing(open_venue(book, name, credentials, options.url, clock)))
    require_safe(venue, cannot_withdraw=options.cannot_withdraw)
    process.parts[f"executor {name}"] = partial(VenueExecutor, event_log, book, name, venue, process.health, clock)
