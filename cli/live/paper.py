"""`quorum paper`: runs one book in one process, with its log in SQLite."""

from __future__ import annotations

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

SPARE_SHARE = 0.02
"""Share of the time that kernels may take before they are compiled: about 200 prices a second."""
STOPPED = "its positions stay open, and the same command continues it"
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
    from quorum.cli.live.executing import AccountOptions
    from quorum.cli.live.process import Process, keys_of
    from quorum.storage.book.files import load_book
    from quorum.streams.embedded.log import EmbeddedLog
    from quorum.streams.journal.clock import SteadyClock
    from quorum.streams.supervision import tune_interpreter

    tune_interpreter(SPARE_SHARE)
    book, clock = load_book(file, overrides), SteadyClock()
    if not book.accounts:
        refuse_options(ctx, "a book without `accounts`", "confirm", "cannot_withdraw")
    event_log = EmbeddedLog.of(book.name)
    store = event_log.store
    with closing(store), Process(event_log, book.name, metrics_port, "127.0.0.1", keys_of([book])) as process:
        if is_known := store.exists:
            process.opened.enter_context(store.owned())
            if not event_log.has_book:
                raise store.moved_away()
            process.registry.load()
        process.add_feeds([book], feeds, url, past=event_log if is_known else None)
        if warm_up:
            process.add_warm_up(warm_up, [book])
        if alerts:
            _add_alerts(process, event_log, alerts)
        is_changed = _confirm_changes(process, book, yes=yes)
        for venue in (venue for venue, account in book.accounts.items() if account.kind != "own"):
            options = AccountOptions(venue, url, confirm, cannot_withdraw, shadow=False)
            _add_executor(process, event_log, book, options, clock)
        _trade(process, event_log, book, port, clock, is_changed=is_changed, is_owned=is_known)


def _trade(
    process: Process,
    event_log: EmbeddedLog,
    book: Book,
    port: int | None,
    clock: SteadyClock,
    *,
    is_changed: bool,
    is_owned: bool,
) -> None:
    """Take the ports, then create the log if it is new, and run until a signal comes."""
    from quorum.cli.live.terminal import Terminal
    from quorum.streams.embedded.worker import Worker

    terminal = Terminal()
    announce = process.add_page("127.0.0.1", port, show=terminal.show)
    with process.serving() as stopping, nullcontext() if is_owned else event_log.store.owned():
        worker = Worker(event_log, process.registry, process.health, clock)
        with worker.deciding(stopping):
            _start(event_log, book, is_changed=is_changed)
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


def _confirm_changes(process: Process, book: Book, *, yes: bool) -> bool:
    """Show what the file changes, ask, and return whether the book is new or changed."""
    from quorum.cli.live.books import changes_of, confirm_changes
    from quorum.storage.book.files import trust_books

    changed = changes_of(process.event_log, process.registry, [book])
    confirm_changes(changed if process.registry.books else [], yes=yes)
    trust_books([book])
    return bool(changed)


def _start(event_log: EmbeddedLog, book: Book, *, is_changed: bool) -> None:
    """Give the book its settings if they are new. Raises QuorumError if it refuses them."""
    from getpass import getuser

    from quorum.cli.cluster import is_kafka_chosen
    from quorum.streams.ops.changes import change_request
    from quorum.streams.ops.commands import command

    if is_changed:
        request = change_request(book, getuser(), "the book's file was new or had changed at start-up")
        if (outcome := command(event_log, request, START_S)).status == "refused":
            raise QuorumError(outcome.sentence(request, START_S))
    say(f"Its log is in {event_log.where}")
    if is_kafka_chosen():
        tell("QUORUM_KAFKA_BOOTSTRAP or _NAMESPACE is set; `status` and `control` reach this book only without them")


def _add_alerts(process: Process, event_log: EmbeddedLog, routes: Path) -> None:
    from quorum.streams.alerts.alerting import Sentinel
    from quorum.streams.embedded.alerter import Alerter

    dispatch = process.dispatch_of(routes)
    process.parts["alerts"] = lambda: Alerter(event_log, dispatch)
    process.parts["sentinel"] = lambda: Sentinel(event_log.where, lambda: event_log.store.failure, dispatch, "disk")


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
