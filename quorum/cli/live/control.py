"""`quorum control`: sends an operator's commands to a book; each becomes an event in the book's journal."""

import sys
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Literal

import typer

from quorum.cli.live_connection import command_of, send
from quorum.cli.log_search import log_of
from quorum.cli.options import (
    BookName,
    BookOrRun,
    Operator,
    Overrides,
    Reason,
    Wait,
    Yes,
    book_name,
    ignore_options,
    is_path,
    refuse_options,
)
from quorum.cli.printing import confirm
from quorum.schemas.errors import QuorumError

INSTRUMENT = typer.Argument(metavar="INSTRUMENT", help="The instrument as SYMBOL@venue, spelled as in the book.")
ID = typer.Argument(metavar="ID", help="An id from `quorum control pending`. A unique prefix is enough.")
KIND = typer.Option(help="Whether ID is a trade, a text or a lesson. Needed only if that is ambiguous.")
Kind = Literal["trade", "text", "lesson"]

commands = typer.Typer(help="Pause, resume or kill a running book; approve what waits for you.", rich_markup_mode=None)


@commands.command("pause")
def pause(book: BookName, reason: Reason = "", operator: Operator = "", wait_s: Wait = 10.0) -> None:
    """Stop a book from opening or enlarging positions. Exits and stops keep working.

    The exit code says how far the command got. 0: it is in effect. 2: it was refused. 3: Kafka did not answer, and
    nothing was sent. 5: it is in the book's journal of inputs, but the book has not processed it yet. 7: it was sent,
    but has not reached the journal yet.

    Example: quorum control pause my --reason "central bank speaks at 14:00"
    """
    send(command_of("pause", book, operator, reason=reason), wait_s)


@commands.command("resume")
def resume(book: BookName, reason: Reason = "", operator: Operator = "", wait_s: Wait = 10.0) -> None:
    """Allow entries again after a pause, a kill or a tripped breaker.

    If the book is paused, this only ends the pause. Otherwise it resets every open breaker, whose loss is then measured
    from the current equity, so the book can lose up to that limit again.

    Example: quorum control resume my --reason "the feed is back"
    """
    send(command_of("resume", book, operator, reason=reason), wait_s)


@commands.command("kill")
def kill(
    book: Annotated[
        str, typer.Argument(metavar="BOOK", help="The book's name. Leave it out with --all.", show_default=False)
    ] = "",
    *,
    is_for_all: Annotated[bool, typer.Option("--all", help="Kill every book of a cluster or of this machine.")] = False,
    reason: Reason = "",
    operator: Operator = "",
    yes: Yes = False,
    wait_s: Wait = 30.0,
) -> None:
    """Cancel all orders and close all positions at the market.

    The book opens nothing until you resume it. The command lists any holdings and orders that the venue still has in
    the book's instruments. The exit code is 6 if one of them may belong to the book. The other exit codes are those of
    `quorum control pause`. A book that has `stopped` is closed too, and cannot be resumed afterwards.

    `--all` kills the books in the place that you state with --log, QUORUM_KAFKA_BOOTSTRAP, QUORUM_KAFKA_NAMESPACE or
    QUORUM_PAPER_DIR. If you state none, it kills the books that you have started on this machine, and those of a local
    broker. It lists them and asks once, sends all kills, and then prints each book's result. The exit code is that of
    the first book that is not known to be closed.

    \b
    Examples:
      quorum control kill my --yes --reason "wrong prices"
      quorum control kill --all --reason "the venue is under attack"
    """
    if bool(book) == is_for_all:
        raise QuorumError("name one book, or give --all to kill every book; `quorum status` lists them")
    if is_for_all:
        from quorum.cli.live.kill_all import kill_all

        kill_all(operator, reason, wait_s, yes=yes)
        return

    event = command_of("kill", book_name(book), operator, reason=reason)
    where = f" in {log_of(book).address}" if sys.stdin.isatty() else ""
    confirm(f"Cancel all orders of {book}{where} and close all its positions at the market?", "`kill`", yes=yes)
    if sys.stderr.isatty():
        sys.stderr.write(f"waiting up to {wait_s:g} s for the executor; `quorum status` shows whether it runs\n")
    send(event, wait_s)


