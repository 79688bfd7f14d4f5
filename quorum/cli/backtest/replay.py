"""`quorum replay` and `quorum audit`: backtest a book on an archive, and verify a run against its log."""

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.live_connection import cluster
from quorum.cli.options import (
    Allow,
    Archive,
    AsJson,
    Cassette,
    End,
    LakeBook,
    Overrides,
    Start,
    Verdicts,
    Yes,
    ignore_options,
    refuse_options,
)
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import print_json, say
from quorum.runs.time_span import parse_span
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.interrupt import INTERRUPTED
from quorum.schemas.errors import BookError, QuorumError

if TYPE_CHECKING:
    from quorum.replay.audit.log import Audited
    from quorum.replay.settings import BacktestOptions
    from quorum.schemas.book.book import Book

_INPUTS_OF_A_BOOK = ("start", "end", "verdicts", "cassette", "engine")
_MANNER_OF_A_BOOK = ("speed", "report", "log", "yes")
"""The options of a book's backtest that change no figure."""
_OUT = typer.Option(
    help="Folder for the results. The default is runs/BOOK, extended by any --set changes, and is"
    " replaced each time. A repeated RUN is saved only if you give this option."
)
_LOG = typer.Option(
    help="How much to log. `decisions` omits the models' questions and answers, and `none` writes neither"
    " log nor report. Only a full log can be audited."
)
_ENGINE = typer.Option(
    help="`kafka` rehearses live trading: the data passes through Kafka and the live components, on separate"
    " topics. It writes no report."
)
_WITHOUT = typer.Option(metavar="VOTER", help="For a RUN: leave out this voter or candidate. Repeatable.")
_WITH = typer.Option(
    "--with", metavar="VOTER", help="For a RUN: add this built-in voter, or this model from the book's `models`."
)


def replay(
    ctx: typer.Context,
    source: Annotated[
        str,
        typer.Argument(
            metavar="BOOK.yaml|RUN|SWEEP|LAKE",
            help="A book to backtest, a run or live session to repeat with a change, or a sweep with --row.",
        ),
    ],
    overrides: Overrides = None,
    allow: Allow = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
    speed: Annotated[
        str, typer.Option(help="Speed of the replay: max, or a multiple of real time such as 1000x.")
    ] = "max",
    out: Annotated[Path | None, _OUT] = None,
    force: Force = False,
    verdicts: Verdicts = None,
    cassette: Cassette = None,
    report: Annotated[bool, typer.Option(help="Write report.html.")] = True,
    log: Annotated[Literal["full", "decisions", "none"], _LOG] = "full",
    as_json: AsJson = False,
    engine: Annotated[Literal["local", "kafka"], _ENGINE] = "local",
    without: Annotated[list[str] | None, _WITHOUT] = None,
    added: Annotated[list[str] | None, _WITH] = None,
    rule: Annotated[
        str | None, typer.Option(help="For a RUN: use this rule instead, by its name or as a .py file.")
    ] = None,
    row: Annotated[
        int | None, typer.Option(min=1, help="For a SWEEP: replay the row with this rank. The best row is 1.")
    ] = None,
    name: LakeBook = "",
    yes: Yes = False,
) -> None:
    """Backtest a book, or repeat a run with a change.

    Given a BOOK.yaml, the command trades the book's historical data (its archive) on a simulated exchange, and writes a
    report. The same book and data give the same log, byte for byte. Ctrl-C leaves a readable, partial result. If
    answers are missing from the book's folder of recorded answers (its cassette), you confirm their price before any
    model is called.

    Given the folder of an earlier RUN, the command repeats that run with your change, and shows both results side by
    side. It reuses the run's period, data and recorded answers, and calls no paid model. A new question is answered
    only by the built-in voters. Given a LAKE with a live session, it backtests that session twice: with and without the
    change.

    A sweep keeps no logs. Given the folder of a SWEEP and --row, the command replays that row as a full run, and checks
    that it has the row's result. The significance test does not count it as another attempt.

    Example: quorum replay btc.yaml --from 2024-01-02 --set risk.order_pct=5

    Example: quorum replay runs/btc --set venue.taker_bps=10 --without finance

    Example: quorum replay runs/btc-sweep --row 1
    """
    from quorum.connectors.store.protocol import S3_PREFIX

    ctx.with_resource(users_word(force=force, named=out))
    if row:
        refuse_options(ctx, "a row of a sweep", *_INPUTS_OF_A_BOOK, "overrides", "without", "added", "rule")
        ignore_options(ctx, "a row of a sweep", *_MANNER_OF_A_BOOK, "name")
        _replay_row(Path(source), row, archive, out, as_json, allow=allow or [])
        return
    if (book := Path(source)).is_dir() or source.startswith(S3_PREFIX):
        from quorum.cli.backtest.whatif import open_original, what_if

        refuse_options(ctx, "a run, which is repeated as it was made", *_INPUTS_OF_A_BOOK)
        ignore_options(ctx, "a run, which is repeated as it was made", *_MANNER_OF_A_BOOK)
        with open_original(source, name, archive, allow or []) as original:
            what_if(
                original,
                overrides or [],
                without or [],
                added or [],
                rule,
                out,
                as_json,
                allow=allow or [],
            )
        return
    ignore_options(ctx, "the file of a book", "name")
    refuse_options(ctx, "a book (there, use --set strategy.rule=… or analysts.models=…)", "without", "added", "rule")
    if engine != "local" and log != "full":
        ignore_options(ctx, f"--engine {engine}, which writes the full log", "log")
        log = "full"
    with gc_paused(is_lasting=True):
        from quorum.books.files import build_book, cassette_of, read_settings, run_folder
        from quorum.cli.backtest.replay_summary import run_replay
        from quorum.replay.settings import BacktestOptions
        from quorum.runs.caveat import with_allowed
        from quorum.runs.replacing import check_replaceable

        span = parse_span(start, end)
        read = build_book(with_allowed(read_settings(book, overrides, archive), allow), book)
        folder = out or run_folder(read, book, overrides)
        pace = parse_speed(speed)
        own = None if cassette or verdicts or engine != "local" else cassette_of(read, book)
        output = {"out": folder, "speed": pace, "report": report, "log": log}
        settings = BacktestOptions.of(read, book, archive, span, verdicts, cassette=cassette or own, **output)
    _check_engine(engine, settings)
    check_replaceable(folder, read, settings.replayed())  # before the user is asked to pay
    if settings.cassette and read.on_unrecorded == "ask":
        from quorum.cli.model_spending import confirm_recording
        from quorum.connectors.models.running_costs import unbudgeted

        if own or unbudgeted(read):
            confirm_recording([read], settings, settings.cassette, yes=yes)
    {"local": run_replay, "kafka": _rehearse}[engine](read, settings, as_json)


