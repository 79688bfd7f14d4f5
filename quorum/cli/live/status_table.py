"""Renders the table of `quorum status`, with control characters in outside text escaped."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from quorum.cli.live_connection import money
from quorum.display.formats import moment
from quorum.display.output import printable
from quorum.reports.state import WorkingOrder
from quorum.schemas.base import NS_PER_HOUR
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.streams.journal.registry import LOST_SETTINGS
from quorum.streams.ops.book_view import OLD_NS, BookView
from quorum.streams.ops.overview import Overview
from quorum.streams.ops.status import age_text, breakers_of, reason_of

_EFFECTS = {
    "stop": ("takes no new risk", "bold red"),
    "close": ("closes positions and takes no new risk", "bold red"),
    "ask": ("needs a confirmation for each entry", "yellow"),
    "alert": ("has a warning that blocks nothing", "yellow"),
}
COLUMNS = ("book", "state", "age", "equity", "PnL today", "positions", "orders")
BOOK_WIDTH = 8
"""Minimum width of the book column, in characters; longer names wrap on a narrow terminal."""
RIGHT = frozenset({"age", "equity", "PnL today", "orders"})


def table_of(overview: Overview, now: int, *, retired: bool = False) -> RenderableType:
    """Return the table of all books at time `now`, in ns, with notes below it."""
    views = overview.in_order(retired=retired)
    if not views:
        return Text(
            "No book is running. Start one with `quorum paper` or `quorum live`, or check QUORUM_KAFKA_NAMESPACE."
        )
    table = Table(title=f"{_time(now)} UTC", title_justify="left", box=None, padding=(0, 1, 0, 0), pad_edge=False)
    instruments = [len(printable(name)) for view in views for name in view.positions]
    widths = {"book": BOOK_WIDTH, "positions": max(instruments, default=0)}
    for column in COLUMNS:
        # Wrap instead of truncating: a truncated number would look like a different one.
        table.add_column(
            column,
            justify="right" if column in RIGHT else "left",
            no_wrap=column not in widths,
            min_width=widths.get(column),
            overflow="fold",
        )
    for view in views:
        table.add_row(*_row(view, now))
    notes = [note for view in views for note in _notes(overview, view, now)]
    real = [
        f"{view.book} trades {money(is_testnet=not view.real_money_at)} at {', '.join(view.accounts)}"
        for view in views
        if view.accounts
    ]
    return Group(table, *(Text(printable(line), style="bold yellow") for line in real), *_marks(views), *notes)


def _row(view: BookView, now: int) -> list[Text]:
    state, today, projection = view.state(now), view.profit_today(now), view.projection
    is_off = not -MAX_CLOCK_SKEW_NS <= now - view.entry_at <= OLD_NS
    doubt = " (unconfirmed)" if any(view.venue_problems(now)) else ""
    stops = {name: f"\n  stop {at}{doubt}" for name, at in stops_of(projection.working_orders(view.ticks)).items()}
    unread = "\n  stop unknown" if view.desk_orders > len(projection.orders) else ""
    held = (f"{quantity:f} {printable(name)}{stops.get(name, unread)}" for name, quantity in view.positions.items())
    return [
        Text(printable(view.book), style="bold"),
        Text(state, style={"running": "green", "retired": ""}.get(state, "bold red")),
        Text(age_text(now - view.entry_at) if view.entry_at else "-", style="red" if is_off else ""),
        Text(f"{projection.mark.equity:,.2f}" if projection.mark else "-"),
        Text("-" if today is None else f"{today:+,.2f}", style="red" if today and today < 0 else ""),
        Text("\n".join(held if view.knows_positions else (*held, "unknown"))),
        Text(f"{view.working_orders}"),
    ]


def _marks(views: Sequence[BookView]) -> Iterator[Text]:
    """Yield a line with the time of equity and PnL, which are sampled, by default once an hour."""
    names: dict[str, list[str]] = {}
    for view in views:
        if mark := view.projection.mark:
            names.setdefault(_time(mark.at)[:-3], []).append(printable(view.book))
    if len(names) == 1:
        yield Text(f"equity and PnL: as of {next(iter(names))}")
    elif names:
        yield Text("equity and PnL: as of " + "; ".join(f"{at} ({', '.join(who)})" for at, who in names.items()))


def _notes(overview: Overview, view: BookView, now: int) -> Iterator[Text]:
    """Yield the notes on a book that are printed below the table."""
    name = printable(view.book)
    if reason := reason_of(view, now):
        yield Text(f"{name}: {printable(reason)}", style="bold red")
    yield from (Text(f"{name}: {loss}", style="bold red") for loss in _losses(view))
    for command in view.pending_commands:
        kind = type(command).__name__
        yield Text(f"{name}: its desk has not processed the {kind} of {_time(command.observed_at)}", style="bold red")
    if view.entry_at > now + MAX_CLOCK_SKEW_NS:
        yield Text(f"{name} is ahead of this machine's clock; check this clock and the sequencer's", style="bold red")
    if view.bars_needed:
        bars = "1 more bar" if view.bars_needed == 1 else f"{view.bars_needed:,} more bars"
        yield Text(f"{name} needs {bars} before it trades, until about {_time(view.warm_at)}")
    breakers = breakers_of(view)
    if "rule" in breakers:
        advice = f"apply a corrected file, then `quorum control resume {name}`"
        yield Text(f"{name}: its rule has failed, and may not close positions; {advice}", style="bold red")
    for breaker, trip in breakers.items():
        effect, style = _EFFECTS[trip.action]
        yield Text(f"{name} {effect}: {_breaker(breaker, trip.until)}", style=style)
    if waiting := len(view.waiting(now)):
        yield Text(f"{name}: trades waiting for approval: {waiting} (`quorum control pending {name}`)", style="yellow")
    yield from _left_alone(name, view)
    yield from _news(name, view, now)
    if overview.partial_of(view.book):
        yield Text(f"{name}: only the newest records were read; older positions, breakers and orders are not shown")


def _left_alone(name: str, view: BookView) -> Iterator[Text]:
    if view.manual:
        yield Text(f"{name}: traded by hand, so the strategy does not exit: {printable(', '.join(view.manual))}")
    if view.locked:
        command = f"quorum control trade {name} INSTRUMENT auto"
        yield Text(f"{name}: locked until a new signal, or `{command}`: {printable(', '.join(view.locked))}")


def _losses(view: BookView) -> Iterator[str]:
    if view.has_lost_settings:
        yield LOST_SETTINGS
    if not view.projects_positions:
        advice = "check them at the venue, and if this lasts, see docs/runbook/lost-topic.md"
        yield f"the positions read from `portfolio` are not its desk's; {advice}"


def _news(name: str, view: BookView, now: int) -> Iterator[Text]:
    """Yield the newest alert, and the newest rejection for an hour."""
    if alert := view.current_alert:
        yield _alert(name, alert)
    if (rejected := view.rejected) and now - rejected.observed_at < NS_PER_HOUR:
        text = printable(f"an order in {rejected.key} was rejected: {rejected.reason}")
        yield Text(f"{name} {_time(rejected.observed_at)} {text}", style="yellow")


def _alert(name: str, alert: AlertRaised | ProcessingFailed) -> Text:
    severity = alert.severity if isinstance(alert, AlertRaised) else "critical"
    text = alert.text if isinstance(alert, AlertRaised) else f"{alert.agent}: {alert.error}"
    style = {"info": "", "warning": "yellow", "critical": "bold red"}[severity]
    return Text(f"{name} {_time(alert.observed_at)} {severity}: {printable(text)[:MAX_NOTE_CHARS]}", style=style)


def _breaker(name: str, until: int) -> str:
    return f"{printable(name)} until {_time(until) if until else 'an operator resumes'}"


def _time(at: int) -> str:
    return moment(at).partition("-")[2]


def stops_of(orders: Sequence[WorkingOrder]) -> dict[str, str]:
    """Return the prices of the stops by instrument, without those whose entries have not begun to fill."""
    unfilled = {each.order.id for each in orders if not each.filled}
    levels: dict[str, set[Decimal]] = {}
    for each in orders:
        if each.order.role == "stop" and each.level and not each.is_canceling and each.order.protects not in unfilled:
            levels.setdefault(each.order.instrument, set()).add(each.level)
    return {name: ", ".join(f"{each.normalize():f}" for each in sorted(found)) for name, found in levels.items()}
