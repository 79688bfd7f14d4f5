"""`quorum why`: explains a model's verdict, the decisions behind an order, or why there was no trade."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.log_search import live_logs
from quorum.cli.options import AsJson, LakeBook, Overrides, ignore_options, refuse_options
from quorum.cli.printing import say
from quorum.display.output import printable
from quorum.runs.time_span import parse_span
from quorum.schemas.errors import ArchiveError, DivergedError

if TYPE_CHECKING:
    import msgspec

    from quorum.runs.event_search import Finder

_LIKE_AN_ID = re.compile(r"(?=.*\d)[0-9a-f]{4,}")
_TARGET = typer.Argument(
    metavar="ID|BOOK",
    help="What to explain: the id of an order, a vote or a model's answer (a prefix is enough), a BOOK.yaml, a run,"
    " a lake, or the name of a live book.",
)
_SINCE = typer.Option(
    "--from",
    metavar="TIME",
    help="List missed trades from this time on, in UTC. Default: the last day, or all of a run.",
)
_ARCHIVE = typer.Option(
    help="Where to read the data of a BOOK.yaml, or the events behind a model's answer. Default: the book's archive."
)


def why(
    ctx: typer.Context,
    target: Annotated[str, _TARGET],
    source: Annotated[
        str, typer.Option("--run", metavar="RUN|LAKE", help="Look for the id in this run or live session.")
    ] = "",
    book: LakeBook = "",
    lake: Annotated[str, typer.Option(metavar="PLACE", help="Look for a model's answer in this lake.")] = "",
    live: Annotated[
        bool, typer.Option("--live", help="Look for a model's answer in the live logs, newest records first.")
    ] = False,
    cassette: Annotated[Path | None, typer.Option(help="Folder in which the model's calls were recorded.")] = None,
    at: Annotated[
        str | None, typer.Option(metavar="TIME", help="Time to explain, in UTC. Default: the end of the log.")
    ] = None,
    since: Annotated[str | None, _SINCE] = None,
    each: Annotated[
        bool, typer.Option("--each", help="List every missed trade, instead of the nearest miss for each reason.")
    ] = False,
    overrides: Overrides = None,
    archive: Annotated[str | None, _ARCHIVE] = None,
    as_json: AsJson = False,
) -> None:
    """Explain an order, a model's answer, or why a book did not trade.

    For an order, the command shows the chain that led to it: the models' answers, the vote, the wanted position, the
    proposed trade, the risk checks and the venue's response.

    For a model's answer (a verdict), it shows the prompt, the reply, the cost, the vote and how the price moved
    afterwards. The prompt is rebuilt from the log, and the exit code is 1 if it differs from what was sent.

    For a book, it shows what prevented a trade at the time --at, such as a halt, the warm-up, the vote or the rule. It
    then lists rejected entries and failed votes with the limit that each missed, the nearest miss first. A BOOK.yaml is
    backtested first.

    Example: quorum why 5b1e --run runs/btc

    Example: quorum why btc.yaml --at 2024-01-03T12:00
    """
    from quorum.lake.reading.source import is_lake, open_source

    if not is_lake(source or target):
        ignore_options(ctx, "anything but a session in a lake", "book")
        book = ""
    if source or lake or live or (_LIKE_AN_ID.fullmatch(target) and not Path(target).exists()):
        refuse_options(ctx, "an id", "overrides", *([] if live else ["log"]))
        ignore_options(ctx, "an id", "at", "since", "each")
        if source:
            _refuse_arena(Path(source), target)
        run = ctx.with_resource(open_source(source, book, measured=False)).folder if source else None
        _explain_id(ctx, target, *_place(run, lake, live, cassette, archive), run, as_json)
        return
    from quorum.cli.backtest.why_not import answer, is_book_file, is_live_book
    from quorum.reports.explain.text import why_not_lines

    ignore_options(ctx, "a book", "cassette")
    if not is_live_book(target):
        refuse_options(ctx, "anything but a live book", "log")
    if is_lake(target):
        target = str(ctx.with_resource(open_source(target, book)).folder)
    if not is_book_file(target):
        refuse_options(ctx, "a run or a live book, which has its own settings", "overrides")
        ignore_options(ctx, "a run or a live book, which has its own data", "archive")
    found = answer(target, *parse_span(since, at, ("--from", "--at")), archive, overrides, each=each)
    _write(found, as_json, why_not_lines(found))


def _refuse_arena(folder: Path, prefix: str) -> None:
    """Raise ArchiveError if a folder is an arena's, with the commands that explain one of its calls."""
    from shlex import quote

    from quorum.reports.pages.league_sheet import ArenaLeague
    from quorum.runs.study import LEAGUE

    if not (folder / LEAGUE).is_file():
        return
    calls = (call for own in ArenaLeague.read(folder).calls.values() for call in own)
    row = next((call.backtest for call in calls if call.id.startswith(prefix)), None)
    if row is None:
        raise ArchiveError(f"{folder}: lists no call whose id begins with {prefix!r}")
    replay = f"quorum replay {quote(str(folder))} --row {row}"
    explain = f"quorum why {prefix} --run {quote(f'{folder}-row-{row}')}"
    raise ArchiveError(f"{folder}: an arena keeps no logs; run `{replay}`, and then `{explain}`")


