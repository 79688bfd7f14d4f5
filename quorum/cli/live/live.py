"""`quorum live`: trades books as they are written, on an embedded log or on Kafka."""

import os
from collections.abc import Callable, Sequence
from functools import partial
from getpass import getuser
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.live.continuing import continuing_command
from quorum.cli.live.earlier_record import earlier_records
from quorum.cli.live.embedded import EmbeddedOptions, run_embedded
from quorum.cli.live.options import (
    AcceptEdits,
    Alerts,
    Every,
    History,
    Lake,
    MetricsHost,
    MetricsPort,
    Name,
    Port,
    Processes,
    Start,
    VenueUrl,
)
from quorum.cli.live.real_executor import AccountOptions, confirmed_keys
from quorum.cli.log_search import is_kafka_chosen
from quorum.cli.options import Overrides, Yes, ignore_options, refuse_options
from quorum.cli.prerequisites import models_of_books, require_installed
from quorum.cli.printing import say
from quorum.cli.venue.options import CannotWithdraw, Confirm
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.streams.hosting.kafka import KafkaProcess
    from quorum.streams.ops import changes

Books = Annotated[
    list[Path], typer.Argument(help="Book to start, continue or change; on Kafka, any number.", metavar="BOOK.yaml...")
]
Brokers = Annotated[
    str,
    typer.Option(
        "--kafka", help="Keep the log on these Kafka brokers. Default: QUORUM_KAFKA_BOOTSTRAP.", metavar="HOST:PORT"
    ),
]
Executor = Annotated[
    Literal["all", "paper", "none"],
    typer.Option(
        help="Which orders this worker executes on Kafka. `paper` leaves real accounts to `quorum ops worker executor`,"
        " and `none` leaves all orders to your own executor. A book that begins with `none` never gets simulated"
        " fills, from any worker."
    ),
]
Feeds = Annotated[
    str,
    typer.Option(
        help="File that defines more feeds, such as news. On Kafka, no feed runs without this option, and `implied`"
        " runs just those that the instruments need.",
        metavar="FEEDS.yaml|implied",
    ),
]


def live(
    ctx: typer.Context,
    books: Books,
    overrides: Overrides = None,
    feeds: Feeds = "",
    warm_up: History = "",
    alerts: Alerts = None,
    lake: Lake = "",
    yes: Yes = False,
    accept_edits: AcceptEdits = False,
    port: Port = None,
    metrics_port: MetricsPort = 0,
    url: VenueUrl = "",
    confirm: Confirm = "",
    cannot_withdraw: CannotWithdraw = False,
    brokers: Brokers = "",
    name: Name = "",
    metrics_host: MetricsHost = "127.0.0.1",
    start: Start = "latest",
    every_s: Every = 60.0,
    executor: Executor = "all",
    processes: Processes = None,
) -> None:
    """Trade a book as it is written, with REAL MONEY if it has `accounts`.

    Before Quorum sends real orders to a venue, you type the book's name. Orders for an account of `kind: own` are only
    published, for your executor. A book without accounts gets simulated fills, and `quorum paper` simulates any book.

    The book runs until Ctrl-C, and the same command continues it later, also after a crash. If you have edited its
    file, you see the changes and confirm them first. Paid models and feeds need your yes, or a trusted budget.

    By default, one process runs the book with its feeds and web UI, and keeps its log in
    ~/.local/state/quorum/paper/NAME, or in QUORUM_PAPER_DIR. With --kafka or QUORUM_KAFKA_BOOTSTRAP, the log is on
    Kafka, for many books and machines. The command then creates missing topics, and also works for the other books that
    run there. A book stays on the log on which it began.

    For TLS and passwords, set QUORUM_KAFKA_SECURITY, QUORUM_KAFKA_CA_FILE, QUORUM_KAFKA_CERTIFICATE_FILE,
    QUORUM_KAFKA_KEY_FILE, QUORUM_KAFKA_SASL_MECHANISM, QUORUM_KAFKA_USERNAME and QUORUM_KAFKA_PASSWORD or
    QUORUM_KAFKA_PASSWORD_SECRET. QUORUM_KAFKA_NAMESPACE prefixes all topics. See docs/security.md.

    To log in to Kafka with OAuth, set QUORUM_KAFKA_OAUTH_URL, QUORUM_KAFKA_OAUTH_SCOPE and
    QUORUM_KAFKA_OAUTH_EXTENSIONS. For AWS IAM, set QUORUM_KAFKA_AWS_REGION. To configure the topics, set
    QUORUM_KAFKA_REPLICAS, QUORUM_KAFKA_RETENTION_DAYS and QUORUM_KAFKA_MAX_MESSAGE_BYTES. See
    docs/kafka.md.

    Example: quorum live real.yaml --alerts alerts.yaml

    Example: quorum live btc.yaml eth.yaml --kafka 127.0.0.1:9092 --feeds implied --port 8600
    """
    if brokers:
        os.environ["QUORUM_KAFKA_BOOTSTRAP"] = brokers  # where child processes read it too
    _check_options(ctx)

    from quorum.cli.live.book_files import load_live_book

    files = [load_live_book(path, overrides) for path in books]
    if executor != "all" or not any(book.accounts for book in files):
        ignore_options(ctx, "a session that trades no account", "confirm", "cannot_withdraw")
    feeds_file = Path(feeds) if feeds and feeds != "implied" else None
    if not is_kafka_chosen():
        options = feeds_file, warm_up, alerts, lake, yes, port, metrics_port, url, confirm, cannot_withdraw
        run_embedded(files[0], EmbeddedOptions(*options, accept_edits), continuing_command(ctx))
        return

    require_installed("kafka", models_of_books(files))
    from quorum.cli.live.optional_parts import add_feeds, add_page
    from quorum.cli.live.spending import agreed_restart
    from quorum.streams.hosting.kafka import KafkaProcess
    from quorum.streams.hosting.process import model_api_keys
    from quorum.streams.hosting.worker_process import ROLES
    from quorum.streams.supervisor.restart_loop import tune_interpreter

    tune_interpreter()
    process = KafkaProcess(name, "live", metrics_port, metrics_host, model_api_keys(files))
    if alerts:
        process.add_alerts(alerts)
    if lake:
        process.add_archiver(lake, every_s)
    starts = [agreed_restart(each, yes=yes) for each in process.starts(files, lake)]
    starts = [each._replace(own_executor=executor == "none") for each in starts]
    running = [each.book for each in starts]
    if warm_up:
        process.add_warm_up(warm_up, running)
    if feeds:
        add_feeds(process, running, feeds_file, url, yes=yes)
    if executor == "all":
        _add_executors(process, starts, AccountOptions("", url, confirm, cannot_withdraw))

    steps: list[Callable[[], None]] = [partial(_apply, process, starts, yes=yes or accept_edits)]
    if port is not None:
        steps.append(add_page(process, port))
    process.kafka_roles_needed.append("operator")
    roles = [role for role in ROLES if role != "executor" or executor != "none"]
    process.run(roles, start, *steps, processes=processes, books=running)