def _replay_row(
    sweep: Path, rank: int, archive: str | None, out: Path | None, as_json: bool, *, allow: list[str]
) -> None:
    """Replay a row of a sweep, by default into a folder beside the sweep's. Raises DivergedError if it differs."""
    with gc_paused(is_lasting=True):
        from quorum.books.files import require_checked
        from quorum.cli.backtest.replay_summary import run_replay
        from quorum.connectors.store.protocol import place_of
        from quorum.replay.difference.sweep_row import RowReplay
        from quorum.runs.replacing import check_replaceable

    folder = out or sweep.parent / f"{sweep.name}-row-{rank}"
    row = RowReplay.of(sweep, rank, folder, place_of(archive) if archive else None, allow)
    require_checked(row.book, sweep)
    check_replaceable(folder, row.book, row.settings.replayed())  # a progress bar would hide the question
    run_replay(row.book, row.settings, as_json)
    row.check_reproduced()


def _check_engine(engine: str, settings: BacktestOptions) -> None:
    """Raise BookError if an option does not apply to this engine."""
    if engine == "kafka" and settings.cassette is not None:
        raise BookError(
            "--engine kafka asks no models; use `quorum models record`, then pass the cassette as --verdicts"
        )


def _rehearse(book: Book, settings: BacktestOptions, as_json: bool) -> None:
    """Replay a book through Kafka and print the result."""
    from quorum.replay.progress import replay_progress
    from quorum.runs.rundir import newest_run
    from quorum.streams.rehearsal.run import rehearse
    from quorum.streams.supervisor.shutdown import stop_on_signal

    kafka = cluster()
    with stop_on_signal() as stopping, replay_progress() as on_progress:
        done = rehearse(kafka, book, settings, on_progress, stopping)
    if as_json:
        print_json(done)
    else:
        events = f"{done.journal_entries:,} events through Kafka, {done.derived_events:,} derived"
        say(f"{events}, log_sha256 {done.log_sha256}", newest_run(settings.out))
    if stopping.is_set():
        raise typer.Exit(INTERRUPTED)


