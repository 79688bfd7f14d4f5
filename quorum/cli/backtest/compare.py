"""`quorum compare`: shows a run beside another run, a benchmark or its own backtest."""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.options import AsJson, LakeBook, ignore_options, refuse_options
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import print_caveats, print_json, print_table, say, tell
from quorum.runtime.garbage_collection import gc_paused

if TYPE_CHECKING:
    from quorum.replay.difference.align import EventPair
    from quorum.replay.difference.comparison import RunComparison
    from quorum.reports.pages.comparison_table import ComparisonTable


def compare(
    ctx: typer.Context,
    run: Annotated[str, typer.Argument(metavar="RUN|LAKE", help="Folder of a run, or a lake with a live session.")],
    other: Annotated[
        str | None, typer.Argument(metavar="[OTHER]", help="A second run or lake to compare it with.")
    ] = None,
    book: LakeBook = "",
    benchmark: Annotated[
        str | None,
        typer.Option(
            help="Show alpha and beta against an instrument of the book, another run, or a CSV file of prices."
        ),
    ] = None,
    archive: Annotated[
        str | None,
        typer.Option(
            help="For a live run: the archive or lake to backtest on. It is needed to measure differences in data."
        ),
    ] = None,
    code: Annotated[
        list[Path] | None,
        typer.Option(
            help="For a live run: your own copy of a Python file that the run used, if that file is not trusted here."
        ),
    ] = None,
    html: Annotated[
        Path | None,
        typer.Option(help="For a live run: write an HTML page with the orders that differ from the backtest."),
    ] = None,
    force: Force = False,
    as_json: AsJson = False,
) -> None:
    """Show how a run differs from another run, a benchmark or its own backtest.

    Given two runs, the command lists the settings and metrics that differ, and the first event at which their logs
    diverge. Nothing is backtested again.

    Given one live run (a lake, or a folder from `quorum books export`), it explains why the live result differs from a
    backtest. It splits the gap into data, decisions, latency, fees and fills, by changing one of them at a time. The
    parts add up to the gap exactly. No paid model is called.

    Example: quorum compare runs/btc runs/pair

    Example: quorum compare runs/pair --benchmark BTC

    Example: quorum compare runs/live --archive archive --html gap.html
    """
    from quorum.lake.reading.source import open_source, open_sources

    if benchmark is not None:
        refuse_options(ctx, "a benchmark", "other")
        ignore_options(ctx, "a benchmark", "archive", "code", "html", "force")
        with open_source(run, book) as opened:
            _compare_with_benchmark(opened.folder, benchmark, as_json)
    elif other is None:
        with users_word(force=force), open_source(run, book, measured=False) as (folder, session):
            if session:
                tell(session.sentence)
            _compare_with_backtest(folder, archive, code or [], html, as_json)
    else:
        ignore_options(ctx, "two runs", "archive", "code", "html", "force")
        with open_sources([run, other], book) as (a, b):
            _compare_runs(a, b, f"A: {run}\nB: {other}", as_json)


def _compare_with_benchmark(folder: Path, benchmark: str, as_json: bool) -> None:
    from quorum.display.formats import measured
    from quorum.reports.measures.metrics import METRICS
    from quorum.research.run import Run

    run = Run(folder)
    compared = run.against(benchmark)
    rows = compared.metrics.to_pylist()
    if as_json:
        print_json({"sentence": compared.sentence, "metrics": rows, "caveats": run.caveats})
        return
    say(compared.sentence)
    named = ((METRICS[row["metric"]], row["book"], row["benchmark"]) for row in rows)
    cells = ((metric.label, measured(own, metric.unit), measured(held, metric.unit)) for metric, own, held in named)
    print_table(("metric", "this book", "benchmark"), cells)
    print_caveats(run.caveats)


