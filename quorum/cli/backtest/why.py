"""`quorum why`: explains a model's verdict, the decisions behind an order, or why there was no trade."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.live_connection import live_logs
from quorum.cli.options import AsJson, LakeBook, Overrides, refuse_options
from quorum.cli.printing import say
from quorum.display.output import printable
from quorum.schemas.errors import ArchiveError, DivergedError
from quorum.storage.time_span import parse_span

if TYPE_CHECKING:
    import msgspec

    from quorum.reports.explain.event_search import Finder

_LIKE_AN_ID = re.compile(r"(?=.*\d)[0-9a-f]{4,}")
_TARGET = typer.Argument(
    metavar="ID|BOOK", help="An order's or a verdict's id, or a prefix; or a BOOK.yaml, run, lake or live book's name."
)
_SINCE = typer.Option("--from", metavar="TIME", help="List misses from here. Default: a day back, or a whole run.")
_ARCHIVE = typer.Option(help="A BOOK.yaml's data, or the events that a verdict cites. Default: their own archive.")


def why(
    ctx: typer.Context,
    target: Annotated[str, _TARGET],
    source: Annotated[str, typer.Option("--run", metavar="RUN|LAKE", help="Find the id in this run or session.")] = "",
    book: LakeBook = "",
    lake: Annotated[str, typer.Option(metavar="PLACE", help="Find a verdict in this lake.")] = "",
    live: Annotated[bool, typer.Option("--live", help="Find a verdict in Kafka, newest records first.")] = False,
    cassette: Annotated[Path | None, typer.Option(help="Folder with a verdict's recorded model calls.")] = None,
    at: Annotated[str | None, typer.Option(metavar="TIME", help="Moment to explain, UTC. Default: the end.")] = None,
    since: Annotated[str | None, _SINCE] = None,
    each: Annotated[bool, typer.Option("--each", help="List every miss, not only the closest per reason.")] = False,
    overrides: Overrides = None,
    archive: Annotated[str | None, _ARCHIVE] = None,
    as_json: AsJson = False,
) -> None:
    """Explain an order, a verdict, or why a book did not trade.

    An order: the verdicts, the vote, the target, the proposal and the approval behind it, and the venue's response.

    A verdict: its prompt, reply, cost, vote and outcome. The prompt is rebuilt from the recorded question; exits 1 if
    it differs from what was sent.

    A book: what stood in the way at that moment, such as a halt, the warm-up, the vote or the rule. Then the refused
    entries and failed votes, each with its limit and value, the closest first. A BOOK.yaml is replayed first.

    Example: quorum why 5b1e --run runs/btc

    Example: quorum why examples/btc.yaml --at 2024-01-03T12:00
    """
    from quorum.streams.lake.source import is_lake, open_source

    if not is_lake(source or target):
        refuse_options(ctx, "anything but a session in a lake", "book")
    if source or lake or live or (_LIKE_AN_ID.fullmatch(target) and not Path(target).exists()):
        refuse_options(ctx, "an id", "at", "since", "each", "overrides")
        run = ctx.with_resource(open_source(source, book, measured=False)).folder if source else None
        _explain_id(ctx, target, *_place(run, lake, live, cassette, archive), run, as_json)
        return
    from quorum.cli.backtest.why_not import answer
    from quorum.reports.explain.text import why_not_lines

    refuse_options(ctx, "a book", "cassette")
    if is_lake(target):
        target = str(ctx.with_resource(open_source(target, book)).folder)
    found = answer(target, *parse_span(since, at, ("--from", "--at")), archive, overrides, each=each)
    _write(found, as_json, why_not_lines(found))


def _explain_id(
    ctx: typer.Context, prefix: str, place: Finder, archives: list[Path | str], run: Path | None, as_json: bool
) -> None:
    """Explain the order or the verdict with this id. Only a run has what explains an order."""
    from quorum.reports.explain.evidence import explain
    from quorum.reports.explain.text import order_lines, verdict_lines
    from quorum.reports.explain.verdict import order_or_verdict, why_verdict
    from quorum.schemas.events.execution import OrderRequested

    event = order_or_verdict(place, prefix) if run else None
    if run and isinstance(event, OrderRequested):
        refuse_options(ctx, "an order", "cassette", "archive")
        evidence = explain(run, event.id)
        _write(evidence, as_json, order_lines(evidence))
        return
    found = why_verdict(place, event.id if event else prefix, archives)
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
    from quorum.reports.explain.event_search import CassetteFinder, CombinedFinder, LakeFinder, RunFinder
    from quorum.storage.replay_inputs import local_archives
    from quorum.storage.rundir import open_run

    if (run is not None) + bool(lake) + live != 1:
        raise ArchiveError("an id needs exactly one of --run, --lake and --live; for a live book, write live:NAME")
    places: list[Finder]
    archives = [place_of(archive)] if archive else []
    if run is not None:
        places = [RunFinder(open_run(run).root)]
        archives = archives or local_archives(run)
    elif lake:
        places = [LakeFinder(lake)]
        archives = archives or [place_of(lake)]
    else:
        places = [*live_logs()]
    if cassette is not None:
        places.append(CassetteFinder(cassette))
    return (CombinedFinder(places) if len(places) > 1 else places[0]), archives
