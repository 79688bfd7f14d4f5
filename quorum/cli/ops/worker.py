"""`quorum ops worker`: runs one role of live trading."""

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.live.options import Every, Lake, MetricsHost, MetricsPort, Name, Processes, Start
from quorum.cli.live.real_executor import AccountOptions, execute
from quorum.cli.options import Overrides, Yes, amount, ignore_options, refuse_options
from quorum.cli.printing import say, tell
from quorum.cli.venue.options import CannotWithdraw, Confirm, Url, VenueName
from quorum.display.choices import one_of
from quorum.display.output import dollars
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book
    from quorum.streams.hosting.kafka import KafkaProcess

_OF_AN_ACCOUNT = ("venue", "confirm", "url", "cannot_withdraw")
_ONLY_FOR = {
    **dict.fromkeys(("lake", "topics", "every_s"), ("archiver",)),
    **dict.fromkeys(("comprehend", "per_day_usd"), ("sentiment",)),
    **dict.fromkeys(_OF_AN_ACCOUNT, ("executor",)),
    "start": ("sequencer", "bars", "sentiment"),
    **dict.fromkeys(("feeds", "yes"), ("feed",)),
    "processes": ("desk",),
    "overrides": ("sequencer", "desk", "strategy", "gateway", "executor", "feed"),
}
"""Parameter to the roles that use it."""
_TUNING = {"every_s", "yes", "processes"}
"""The parameters that say only how a role works. Any other asks for work that no worker would then do."""
WithComprehend = Annotated[
    bool, typer.Option("--comprehend", help="Also measure sentiment with Amazon Comprehend; costs money.")
]
PerDayUsd = Annotated[
    str,
    typer.Option(help="Maximum spending on Amazon Comprehend per UTC day, in USD.", metavar="USD", show_default=False),
]


def worker(
    ctx: typer.Context,
    role: Annotated[
        Literal[
            "sequencer", "desk", "strategy", "gateway", "executor", "archiver", "alerts", "bars", "sentiment", "feed"
        ],
        typer.Argument(help="Role to run."),
    ],
    subject: Annotated[
        str,
        typer.Argument(
            help="Depending on the role: the name of a feed, an alerts file, or a book.",
            metavar="[FEED|ROUTES.yaml|BOOK.yaml]",
        ),
    ] = "",
    name: Name = "",
    metrics_port: MetricsPort = 0,
    metrics_host: MetricsHost = "127.0.0.1",
    start: Start = "latest",
    lake: Lake = "",
    every_s: Every = 60.0,
    topics: Annotated[list[str] | None, typer.Option("--topic", help="Archive only this topic; repeatable.")] = None,
    feeds: Annotated[Path | None, typer.Option(help="File that defines the feeds.", metavar="FEEDS.yaml")] = None,
    comprehend: WithComprehend = False,
    per_day_usd: PerDayUsd = "",
    yes: Yes = False,
    venue: VenueName = "",
    confirm: Confirm = "",
    url: Url = "",
    cannot_withdraw: CannotWithdraw = False,
    overrides: Overrides = None,
    processes: Processes = None,
) -> None:
    """Run one role of live trading, to spread it over machines.

    On Kafka, `quorum live` runs all roles together, and this command runs one of them. Workers of the same role share
    its work, except that each feed has a single worker. Workers learn from Kafka which books to run, so start a book
    with `quorum books apply BOOK.yaml`.

    A worker runs a book's Python files only if they are trusted on its machine. Pass the BOOK.yaml to allow the files
    that it names. For the role `feed`, passing a BOOK.yaml runs the feeds that the book needs.

    The role `executor` simulates fills by default. With --venue, it trades one book's REAL MONEY instead
    (docs/venues.md). It exits with code 8 if another executor takes over the account.

    \b
    Examples:
      quorum ops worker executor real.yaml --venue binance
      quorum ops worker alerts alerts.yaml
      quorum ops worker desk --worker desk-1
      quorum ops worker archiver --lake s3://bucket/lake
      quorum ops worker sentiment --comprehend --per-day-usd 1
      quorum ops worker feed binance --feeds feeds.yaml
    """
    from quorum.cli.live.book_files import load_for_worker
    from quorum.streams.hosting.kafka import KafkaProcess, feed_process

    check_options(ctx)
    cap = amount("--per-day-usd", per_day_usd) if comprehend else None
    if cap:
        tell(f"Amazon Comprehend costs at most {dollars(cap)} a day")
    if venue:
        account = AccountOptions(venue, url, confirm, cannot_withdraw)
        execute(load_for_worker(Path(subject), overrides, runs_code=False), account, name, metrics_port, metrics_host)
    elif role == "feed" and _is_book(subject):
        _feed_book(
            KafkaProcess(name, role, metrics_port, metrics_host),
            load_for_worker(Path(subject), overrides),
            feeds,
            yes=yes,
        )
    elif feeds:
        from quorum.cli.live.spending import agreed_feeds
        from quorum.connectors.feeds.settings import load_feeds

        defined = load_feeds(feeds)
        chosen = {subject: defined[one_of(sorted(defined), subject, "feed")]}
        settings = agreed_feeds(chosen, yes=yes, is_required=True, is_own=True)[subject]
        feed_process(subject, settings, name, metrics_port, metrics_host).run()
    elif role == "alerts":
        KafkaProcess(name, role, metrics_port, metrics_host).run_alerts(Path(subject))
    else:
        if subject:
            _trust(Path(subject), overrides or [], role)
        process = KafkaProcess(name, role, metrics_port, metrics_host)
        if role == "bars" or role == "sentiment":  # noqa: PLR1714 - type checkers narrow only this form
            process.add_processor(role, start, cap)
        elif role == "archiver":
            process.add_archiver(lake, every_s, tuple(topics or ()))
        _run(process, role, start, processes if role == "desk" else 1)


