"""`quorum sweep MATRIX.yaml`: runs a matrix of backtests on this machine or on a Ray cluster."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from quorum.cli.asking import INCOMPLETE
from quorum.interrupt import INTERRUPTED, stopped_by_interrupt
from quorum.replay.progress import asking_progress
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.replay.pool import Pool
    from quorum.replay.settings import Reached
    from quorum.research.matrix.experiment import Preview
    from quorum.research.matrix.folds import Folds
    from quorum.research.matrix.plan import Plan
    from quorum.research.matrix.runner import Advance
    from quorum.research.matrix.summary import Summary

SHOWN = 10
MAX_ROWS = 200_000
"""All outcomes are in memory, about 40 kB for a year."""


def run_matrix(
    matrix: Path, overrides: list[str] | None, out: Path | None, workers: int | None, ray: str | None, estimate: bool
) -> None:
    """Run a matrix and print its ranking, or only estimate its size and cost. Exits 1 if rows failed."""
    from quorum.cli.backtest.matrixfile import load_plan
    from quorum.research.matrix.experiment import count_rows, preview_of
    from quorum.research.matrix.folds import folds_of

    if ray and workers:
        raise BookError("--ray uses every core of the cluster; leave out --workers")
    plan = load_plan(matrix, overrides)
    folds, folder = folds_of(plan), out or Path("runs") / f"{matrix.stem}-experiment"
    cassette = matrix.parent / plan.matrix.cassette if plan.matrix.cassette else folder / "cassette"
    if (rows := count_rows(plan, folds)) > MAX_ROWS:
        raise BookError(f"{matrix}: {rows:,} rows exceed the limit of {MAX_ROWS:,}; use fewer values, or a search")
    if estimate:
        _estimate(plan, folds, cassette)
        return
    if plan.matrix.budget_usd is None:
        preview = preview_of(plan)
        if any(book.models[name].is_hosted for book in preview.asking.values() for name in book.asked):
            price = _price(plan, preview, folds, cassette)
            raise BookError(f"{matrix}: {price}; set budget_usd to the most that you will spend")
    try:
        with closing(_pool(ray, workers)) as pool:
            summary = _run(plan, folds, pool, folder, cassette)
    except KeyboardInterrupt:
        sys.stderr.write(f"quorum: interrupted; {folder} keeps the finished rows, so repeat the command to resume\n")
        raise typer.Exit(INTERRUPTED) from None
    if summary.failures:
        raise typer.Exit(INCOMPLETE)


def _run(plan: Plan, folds: Folds, pool: Pool, folder: Path, cassette: Path) -> Summary:
    from quorum.research.matrix.asking import Asker
    from quorum.research.matrix.experiment import count_rows, run_experiment
    from quorum.research.matrix.outputs import PAGE, write_outputs
    from quorum.research.matrix.runner import Runner
    from quorum.research.matrix.store import Store
    from quorum.research.matrix.summary import summarize

    with closing(Store(folder)) as store, _progress(count_rows(plan, folds)) as advance:
        asker = Asker(store, cassette, plan.matrix.budget_usd, _watch)
        runner = Runner(plan, store, pool, asker, advance)
        found = run_experiment(runner, folds)
        if not runner.books:  # probably a misspelled setting
            raise BookError(next(iter(runner.outcomes.values())).failure)
        summary = summarize(runner, folds, found, asker.spent())
        write_outputs(folder, runner, folds, found, summary)
    _print(summary)
    sys.stdout.write(
        f"{summary.rows:,} rows, {runner.replayed:,} replayed now; ${summary.spent_usd:,.4f} spent on models so far\n"
        f"{folder / PAGE}\n"
    )
    return summary


def _pool(ray: str | None, workers: int | None) -> Pool:
    if ray:
        from quorum.research.matrix.cluster import RayPool

        return RayPool(ray)
    from loky import cpu_count

    from quorum.replay.pool import LocalPool

    return LocalPool(workers or cpu_count())


def _estimate(plan: Plan, folds: Folds, cassette: Path) -> None:
    from quorum.research.matrix.experiment import check_periods, count_rows, preview_of

    preview = preview_of(plan)
    check_periods(plan, preview)
    sys.stdout.write(f"up to {count_rows(plan, folds):,} rows; {_price(plan, preview, folds, cassette)}\n")
    if invalid := preview.invalid.total():
        sys.stderr.write(
            f"quorum: {invalid:,} of {invalid + len(preview.books):,} candidates would fail and are not priced;"
            f" the first: {next(iter(preview.invalid))}\n"
        )
        raise typer.Exit(INCOMPLETE)


def _price(plan: Plan, preview: Preview, folds: Folds, cassette: Path) -> str:
    from quorum.research.matrix.experiment import estimate_costs

    found = estimate_costs(plan, preview, folds, cassette)
    if not found:
        return "no candidate asks a paid model"
    likely, worst = sum(each.likely_usd for each in found), sum(each.worst_retried_usd for each in found)
    questions = sum(each.questions for each in found)
    text = f"{questions:,} unanswered questions will likely cost ${likely:,.2f}, at worst ${worst:,.2f}"
    if any(book.analysts.screen or book.questions_depend_on_trades for book in preview.asking.values()):
        text += ", not counting those that depend on a screen or earlier trades"
    if plan.matrix.search:
        text += " (for trials drawn at random; the search may prefer costlier ones)"
    return text


@contextmanager
def _watch(stopping: threading.Event) -> Iterator[Callable[[Reached], None]]:
    with stopped_by_interrupt(stopping.set), asking_progress() as on_asked:
        yield on_asked


@contextmanager
def _progress(rows: int) -> Iterator[Advance]:
    """Show the backtests and the time left. Rows that need none leave the total, or they would count as speed."""
    from quorum.console import Bar

    with Bar() as bar:
        task = bar.add_task("backtests", total=rows)

        def advance(ended: int, spared: int) -> None:
            shown = bar.tasks[0]
            shown.total = (shown.total or 0) - spared  # `update` would forget the speed
            bar.update(task, advance=ended, description=f"{shown.completed + ended:,} of {shown.total:,} backtests")

        yield advance


def _print(summary: Summary) -> None:
    from rich.box import SIMPLE
    from rich.table import Table

    from quorum.console import Console
    from quorum.formats import measured, short_labels
    from quorum.research.matrix.outputs import shown_metrics
    from quorum.research.matrix.summary import HOW_RANKED

    console, metrics, best = Console(highlight=False), shown_metrics(summary), summary.ranking[:SHOWN]
    console.print(summary.conclusion, summary.out_of_sample, sep="\n", style="bold", soft_wrap=True)
    title = f"\nin hindsight, by {summary.matrix.rank_by}: first {len(best)} of {len(summary.ranking):,}"
    table = Table("", title=title, box=SIMPLE, padding=(0, 1, 0, 0))
    for name in (*short_labels(best[0].setting), *(metric.label for metric in metrics)):
        table.add_column(name.replace(" ", "\n"), justify="right", overflow="fold")
    for rank, one in enumerate(best, start=1):
        figures = (measured(one.metrics.get(metric.name), metric.unit) for metric in metrics)
        table.add_row(one.excluded or str(rank), *map(str, one.setting.values()), *figures)
    console.print(table)
    if any(one.excluded for one in summary.ranking):
        console.print(HOW_RANKED, soft_wrap=True)
    for sentence in summary.caveats:
        console.print(sentence, style="bold yellow", soft_wrap=True)
    for why, count in list(summary.failures.items())[:SHOWN]:
        console.print(f"{count:,} failed: {why}", soft_wrap=True)