def _explain_id(
    ctx: typer.Context, prefix: str, place: Finder, archives: list[Path | str], run: Path | None, as_json: bool
) -> None:
    """Explain the order, verdict or vote with this id. Only a run has what explains an order or a vote."""
    from quorum.projection.wording.evidence import explain
    from quorum.reports.explain.text import order_lines, verdict_lines, vote_lines
    from quorum.reports.explain.verdict import event_to_explain, why_verdict, why_vote
    from quorum.runs.rundir import open_run
    from quorum.schemas.events.decisions import ConsensusReached
    from quorum.schemas.events.execution import OrderRequested

    event = event_to_explain(place, prefix) if run else None
    if run and isinstance(event, OrderRequested):
        ignore_options(ctx, "an order", "cassette", "archive")
        evidence = explain(run, event.id)
        _write(evidence, as_json, order_lines(evidence))
        return
    if isinstance(event, ConsensusReached):
        ignore_options(ctx, "a vote", "cassette", "archive")
        vote = why_vote(place, event)
        _write(vote, as_json, vote_lines(vote))
        return
    found = why_verdict(place, event.id if event else prefix, archives, open_run(run).book() if run else None)
    _write(found, as_json, verdict_lines(found))
    if found.difference:
        raise DivergedError(found.difference)


def _write(found: msgspec.Struct, as_json: bool, lines: Iterator[str]) -> None:
    from quorum.display.formats import NARROW
    from quorum.schemas.codec import encode

    if as_json:
        say(encode(found).decode())
    else:
        say(*(printable(line.replace(NARROW, " ")) for line in lines))


def _place(
    run: Path | None, lake: str, live: bool, cassette: Path | None, archive: str | None
) -> tuple[Finder, list[Path | str]]:
    """Return the source to search for an id, and the archives to search for the events that a verdict cites."""
    from quorum.connectors.store.protocol import place_of
    from quorum.runs.cassette import is_cassette
    from quorum.runs.event_search import CassetteFinder, CombinedFinder, LakeFinder, RunFinder
    from quorum.runs.replay_inputs import local_archives
    from quorum.runs.rundir import open_run

    if (run is not None) + bool(lake) + live != 1:
        raise ArchiveError("an id needs exactly one of --run, --lake and --live; for a live book, write live:NAME")
    places: list[Finder]
    archives = [place_of(archive)] if archive else []
    if run is not None:
        places = [RunFinder(open_run(run).root)]
        archives = archives or local_archives(run)
        if cassette is None and is_cassette(run / "cassette"):  # as in the folder of `quorum ask`
            cassette = run / "cassette"
    elif lake:
        places = [LakeFinder(lake)]
        archives = archives or [place_of(lake)]
    else:
        places = [*live_logs()]
    if cassette is not None:
        places.append(CassetteFinder(cassette))
    return (CombinedFinder(places) if len(places) > 1 else places[0]), archives