def _feed_book(process: KafkaProcess, book: Book, feeds: Path | None, *, yes: bool) -> None:
    from quorum.cli.live.optional_parts import add_feeds

    process.connect()
    add_feeds(process, [book], feeds, yes=yes, is_deployed=True)
    process.run()


def _is_book(subject: str) -> bool:
    return subject.endswith((".yaml", ".yml"))


def _run(process: KafkaProcess, role: str, start: Start, processes: int | None) -> None:
    from quorum.streams.hosting.worker_process import ROLES
    from quorum.streams.supervisor.restart_loop import tune_interpreter

    tune_interpreter()
    process.run([each for each in ROLES if each == role], start, processes=processes)


def check_options(ctx: typer.Context) -> None:
    """Raise QuorumError if the role lacks an argument that it needs, or was given one that it does not use."""
    from quorum.schemas.topics import TOPICS

    given = ctx.params
    role = given["role"]
    subject = given["subject"]
    idle = {name for name, roles in _ONLY_FOR.items() if role not in roles}
    refuse_options(ctx, f"the role {role}", *idle - _TUNING)
    ignore_options(ctx, f"the role {role}", *idle & _TUNING)
    if subject and role in ("archiver", "bars", "sentiment"):
        raise QuorumError(f"unexpected argument {subject} for {role}; `quorum books apply BOOK.yaml` starts a book")
    if any(given[name] for name in _OF_AN_ACCOUNT) and not (subject and given["venue"]):
        raise QuorumError("the options of an account need `quorum ops worker executor BOOK.yaml --venue NAME`")
    if role == "alerts" and not subject:
        raise QuorumError("name the file with the routes: `quorum ops worker alerts ROUTES.yaml`")
    if role == "feed" and not (_is_book(subject) or (subject and given["feeds"])):
        raise QuorumError("name a BOOK.yaml, or a feed and its file: `quorum ops worker feed NAME --feeds feeds.yaml`")
    if role == "archiver" and not given["lake"]:
        raise QuorumError("the archiver needs a lake; add --lake FOLDER or --lake s3://BUCKET/PREFIX")
    for topic in given["topics"] or ():
        one_of([each.name for each in TOPICS], topic, "topic")
    if given["overrides"] and not (_is_book(subject) if role == "feed" else subject):
        raise QuorumError("--set changes the BOOK.yaml that a worker is given; name one, or omit --set")
    if given["comprehend"] != bool(given["per_day_usd"]):
        raise QuorumError("--comprehend and --per-day-usd go together, as in --comprehend --per-day-usd 1")


def _trust(path: Path, overrides: list[str], role: str) -> None:
    """Trust the Python files of the book that was given to a worker."""
    from quorum.books.files import trust_books
    from quorum.cli.live.book_files import load_for_worker

    book = load_for_worker(path, overrides)
    if role == "executor" and book.accounts:
        raise QuorumError(f"the paper executor ignores books with accounts; add --venue {min(book.accounts)}")
    trust_books([book])
    files = ", ".join(map(str, book.code)) or "none"
    apply = shlex.join(["quorum", "books", "apply", str(path), *(f"--set={each}" for each in overrides)])
    say(f"Python files that may run: {files}; to start or change the book, run `{apply}`")
