"""`quorum explain --voters`: what each voter of a run earned, net of its bill, and the orders behind that."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from quorum.cli.printing import print_columns, print_json, print_table, say

if TYPE_CHECKING:
    from quorum.reports.pages.earnings import VoterEarnings


def compute(run: Path, archive: str | None, workers: int, keep: bool) -> VoterEarnings:
    """Replay every coalition of a run's voters with a progress bar. With `keep`, add the result to the run."""
    from quorum.connectors.store.protocol import place_of
    from quorum.console import fetch_progress
    from quorum.reports.pages.compare import Finished
    from quorum.reports.pages.earnings import keep_earnings
    from quorum.research.earnings.shares import earnings_of

    finished = Finished.read(run)
    replays = 2 ** len(finished.book.analysts.models)
    with fetch_progress(f"{replays:,} replays", replays) as advance:
        found = earnings_of(finished, place_of(archive) if archive else None, workers, advance)
    if keep:
        keep_earnings(found, run)
    return found


def print_earnings(found: VoterEarnings, kept_in: Path | None) -> None:
    """Print each voter's share, bill and net, and where to find the orders behind them."""
    from quorum.reports.pages.earnings import HEADINGS
    from quorum.storage.rundir import EARNINGS, REPORT

    *voters, total = ((each.label, *each.cells()) for each in (*found.rows, found.total))
    print_table(HEADINGS, [*voters, (), total], f"What each voter earned, {found.currency}")
    kept = f" or open {kept_in / (REPORT if (kept_in / REPORT).is_file() else EARNINGS)}" if kept_in else ""
    say(*found.notes(), f"For the orders behind each share, use --orders VOTER{kept}", "")


def print_orders(run: Path, voter: str, silent: list[str], archive: str | None, as_json: bool) -> None:
    """Print the orders that a voter changed."""
    from quorum.connectors.store.protocol import place_of
    from quorum.console import fetch_progress
    from quorum.reports.pages.compare import Finished
    from quorum.reports.pages.earnings import ORDER_HEADINGS
    from quorum.research.earnings.shares import step_of

    finished, replays = Finished.read(run), 2 + bool(silent)
    with fetch_progress(f"{replays} replays", replays) as advance:
        step = step_of(finished, voter, silent, place_of(archive) if archive else None, advance)
    if as_json:
        print_json(step)
        return
    if step.orders:
        print_columns([ORDER_HEADINGS, *(order.cells() for order in step.orders)])
    say(step.sentence)
