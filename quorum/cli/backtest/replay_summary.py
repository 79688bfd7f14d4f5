"""Runs a replay for a command, and prints its summary."""

import sys
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import typer

from quorum.cli.printing import emphasize, print_remarks, print_table, say, tell, tell_kept, warn
from quorum.replay.progress import run_with_progress
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.reports.measures.metrics import PESSIMISTIC
from quorum.reports.pages.results import Summary, Unlogged
from quorum.reports.pages.tear_sheet import Cost, Measured, RunResult, costs_of, remarks_of, result_of
from quorum.runs.log import NOT_AUDITABLE
from quorum.runs.rundir import RUN_FILES, RunDir, newest_run
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.interrupt import INTERRUPTED
from quorum.schemas.book.book import Book

SHOWN = {
    "total_return_pct": "total return %",
    "pessimistic_return_pct": "with pessimistic fills",
    "cagr_pct": "CAGR %",
    "sharpe": "Sharpe",
    "sortino": "Sortino",
    "max_drawdown_pct": "max drawdown %",
    "alpha_pct": "alpha %",
    "beta": "beta",
}
"""Metrics that the table compares with buy and hold, and their labels."""
FULLY_INVESTED_PCT = 100.0
"""Exposure of buy and hold. A book that invests a tenth as much should expect a tenth of its return and drawdown."""


@gc_paused(is_lasting=True)
def run_replay(book: Book, settings: BacktestOptions, as_json: bool = False) -> None:
    """Replay a book with a progress bar and print the result. Exits if Ctrl-C interrupted it."""
    run = _prepared(book, settings)
    summary = run_with_progress(run)
    print_result(run.book, summary, settings, as_json, run.unanswered)


def print_result(
    book: Book, summary: Summary | Unlogged, settings: BacktestOptions, as_json: bool, remarks: Sequence[str] = ()
) -> None:
    """Print a run's summary and where its report is. Exits if the run was interrupted."""
    folder = newest_run(settings.out)
    if as_json:
        sys.stdout.write((folder / "summary.json").read_text("utf-8"))
    else:
        _print_summary(book, summary, folder)
        say(folder / ("report.html" if settings.report and summary.log != "none" else "summary.json"))
    tell(*remarks)
    tell_kept(settings.out, folder, RUN_FILES)
    if summary.interrupted:
        raise typer.Exit(INTERRUPTED)


def completed(book: Book, settings: BacktestOptions) -> Summary | Unlogged:
    """Run a backtest with a progress bar, and return its summary without printing it. Exits after Ctrl-C."""
    summary = run_with_progress(_prepared(book, settings))
    tell_kept(settings.out, newest_run(settings.out), RUN_FILES)
    if summary.interrupted:
        raise typer.Exit(INTERRUPTED)
    return summary


def _prepared(book: Book, settings: BacktestOptions) -> RunningReplay:
    """Return a replay that is ready to run, and print the warnings that are known in advance."""
    run = RunningReplay(book, settings)
    warn(*run.cautions())
    return run


def _print_summary(book: Book, summary: Summary | Unlogged, folder: Path) -> None:
    """Print the result of a replay, as its report and its page show it, and its speed."""
    say(f"{summary.book}, {summary.start} to {summary.end}")
    if isinstance(summary, Unlogged):
        equity = f"{summary.start_equity:,.2f} to {summary.end_equity:,.2f} {summary.currency}"
        say(f"equity {equity}; {summary.orders:,} orders, {summary.fills:,} fills")
        if summary.pessimistic_return_pct is not None:
            say(f"return with pessimistic fills: {figure(summary.pessimistic_return_pct)} %")
        say(*(": ".join(row) for row in _cost_rows(costs_of(summary))))
    else:
        result = result_of(Measured.read(RunDir(folder, is_trusted=True), book, summary))
        print_table(("", "this book", "buy and hold"), (*_rows(result, summary), *_cost_rows(result.costs)))
        emphasize(result.luck.sentence)
    print_remarks(remarks_of(summary, "terminal"), folder)

    timing = summary.timing
    digest = summary.log_sha256 and f", log_sha256 {summary.log_sha256}"
    speed = f"{timing['replayed_s']} s ({timing['events_per_s']:,} events/s)"
    audit = "" if summary.log == "full" else f". {NOT_AUDITABLE[summary.log].capitalize()}."
    say(f"{summary.run['journal_entries']:,} events in {speed}{digest}{audit}")


def _rows(result: RunResult, summary: Summary) -> Iterator[tuple[str, ...]]:
    measures = {each.name: each for each in (*result.performance, *result.trading)}
    for name, label in SHOWN.items():
        if name != PESSIMISTIC.name:
            yield label, figure(measures[name].value), figure(measures[name].benchmark)
        elif measures[name].value is not None:
            yield label, figure(measures[name].value)
    until = " before it was idle" if summary.stopped and summary.stopped.idle_days else ""
    yield f"mean exposure %{until}", figure(measures["gross_exposure_pct"].value), figure(FULLY_INVESTED_PCT)
    yield "trades", figure(measures["trades"].value, 0)
    yield "win rate %", figure(measures["win_rate_pct"].value)
    yield "profit factor", figure(measures["profit_factor"].value)


def _cost_rows(costs: Iterable[Cost]) -> Iterator[tuple[str, ...]]:
    return ((each.label[0].lower() + each.label[1:], figure(each.amount)) for each in costs)


def figure(value: float | None, decimals: int = 2) -> str:
    """Format a metric in ASCII, so that it can be pasted into a calculation."""
    return "-" if value is None else f"{value:,.{decimals}f}"
