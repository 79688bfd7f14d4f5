"""What a book without Kafka shows while it runs: equity, positions, the last votes, and what the book waits for.

On a terminal that is a panel, above which trades and warnings scroll. Elsewhere each change is a line.
"""

import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Self

from rich.console import Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from quorum.api.routes.overview import health_of
from quorum.api.served_books import ServedBooks
from quorum.cli.live.status_table import money_style, signed, style_of
from quorum.cli.printing import say
from quorum.display.console import Console
from quorum.display.formats import moment
from quorum.display.output import printable
from quorum.projection.state import BookState
from quorum.projection.timeline.timeline import Timeline
from quorum.projection.wording.describe import describe
from quorum.reports.explain.causes import time_of
from quorum.reports.explain.why_not import Obstacle, Stage, why_not
from quorum.schemas.base import Event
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
from quorum.streams.ops.status import BookStatus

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
    """The terminal dashboard of a book, as a context manager. Only one thread may call `show`."""

    def __init__(self, seq: int = 0, on_status: Callable[[BookStatus], None] = lambda _: None) -> None:
        """Print the events after journal record `seq`. `on_status` gets each status before anything is printed."""
        self._console = Console(highlight=False)
        self._live = Live(console=self._console, auto_refresh=False, redirect_stdout=False, redirect_stderr=False)
        self._seq = seq
        self._on_status = on_status
        self._stages: dict[str, list[Stage]] = {}
        self._state = ""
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

    def show(self, sources: ServedBooks) -> None:
        """Show what has happened since the last call, and the present state."""
        with suppress(OSError):  # a closed pipe or a full disk must not take the API down, whose thread this is
            self._show(sources)

    def _show(self, sources: ServedBooks) -> None:
        for source, timeline in sources.live().items():
            if (status := health_of(sources, source)) is None:
                continue
            self._on_status(status)
            seq = timeline.last_seq
            kinds = NOTABLE if self._console.is_terminal else NOTABLE + VOTES
            for event in timeline.after(self._seq, MAX_LINES, kinds):
                if not isinstance(event, CancelRequested):
                    self._print(_line(timeline, event))
                    continue
                order = timeline.get(event.order)
                if isinstance(order, OrderRequested) and order.role == "entry":
                    # While the book catches up, its time is that of old prices, but the cancel goes out afterwards.
                    at = max(
                        [event.observed_at, *(each.until for each in timeline.up_to(event.seq, 1, (BacklogFound,)))]
                    )
                    self._print(f"{moment(at)}  Canceling the entry in {event.key}: {event.reason}")
            self._seq = max(seq, self._seq)
            state = timeline.state_at(seq)
            waits = why_not(timeline, seq, state.at + 1).instruments
            if self._console.is_terminal:
                panel = Group(Text(), *_heading(status), *_panel(timeline, state, status, waits))
                self._live.update(panel, refresh=True)
            else:
                self._print_changes(status, waits)

    def _print_changes(self, status: BookStatus, waits: dict[str, list[Obstacle]]) -> None:
        stages = {name: [each.stage for each in found] for name, found in waits.items()}
        stops = {each.instrument: each.stop_text for each in status.holdings}
        if (status.state, stages) != (self._state, self._stages):
            self._print("  ".join(line.plain for line in _heading(status)))
        for name in (name for name in stages if stages[name] != self._stages.get(name)):
            self._print(f"  {name}: {_sentences(waits[name])}")
        for name, text in sorted(stops.items() - self._stops.items()):
            self._print(f"  {name}: {text}")
        self._state = status.state
        self._stages = stages
        self._stops = stops

    def _print(self, line: str) -> None:
        if self._console.is_terminal:
            self._console.print(printable(line), soft_wrap=True)
        else:
            say(printable(line))


def _heading(status: BookStatus) -> Iterator[Text]:
    yield Text.assemble(
        (f"{moment(status.now)} UTC  ", "dim"),
        (f"{status.book}  ", "bold"),
        (status.state, style_of(status)),
        (f"  {status.money_text}", money_style(status)),
    )
    yield Text(status.equity_text)
    if status.reason:
        yield Text(printable(status.reason), style=style_of(status))


def _panel(
    timeline: Timeline, state: BookState, status: BookStatus, waits: dict[str, list[Obstacle]]
) -> Iterator[RenderableType]:
    table = Table(box=None, padding=(0, 2, 0, 0), pad_edge=False, header_style="dim")
    for column in ("instrument", "price", "position", "open PnL"):
        table.add_column(column, justify="left" if column == "instrument" else "right", no_wrap=True)
    table.add_column("stop, and what it waits for")
    stops = {each.instrument: f"{each.stop_text}\n" for each in status.holdings}
    shown = sorted(state.instruments, key=lambda each: not each.quantity)[:MAX_INSTRUMENTS]
    for each in shown:
        table.add_row(
            each.instrument,
            "-" if each.price is None else f"{each.price:,.8g}",
            f"{each.quantity.normalize():f}" if each.quantity else "flat",
            signed(each.unrealised_pnl) if each.quantity else "",
            Text(stops.get(each.instrument, "") + printable(_sentences(waits[each.instrument]))),
        )
    yield table
    if hidden := len(state.instruments) - len(shown):
        yield Text(f"and {hidden:,} more instruments in the web UI", style="dim")
    for vote in timeline.up_to(state.seq, SHOWN_VOTES, VOTES):
        yield Text(printable(_line(timeline, vote)), no_wrap=True, overflow="ellipsis")


def _line(timeline: Timeline, event: Event) -> str:
    return f"{moment(time_of(timeline, event))}  {describe(event)}"


def _sentences(obstacles: list[Obstacle]) -> str:
    return " ".join(each.sentence for each in obstacles)
