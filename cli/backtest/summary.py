"""The summary printed after a replay."""

from __future__ import annotations

from rich.table import Table

from quorum.console import Console
from quorum.reports.pages.results import Summary, Unlogged
from quorum.storage.log import NOT_AUDITABLE

SHOWN = (
    ("total_return_pct", "total return %"),
    ("cagr_pct", "CAGR %"),
    ("sharpe", "Sharpe"),
    ("sortino", "Sortino"),
    ("max_drawdown_pct", "max drawdown %"),
)
"""Metrics that the table compares with buy and hold, and their labels."""
FULLY_INVESTED_PCT = 100.0
"""Exposure of buy and hold. A book that invests a tenth as much should expect a tenth of its return and drawdown."""


def print_summary(summary: Summary | Unlogged) -> None:
    """Print the key figures of a replay, its caveats and its speed."""
    console = Console()
    console.print(f"{summary.book}, {summary.start} to {summary.end}", highlight=False, soft_wrap=True)
    if isinstance(summary, Unlogged):
        console.print(
            f"equity {summary.start_equity:,.2f} to {summary.end_equity:,.2f} {summary.currency};"
            f" {summary.orders:,} orders, {summary.fills:,} fills",
            highlight=False,
            soft_wrap=True,
        )
    else:
        console.print(_table(summary))
    if totals := summary.derivatives:
        paid = f"{totals.funding_paid:,.2f} {summary.currency} in {totals.funding_payments:,} payments"
        console.print(f"funding paid: {paid}; liquidations: {totals.liquidations:,}", highlight=False, soft_wrap=True)
    if summary.interrupted:
        console.print("Partial: the run was interrupted.", style="bold")
    if summary.decided_by:
        console.print(summary.decided_by, highlight=False, markup=False, soft_wrap=True)
    for caveat in summary.caveats:
        console.print(caveat, style="bold yellow", highlight=False, markup=False, soft_wrap=True)
    timing = summary.timing
    digest = summary.log_sha256 and f", log_sha256 {summary.log_sha256}"
    console.print(
        f"{summary.run['journal_entries']:,} events in {timing['replayed_s']} s"
        f" ({timing['events_per_s']:,} events/s){digest}",
        highlight=False,
        soft_wrap=True,
    )
    if "compiled_s" in timing:
        console.print(
            f"Compiling took another {timing['compiled_s']} s; later replays reuse the result.",
            highlight=False,
            soft_wrap=True,
        )
    if summary.log != "full":
        console.print(f"{NOT_AUDITABLE[summary.log].capitalize()}.", highlight=False, soft_wrap=True)


def _table(summary: Summary) -> Table:
    table = Table()
    table.add_column("")
    table.add_column("this book", justify="right")
    table.add_column("buy and hold", justify="right")
    for name, label in SHOWN:
        table.add_row(label, _number(summary.metrics.get(name)), _number(summary.buy_and_hold.get(name)))
    exposure = (
        "mean exposure % before it was idle" if summary.stopped and summary.stopped.idle_days else "mean exposure %"
    )
    table.add_row(exposure, _number(summary.metrics.get("gross_exposure_pct")), _number(FULLY_INVESTED_PCT))
    for name in ("trades", "win_rate_pct", "profit_factor", "fees_paid"):
        table.add_row(name.replace("_pct", " %").replace("_", " "), _number(summary.metrics.get(name)), "")
    return table


def _number(value: float | None) -> str:
    return "-" if value is None else f"{value:,.2f}"
