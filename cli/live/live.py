"""`quorum live`: runs books on Kafka, with all roles in one process. `quorum ops worker` runs a single role."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from functools import partial
from getpass import getuser
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.options import Overrides, Yes, refuse_options
from quorum.cli.printing import say, tell
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.cli.live.service import Service
    from quorum.schemas.book.book import Book
    from quorum.streams.moving import Move

Books = Annotated[list[Path], typer.Argument(help="Books to start or change.", metavar="BOOK.yaml...")]
Executor = Annotated[
    Literal["paper", "none"],
    typer.Option(help="What fills orders. paper: the simulated exchange; none: your own program."),
]
Name = Annotated[str, typer.Option("--worker", help="Unique worker name; keeps its partitions over a restart.")]
Port = Annotated[int, typer.Option(min=0, max=65535, help="Port for /metrics, /healthz and /readyz; 0: off.")]
Host = Annotated[str, typer.Option(help="Address to serve them on.")]
Start = Annotated[
    Literal["earliest", "latest"],
    typer.Option("--from", help="Where a new book, or a role without books, starts reading."),
]

History = Annotated[
    str,
    typer.Option("--warm-up", help="Archive or lake whose newest bars warm up the indicators.", metavar="ARCHIVE"),
]
Lake = Annotated[str, typer.Option(help="Archive to this folder or s3://BUCKET/PREFIX.", metavar="WHERE")]
Every = Annotated[float, typer.Option("--every", min=0.1, help="Maximum seconds between archived segments.")]
Alerts = Annotated[Path | None, typer.Option(help="Deliver alerts by these routes.", metavar="ROUTES.yaml")]
Feeds = Annotated[
    str, typer.Option(help="Run the feeds that the books imply, and those of a file.", metavar="implied|FEEDS.yaml")
]


def live(
    ctx: typer.Context,
    books: Books,
    overrides: Overrides = None,
    name: Name = "",
    port: Port = 0,
    host: Host = "127.0.0.1",
    start: Start = "latest",
    warm_up: History = "",
    lake: Lake = "",
    every_s: Every = 60.0,
    executor: Executor = "paper",
    yes: Yes = False,
    shadow: Annotated[bool, typer.Option("--shadow", help="Run paper copies, named NAME-shadow, instead.")] = False,
    alerts: Alerts = None,
    feeds: Feeds = "",
    serve: Annotated[bool, typer.Option("--serve", help="Serve the web UI on this machine.")] = False,
    move: Annotated[bool, typer.Option("--move", help="Take the book over from `quorum paper`.")] = False,
) -> None:
    """Trade live on Kafka, with all roles in one process.

    Runs until Ctrl-C. New books start. For a running book, recognized by the name in its file, the command shows what
    would change for settings, positions and orders, and asks. Other running books continue; see `quorum books`.

    Connects to QUORUM_KAFKA_BOOTSTRAP (default 127.0.0.1:9092) and creates missing topics. After a stop or a crash, the
    next process resumes where this one ended. --lake also archives all topics. --move ends the `quorum paper` of a
    book, and continues it here with its history and positions; after a crash, repeat the command.

    For TLS and passwords, set QUORUM_KAFKA_SECURITY, QUORUM_KAFKA_CA_FILE, QUORUM_KAFKA_CERTIFICATE_FILE,
    QUORUM_KAFKA_KEY_FILE, QUORUM_KAFKA_SASL_MECHANISM, QUORUM_KAFKA_USERNAME and QUORUM_KAFKA_PASSWORD or
    QUORUM_KAFKA_PASSWORD_SECRET. QUORUM_KAFKA_NAMESPACE prefixes all topics. See docs/security.md.

    Example: quorum live examples/btc.yaml --port 9100

    Example: quorum live btc.yaml --warm-up s3://bucket/lake

    Example: quorum live btc.yaml --move --feeds implied --serve
    """
    from quorum.cli.live.process import keys_of
    from quorum.cli.live.service import Service
    from quorum.storage.book.files import load_book
    from quorum.streams.live import ROLES
    from quorum.streams.supervision import tune_interpreter

    if not lake:
        refuse_options(ctx, "a session without --lake", "every_s")
    if move:
        refuse_options(ctx, "--move", "shadow", "start")
    tune_interpreter()
    read = [load_book(path, overrides) for path in books]
    if shadow:
        from quorum.testkit.shadow import shadow_of

        read = [shadow_of(book) for book in read]
    service = Service(name, "live", port, host, keys_of(read))
    if alerts:
        service.add_alerts(alerts)
    if lake:
        service.add_archiver(lake, every_s)
    if warm_up:
        service.add_warm_up(warm_up, read)
    moving = _moving(service, read) if move else None
    if feeds:
        service.feed_books(read, None if feeds == "implied" else Path(feeds), moving.source if moving else None)
    steps: list[Callable[[], None]] = [partial(_apply, service, read, yes=yes)]
    if moving and not moving.is_done:
        steps = [partial(_move, service, moving, read)]
    steps += [service.add_page("127.0.0.1", None)] if serve else []
    service.acts_as.append("operator")
    service.run([role for role in ROLES if role != "executor" or executor == "paper"], start, *steps)


def _moving(service: Service, books: Sequence[Book]) -> Move:
    """Return the move of the one book, which may be done. Raises BookError if the file is not the running book's."""
    from quorum.agents.common.changes import differences, sharing_refusal
    from quorum.cli.cluster import loaded_registry, running_book
    from quorum.streams.embedded.log import EmbeddedLog
    from quorum.streams.kafka.admin import create_topics
    from quorum.streams.moving import Move

    book, *others = books
    if others:
        raise BookError("--move takes one book; move them one after the other")
    source = EmbeddedLog.of(book.name)
    if not source.store.exists:
        raise BookError(f"{book.name} has no log in {source.where}; omit --move, or set QUORUM_PAPER_DIR")
    create_topics(service.kafka)
    move = Move(source, service.kafka, getuser())
    if move.is_done:
        source.store.set_fact("arrived", service.event_log.where)
        return move
    for path, _, _ in differences(running_book(loaded_registry(source), book.name), book):
        raise BookError(f"the file differs from the running {book.name} in {path}; change it before or after the move")
    if refusal := sharing_refusal(book, loaded_registry(service.event_log).books):
        raise BookError(refusal)
    return move


