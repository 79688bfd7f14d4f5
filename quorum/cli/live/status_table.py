"""Renders the table of `quorum status`, with control characters in outside text escaped."""

from collections.abc import Iterator, Sequence
from decimal import Decimal

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from quorum.display.formats import moment
from quorum.display.output import printable
from quorum.projection.state import MONEY_WORDS
from quorum.schemas.base import NS_PER_HOUR
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.streams.ops.book_view import BookView
from quorum.streams.ops.overview import Overview
from quorum.streams.ops.status import BookStatus, age_text, breakers_of, status_of
from quorum.streams.workers.sequencer.registry import LOST_SETTINGS

_EFFECTS = {
    "stop": ("takes no new risk", "bold red"),
    "close": ("closes positions and takes no new risk", "bold red"),
    "ask": ("needs a confirmation for each entry", "yellow"),
    "alert": ("has a warning that blocks nothing", "yellow"),
}
COLUMNS = ("book", "state", "money", "equity", "PnL today", "price age", "orders")
RIGHT = frozenset({"equity", "PnL today", "price age", "orders", "quantity", "price", "age", "open PnL"})


def table_of(overview: Overview, now: int, *, retired: bool = False) -> RenderableType:
    """Return the table of all books at time `now`, in ns, with notes below it."""
    views = overview.sorted_views(retired=retired)
    if not views:
        return Text(
            "No book is running. Start one with `quorum paper` or `quorum live`, or check QUORUM_KAFKA_NAMESPACE."
        )
    table = _table(COLUMNS, "book", "money")
    below = list[RenderableType]()
    for view in views:
        status = status_of(view, now)
        table.add_row(*_row(status), str(view.working_order_count))
        if details := [*_positions(status, has_settings=view.has_settings), *_notes(overview, view, status)]:
            below += Text(), *details
    return Group(Text(f"{_time(now)} UTC"), table, *below)


def style_of(status: BookStatus) -> str:
    """Return the terminal color for a book's state, such as green if it is running and bold red for a problem."""
    calm = {"running": "green", "market closed": "", "retired": "", "paused": "yellow"}
    return "bold red" if status.is_alarming else calm.get(status.state, "bold red")


def money_style(status: BookStatus) -> str:
    """Return the style of the words for a book's kind of money."""
    return "" if status.money in ("paper", "play") else "bold yellow"


def signed(amount: Decimal | None) -> Text:
    """Format a profit or a loss."""
    return Text("-" if amount is None else f"{amount:+,.2f}", style="red" if amount and amount < 0 else "")


def _table(columns: Sequence[str], *wrapping: str) -> Table:
    """Return a table in which only some columns wrap. A truncated number would look like a different one."""
    table = Table(box=None, padding=(0, 2, 0, 0), pad_edge=False)
    for column in columns:
        table.add_column(
            column, justify="right" if column in RIGHT else "left", no_wrap=column not in wrapping, overflow="fold"
        )
    return table


def _row(status: BookStatus) -> list[Text]:
    return [
        Text(printable(status.book), style="bold"),
        Text(status.state, style=style_of(status)),
        Text(MONEY_WORDS[status.money], style=money_style(status)),
        Text("-" if status.equity is None else f"{status.equity:,.2f}"),
        signed(status.pnl_today),
        Text(age_text(status.now - status.priced_at) if status.priced_at else "-", style="red" if status.stale else ""),
    ]


def _positions(status: BookStatus, *, has_settings: bool) -> Iterator[RenderableType]:
    name = printable(status.book)
    if status.money != "paper":
        own = ", through your own executor" if status.money == "unknown" and has_settings else ""
        yield Text(printable(f"{name}: {status.money_text}{own}"), style=money_style(status))
    if status.holdings:
        table = _table(("instrument", "quantity", "price", "age", "open PnL", "protection"), "protection")
        for held in status.holdings:
            price = "-" if held.price is None else f"{held.price:,.8g}"
            age = age_text(status.now - held.priced_at) if held.priced_at else "-"
            instrument = Text(printable(held.instrument))
            table.add_row(instrument, f"{held.quantity:f}", price, age, signed(held.unrealised_pnl), held.stop_text)
        yield from (Text(f"{name} holds:"), table)
    if not status.positions_known:
        yield Text(f"{name} may hold unknown positions", style="bold red")


def _notes(overview: Overview, view: BookView, status: BookStatus) -> Iterator[Text]:
    """Yield the notes on a book that are printed below the table."""
    name = printable(view.book)
    now = status.now
    if status.reason:
        yield Text(f"{name}: {printable(status.reason)}", style=style_of(status))
    yield from (Text(f"{name}: {loss}", style="bold red") for loss in _losses(view))
    for command in view.pending_commands:
        kind = type(command).__name__
        yield Text(f"{name}: its desk has not processed the {kind} of {_time(command.observed_at)}", style="bold red")
    if view.desk_time > now + MAX_CLOCK_SKEW_NS:
        ahead = f"{age_text(now - view.desk_time)} of this machine's clock"
        yield Text(f"{name} is {ahead}; check this clock and the sequencer's", style="bold red")
    if view.bars_needed:
        bars = "1 more bar" if view.bars_needed == 1 else f"{view.bars_needed:,} more bars"
        yield Text(f"{name} needs {bars} before it trades, until about {_time(view.warm_at)}")
    breakers = breakers_of(view)
    if "rule" in breakers:
        advice = f"apply a corrected file, then `quorum control resume {name}`"
        yield Text(f"{name}: its rule has failed, and may not close positions; {advice}", style="bold red")
    for breaker, trip in breakers.items():
        effect, style = _EFFECTS[trip.response]
        yield Text(f"{name} {effect}: {_breaker(breaker, trip.until)}", style=style)
    if waiting := len(view.open_confirmations(now)):
        yield Text(f"{name}: trades waiting for approval: {waiting} (`quorum control pending {name}`)", style="yellow")
    yield from _left_alone(name, view)
    yield from _news(name, view, now)
    if overview.is_partly_read(view.book):
        yield Text(f"{name}: only the newest records were read; older positions, breakers and orders are not shown")


def _left_alone(name: str, view: BookView) -> Iterator[Text]:
    if view.manually_traded_instruments:
        manual_names = printable(", ".join(view.manually_traded_instruments))
        yield Text(f"{name}: traded by hand, so the strategy does not exit: {manual_names}")
    if view.instruments_awaiting_new_signal:
        locked_names = printable(", ".join(view.instruments_awaiting_new_signal))
        command = f"quorum control trade {name} INSTRUMENT auto"
        yield Text(f"{name}: locked until a new signal, or `{command}`: {locked_names}")


def _losses(view: BookView) -> Iterator[str]:
    if view.has_lost_settings:
        yield LOST_SETTINGS
    if not view.projection_has_all_positions:
        advice = "check them at the venue, and if this lasts, see docs/runbook.md#lost-topic"
        yield f"the positions read from `portfolio` are not its desk's; {advice}"


def _news(name: str, view: BookView, now: int) -> Iterator[Text]:
    """Yield the newest alert, and the newest rejection for an hour."""
    if alert := view.current_alert:
        yield _alert(name, alert)
    if (rejected := view.last_rejection) and now - rejected.observed_at < NS_PER_HOUR:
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
