"""`quorum status`: shows the state, equity, positions and lag of every book."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.printing import print_json

if TYPE_CHECKING:
    from quorum.streams.ops.bookview import BookView
    from quorum.streams.ops.overview import Overview, Watcher


def status(
    once: Annotated[bool, typer.Option("--once", help="Print the table once and exit.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON document and exit.")] = False,
    every: Annotated[float, typer.Option(min=0.2, help="Seconds between updates.")] = 2.0,
    retired: Annotated[bool, typer.Option("--retired", help="Include retired books.")] = False,
) -> None:
    """Show state, equity, positions and alerts of all books.

    States: running, halted (by a breaker), paused, killed, retired, stopped (an agent failed), no worker (nothing
    runs it), behind (the desk lags or is not running), no venue (an executor, real or paper, is missing or cut off).
    Age is the time since the last journal entry that the desk processed. Today's PnL starts at midnight UTC.

    Reads Kafka if QUORUM_KAFKA_BOOTSTRAP or QUORUM_KAFKA_NAMESPACE is set, and otherwise the books of `quorum paper`
    and of a local broker. Changes nothing. Updates until Ctrl-C on a terminal; otherwise prints once.

    Example: quorum status --json
    """
    from rich.live import Live

    from quorum.cli.cluster import watched_logs
    from quorum.cli.live.status_table import table_of
    from quorum.console import Console

    console = Console()
    with ExitStack() as stack:
        watchers = [stack.enter_context(each.watcher()) for each in watched_logs()]
        if as_json:
            print_json(document(_joined(watchers), time.time_ns(), retired=retired))
        elif once or not console.is_terminal:
            console.print(table_of(_joined(watchers), time.time_ns(), retired=retired))
        else:
            with suppress(KeyboardInterrupt), Live(console=console, auto_refresh=False, screen=True) as live:
                while True:
                    live.update(table_of(_joined(watchers), time.time_ns(), retired=retired), refresh=True)
                    for watcher in watchers:
                        watcher.follow(every / len(watchers))


def _joined(watchers: Sequence[Watcher]) -> Overview:
    """Return the books of several logs. Of two with one name, commands reach the first."""
    from quorum.streams.ops.overview import Overview

    overview = Overview()
    for watcher in reversed(watchers):
        for view in watcher.overview.in_order(retired=True):
            if view.has_settings or view.book not in overview.books:  # a move copies the settings last
                overview.books[view.book] = view
        overview.partial |= watcher.overview.partial
    return overview


def document(overview: Overview, now: int, *, retired: bool = False) -> dict[str, object]:
    """Return the table's data for JSON: money as decimal strings, times in ns, `null` if unknown."""
    return {"now": now, "books": [_book(overview, view, now) for view in overview.in_order(retired=retired)]}


def _book(overview: Overview, view: BookView, now: int) -> dict[str, object]:
    import msgspec

    from quorum.cli.live.status_table import breakers_of, reason_of
    from quorum.schemas.base import NS_PER_S

    today, projection, breakers = view.profit_today(now), view.projection, breakers_of(view)
    return {
        "book": view.book,
        "state": view.state(now),
        "instruments": view.instruments,
        "real_money_at": view.real_money_at,
        "reason": reason_of(view, now),
        "command": view.command,
        "stopped": view.stopped,
        "pending_commands": msgspec.to_builtins(view.pending_commands),
        "seq": view.seq,
        "journal_seq": view.journal_seq,
        "lag": view.lag,
        "entry_at": view.entry_at or None,
        "age_s": round((now - view.entry_at) / NS_PER_S, 3) if view.entry_at else None,
        "equity": str(projection.mark.equity) if projection.mark else None,
        "equity_at": projection.mark.at if projection.mark else None,
        "pnl_today": None if today is None else str(today),
        "cash": None if projection.cash is None else str(projection.cash),
        "positions": {name: str(held.quantity) for name, held in sorted(projection.positions.items())},
        "breakers": {name: trip.until for name, trip in breakers.items()},
        "breaker_actions": {name: trip.action for name, trip in breakers.items()},
        "orders": msgspec.to_builtins([each.order for each in projection.orders.values()]),
        "confirmations": msgspec.to_builtins(view.waiting(now)),
        "alert": msgspec.to_builtins(view.current_alert),
        "partial": overview.partial_of(view.book),
    }
