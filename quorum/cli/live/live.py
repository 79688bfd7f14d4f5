"""`quorum live`: runs books on Kafka, with all roles in one worker. `quorum ops worker` runs a single role."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from getpass import getuser
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.options import Overrides, Yes, refuse_options
from quorum.cli.printing import say

if TYPE_CHECKING:
    from quorum.streams.hosting.service import Service
    from quorum.streams.ops import changes

Books = Annotated[list[Path], typer.Argument(help="Books to start or change.", metavar="BOOK.yaml...")]
Executor = Annotated[
    Literal["paper", "none"],
    typer.Option(
        help="What fills the orders: `paper` is the simulated exchange, and `none` leaves it to your own program."
    ),
]
Name = Annotated[
    str,
    typer.Option(
        "--worker", help="Unique name of this worker, with which it keeps its Kafka partitions across a restart."
    ),
]
Port = Annotated[int, typer.Option(min=0, max=65535, help="Port for /metrics, /healthz and /readyz. 0 turns them off.")]
Host = Annotated[str, typer.Option(help="Address on which metrics and health checks are served.")]
Start = Annotated[
    Literal["earliest", "latest"],
    typer.Option(
        "--from",
        help="Where in the input topics a new book starts to read. It also applies to roles that run no books.",
    ),
]
Processes = Annotated[
    int | None,
    typer.Option(min=1, help="Maximum number of processes. The default depends on the number of cores and books."),
]

History = Annotated[
    str,
    typer.Option("--warm-up", help="Archive or lake whose newest bars warm up the indicators.", metavar="ARCHIVE"),
]
Lake = Annotated[
    str, typer.Option(help="Keep a permanent copy of the topics in this folder or s3://BUCKET/PREFIX.", metavar="WHERE")
]
Every = Annotated[
    float, typer.Option("--every", min=0.1, help="Maximum time between two writes to the lake, in seconds.")
]
Alerts = Annotated[
    Path | None, typer.Option(help="Send alerts to the channels that this file defines.", metavar="ROUTES.yaml")
]
Feeds = Annotated[
    str,
    typer.Option(
        help="Also run data feeds. `implied` runs those that the books' instruments need, and a file adds more.",
        metavar="implied|FEEDS.yaml",
    ),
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
    alerts: Alerts = None,
    feeds: Feeds = "",
    serve: Annotated[bool, typer.Option("--serve", help="Serve the web UI on this machine.")] = False,
    processes: Processes = None,
) -> None:
    """Trade live on Kafka, with all roles in one worker.

    The command starts the given books, and runs until Ctrl-C. If a book of the same name is already running, only your
    edits to its file since the last start are applied, after you have seen their effects and confirmed. Other running
    books continue.

    The command connects to the Kafka cluster in QUORUM_KAFKA_BOOTSTRAP (default 127.0.0.1:9092), and creates missing
    topics. After a stop or a crash, the next start continues where this process ended.

    For TLS and passwords, set QUORUM_KAFKA_SECURITY, QUORUM_KAFKA_CA_FILE, QUORUM_KAFKA_CERTIFICATE_FILE,
    QUORUM_KAFKA_KEY_FILE, QUORUM_KAFKA_SASL_MECHANISM, QUORUM_KAFKA_USERNAME and QUORUM_KAFKA_PASSWORD or
    QUORUM_KAFKA_PASSWORD_SECRET. QUORUM_KAFKA_NAMESPACE prefixes all topics. See docs/guides/security.md.

    To log in to Kafka with OAuth, set QUORUM_KAFKA_OAUTH_URL, QUORUM_KAFKA_OAUTH_SCOPE and
    QUORUM_KAFKA_OAUTH_EXTENSIONS. For AWS IAM, set QUORUM_KAFKA_AWS_REGION. To configure the topics, set
    QUORUM_KAFKA_REPLICAS, QUORUM_KAFKA_RETENTION_DAYS and QUORUM_KAFKA_MAX_MESSAGE_BYTES. See
    docs/guides/own-cluster.md.

    Example: quorum live btc.yaml --port 9100

    Example: quorum live btc.yaml --warm-up s3://bucket/lake

    Example: quorum live btc.yaml --feeds implied --serve
    """
    from quorum.cli.live.book_files import load_live_book
    from quorum.cli.live.optional_parts import add_feeds, add_page
    from quorum.streams.hosting.process import keys_of
    from quorum.streams.hosting.service import Service
    from quorum.streams.live import ROLES
    from quorum.streams.supervision import tune_interpreter

    if not lake:
        refuse_options(ctx, "a session without --lake", "every_s")
    tune_interpreter()
    read = [load_live_book(path, overrides) for path in books]
    service = Service(name, "live", port, host, keys_of(read))
    if alerts:
        service.add_alerts(alerts)
    if lake:
        service.add_archiver(lake, every_s)
    starts = service.starts(read, lake)
    running = [each.book for each in starts]
    if warm_up:
        service.add_warm_up(warm_up, running)
    if feeds:
        add_feeds(service, running, None if feeds == "implied" else Path(feeds))
    begin = partial(_apply, service, starts, yes=yes)
    steps = [begin, add_page(service, None)] if serve else [begin]
    service.acts_as.append("operator")
    roles = [role for role in ROLES if role != "executor" or executor == "paper"]
    service.run(roles, start, *steps, processes=processes, books=running)


def _apply(service: Service, starts: Sequence[changes.Start], *, yes: bool) -> None:
    """Show what the files change, ask for confirmation, and send the changes to the books' journals."""
    from quorum.cli.live.books import confirm_changes, edits_of
    from quorum.storage.book.files import trust_books
    from quorum.streams.ops.command_signing import signed

    event_log, registry = service.event_log, service.registry
    running = {book.name for book in registry.books}
    changed = edits_of(event_log, registry, starts)
    confirm_changes([book for book in changed if book.name in running], yes=yes)
    trust_books([each.file for each in starts])
    if requests := [signed(request, event_log) for each in starts for request in each.requests(getuser())]:
        event_log.publisher().publish(requests)
    others = sorted(running - {each.book.name for each in starts})
    if others:
        say(f"also running: {', '.join(others)}; to retire one, run `quorum books retire NAME`")