def _move(service: Service, move: Move, books: Sequence[Book]) -> None:
    """Copy the book, and leave the rest of its move to a part that runs with the roles."""
    from quorum.console import counted_progress
    from quorum.storage.book.files import trust_books

    trust_books(books)
    with counted_progress("Copying the log") as progress:
        move.prepare(progress)
    service.parts["move"] = lambda: move
    say(f"{move.source.where} is sealed and copied; {move.source.book} continues on {service.event_log.where}")
    for venue in (venue for venue, account in books[0].accounts.items() if account.kind != "own"):
        tell(f"only resting orders protect its positions until `quorum ops worker executor BOOK.yaml --venue {venue}`")
    if "feeds" not in service.parts:
        tell("no feed runs in this process; unless another publishes the prices, add --feeds implied")
    sys.stdout.flush()


def _apply(service: Service, books: Sequence[Book], *, yes: bool) -> None:
    """Show what the files change, ask for confirmation, and send the changes to the books' journals."""
    from quorum.cli.live.books import changes_of, confirm_changes
    from quorum.storage.book.files import trust_books
    from quorum.streams.ops.changes import request_changes

    event_log, registry = service.event_log, service.registry
    registry.load()
    running = {book.name for book in registry.books}
    changed = changes_of(event_log, registry, books)
    confirm_changes([book for book in changed if book.name in running], yes=yes)
    trust_books(books)
    request_changes(event_log, changed, getuser(), "the book's file was new or had changed at start-up")
    others = sorted(running - {book.name for book in books})
    if others:
        say(f"also running: {', '.join(others)}; to retire one, run `quorum books retire NAME`")
