"""`quorum sweep`: replays a book under many combinations of settings and ranks the results."""

from __future__ import annotations

import sys
import threading
from contextlib import closing, suppress
from decimal import Decimal, InvalidOperation
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from quorum.cli.book.overrides import parse_scalar
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorum.experiments.luck.verdict import Verdict
    from quorum.replay.sweep import Build, Outcome, Scalar, Setting, Sources

INTERRUPTED = 130
MAX_VALUES = 100_000
SHOWN = 10
TABLE, PAGE = "sweep.csv", "sweep.html"
COLUMNS = ("total_return_pct", "max_drawdown_pct", "sharpe")


def sweep(
    book: Annotated[Path, typer.Argument(help="Book to vary, a BOOK.yaml.")],
    vary: Annotated[
        list[str],
        typer.Option(help="SETTING=FROM:TO:STEP or SETTING=A,B,C, as in risk.order_pct=1:20:1; repeatable."),
    ],
    archive: Annotated[
        str | None,
        typer.Option(help="Market data and texts: folder, file or s3://BUCKET/PREFIX. Default: the book's."),
    ] = None,
    start: Annotated[str | None, typer.Option("--from", help="Start, UTC: 2017-03-01[T12:00].")] = None,
    end: Annotated[str | None, typer.Option("--to", help="End, UTC, exclusive.")] = None,
    verdicts: Annotated[str | None, typer.Option(help="Run or archive whose recorded answers are used first.")] = None,
    cassette: Annotated[
        Path | None,
        typer.Option(help="Folder of recorded model calls. Missing answers are asked once, for all settings."),
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option(help="Folder for the table, the page and the daily returns. Default: runs/BOOK-sweep."),
    ] = None,
    workers: Annotated[
        int, typer.Option(min=1, help="Number of processes; each keeps the archive and the models' answers in memory.")
    ] = 2,
) -> None:
    """Replay a book under many settings, and compare the results.

    Runs every combination. Each row equals the result of `quorum replay` with those settings, but the archive is
    decoded once per process, and identical questions are asked once. Ctrl-C keeps the finished rows. The first
    sentence says whether the best row is more than luck; `quorum luck` prints the figures behind it.

    Example: quorum sweep examples/btc.yaml --vary risk.order_pct=5:50:5 --vary strategy.stop_atr=2,3,4
    """
    from quorum.cli.book.files import archive_of, build_book, read_settings
    from quorum.cli.span import parse_span
    from quorum.connectors.store.protocol import place_of
    from quorum.replay.sweep import Sources, settings_of

    start_ns, end_ns = parse_span(start, end)
    settings = settings_of(dict(map(parse_vary, vary)))
    data = read_settings(book)
    sources = Sources(
        archive=archive_of(build_book(data, book), book, archive),
        start_ns=start_ns,
        end_ns=end_ns,
        verdicts=place_of(verdicts) if verdicts else None,
        cassette=cassette,
    )
    folder = out or Path("runs") / f"{book.stem}-sweep"
    outcomes, verdict = run_sweep(data, book, settings, sources, folder, workers)
    _print(outcomes, verdict)
    sys.stdout.write(f"{folder / PAGE}\n")
    if len(outcomes) < len(settings):
        sys.stderr.write(f"quorum: interrupted; {len(outcomes)} of {len(settings)} settings are complete\n")
        raise typer.Exit(INTERRUPTED)


def run_sweep(
    data: dict[str, Any], path: Path, settings: Sequence[Setting], sources: Sources, folder: Path, workers: int
) -> tuple[list[Outcome], Verdict]:
    """Run a sweep with a progress bar, log its trials, judge its best row and write its folder.

    `data` are the book's settings as the file `path` would contain them. After Ctrl-C, only finished outcomes count.
    """
    from quorum.cli.book.files import build_book
    from quorum.cli.console import Bar
    from quorum.experiments.luck.choice import CHOSEN, NO_RESULT, RETURNS, choice_of_sweep, write_choice
    from quorum.experiments.luck.explain import LIMITS, explained
    from quorum.replay.newfolder import NewFolder
    from quorum.replay.report.sweep import Conclusion, write_sweep_page, write_table
    from quorum.replay.sweep import sweep as outcomes_of
    from quorum.replay.trials import record_trials

    build = partial(build_book, path=path)
    book = build(data)
    if sources.cassette is not None:
        _ask(data, settings, sources, build)
    outcomes: list[Outcome] = []
    running = outcomes_of(data, settings, sources, min(workers, len(settings)), build)
    bar = Bar()
    task = bar.add_task("settings", total=len(settings))
    with closing(running), suppress(KeyboardInterrupt), bar:
        for outcome in running:
            outcomes.append(outcome)
            bar.update(task, advance=1)
    record_trials(outcome.trial for outcome in outcomes)
    choice = choice_of_sweep(book, outcomes)
    verdict = choice.verdict() if choice else NO_RESULT
    conclusion = Conclusion(verdict.sentence, verdict.caveats, list(explained(verdict)), LIMITS)
    with NewFolder(folder, (TABLE, PAGE, RETURNS, CHOSEN)) as new:
        write_choice(choice, new.path)
        write_table(outcomes, new.path / TABLE)
        write_sweep_page(book, outcomes, conclusion, new.path / PAGE)
        new.publish()
    return outcomes, verdict