def _check_options(ctx: typer.Context) -> None:
    """Raise QuorumError if the options do not fit the log, before any book is loaded."""
    if not is_kafka_chosen():
        refuse_options(ctx, "a book without Kafka", "start", "executor")
        ignore_options(ctx, "a book without Kafka", "name", "metrics_host", "every_s", "processes")
        if len(ctx.params["books"]) > 1:
            raise QuorumError("without Kafka, each book needs a `quorum live` of its own; name one, or add --kafka")
    if not ctx.params["lake"]:
        ignore_options(ctx, "a session without --lake", "every_s")


def _add_executors(process: KafkaProcess, starts: Sequence[changes.Start], options: AccountOptions) -> None:
    """Add the executor of each real account, once the user has confirmed it. Raises QuorumError."""
    from quorum.streams.hosting.embedded import capped_by_file

    for start in starts:
        for venue in (venue for venue, account in start.book.accounts.items() if account.kind != "own"):
            book = capped_by_file(start.book, start.file)
            try:
                keys = confirmed_keys(book, options._replace(venue=venue))
            except QuorumError as error:
                raise QuorumError(f"{error}; if another worker trades this account, add --executor paper") from None
            process.add_executor(book, venue, options.url, keys, cannot_withdraw=options.cannot_withdraw)


def _apply(process: KafkaProcess, starts: Sequence[changes.Start], *, yes: bool) -> None:
    """Show what the files change, ask for confirmation, and send the changes to the books' journals."""
    from quorum.books.files import trust_books
    from quorum.cli.live.books import confirm_changes, edits_of
    from quorum.cli.live.spending import changes_more_than_consent
    from quorum.streams.hosting.book_conflicts import remember_kafka
    from quorum.streams.ops.command_signing import signed

    event_log = process.event_log
    registry = process.registry
    running = {book.name for book in registry.books}
    edits_of(event_log, registry, starts)
    confirm_changes([each.book for each in starts if changes_more_than_consent(each)], yes=yes)
    trust_books([each.file for each in starts])
    remember_kafka(event_log, [each.book for each in starts])
    record = earlier_records(event_log, registry, [each.book for each in starts], getuser())
    if requests := [*(request for each in starts for request in each.requests(getuser())), *record]:
        event_log.publisher().publish([signed(request, event_log) for request in requests])
    others = sorted(running - {each.book.name for each in starts})
    if others:
        say(f"also running: {', '.join(others)}; to retire one, run `quorum books retire NAME`")