@commands.command("write-off")
def write_off(
    book: BookName,
    instrument: Annotated[str, INSTRUMENT],
    *,
    price: Annotated[
        float, typer.Option(min=0, help="Record the position as closed at this price. Use 0 if it is worthless.")
    ],
    reason: Reason = "",
    operator: Operator = "",
    wait_s: Wait = 30.0,
) -> None:
    """Remove a position from a book with a real account, without trading it.

    Use this command if the venue has delisted the instrument, or the position has left the account. The position's
    orders are canceled, including its stop, and Quorum no longer manages whatever the account still holds. The book's
    executor must be running. The exit codes are those of `quorum control kill`.

    Example: quorum control write-off my SOL/USDT@binance --price 0 --reason "delisted"
    """
    send(command_of("write-off", book, operator, instrument, price=Decimal(repr(price)), reason=reason), wait_s)


@commands.command("limits")
def limits(
    book: BookName,
    changes: Annotated[
        list[str],
        typer.Argument(
            metavar="LIMIT=NUMBER...", help="New values for limits of the section `risk`, as in order_pct=5."
        ),
    ],
    reason: Reason,
    operator: Operator = "",
    wait_s: Wait = 10.0,
) -> None:
    """Change the risk limits of a running book. The log records who did it and why.

    You can always tighten a limit. You can loosen it up to its value in the book, or as far as `risk.may_rise_to` and
    `risk.may_fall_to` allow (docs/books.md). To change breakers or any other setting, use `quorum books apply`.
    The exit codes are those of `quorum control pause`.

    Example: quorum control limits my order_pct=5 --reason "thin holiday market"
    """
    if not reason.strip():
        raise QuorumError("--reason is empty; say why the limits change")
    send(command_of("limits", book, operator, changes=_limits(changes), reason=reason), wait_s)


def _limits(texts: list[str]) -> dict[str, float]:
    limits: dict[str, float] = {}
    for name, value in map(_limit, texts):
        if name in limits:
            raise QuorumError(f"{name} is given twice; keep one")
        limits[name] = value
    return limits


def _limit(text: str) -> tuple[str, float]:
    from quorum.schemas.book.risk import NUMERIC_LIMITS

    name, _, value = text.removeprefix("risk.").partition("=")
    if name not in NUMERIC_LIMITS:
        raise QuorumError(
            f"{name!r} is none of {', '.join(NUMERIC_LIMITS)}; for other settings, use `quorum books apply`"
        )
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
        Literal["long", "short", "flat", "auto"],
        typer.Argument(
            metavar="SIDE",
            help="The position that you want: long, short or flat. `auto` lets the strategy enter again.",
        ),
    ],
    *,
    max_quantity: Annotated[
        float | None, typer.Option(help="Maximum quantity to open. Default: the book's usual size.")
    ] = None,
    limit: Annotated[float | None, typer.Option(help="Limit price of the entry. Default: a market order.")] = None,
    stop: Annotated[
        float | None, typer.Option(help="Stop-loss price. An entry needs it unless the book sets a stop of its own.")
    ] = None,
    take_profit: Annotated[float | None, typer.Option(help="Take-profit price.")] = None,
    reason: Reason = "",
    operator: Operator = "",
    wait_s: Wait = 10.0,
) -> None:
    """Open, reverse or close a position by hand.

    To open a position, the book needs `risk.manual_trades: true`, and all risk limits apply. The strategy leaves a
    manual position alone. Once that position is closed, the strategy trades again on its next signal. With `auto` as
    the side, the strategy may enter again without a new signal, also after a stop-out.

    The exit codes are those of `quorum control pause`. Code 0 means that the trade is approved or awaits confirmation,
    not that it has filled. To withdraw the trade, use `quorum control decline`. See docs/live.md.

    Example: quorum control trade my BTC/USD@synthetic long --max-quantity 0.1 --stop 41000
    """
    if side == "auto":
        refuse_options(ctx, "`auto`", "max_quantity", "limit", "stop", "take_profit")
        send(command_of("unlock", book, operator, instrument, reason=reason), wait_s)
        return
    quantity = None if max_quantity is None else Decimal(repr(max_quantity))
    terms = {"max_quantity": quantity, "limit_price": limit, "stop_price": stop, "take_profit_price": take_profit}
    send(command_of("trade", book, operator, instrument, target=side, reason=reason, **terms), wait_s)