def _ask(data: dict[str, Any], settings: Sequence[Setting], sources: Sources, build: Build) -> None:
    """Ask the models all questions without a recorded answer, before the replays start."""
    from quorum.cli.replay.progress import replay_progress
    from quorum.cli.replay.record import asking_progress, stopped_by_interrupt
    from quorum.replay.sweep import ask_models

    stopping = threading.Event()
    with stopped_by_interrupt(stopping.set), replay_progress() as on_progress, asking_progress() as on_asked:
        ask_models(data, settings, sources, on_progress, on_asked, stopping, build)


def parse_vary(text: str) -> tuple[str, Sequence[Scalar]]:
    """Parse `SETTING=FROM:TO:STEP`, both ends inclusive, or `SETTING=A,B,C`. Raises BookError on anything else."""
    place, equals, values = text.partition("=")
    if not equals or not place or not values:
        raise BookError(f"--vary {text!r}: write SETTING=FROM:TO:STEP or SETTING=A,B,C, as in risk.order_pct=1:20:1")
    parts = values.split(":")
    if len(parts) == 1:
        return place, [parse_scalar(value.strip()) for value in values.split(",")]
    try:
        first, last, step = map(Decimal, parts)
        count = int((last - first) / step) + 1
    except (InvalidOperation, ValueError, ZeroDivisionError, OverflowError):
        raise BookError(f"--vary {text!r}: FROM, TO and STEP must be numbers, and STEP not zero") from None
    if not 1 <= count <= MAX_VALUES:
        raise BookError(f"--vary {text!r}: gives {max(count, 0):,} values; it must give 1 to {MAX_VALUES:,}")
    return place, [parse_scalar(format(first + n * step, "f")) for n in range(count)]


def _print(outcomes: Sequence[Outcome], verdict: Verdict) -> None:
    """Print the verdict, the best settings, the settings without effect, and the failures."""
    from rich.box import SIMPLE
    from rich.table import Table

    from quorum.cli.console import Console
    from quorum.replay.formats import short_labels
    from quorum.replay.measures.comparison import HOW_RANKED, ranked, sweep_caveats

    best = ranked(outcomes)[:SHOWN]
    title = f"first {len(best)} of {len(outcomes):,}" if len(outcomes) > SHOWN else None
    table = Table(title=title, box=SIMPLE, padding=(0, 1, 0, 0))
    places = list(outcomes[0].setting) if outcomes else []
    for place, label in zip(places, short_labels(places), strict=True):
        words = label.split()  # headings wrap between words
        widest = max(map(len, (*words, *(str(outcome.setting[place]) for outcome in best))), default=0)
        table.add_column(label, justify="right", min_width=widest)
    for name in ("return %", "drawdown %", "Sharpe", "orders", "stopped"):
        table.add_column(name, justify="right", no_wrap=True)
    for outcome in best:
        table.add_row(*_row(outcome.setting, outcome))
    console = Console()
    console.print(verdict.sentence, style="bold", highlight=False, soft_wrap=True)
    console.print(table)
    if not all(outcome.traded_to_the_end for outcome in best):
        console.print(HOW_RANKED, highlight=False, soft_wrap=True)
    for sentence in (*verdict.caveats, *sweep_caveats(outcomes)):
        console.print(sentence, style="bold yellow", highlight=False, soft_wrap=True)
    for failure in sorted({outcome.failure for outcome in outcomes if outcome.failure}):
        console.print(f"failed: {failure}", highlight=False)


def _row(setting: Setting, outcome: Outcome) -> list[str]:
    measures = [outcome.metrics.get(name) for name in COLUMNS]
    return [
        *map(str, setting.values()),
        *("-" if value is None else f"{value:,.2f}" for value in measures),
        f"{outcome.orders:,}",
        outcome.stopped.at[:10] if outcome.stopped else "no" if outcome.fills else "no trade",
    ]
