"""`quorum control`: sends an operator's commands to a book; each becomes an event in the book's journal."""

from __future__ import annotations

import sys
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Literal

import typer

from quorum.cli.live_connection import command_of, send
from quorum.cli.options import (
    BookName,
    BookOrRun,
    Operator,
    Overrides,
    Reason,
    Wait,
    Yes,
    book_name,
    is_path,
    refuse_options,
)
from quorum.cli.printing import confirm
from quorum.schemas.errors import QuorumError

INSTRUMENT = typer.Argument(metavar="INSTRUMENT", help="SYMBOL@venue, as in the book.")
ID = typer.Argument(metavar="ID", help="From `quorum control pending`; a unique prefix is enough.")
KIND = typer.Option(help="What ID names. Needed only if it fits several kinds.")
Kind = Literal["trade", "text", "lesson"]

commands = typer.Typer(help="Pause, resume or kill a running book; approve what waits for you.", rich_markup_mode=None)


@commands.command("pause")
def pause(book: BookName, reason: Reason = "", operator: Operator = "", wait_s: Wait = 10.0) -> None:
    """Block new risk; exits and stops keep working.

    Exit codes: 0 in effect; 2 refused; 3 no cluster answered, nothing was sent; 5 in the journal, but not yet processed
    by the desk; 7 sent, but not yet in the journal.

    Example: quorum control pause my --reason "central bank speaks at 14:00"
    """
    send(command_of("pause", book, operator, reason=reason), wait_s)


@commands.command("resume")
def resume(book: BookName, reason: Reason = "", operator: Operator = "", wait_s: Wait = 10.0) -> None:
    """Allow new risk after a pause, a kill or a tripped breaker.

    Example: quorum control resume my --reason "the feed is back"
    """
    send(command_of("resume", book, operator, reason=reason), wait_s)


@commands.command("kill")
def kill(book: BookName, reason: Reason = "", operator: Operator = "", yes: Yes = False, wait_s: Wait = 30.0) -> None:
    """Cancel all orders and close all positions at the market.

    The book opens nothing until `resume`. Whatever the venue still has in the book's instruments is named. Exit codes:
    those of `pause`, and 6 if an order or a holding is left that may be the book's.

    Example: quorum control kill my --yes --reason "wrong prices"
    """
    event = command_of("kill", book, operator, reason=reason)
    confirm(f"Cancel all orders of {book} and close all its positions at the market?", "`kill`", yes=yes)
    if sys.stderr.isatty():
        sys.stderr.write(f"waiting up to {wait_s:g} s for the executor; `quorum status` shows whether it runs\n")
    send(event, wait_s)


@commands.command("write-off")
def write_off(
    book: BookName,
    instrument: Annotated[str, INSTRUMENT],
    *,
    price: Annotated[float, typer.Option(min=0, help="Book it as closed at this price; 0 if it is worthless.")],
    reason: Reason = "",
    operator: Operator = "",
    wait_s: Wait = 30.0,
) -> None:
    """Take a position out of a real book without a trade.

    Use it if the venue has delisted the instrument, or the position has left the account. Its orders are canceled,
    the stop too, and whatever the account still holds is yours. The executor must run. Exit codes: those of `kill`.

    Example: quorum control write-off my SOL/USDT@binance --price 0 --reason "delisted"
    """
    send(command_of("write-off", book, operator, instrument, price=Decimal(repr(price)), reason=reason), wait_s)


@commands.command("limits")
def limits(
    book: BookName,
    changes: Annotated[list[str], typer.Argument(metavar="LIMIT=NUMBER...", help="Limits of the section `risk`.")],
    reason: Reason,
    operator: Operator = "",
    wait_s: Wait = 10.0,
) -> None:
    """Change risk limits; the log records who did it and why.

    A limit can be tightened, and loosened as far as the book allows (docs/guides/books.md). For breakers, `rag` and all
    other settings, use `quorum books apply`. Exit codes: those of `pause`.

    Example: quorum control limits my order_pct=5 --reason "thin holiday market"
    """
    if not reason.strip():
        raise QuorumError("--reason is empty; say why the limits change")
    send(command_of("limits", book, operator, changes=dict(map(_limit, changes)), reason=reason), wait_s)


def _limit(text: str) -> tuple[str, float]:
    from quorum.schemas.book.risk import NUMERIC_LIMITS

    name, _, value = text.removeprefix("risk.").partition("=")
    if name not in NUMERIC_LIMITS:
        raise QuorumError(f"{name!r} is none of {', '.join(NUMERIC_LIMITS)}; for others, use `quorum books apply`")
    try:
        return name, float(value)
    except ValueError:
        raise QuorumError(f"{text!r}: write LIMIT=NUMBER, as in order_pct=5") from None


