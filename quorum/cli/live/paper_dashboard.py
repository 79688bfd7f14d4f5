"""What `quorum paper` shows while it runs: equity, positions, the last votes, and what the book waits for.

On a terminal that is a panel, above which trades and warnings scroll. Elsewhere each change is a line.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Self

from rich.console import Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from quorum.api.routes.overview import health_of
from quorum.api.served_books import Sources
from quorum.cli.live.status_table import stops_of
from quorum.cli.live_connection import money
from quorum.cli.printing import say
from quorum.display.console import Console
from quorum.display.formats import moment
from quorum.display.output import printable
from quorum.reports.explain.describe import describe
from quorum.reports.explain.why_not import Obstacle, Stage, why_not
from quorum.reports.state import BookState
from quorum.reports.timeline.timeline import Timeline
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConfirmationRequested,
    ConsensusFailed,
    ConsensusReached,
)
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRejected, OrderRequested
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed

NOTABLE: tuple[type[Event], ...] = (
    *(OrderFilled, OrderRejected, CancelRequested, ConfirmationRequested),
    *(BreakerTripped, BreakerReset, AlertRaised, ProcessingFailed),
)
VOTES: tuple[type[Event], ...] = ConsensusReached, ConsensusFailed
MAX_INSTRUMENTS = 8
SHOWN_VOTES = 3
MAX_LINES = 200
"""Events printed per second."""


class Terminal:
    """A context manager that shows the book between its start and its end. One thread calls `show`."""

    def __init__(self, seq: int = 0) -> None:
        """Print the events after journal entry `seq`."""
        self._console = Console(highlight=False)
        self._live = Live(console=self._console, auto_refresh=False, redirect_stdout=False, redirect_stderr=False)
        self._seq = seq
        self._stages: dict[str, list[Stage]] = {}
        self._stops: dict[str, str] = {}

    def __enter__(self) -> Self:
        if self._console.is_terminal:
            self._live.start()
            self._log_to(self if sys.stderr.isatty() else sys.stderr)
        return self

    def __exit__(self, *_: object) -> None:
        if self._console.is_terminal:
            self._live.stop()
            self._log_to(sys.stderr)

    def _log_to(self, stream: object) -> None:
        for handler in logging.getLogger().handlers:
            if isinstance(handler, logging.StreamHandler):
                handler.setStream(stream)

    def write(self, text: str) -> None:
        """Print a line of the log above the panel."""
        self._console.print(Text(text.removesuffix("\n"), style="dim"))

    def flush(self) -> None:
        """Nothing is buffered."""

    def show(self, sources: Sources) -> None:
        """Show what has happened since the last call, and the present state."""
        with suppress(OSError):  # a closed pipe or a full disk must not take the API down, whose thread this is
            self._show(sources)

    def _show(self, sources: Sources) -> None:
        for source, timeline in sources.live().items():
            seq, health = timeline.last_seq, health_of(sources, source)
            kinds = NOTABLE if self._console.is_terminal else NOTABLE + VOTES
            for event in timeline.after(self._seq, MAX_LINES, kinds):
                if not isinstance(event, CancelRequested):
                    self._print(_line(event))
                elif isinstance(order := timeline.get(event.order), OrderRequested) and order.role == "entry":
                    # While the book catches up, its time is that of old prices, but the cancel goes out afterwards.
                    at = max(
                        [event.observed_at, *(each.until for each in timeline.up_to(event.seq, 1, (BacklogFound,)))]
                    )
                    self._print(f"{moment(at)}  Canceling the entry in {event.key}: {event.reason}")
            self._seq, state = max(seq, self._seq), timeline.state_at(seq)
            waits = why_not(timeline, seq, state.at + 1).instruments
            title = _title(state, health.status if health else state.status, timeline.book)
            if self._console.is_terminal:
                self._live.update(Group(Text(), title, *_panel(timeline, state, waits)), refresh=True)
            elif (stages := {name: [each.stage for each in found] for name, found in waits.items()}) != self._stages:
                self._print(title.plain)
                for name in (name for name in stages if stages[name] != self._stages.get(name)):
                    self._print(f"  {name}: {_sentences(waits[name])}")
                self._stages = stages
            if not self._console.is_terminal:
                before, self._stops = self._stops, stops_of(state.orders)
                for name, prices in sorted(self._stops.items() - before.items()):
                    self._print(f"  {name}: stop at {prices}")

    def _print(self, line: str) -> None:
        if self._console.is_terminal:
            self._console.print(printable(line), soft_wrap=True)
        else:
            say(printable(line))
            sys.stdout.flush()


def _title(state: BookState, status: str, book: Book) -> Text:
    stake = money(is_testnet=all(account.testnet for account in book.accounts.values()))
    return Text.assemble(
        (f"{moment(state.at)} UTC  ", "dim"),
        (f"{state.book}  ", "bold"),
        (status, "green" if status == "running" else "bold red"),
        (f"  {stake} at {', '.join(book.accounts)}", "bold yellow") if book.accounts else "  on paper",
        f"  equity {state.equity:,.2f} {state.currency}  today ",
        (f"{state.pnl_today:+,.2f}", "red" if state.pnl_today < 0 else "green"),
    )


def _panel(timeline: Timeline, state: BookState, waits: dict[str, list[Obstacle]]) -> Iterator[RenderableType]:
    table = Table(box=None, padding=(0, 2, 0, 0), header_style="dim")
    for column in ("instrument", "price", "position", "stop", "open PnL"):
        table.add_column(column, justify="left" if column == "instrument" else "right", no_wrap=True)
    table.add_column("waiting for")
    stops = stops_of(state.orders)
    shown = sorted(state.instruments, key=lambda each: not each.quantity)[:MAX_INSTRUMENTS]
    for each in shown:
        pnl = each.unrealised_pnl if each.quantity else None
        table.add_row(
            each.instrument,
            "-" if each.price is None else f"{each.price:,.8g}",
            f"{each.quantity.normalize():f}" if each.quantity else "flat",
            stops.get(each.instrument, ""),
            Text("" if pnl is None else f"{pnl:+,.2f}", style="red" if pnl and pnl < 0 else "green"),
            printable(_sentences(waits[each.instrument])),
        )
    yield table
    if hidden := len(state.instruments) - len(shown):
        yield Text(f"and {hidden:,} more instruments in the web UI", style="dim")
    for vote in timeline.up_to(state.seq, SHOWN_VOTES, VOTES):
        yield Text(printable(_line(vote)), no_wrap=True, overflow="ellipsis")


def _line(event: Event) -> str:
    return f"{moment(event.observed_at)}  {describe(event)}"


def _sentences(obstacles: list[Obstacle]) -> str:
    return " ".join(each.sentence for each in obstacles)