def _compare_with_backtest(run: Path, archive: str | None, code: list[Path], html: Path | None, as_json: bool) -> None:
    """Print why a live book made more or less than its backtest, and write that to the page `html` if given."""
    from quorum.connectors.store.protocol import place_of
    from quorum.display.console import counted_progress
    from quorum.display.formats import moment
    from quorum.research.gap.chain import split_gap
    from quorum.research.gap.page import gap_table, headline, write_gap
    from quorum.user_code.consent import admitted

    files = admitted(code)
    with counted_progress("replays") as on_progress:
        found = split_gap(run, place_of(archive) if archive else None, files, on_progress)
    if as_json:
        print_json(found)
    else:
        say(f"{found.book}, {moment(found.start)} to {moment(found.end)} UTC", headline(found))
        print_comparison_table(gap_table(found))
    if html:
        write_gap(found, html)


def _compare_runs(a: Path, b: Path, heading: str, as_json: bool) -> None:
    from quorum.replay.difference.comparison import PAGE, compare_runs

    with gc_paused():
        compared = compare_runs(a, b, PAGE)
    if as_json:
        print_json(compared)
    else:
        say(heading)
        print_comparison(compared)


def print_comparison_table(table: ComparisonTable) -> None:
    """Print a table with its total and notes. Details are indented, and those without evidence are left out."""
    rows = []
    for row in table.rows:
        label, *figures = row.cells
        if not row.is_detail:
            rows.append(row.cells)
        elif row.evidence:
            rows.append((f"  {label}", *figures))
    if table.total:
        rows += [(), table.total.cells]
    print_table(table.headings, rows, table.title)
    say(*table.notes)


def print_comparison(compared: RunComparison) -> None:
    """Print a comparison of two runs: differing settings, metrics, where their logs first differ, and caveats."""
    from quorum.display.formats import MINUS, measured, number
    from quorum.reports.measures.metrics import SHOWN_METRICS
    from quorum.reports.pages.comparison_table import ComparisonRow, ComparisonTable

    if compared.settings:
        print_table(("setting", "A", "B"), ((each.setting, each.a, each.b) for each in compared.settings))
    else:
        say("The books have the same settings.")
    rows = []
    for pair in compared.metrics:
        metric = SHOWN_METRICS[pair.metric]
        unit = metric.unit
        change = pair.difference or 0
        size = f"{number(abs(change))} points" if unit == "%" else measured(abs(change), unit)
        difference = ("+" if change > 0 else MINUS) + size if change else ""
        rows.append(ComparisonRow((metric.label, measured(pair.a, unit), measured(pair.b, unit), difference)))
    headings = "metric", "A", "B", f"B {MINUS} A"
    print_comparison_table(ComparisonTable(headings, rows, notes=list(_differences(compared))))
    print_caveats(compared.caveats)


def _differences(compared: RunComparison) -> Iterator[str]:
    if compared.first is None:
        yield f"No difference: all {compared.equal_events:,} events are equal."
        return
    yield from _described("First difference", compared.first)
    if compared.consequences:
        yield f"  led to: {', '.join(dict.fromkeys(each.type for each in compared.consequences))}"
    if compared.decisions and compared.decisions[0] != compared.first:
        yield from _described("First decision that differs", compared.decisions[0])
    yield (
        f"{compared.differing_events:,} events differ, {compared.differing_decisions:,} of them decisions;"
        f" {compared.equal_events:,} are equal."
    )


def _described(title: str, difference: EventPair) -> Iterator[str]:
    from quorum.display.formats import moment

    sides = {name: event for name, event in (("A", difference.a), ("B", difference.b)) if event is not None}
    places = " and ".join(f"{name} (seq {event.seq})" for name, event in sides.items())
    only = "only " if len(sides) == 1 else ""
    about = f", for {difference.instrument}" if difference.instrument else ""
    yield f"{title}: {difference.type} at {moment(difference.at)}, {only}in {places}{about}"
    if not difference.fields:
        yield f"  {difference.sentence}"
    for each in difference.fields:
        yield f"  {each.field}: {each.a} → {each.b}"