@commands.command("pending")
def pending(
    ctx: typer.Context,
    book: BookOrRun,
    kind: Annotated[
        Kind | None, typer.Option(help="List only this kind of item. `lesson` also shows win rates.")
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object, with the win rates.")] = False,
) -> None:
    """List the trades, texts and lessons that wait for a person.

    A trade waits if it is large or a breaker asks for confirmation, and it expires if nobody approves it. A suspicious
    text is withheld from the models until it is approved. A lesson is a proposed filter that rejects entries under
    conditions in which the book has lost. Lessons are listed with their evidence, including those already in force.

    For a finished run, the command lists all lessons, and the suspicious texts on which nobody decided.

    `--kind lesson` also shows the book's win rates, by the side, market regime, weekday, hour and indicator pattern of
    the entry, and by the voters that supported it.

    \b
    Examples:
      quorum control pending my
      quorum control pending runs/btc --kind lesson
    """
    from quorum.cli.live.pending import print_pending

    is_run = Path(book).is_dir() and is_path(book)
    if is_run:
        refuse_options(ctx, "a run", "log")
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

    An approved trade is sent if it still passes the risk checks. An approved text is shown to the models at once. An
    approved lesson rejects the strategy's entries that meet its conditions, until the lesson expires. The exit codes
    are those of `quorum control pause`.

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

    A declined trade is not sent. A declined text and its duplicates are never shown to a model. A declined lesson ends,
    even if it is already in force, and is not proposed again for `lessons.ttl_days`. The exit codes are those of
    `quorum control pause`.

    To withdraw a manual trade that is not yet approved or filled, give the full id that `quorum control trade` printed.
    Any part that has filled stays open, with its stop and take-profit. To close that part, trade the instrument to
    `flat`.

    Example: quorum control decline my 3fa9 --reason "too large"
    """
    from quorum.cli.live.pending import REFUSALS, answer

    send(answer(REFUSALS, book, begins, kind, operator, reason), wait_s)


@commands.command("learn")
def learn(
    ctx: typer.Context,
    book: Annotated[str, typer.Argument(metavar="BOOK", help="A live book's name, a BOOK.yaml, or a run's path.")],
    overrides: Overrides = None,
    archive: Annotated[
        str | None, typer.Option(help="For a BOOK.yaml: the data to backtest on. Default: the book's archive.")
    ] = None,
    start: Annotated[str | None, typer.Option("--from", help="For a BOOK.yaml: start of the backtest, in UTC.")] = None,
    end: Annotated[
        str | None, typer.Option("--to", help="For a BOOK.yaml: end of the backtest, in UTC, exclusive.")
    ] = None,
    operator: Operator = "",
    wait_s: Wait = 30.0,
) -> None:
    """Learn from a book's losses, and propose lessons.

    A lesson is a filter that rejects entries under certain conditions, such as short entries on Sundays. It is found in
    the earlier trades and tested on the later trades. See docs/risk.md.

    Given a live book's name, the command makes that book review its trades now. The book needs `lessons.learn: true`,
    or it refuses. New lessons wait for `quorum control approve`, unless the book sets `lessons.trust`. The exit codes
    are those of `quorum control pause`.

    For a BOOK.yaml, which is backtested first, or for a finished run, the lessons are printed as settings that you can
    paste into the book. That needs no Kafka and changes nothing.

    \b
    Examples:
      quorum control learn my
      quorum control learn btc.yaml
    """
    from quorum.cli import lessons

    of_backtest = ("overrides", "archive", "start", "end")
    if not is_path(book):
        refuse_options(ctx, "a live book", *of_backtest)
        seq = send(command_of("review", book, operator), wait_s)
        lessons.print_review(book, seq)
    elif Path(book).is_dir():
        refuse_options(ctx, "a run", *of_backtest, "log")
        ignore_options(ctx, "a run", "operator", "wait_s")
        lessons.print_search(lessons.of_run(Path(book)))
    else:
        refuse_options(ctx, "a BOOK.yaml", "log")
        ignore_options(ctx, "a BOOK.yaml", "operator", "wait_s")
        lessons.print_search(lessons.of_backtest(Path(book), overrides, archive, start, end))