@commands.command("trade")
def trade(
    ctx: typer.Context,
    book: BookName,
    instrument: Annotated[str, INSTRUMENT],
    side: Annotated[
        Literal["long", "short", "flat", "auto"], typer.Argument(metavar="SIDE", help="long, short, flat or auto.")
    ],
    *,
    max_quantity: Annotated[
        float | None, typer.Option(help="Open no more than this; default: the book's size.")
    ] = None,
    limit: Annotated[float | None, typer.Option(help="Worst price to enter at; default: the market.")] = None,
    stop: Annotated[float | None, typer.Option(help="Stop price; required unless the book sets stop_atr.")] = None,
    target: Annotated[float | None, typer.Option(help="Price at which to take the profit.")] = None,
    reason: Reason = "",
    operator: Operator = "",
    wait_s: Wait = 10.0,
) -> None:
    """Open, reverse or close a position by hand.

    An entry needs `risk.manual_trades: true`, and all limits apply. The strategy leaves the position alone, and
    trades again on its next signal after the position is closed. Exit codes: those of `pause`; 0 means approved or
    waiting for confirmation, not filled. `quorum control decline` takes the request back. See docs/guides/control.md.

    `auto` lets the strategy enter again without a new signal, also after a stop.

    Example: quorum control trade my BTC/USD@synthetic long --max-quantity 0.1 --stop 41000
    """
    if side == "auto":
        refuse_options(ctx, "`auto`", "max_quantity", "limit", "stop", "target")
        send(command_of("unlock", book, operator, instrument, reason=reason), wait_s)
        return
    quantity = None if max_quantity is None else Decimal(repr(max_quantity))
    terms = {"max_quantity": quantity, "limit_price": limit, "stop_price": stop, "target_price": target}
    send(command_of("trade", book, operator, instrument, target=side, reason=reason, **terms), wait_s)


@commands.command("pending")
def pending(
    book: BookOrRun,
    kind: Annotated[Kind | None, typer.Option(help="Only this kind; `lesson` adds the win rates.")] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object, with the win rates.")] = False,
) -> None:
    """List the trades, texts and lessons that wait for a person.

    Trades wait because of their size or a breaker, and lapse. Flagged texts are kept from the models until they are
    approved. Lessons come with their evidence; those in force are listed too. Of a run, it lists the texts that nobody
    decided, and all lessons.

    Win rates are by the side, regime, weekday, hour and indicator pattern at the entry, and by the voters for it.

    \b
    Examples:
      quorum control pending my
      quorum control pending runs/btc --kind lesson
    """
    from quorum.cli.live.pending import print_pending

    is_run = Path(book).is_dir() and is_path(book)
    print_pending(book if is_run else book_name(book), kind, is_run=is_run, as_json=as_json)


@commands.command("approve")
def approve(
    book: BookName,
    begins: Annotated[str, ID],
    kind: Annotated[Kind | None, KIND] = None,
    reason: Reason = "",
    operator: Operator = "",
    wait_s: Wait = 10.0,
) -> None:
    """Approve a waiting trade, text or lesson.

    A trade is sent if risk still allows it. The models are asked about a text at once. A lesson makes risk refuse the
    strategy's entries under its conditions until it expires. Exit codes: those of `pause`.

    Example: quorum control approve my 3fa9 --reason "checked with the venue"
    """
    from quorum.cli.live.pending import APPROVALS, answer

    send(answer(APPROVALS, book, begins, kind, operator, reason), wait_s)


@commands.command("decline")
def decline(
    book: BookName,
    begins: Annotated[str, ID],
    kind: Annotated[Literal["trade", "text", "lesson", "request"] | None, KIND] = None,
    reason: Reason = "",
    operator: Operator = "",
    wait_s: Wait = 10.0,
) -> None:
    """Decline a trade, text or lesson, or take back a manual trade.

    No model will see a declined text or repeats of it. A lesson ends, even if it is in force, and is not proposed again
    for `lessons.ttl_days`. Exit codes: those of `pause`.

    For a manual trade that is unapproved or unfilled, ID is the whole ID of the request, which `trade` printed. What
    has filled stays open, with its stop and target; `trade ... flat` closes it.

    Example: quorum control decline my 3fa9 --reason "too large"
    """
    from quorum.cli.live.pending import REFUSALS, answer

    send(answer(REFUSALS, book, begins, kind, operator, reason), wait_s)


@commands.command("learn")
def learn(
    ctx: typer.Context,
    book: Annotated[str, typer.Argument(metavar="BOOK", help="A live book's name, a BOOK.yaml, or a run's path.")],
    overrides: Overrides = None,
    archive: Annotated[str | None, typer.Option(help="For a BOOK.yaml: its archive. Default: the book's.")] = None,
    start: Annotated[str | None, typer.Option("--from", help="For a BOOK.yaml: start, UTC.")] = None,
    end: Annotated[str | None, typer.Option("--to", help="For a BOOK.yaml: end, UTC, exclusive.")] = None,
    operator: Operator = "",
    wait_s: Wait = 30.0,
) -> None:
    """Learn from a book's losses, and propose lessons.

    A lesson names conditions under which to refuse entries, found on earlier trades and tested on later ones. A live
    book with `lessons.learn: true` reviews its trades now, and its lessons wait for `approve` unless it trusts them.
    Exit codes: those of `pause`.

    A BOOK.yaml is backtested first, and a run is read from its log. Neither needs Kafka or changes anything: lessons
    are printed as settings to paste. See docs/explanation/lessons.md.

    \b
    Examples:
      quorum control learn my
      quorum control learn examples/btc.yaml
    """
    from quorum.cli import lessons

    of_backtest = ("overrides", "archive", "start", "end")
    if not is_path(book):
        refuse_options(ctx, "a live book", *of_backtest)
        seq = send(command_of("review", book, operator), wait_s)
        lessons.print_review(book, seq)
    elif Path(book).is_dir():
        refuse_options(ctx, "a run", *of_backtest, "operator", "wait_s")
        lessons.print_search(lessons.of_run(Path(book)))
    else:
        refuse_options(ctx, "a BOOK.yaml", "operator", "wait_s")
        lessons.print_search(lessons.of_backtest(Path(book), overrides, archive, start, end))
