"""`quorum paper`: runs one book in one process, with its log in SQLite."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from getpass import getuser
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.live.books import changes_of, confirm_changes, edits_of
from quorum.cli.live.live import Alerts, History
from quorum.cli.live.real_executor import AccountOptions, confirmed_keys
from quorum.cli.live_connection import is_kafka_chosen
from quorum.cli.options import Overrides, Yes, refuse_options
from quorum.cli.printing import say, tell
from quorum.cli.venue.options import CannotWithdraw, Confirm
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book
    from quorum.streams.embedded.log import EmbeddedLog
    from quorum.streams.hosting.process import Process
    from quorum.streams.ops.changes import Start

STOPPED = "its positions stay open, and the same command continues it"
UNCHANGED = "the file is not applied, and the book continues as it was"
START_S = 15.0
"""How long the start waits for the book to take its settings. They apply later if it is still recovering."""
PagePort = Annotated[
    int | None, typer.Option(min=0, max=65_535, help="Port of the web UI. Default: 8600, or another free port.")
]
Lake = Annotated[
    str,
    typer.Option(
        help="Where older events are stored as Parquet files. Default: the folder of the book's log.",
        metavar="DIR|s3://...",
    ),
]
VenueUrl = Annotated[
    str,
    typer.Option(
        "--venue-url",
        help="Address of a test venue to use for prices and orders. Your venue keys are sent there.",
        metavar="URL",
    ),
]


def paper(
    ctx: typer.Context,
    file: Annotated[Path, typer.Argument(help="Book to start or continue.", metavar="BOOK.yaml")],
    overrides: Overrides = None,
    feeds: Annotated[
        Path | None, typer.Option(help="File that defines additional feeds, such as news.", metavar="FEEDS.yaml")
    ] = None,
    warm_up: History = "",
    alerts: Alerts = None,
    lake: Lake = "",
    yes: Yes = False,
    port: PagePort = None,
    metrics_port: Annotated[
        int, typer.Option(min=0, max=65_535, help="Port for /metrics and /healthz. 0 turns them off.")
    ] = 0,
    url: VenueUrl = "",
    confirm: Confirm = "",
    cannot_withdraw: CannotWithdraw = False,
) -> None:
    """Trade one book live in one process, with its feeds and web UI.

    Orders are filled by the simulated exchange, unless the book has `accounts`. In that case it trades REAL MONEY,
    after you confirm.

    The command needs no Kafka. It finds the price feed from each instrument's id, such as BTC/USDT@binance, and warms
    up the indicators on the venue's recent history.

    The book runs until Ctrl-C, and the same command continues it later, also after a crash. If you have edited the
    book, you see the changes and confirm them first. The log is in ~/.local/state/quorum/paper/NAME, or in
    QUORUM_PAPER_DIR if that is set. From another terminal, you can use `quorum status`, `quorum control`, `quorum
    books` and `quorum why`. See docs/guides/paper.md.

    Example: quorum paper btc.yaml

    Example: quorum paper btc.yaml --feeds feeds.yaml --alerts alerts.yaml
    """
    _require_extra()
    from quorum.cli.live.book_files import load_live_book
    from quorum.cli.live.optional_parts import add_feeds, add_page
    from quorum.cli.live.paper_dashboard import Terminal
    from quorum.storage.book.files import trust_books
    from quorum.streams.hosting.embedded import EmbeddedProcess, capped_by_file
    from quorum.streams.ops.status_board import StatusBoard
    from quorum.streams.supervision import tune_interpreter

    tune_interpreter()
    book = load_live_book(file, overrides)
    if not book.accounts:
        refuse_options(ctx, "a book without `accounts`", "confirm", "cannot_withdraw")
    with EmbeddedProcess(book.name, metrics_port) as process:
        event_log, decided = process.event_log, process.resume()
        start = _settings(process, event_log, book, lambda each: add_feeds(process, [each], feeds, url))
        process.add_archiver(lake)
        if warm_up:
            process.add_warm_up(warm_up, [start.book])
        if alerts:
            process.add_alerts(alerts)
        confirm_changes([book] if start.running not in (None, start.book) else [], yes=yes)
        trust_books([book] if start.file is book else [])
        for venue in (venue for venue, account in start.book.accounts.items() if account.kind != "own"):
            capped = capped_by_file(start.book, book)
            keys = confirmed_keys(capped, AccountOptions(venue, url, confirm, cannot_withdraw))
            process.add_executor(capped, venue, url, keys, cannot_withdraw=cannot_withdraw)
        terminal = Terminal(decided, StatusBoard(process.health).update)
        process.run(partial(_start, event_log, start), add_page(process, port, terminal.show), display=terminal)
        say(f"{book.name} has been retired" if process.registry.retired else f"{book.name} is stopped; {STOPPED}")


def _require_extra() -> None:
    """Raise QuorumError unless the extra `feeds` is installed. Some of its modules belong to other extras too."""
    from importlib.util import find_spec

    from quorum.connectors.extras import not_installed

    for module in ("ccxt", "aiohttp", "prometheus_client"):
        if find_spec(module) is None:
            raise QuorumError(not_installed(module, "feeds"))


def _settings(process: Process, event_log: EmbeddedLog, file: Book, add_feeds: Callable[[Book], object]) -> Start:
    """Show and return the settings to start with, and add their feeds. Only a new book can fail for its file."""
    from quorum.strategies.runtime import check_live_code
    from quorum.streams.hosting.process import keys_of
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
