"""The state of live books as a document, and why a book does not trade."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import BreakerTripped
from quorum.streams.ops.book_view import BookView
from quorum.streams.ops.overview import Overview, Watcher


def joined(watchers: Sequence[Watcher]) -> Overview:
    """Return the books of several logs. Of two with one name, commands reach the first."""
    overview = Overview()
    for watcher in reversed(watchers):
        for view in watcher.overview.in_order(retired=True):
            if view.has_settings or view.book not in overview.books:  # a move copies the settings last
                overview.books[view.book] = view
        overview.partial |= watcher.overview.partial
    return overview


def document(overview: Overview, now: int, *, retired: bool = False) -> dict[str, object]:
    """Return the state of all books for JSON: money as decimal strings, times in ns, `null` if unknown."""
    return {"now": now, "books": [_book(overview, view, now) for view in overview.in_order(retired=retired)]}


def _book(overview: Overview, view: BookView, now: int) -> dict[str, object]:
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
        "cash": None if view.cash is None else str(view.cash),
        "positions": {name: str(quantity) for name, quantity in view.positions.items()},
        "positions_known": view.knows_positions,
        "manual": view.manual,
        "locked": view.locked,
        "breakers": {name: trip.until for name, trip in breakers.items()},
        "breaker_actions": {name: trip.action for name, trip in breakers.items()},
        "orders": msgspec.to_builtins([each.order for each in projection.orders.values()]),
        "confirmations": msgspec.to_builtins(view.waiting(now)),
        "alert": msgspec.to_builtins(view.current_alert),
        "partial": overview.partial_of(view.book),
    }


def reason_of(view: BookView, now: int) -> str:
    """Return why a book is not trading normally at `now`, with any operator's command; "" if it is running."""
    command = "killed" if view.command == "closing" else view.command
    asked = f"; an operator has {command} it" if command else ""
    match view.state(now):
        case "stopped":
            return f"stopped, {view.stopped}{asked}"
        case "no worker" | "behind" | "no venue" if view.missing_topics:
            return f"restore {', '.join(sorted(view.missing_topics))} before you start any worker{asked}"
        case "no worker":
            return f"{_why_no_worker(view, now)}{asked}"
        case "behind" if view.lag is None:
            return f"no desk has read its journal recently; start one, or wait until it catches up{asked}"
        case "behind":
            return f"the desk is {age_text(now - view.entry_at)} and {view.lag:,} entries behind, or not running{asked}"
        case state:
            return "; ".join(view.venue_problems(now)) + asked if state == "no venue" else ""


def _why_no_worker(view: BookView, now: int) -> str:
    if view.is_moving:
        return "its move to Kafka is not finished; if that was interrupted, repeat `quorum live BOOK.yaml --move`"
    if view.journal_seq is None and view.seq:
        return f"its journal is missing, although a desk had reached entry {view.seq:,}; see docs/runbook/lost-topic.md"
    if view.journal_seq is None:
        return "no sequencer has started its journal; start `quorum live` or a sequencer"
    silent = age_text(now - (view.entry_at if view.lag == 0 and view.entry_at else view.journal_at))
    return f"no clock entry for {silent}; start `quorum paper` or `quorum live`, or see in its log why it cannot write"


def age_text(ns: int) -> str:
    """Format a duration; a negative one is marked as ahead of this machine's clock."""
    seconds = abs(ns) / NS_PER_S
    if seconds < 1:
        return f"{seconds:.1f}s"
    minutes, rest = divmod(int(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    span = f"{hours}h {minutes}m" if hours else f"{minutes}m {rest}s" if minutes else f"{rest}s"
    return f"{span} ahead" if ns < 0 else span


def breakers_of(view: BookView) -> dict[str, BreakerTripped]:
    """Return a book's open breakers, sorted and named as `drawdown` or `flash_move INSTRUMENT`."""
    trips = sorted(view.projection.breakers.items())
    return {name if key == view.book else f"{name} {key}": trip for (name, key), trip in trips}
