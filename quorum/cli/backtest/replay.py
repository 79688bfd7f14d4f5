"""`quorum replay` and `quorum audit`: backtest a book on an archive, and verify a run against its log."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.live_connection import cluster
from quorum.cli.options import Archive, AsJson, Cassette, End, LakeBook, Overrides, Start, Verdicts, Yes, refuse_options
from quorum.cli.printing import print_json, say
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.interrupt import INTERRUPTED
from quorum.schemas.errors import BookError, QuorumError
from quorum.storage.time_span import parse_span

if TYPE_CHECKING:
    from quorum.replay.audit.log import Audited
    from quorum.replay.settings import Settings
    from quorum.schemas.book.book import Book

_OF_A_BOOK = ("start", "end", "speed", "verdicts", "cassette", "report", "log", "engine", "yes")
_OUT = typer.Option(
    help="Folder for the run. Default: runs/BOOK, plus what --set changes, which each replay replaces; none for a RUN."
)
_LOG = typer.Option(
    help="decisions: omit questions and answers; none: no log, no report. Only full logs can be audited."
)
_ENGINE = typer.Option(
    help="kafka: rehearse on Kafka with the live components, on separate topics and without a report."
)
_WITHOUT = typer.Option(metavar="VOTER", help="For a RUN: voter or candidate to leave out. Repeatable.")
_WITH = typer.Option("--with", metavar="VOTER", help="For a RUN: built-in voter, or model of the book, to add.")


def replay(
    ctx: typer.Context,
    source: Annotated[
        str,
        typer.Argument(metavar="BOOK.yaml|RUN|LAKE", help="Book to backtest, or a run or a live session to change."),
    ],
    overrides: Overrides = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
    speed: Annotated[str, typer.Option(help="max, or a multiple of real time: 1x, 1000x.")] = "max",
    out: Annotated[Path | None, _OUT] = None,
    force: Annotated[bool, typer.Option("--force", help="Replace a different run in the folder of --out.")] = False,
    verdicts: Verdicts = None,
    cassette: Cassette = None,
    report: Annotated[bool, typer.Option(help="Write report.html.")] = True,
    log: Annotated[Literal["full", "decisions", "none"], _LOG] = "full",
    as_json: AsJson = False,
    engine: Annotated[Literal["local", "kafka"], _ENGINE] = "local",
    without: Annotated[list[str] | None, _WITHOUT] = None,
    added: Annotated[list[str] | None, _WITH] = None,
    rule: Annotated[str | None, typer.Option(help="For a RUN: another rule, built in or a .py file.")] = None,
    name: LakeBook = "",
    yes: Yes = False,
) -> None:
    """Backtest a book, or repeat a run with a change.

    A book trades on its archive against a simulated exchange, and gets a report. The same book and archive give the
    same log, byte for byte. Ctrl-C leaves a readable, partial result. If the book names a cassette that lacks
    answers, you see their price and confirm it before any model is asked.

    A run is repeated on its own period, data and recorded answers, and shown beside the original. No paid model is
    called: a question without a recorded answer goes unanswered, unless it is for a built-in voter. A live session
    in a LAKE is backtested twice, with and without the change.

    Example: quorum replay examples/btc.yaml --from 2024-01-02 --set risk.order_pct=5

    Example: quorum replay runs/btc --set venue.taker_bps=10 --without textblob
    """
    from quorum.connectors.store.protocol import S3_PREFIX

    if (book := Path(source)).is_dir() or source.startswith(S3_PREFIX):
        from quorum.cli.backtest.whatif import open_original, what_if

        refuse_options(ctx, "a run, which is repeated as it was made", *_OF_A_BOOK)
        with open_original(source, name, archive) as original:
            what_if(original, overrides or [], without or [], added or [], rule, out, as_json, force=force)
        return
    refuse_options(ctx, "the file of a book", "name")
    refuse_options(ctx, "a book (there, use --set strategy.rule=… or analysts.models=…)", "without", "added", "rule")
    with gc_paused(is_lasting=True):
        from msgspec.structs import replace

        from quorum.cli.backtest.replay_summary import run_replay
        from quorum.replay.settings import Settings
        from quorum.storage.book.files import cassette_of, load_book, run_folder

        span, read = parse_span(start, end), load_book(book, overrides, archive)
        folder, pace = out or run_folder(read, book, overrides), parse_speed(speed)
        own = None if cassette or verdicts or engine != "local" else cassette_of(read, book)
        output = {"out": folder, "speed": pace, "report": report, "log": log}
        settings = Settings.of(read, book, archive, span, verdicts, cassette=cassette or own, **output)
    _check_engine(engine, settings)
    if out and not force:
        settings.check_replaceable(read)
    if own and read.on_unrecorded == "ask":
        from quorum.cli.model_spending import confirm_recording

        settings = replace(settings, confirmed_usd=confirm_recording(read, settings, own, yes=yes))
    {"local": run_replay, "kafka": _rehearse}[engine](read, settings, as_json)


def _check_engine(engine: str, settings: Settings) -> None:
    """Raise BookError if an option does not apply to this engine."""
    if engine != "local" and settings.log != "full":
        raise BookError(f"--engine {engine} writes the full log; omit --log {settings.log}")
    if engine == "kafka" and settings.cassette is not None:
        raise BookError(
            "--engine kafka asks no models; use `quorum models record`, then pass the cassette as --verdicts"
        )


def _rehearse(book: Book, settings: Settings, as_json: bool) -> None:
    """Replay a book through Kafka and print the result."""
    from quorum.replay.progress import replay_progress
    from quorum.streams.rehearsal.run import rehearse
    from quorum.streams.shutdown import stop_on_signal

    kafka = cluster()
    with stop_on_signal() as stopping, replay_progress() as on_progress:
        done = rehearse(kafka, book, settings, on_progress, stopping)
    if as_json:
        print_json(done)
    else:
        events = f"{done.journal_entries:,} events through Kafka, {done.derived_events:,} derived"
        say(f"{events}, log_sha256 {done.log_sha256}", settings.out)
    if stopping.is_set():
        raise typer.Exit(INTERRUPTED)


def audit(
    ctx: typer.Context,
    run: Annotated[str, typer.Argument(metavar="RUN|LAKE", help="Folder of the run, or a lake with a live session.")],
    book: LakeBook = "",
    archive: Annotated[str | None, typer.Option(help="The run's archive, if it has moved.")] = None,
    code: Annotated[
        list[Path] | None,
        typer.Option(help="Your copy of the book's strategy or risk file, to run again; repeat for each."),
    ] = None,
    *,
    archive_changed: Annotated[
        bool,
        typer.Option("--archive-changed", help="Trust what the summary says about the archive's files and records."),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Repeat a run and check that it gives the same log.

    Lists what this proves and what is taken on trust. A replay is repeated in full, including the simulated exchange;
    no model is asked. A live session is repeated from the inputs in its journal. Your strategy's targets are read from
    the journal; with --code it runs again, and must state the same ones. Exits 1 at the first difference, and 4 if the
    desk failed in the run and fails again, or if your code raises an exception. If other code wrote the log, the first
    line says which, and how to get it.

    A LAKE is a folder or s3://BUCKET/PREFIX, and needs no broker. The audit names the last entry of which it has all
    events. It exits 1 if a file of the book is damaged, or if a topic ends over 15 minutes before the others.

    Example: quorum audit runs/btc

    Example: quorum audit s3://bucket/lake --book btc

    Example: quorum audit runs/rsi --code rsi.py
    """
    from msgspec.structs import asdict

    from quorum.connectors.store.protocol import place_of
    from quorum.display.console import staged_progress
    from quorum.replay.audit.run import audit as repeat
    from quorum.replay.audit.software import compare_software
    from quorum.storage.rundir import open_run
    from quorum.streams.lake.source import is_lake, open_source

    if is_lake(run):
        refuse_options(ctx, "a lake, whose journal has the market data", "archive", "archive_changed")
    place = None if archive is None else place_of(archive)
    with open_source(run, book, measured=False) as (folder, session):
        root = open_run(folder).root
        software = compare_software(root)
        if software.notice and not as_json:
            say(software.notice)
            sys.stdout.flush()  # before any error
        try:
            with gc_paused(), staged_progress() as show:
                on_progress = partial(show, "rebuilding")
                audited = repeat(root, place, code or (), archive_changed=archive_changed, on_progress=on_progress)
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
        f" entries, {equal}{until}{early}"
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
