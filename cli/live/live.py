"""`quorum live`: runs books on Kafka, with all roles in one process. `quorum ops worker` runs a single role."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.options import Overrides, Yes, refuse_options
from quorum.cli.printing import say

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorum.schemas.book.book import Book
    from quorum.streams.eventlog import EventLog
    from quorum.streams.journal.registry import Registry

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
    alerts: Annotated[Path | None, typer.Option(help="Deliver alerts by these routes.", metavar="ROUTES.yaml")] = None,
) -> None:
    """Trade live, with all roles in one process.

    Runs until Ctrl-C. New books start. For a running book, recognized by the name in its file, the command shows what
    would change for settings, positions and orders, and asks. Other running books continue; see `quorum books`.

    Connects to QUORUM_KAFKA_BOOTSTRAP (default 127.0.0.1:9092) and creates missing topics. After a stop or a crash, the
    next process resumes where this one ended. --lake also archives all topics.

    For TLS and passwords, set QUORUM_KAFKA_SECURITY, QUORUM_KAFKA_CA_FILE, QUORUM_KAFKA_CERTIFICATE_FILE,
    QUORUM_KAFKA_KEY_FILE, QUORUM_KAFKA_SASL_MECHANISM, QUORUM_KAFKA_USERNAME and QUORUM_KAFKA_PASSWORD or
    QUORUM_KAFKA_PASSWORD_SECRET. QUORUM_KAFKA_NAMESPACE prefixes all topics. See docs/security.md.

    Example: quorum live examples/btc.yaml --port 9100

    Example: quorum live btc.yaml --warm-up s3://bucket/lake
    """
    from quorum.cli.live.service import Service
    from quorum.storage.book.files import load_book
    from quorum.streams.live import ROLES
    from quorum.streams.supervision import tune_interpreter

    if not lake:
        refuse_options(ctx, "a session without --lake", "every_s")
    tune_interpreter()
    read = [load_book(path, overrides) for path in books]
    if shadow:
        from quorum.testkit.shadow import shadow_of

        read = [shadow_of(book) for book in read]
    service = Service(name, "live", port, host, _keys_of(read))
    if alerts:
        service.add_alerts(alerts)
    if lake:
        service.add_archiver(lake, every_s)
    if warm_up:
        service.add_warm_up(warm_up, read)
    roles = [role for role in ROLES if role != "executor" or executor == "paper"]
    service.acts_as.append("operator")
    service.run(roles, start, lambda registry: _apply(service.event_log, registry, read, yes=yes))


def _apply(event_log: EventLog, registry: Registry, books: Sequence[Book], *, yes: bool) -> None:
    """Show what the files change, ask for confirmation, and send the changes to the books' journals."""
    from getpass import getuser

    from quorum.cli.live.books import changes_of, confirm_changes
    from quorum.storage.book.files import trust_books
    from quorum.streams.ops.changes import request_changes

    registry.load()
    running = {book.name for book in registry.books}
    changed = changes_of(event_log, registry, books)
    confirm_changes([book for book in changed if book.name in running], yes=yes)
    trust_books(books)
    request_changes(event_log, changed, getuser(), "the book's file was new or had changed at start-up")
    others = sorted(running - {book.name for book in books})
    if others:
        say(f"also running: {', '.join(others)}; to retire one, run `quorum books retire NAME`")


def _keys_of(books: list[Book]) -> list[str]:
    """Return the API keys of the books' hosted models, to keep them out of logs.

    Raises BookError if a model has no key or no price, because the gateway could not call it.
    """
    from quorum.connectors.models import model_clients
    from quorum.connectors.models.budget import CappedBudget
    from quorum.connectors.models.keys import NO_KEY, address_of

    keys: set[str] = set()
    for book in books:
        model_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0)
        asked = [book.models[name] for name in book.asked]
        called = [model for model in asked if model.kind in ("openai", "anthropic")]
        keys.update(address_of(model).key for model in called)
    return sorted(keys - {NO_KEY})
