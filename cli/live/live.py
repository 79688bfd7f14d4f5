"""`quorum live`: runs books on Kafka, with all roles in one process. `quorum ops worker` runs a single role."""

from __future__ import annotations

import os
import sys
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import typer

from quorum.cli.live.alerting import Alerting
from quorum.cli.options import Overrides, refuse_options

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from quorum.connectors.models.comprehend import Comprehend
    from quorum.schemas.book.book import Book
    from quorum.schemas.topics import Role as User
    from quorum.streams.journal.registry import Registry
    from quorum.streams.kafka.settings import Kafka
    from quorum.streams.lake.archiver import Archiver
    from quorum.streams.live import Role
    from quorum.streams.monitoring.health import Health
    from quorum.streams.processing.workers import ProcessedRole
    from quorum.streams.supervision import Part

SECRETS = ("_KEY", "_TOKEN", "_SECRET", "_PASSWORD")
"""Suffixes of environment variables whose values are kept out of logs."""
Books = Annotated[list[Path], typer.Argument(help="Books to start or change.", metavar="BOOK.yaml...")]
Yes = Annotated[bool, typer.Option("--yes", help="Change running books without asking.")]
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
    from quorum.streams.live import ROLES

    if not lake:
        refuse_options(ctx, "a session without --lake", "every_s")
    archiving = ArchiverOptions(lake, every_s, ()) if lake else None
    roles = [role for role in ROLES if role != "executor" or executor == "paper"]
    run_roles(roles, name, port, host, start, archiving, _BookFiles(books, overrides, yes, shadow), warm_up, alerts)


class ComprehendOptions(NamedTuple):
    """The client of Amazon Comprehend, and its spending cap."""

    comprehend: Comprehend
    per_day_usd: Decimal


class _BookFiles(NamedTuple):
    paths: list[Path]
    overrides: list[str] | None
    yes: bool
    shadow: bool


class ProcessorOptions(NamedTuple):
    """Options of the role that builds bars or measures sentiment."""

    role: ProcessedRole
    comprehend_options: ComprehendOptions | None


class ArchiverOptions(NamedTuple):
    """Options of the archiver. Without `topics`, it archives all."""

    lake: str
    every_s: float
    topics: tuple[str, ...]


def run_roles(
    roles: Sequence[Role],
    name: str,
    port: int,
    host: str,
    start: Literal["earliest", "latest"],
    options: ArchiverOptions | ProcessorOptions | None,
    files: _BookFiles | None = None,
    warm_up: str = "",
    routes: Path | None = None,
) -> None:
    """Run these roles, and the one that `options` belong to, until a signal stops them. Applies `files` first."""
    from quorum.storage.book.files import load_book
    from quorum.streams.journal.registry import Registry
    from quorum.streams.kafka.admin import create_topics
    from quorum.streams.kafka.denials import await_rights
    from quorum.streams.kafka.settings import kafka_from
    from quorum.streams.live import Worker, tune_interpreter
    from quorum.streams.monitoring import logs
    from quorum.streams.monitoring.health import Health, serve
    from quorum.streams.shutdown import stop_on_signal

    tune_interpreter()
    books = [load_book(path, files.overrides) for path in files.paths] if files else []
    if files and files.shadow:
        from quorum.testkit.shadow import shadow_of

        books = [shadow_of(book) for book in books]
    keys = _keys_of(books) if "gateway" in roles else []
    kafka = kafka_from()
    user: User = options.role if isinstance(options, ProcessorOptions) else "archiver"
    shown = name or ("live" if len(roles) > 1 else roles[0] if roles else user)
    secrets = [value for variable, value in os.environ.items() if variable.endswith(SECRETS)]  # also of future books
    alerting = Alerting(routes, kafka) if routes else None
    logs.configure(shown, secrets=[kafka.password, *keys, *secrets, *(alerting.secrets if alerting else ())])
    create_topics(kafka)
    registry = Registry(kafka)
    if files:
        registry.load()
        _apply(kafka, registry, books, yes=files.yes)
    health = Health(shown)
    extra_roles: dict[str, Callable[[], Part]] = {}
    if isinstance(options, ProcessorOptions):
        extra_roles[options.role] = partial(_processor, options, kafka, name, start)
    elif options is not None:
        extra_roles["archiver"] = partial(_archiver, options, kafka, health, name)
    if warm_up:
        extra_roles["warm-up"] = partial(_warm_up, kafka, warm_up, books)
    acts_as: list[User] = [*roles]
    if options is not None:
        acts_as.append(user)
    if files is not None:
        acts_as.append("operator")
    if alerting:
        extra_roles |= alerting.parts(health, name)
        acts_as.append("alerts")
    with stop_on_signal() as stopping, serve(health, port, host):
        if await_rights(kafka, acts_as, health, stopping):
            Worker(kafka, registry, roles, health, name=name, start=start, extra_roles=extra_roles).run(stopping)


def _apply(kafka: Kafka, registry: Registry, books: Sequence[Book], *, yes: bool) -> None:
    """Show what the files change, ask for confirmation, and send the changes to the books' journals."""
    from getpass import getuser

    from quorum.cli.live.books import changes_of, confirm
    from quorum.storage.book.files import trust_books
    from quorum.streams.ops.changes import request_changes

    running = {book.name for book in registry.books}
    changed = changes_of(kafka, registry, books)
    confirm([book for book in changed if book.name in running], yes=yes)
    trust_books(books)
    request_changes(kafka, changed, getuser(), "the book's file was new or had changed at start-up")
    others = sorted(running - {book.name for book in books})
    if others:
        sys.stdout.write(f"also running: {', '.join(others)}; to retire one, run `quorum books retire NAME`\n")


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


def _processor(options: ProcessorOptions, kafka: Kafka, name: str, start: Literal["earliest", "latest"]) -> Part:
    from quorum.streams.processing.comprehend import comprehend_windows
    from quorum.streams.processing.workers import ProcessingPart

    windows = (
        None if options.comprehend_options is None else partial(comprehend_windows, kafka, *options.comprehend_options)
    )
    return ProcessingPart(kafka, options.role, worker=name, start=start, windows=windows)


def _warm_up(kafka: Kafka, archive: str, books: list[Book]) -> Part:
    import getpass

    from quorum.connectors.store.protocol import place_of
    from quorum.streams.ops.warmup import WarmUp

    return WarmUp(kafka, place_of(archive), books, getpass.getuser())


def _archiver(options: ArchiverOptions, kafka: Kafka, health: Health, name: str) -> Archiver:
    from quorum.connectors.store.opening import open_store
    from quorum.streams.lake.archiver import Archiver

    store = open_store(options.lake)
    return Archiver(kafka, store, health=health, topics=options.topics, every_s=options.every_s, worker=name)