def audit(
    ctx: typer.Context,
    run: Annotated[str, typer.Argument(metavar="RUN|LAKE", help="Folder of the run, or a lake with a live session.")],
    book: LakeBook = "",
    archive: Annotated[str | None, typer.Option(help="Where the run's market data is now, if it has moved.")] = None,
    code: Annotated[
        list[Path] | None,
        typer.Option(help="Run this copy of the strategy or risk file again, and compare its answers. Repeatable."),
    ] = None,
    *,
    archive_changed: Annotated[
        bool,
        typer.Option(
            "--archive-changed",
            help="The archive has changed since the run: do not compare its rows and their counts with the summary.",
        ),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Repeat a run and check that it gives the same log.

    A backtest is repeated in full, including the simulated exchange. A live session is repeated from its recorded
    inputs (its journal). No model is called. The output lists what the audit has proved, and what it had to take on
    trust. If another version of Quorum wrote the log, the first line names that version and says how to get it.

    By default, your strategy is not run: the positions that it wanted are read from the journal. With --code, the
    strategy runs again and must want the same positions.

    A LAKE is the permanent copy of a live log, in a folder or at s3://BUCKET/PREFIX. Auditing it needs no Kafka. The
    output names the last journal record for which the lake has all events.

    The exit code is 1 at the first difference, or if a live book's journal lacks a fill or a command. It is also 1 if
    one of the book's files in a lake is damaged, or a topic ends over 15 minutes before the others. It is 4 if your
    code raises an exception, or if the original run ended in an internal failure that happens again.

    Example: quorum audit runs/btc

    Example: quorum audit s3://bucket/lake --book btc

    Example: quorum audit runs/rsi --code rsi.py
    """
    from msgspec.structs import asdict

    from quorum.connectors.store.protocol import place_of
    from quorum.display.console import staged_progress
    from quorum.lake.reading.source import is_lake, open_source
    from quorum.replay.audit.run import audit as repeat
    from quorum.replay.audit.software import compare_software
    from quorum.runs.rundir import open_run

    if is_lake(run):
        ignore_options(ctx, "a lake, whose journal has the market data", "archive", "archive_changed")
        archive = None
        archive_changed = False
    place = None if archive is None else place_of(archive)
    with open_source(run, book, measured=False) as (folder, session):
        root = open_run(folder).root
        software = compare_software(root)
        if software.notice and not as_json:
            say(software.notice)
        try:
            with gc_paused(), staged_progress() as show:
                on_progress = partial(show, "rebuilding")
                rebuilt = session.extent.rebuilt if session else ()
                audited = repeat(
                    root, place, code or (), archive_changed=archive_changed, on_progress=on_progress, rebuilt=rebuilt
                )
        except QuorumError as error:
            if as_json:
                print_json({"software": software, "error": str(error)})
            raise
    if session:
        audited = session.qualify(audited)
    if as_json:
        found = asdict(audited)
        failure = found.pop("failure")
        print_json({"software": software, "error": failure and str(failure), **found})
    else:
        _print_audit(run, audited)
    if audited.failure:
        raise audited.failure


def _print_audit(run: str, audited: Audited) -> None:
    market = f"{audited.market_events:,} market events and " if audited.market_events else ""
    early = "; the run ends before its archive does" if audited.ends_early else ""
    if audited.is_unfinished:
        early = "; the run did not finish" + (
            ", and its code fails again where the log ends" if audited.failure else ""
        )
    equal = "equal" if audited.not_checked else "every byte equal"
    until = f" up to {audited.until}" if audited.until else ""
    say(
        f"{run}: {audited.derived_events:,} derived events rebuilt from {market}{audited.journal_entries:,} journal"
        f" records, {equal}{until}{early}"
    )
    if audited.not_checked:
        say(f"not checked: {audited.not_checked}")
    for title, lines in (("proven", audited.proven), ("taken on trust", audited.trusted)):
        single_lines = (" ".join(line.splitlines()) for line in lines)  # an archive's name may span several lines
        say(f"{title}:", *(f"  - {line}" for line in single_lines))


def parse_speed(text: str) -> float | None:
    """Parse `1000x` to 1000.0 and `max` to None. Raises BookError on anything else."""
    if text == "max":
        return None
    try:
        speed = float(text.removesuffix("x"))
    except ValueError:
        speed = 0.0
    if not 0 < speed < float("inf"):
        raise BookError(f"--speed {text!r} is not a speed; use max, or a multiple of real time such as 1000x")
    return speed
