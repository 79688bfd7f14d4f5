"""`quorum why`: explains a model's verdict, the decisions behind an order, or why there was no trade."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from quorum.schemas.errors import ArchiveError, DivergedError

if TYPE_CHECKING:
    import msgspec

    from quorum.replay.explain.finding import Finder

commands = typer.Typer(name="why", no_args_is_help=True, rich_markup_mode=None)
_ID = typer.Argument(metavar="ID", help="ID, or a unique prefix.")
_RUN = typer.Option(help="Folder of a run.", metavar="RUN")
_JSON = typer.Option("--json", help="Print one JSON object.")


def register(app: typer.Typer) -> None:
    """Add the command group."""
    app.add_typer(commands, help="Explain a model's verdict, an order, or why there was no trade.")


@commands.command("verdict")
def verdict(
    id: Annotated[str, _ID],
    run: Annotated[Path | None, _RUN] = None,
    lake: Annotated[str, typer.Option(help="Folder or s3://BUCKET/PREFIX of a lake.", metavar="WHERE")] = "",
    live: Annotated[bool, typer.Option("--live", help="Search Kafka, newest records first.")] = False,
    cassette: Annotated[
        Path | None, typer.Option(help="Folder with the recorded model calls of the run.", metavar="FOLDER")
    ] = None,
    archive: Annotated[
        str | None,
        typer.Option(help="Archive with the cited events. Default: the run's archive, or the lake."),
    ] = None,
    as_json: Annotated[bool, _JSON] = False,
) -> None:
    """Show a verdict's prompt, reply, cost, vote and outcome.

    The outcome is whether the price moved as predicted. The prompt is rebuilt from the recorded question and checked
    against the digest of what was sent. Exits 1 if they differ.

    Example: quorum why verdict 3fa9c2d1 --run runs/btc
    """
    from quorum.cli.replay.why_text import verdict_lines
    from quorum.replay.explain.why import why_verdict

    place, archives = _place(run, lake, live, cassette, archive)
    found = why_verdict(place, id, archives)
    _write(found, as_json, verdict_lines(found))
    if found.difference:
        raise DivergedError(found.difference)


@commands.command("order")
def order(id: Annotated[str, _ID], run: Annotated[Path, _RUN], as_json: Annotated[bool, _JSON] = False) -> None:
    """Show the decisions behind an order.

    These are the verdicts, the vote, the proposal and the approval, followed by the venue's response.

    Example: quorum why order 5b1e --run runs/btc
    """
    from quorum.cli.replay.why_text import order_lines
    from quorum.replay.explain.evidence import explain
    from quorum.replay.explain.finding import RunFinder
    from quorum.replay.explain.why import order_id

    found = explain(run, order_id(RunFinder(_run(run)), id))
    _write(found, as_json, order_lines(found))


@commands.command("not")
def no_trade(
    book: Annotated[str, typer.Argument(metavar="BOOK", help="A run's folder, a BOOK.yaml, or a live book's name.")],
    at: Annotated[str | None, typer.Option(help="UTC: 2017-03-01T12:00. Default: the end.", metavar="TIME")] = None,
    since: Annotated[
        str | None,
        typer.Option("--from", help="List misses from here. Default: a day back, or a whole run.", metavar="TIME"),
    ] = None,
    each: Annotated[bool, typer.Option("--each", help="List every miss, not only the nearest of its kind.")] = False,
    archive: Annotated[str | None, typer.Option(help="Data for a BOOK.yaml. Default: the book's.")] = None,
    as_json: Annotated[bool, _JSON] = False,
) -> None:
    """Show why a book did not trade, and what it would have needed.

    Prints what stood in the way at that moment: a halt, the warm-up, the vote, the rule. Then it lists refused entries
    and votes that fell short, each with its limit and value, the nearest miss first. A BOOK.yaml is replayed first.

    Example: quorum why not examples/btc.yaml --at 2024-01-03T12:00
    """
    from quorum.cli.replay.why_not import answer, lines
    from quorum.cli.span import parse_span

    found = answer(book, *parse_span(since, at, ("--from", "--at")), archive, each=each)
    _write(found, as_json, lines(found))


def _write(found: msgspec.Struct, as_json: bool, lines: Iterator[str]) -> None:
    from quorum.schemas.codec import encode

    if as_json:
        sys.stdout.write(encode(found).decode() + "\n")
        return
    for line in lines:
        sys.stdout.write(line + "\n")


def _run(run: Path) -> Path:
    from quorum.replay.rundir import open_run

    return open_run(run).root


def _place(
    run: Path | None, lake: str, live: bool, cassette: Path | None, archive: str | None
) -> tuple[Finder, list[Path | str]]:
    """Return the source to search for the verdict, and the archives to search for the events that it cites."""
    from quorum.connectors.store.protocol import place_of
    from quorum.replay.explain.finding import CassetteFinder, CombinedFinder, LakeFinder, RunFinder

    if (run is not None) + bool(lake) + live != 1:
        raise ArchiveError("choose where to search: set --run, --lake or --live")
    places: list[Finder]
    archives = [place_of(archive)] if archive else []
    if run is not None:
        places = [RunFinder(_run(run))]
        archives = archives or _replayed(run)
    elif lake:
        places = [LakeFinder(lake)]
        archives = archives or [place_of(lake)]
    else:
        from quorum.cli.cluster import cluster
        from quorum.streams.kafka.finding import OfKafka

        places = [OfKafka(cluster())]
    if cassette is not None:
        places.append(CassetteFinder(cassette))
    return (CombinedFinder(places) if len(places) > 1 else places[0]), archives


def _replayed(run: Path) -> list[Path | str]:
    """Return the local archives that a run's summary names, if they still exist; buckets are not recorded there."""
    import msgspec

    from quorum.schemas.codec import UNREADABLE

    try:
        summary: dict[str, Any] = msgspec.json.decode((run / "summary.json").read_bytes())
        paths = dict.fromkeys(str(each["path"]) for each in summary["run"]["archive"])
        return [Path(path) for path in paths if Path(path).exists()]
    except (OSError, *UNREADABLE, KeyError, TypeError):
        return []
