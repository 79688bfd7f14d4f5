"""Runs a replay for a command, and prints its summary."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence

import msgspec
import typer

from quorum.cli.printing import emphasize, print_caveats, print_table, say, tell
from quorum.replay.progress import run_with_progress
from quorum.replay.run import Run
from quorum.replay.settings import Settings
from quorum.reports.measures.answer_coverage import Coverage
from quorum.reports.pages.results import Summary, Unlogged
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.interrupt import INTERRUPTED
from quorum.schemas.book.book import Book
from quorum.storage.log import NOT_AUDITABLE

SHOWN = (
    ("total_return_pct", "total return %"),
    ("cagr_pct", "CAGR %"),
    ("sharpe", "Sharpe"),
    ("sortino", "Sortino"),
    ("max_drawdown_pct", "max drawdown %"),
    ("alpha_pct", "alpha %"),
    ("beta", "beta"),
)
"""Metrics that the table compares with buy and hold, and their labels."""
FULLY_INVESTED_PCT = 100.0
"""Exposure of buy and hold. A book that invests a tenth as much should expect a tenth of its return and drawdown."""


@gc_paused(is_lasting=True)
def run_replay(book: Book, settings: Settings, as_json: bool = False) -> None:
    """Replay a book with a progress bar and print the result. Exits if Ctrl-C interrupted it."""
    run = Run(book, settings)
    tell(*(f"warning: {each}" for each in run.cautions()))
    summary = run_with_progress(run)
    print_result(summary, settings, as_json, run.unanswered)


def print_result(summary: Summary | Unlogged, settings: Settings, as_json: bool, remarks: Sequence[str] = ()) -> None:
    """Print a run's summary and where its report is. Exits if the run was interrupted."""
    if as_json:
        sys.stdout.write((settings.out / "summary.json").read_text("utf-8"))
    else:
        _print_summary(summary)
        say(settings.out / ("report.html" if settings.report and summary.log != "none" else "summary.json"))
    tell(*remarks)
    if not as_json and (met := summary.corporate_actions):
        received = f"{met.dividends:,}, worth {met.dividends_received:,.2f} {summary.currency}"
        say(f"dividends: {received}; splits: {met.splits:,}; delistings: {met.delistings:,}")
    if summary.interrupted:
        raise typer.Exit(INTERRUPTED)


def completed(book: Book, settings: Settings) -> Summary | Unlogged:
    """Run a backtest with a progress bar, and return its summary without printing it. Exits after Ctrl-C."""
    summary = run_with_progress(Run(book, settings))
    if summary.interrupted:
        raise typer.Exit(INTERRUPTED)
    return summary


def _print_summary(summary: Summary | Unlogged) -> None:
    """Print the key figures of a replay, its caveats and its speed."""
    say(f"{summary.book}, {summary.start} to {summary.end}")
    if isinstance(summary, Unlogged):
        equity = f"{summary.start_equity:,.2f} to {summary.end_equity:,.2f} {summary.currency}"
        say(f"equity {equity}; {summary.orders:,} orders, {summary.fills:,} fills")
    else:
        print_table(("", "this book", "buy and hold"), _rows(summary))
    for reason, amount in (summary.overnight or {}).items():
        say(f"{reason} {'received' if amount < 0 else 'paid'}: {abs(amount):,.2f} {summary.currency}")
    if totals := summary.derivatives:
        paid = f"{totals.funding_paid:,.2f} {summary.currency} in {totals.funding_payments:,} payments"
        say(f"funding paid: {paid}; liquidations: {totals.liquidations:,}")
    if summary.interrupted:
        emphasize("Partial: the run was interrupted.")
    for sentence in filter(None, (summary.decided_by, *summary.notes)):
        say(sentence)
    if not isinstance(summary, Unlogged) and (trips := summary.risk.breakers):
        say(f"Breakers that tripped: {', '.join(f'{rule} {count:,}' for rule, count in trips.items())}.")
    covered = msgspec.convert(summary.run.get("coverage") or {}, dict[str, Coverage]).values()
    now, earlier = sum(each.cost_usd for each in covered), sum(each.recorded_cost_usd for each in covered)
    if now or earlier:
        say(f"Models cost ${now:,.4f} in this run and ${earlier:,.4f} when recorded; returns are before these costs.")
    print_caveats(summary.caveats)
    timing, digest = summary.timing, summary.log_sha256 and f", log_sha256 {summary.log_sha256}"
    speed = f"{timing['replayed_s']} s ({timing['events_per_s']:,} events/s)"
    say(f"{summary.run['journal_entries']:,} events in {speed}{digest}")
    if summary.log != "full":
        say(f"{NOT_AUDITABLE[summary.log].capitalize()}.")


def _rows(summary: Summary) -> Iterator[tuple[str, ...]]:
    own = summary.metrics.get
    for name, label in SHOWN:
        yield label, figure(own(name)), figure(summary.buy_and_hold.get(name))
        if name == "total_return_pct" and summary.pessimistic_return_pct is not None:
            yield "with pessimistic fills", figure(summary.pessimistic_return_pct)
    until = " before it was idle" if summary.stopped and summary.stopped.idle_days else ""
    yield f"mean exposure %{until}", figure(own("gross_exposure_pct")), figure(FULLY_INVESTED_PCT)
    yield "trades", figure(own("trades"), 0)
    for name in ("win_rate_pct", "profit_factor", "fees_paid", "slippage_paid"):
        yield name.replace("_pct", " %").replace("_", " "), figure(own(name))


def figure(value: float | None, decimals: int = 2) -> str:
    """Format a metric in ASCII, so that it can be pasted into a calculation."""
    return "-" if value is None else f"{value:,.{decimals}f}"
