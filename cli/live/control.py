"""`quorum control`: sends an operator's commands to a book; each becomes an event in the book's journal."""

from __future__ import annotations

import sys
import time
from decimal import Decimal
from typing import TYPE_CHECKING, Annotated, Any, Literal, NoReturn

import typer

from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.schemas.events.control import Command
    from quorum.schemas.events.decisions import ConfirmationRequested

NOT_YET = 7
"""Exit code: the command was sent, but no sequencer has journaled it yet."""
NOT_TAKEN = 5
"""Exit code: the command is in the journal, but the book's desk has not processed it yet."""
NOT_CLOSED = 6
"""Exit code: the desk is closing orders and positions, but some are still open."""
BOOK = typer.Argument(metavar="BOOK", help="The book's name.")
INSTRUMENT = typer.Argument(metavar="INSTRUMENT", help="SYMBOL@venue, as in the book.")
REASON = typer.Option(help="Reason, recorded in the log.")
OPERATOR = typer.Option(help="Your operator name; default: your login name.")
WAIT = typer.Option("--wait", min=0, help="Maximum seconds to wait for the command to take effect.")
ID = typer.Argument(metavar="[CONFIRMATION]", help="ID or unique prefix; omit it to list open confirmations.")

commands = typer.Typer(name="control", no_args_is_help=True, rich_markup_mode=None)


def register(app: typer.Typer) -> None:
    """Add the command group."""
    app.add_typer(commands, help="Pause, resume or kill a book; change limits; request or confirm trades.")


@commands.command("pause")
def pause(
    book: Annotated[str, BOOK],
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Block new risk; exits and stops keep working.

    Exit codes: 0 in effect; 2 refused; 3 no cluster answered, nothing was sent; 5 in the journal, but not yet processed
    by the desk; 7 sent, but not yet in the journal.

    Example: quorum control pause my --reason "central bank speaks at 14:00"
    """
    from quorum.schemas.events.control import BookPaused

    send(BookPaused(**envelope(book, "pause", operator), reason=reason), wait_s)


@commands.command("resume")
def resume(
    book: Annotated[str, BOOK],
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Allow new risk again after a pause, a kill or a tripped breaker."""
    from quorum.schemas.events.control import BookResumed

    send(BookResumed(**envelope(book, "resume", operator), reason=reason), wait_s)


@commands.command("kill")
def kill(
    book: Annotated[str, BOOK],
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    yes: Annotated[bool, typer.Option("--yes", help="Don't ask for confirmation.")] = False,
    wait_s: Annotated[float, WAIT] = 30.0,
) -> None:
    """Cancel all orders and close all positions at the market.

    The book opens nothing until `resume`. Exit codes: those of `pause`, and 6 if orders or positions are still open.

    Example: quorum control kill my --yes --reason "wrong prices"
    """
    from quorum.schemas.events.control import KillSwitchPulled

    event = KillSwitchPulled(**envelope(book, "kill", operator), reason=reason)
    if not yes:
        if not sys.stdin.isatty():
            raise QuorumError("`kill` needs confirmation; without a terminal, add --yes")
        typer.confirm(f"Cancel all orders of {book} and close all its positions at the market?", abort=True, err=True)
    if sys.stderr.isatty():
        sys.stderr.write(f"waiting up to {wait_s:g} s for the executor; `quorum status` shows whether it runs\n")
    send(event, wait_s)


@commands.command("write-off")
def write_off(
    book: Annotated[str, BOOK],
    instrument: Annotated[str, INSTRUMENT],
    *,
    price: Annotated[float, typer.Option(min=0, help="Book it as closed at this price; 0 if it is worthless.")],
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 30.0,
) -> None:
    """Take a position out of a real book without a trade.

    Use it if the venue has delisted the instrument, or the position has left the account. Its orders are canceled,
    the stop too, and whatever the account still holds is yours. The executor must run. Exit codes: those of `kill`.

    Example: quorum control write-off my SOL/USDT@binance --price 0 --reason "delisted"
    """
    from quorum.schemas.events.control import WriteOffRequested

    terms = {"instrument": instrument, "price": Decimal(repr(price)), "reason": reason}
    send(WriteOffRequested(**envelope(book, "write-off", operator) | terms), wait_s)


@commands.command("limits")
def limits(
    book: Annotated[str, BOOK],
    changes: Annotated[list[str], typer.Argument(metavar="LIMIT=NUMBER...", help="Limits of the section `risk`.")],
    reason: Annotated[str, REASON],
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Change risk limits; the log records who did it and why.

    A limit can be tightened, and loosened as far as the book allows (docs/books.md). For breakers, `rag` and all
    other settings, use `quorum books apply`. Exit codes: those of `pause`.

    Example: quorum control limits my order_pct=5 --reason "thin holiday market"
    """
    from quorum.schemas.events.control import RulesChanged

    if not reason.strip():
        raise QuorumError("--reason is empty; say why the limits change")
    send(RulesChanged(**envelope(book, "limits", operator), changes=dict(map(_limit, changes)), reason=reason), wait_s)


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
    book: Annotated[str, BOOK],
    instrument: Annotated[str, INSTRUMENT],
    side: Annotated[Literal["long", "short", "flat"], typer.Argument(metavar="SIDE", help="long, short or flat.")],
    *,
    max_quantity: Annotated[
        float | None, typer.Option(help="Open no more than this; default: the book's size.")
    ] = None,
    limit: Annotated[float | None, typer.Option(help="Worst price to enter at; default: the market.")] = None,
    stop: Annotated[float | None, typer.Option(help="Stop price; required unless the book sets stop_atr.")] = None,
    target: Annotated[float | None, typer.Option(help="Price at which to take the profit.")] = None,
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Open, reverse or close a position by hand.

    The book needs `risk.manual_trades: true`, and all its limits apply. The strategy leaves the position alone, and
    trades again on its next signal after the position is closed. Exit codes: those of `pause`; 0 means approved or
    waiting for confirmation, not filled. See docs/control.md.

    Example: quorum control trade my BTC/USD@synthetic long --max-quantity 0.1 --stop 41000
    """
    from quorum.schemas.events.control import TradeRequested

    request = TradeRequested(
        **envelope(book, "trade", operator),
        instrument=instrument,
        target=side,
        max_quantity=None if max_quantity is None else Decimal(repr(max_quantity)),
        limit_price=limit,
        stop_price=stop,
        target_price=target,
        reason=reason,
    )
    send(request, wait_s)


@commands.command("withdraw")
def withdraw(
    book: Annotated[str, BOOK],
    request: Annotated[str, typer.Argument(metavar="REQUEST", help="The ID that `trade` printed.")],
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Take back a manual trade that is unconfirmed or unfilled.

    What has filled stays open, with its stop and target; `trade ... flat` closes it.
    """
    from quorum.schemas.events.control import TradeWithdrawn

    send(TradeWithdrawn(**envelope(book, "withdraw", operator), request=request, reason=reason), wait_s)


@commands.command("confirm")
def confirm(
    book: Annotated[str, BOOK],
    confirmation: Annotated[str, ID] = "",
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Confirm a trade that is waiting for approval."""
    from quorum.schemas.events.control import TradeConfirmed

    asked = _open(book, confirmation)
    if asked:
        send(TradeConfirmed(**envelope(book, "confirm", operator), confirmation=asked, reason=reason), wait_s)


@commands.command("decline")
def decline(
    book: Annotated[str, BOOK],
    confirmation: Annotated[str, ID] = "",
    reason: Annotated[str, REASON] = "",
    operator: Annotated[str, OPERATOR] = "",
    wait_s: Annotated[float, WAIT] = 10.0,
) -> None:
    """Decline a trade that is waiting for approval."""
    from quorum.schemas.events.control import TradeDeclined

    asked = _open(book, confirmation)
    if asked:
        send(TradeDeclined(**envelope(book, "decline", operator), confirmation=asked, reason=reason), wait_s)


@commands.command("key")
def key(operator: Annotated[str, OPERATOR] = "") -> None:
    """Print your line for a book's `operators`: your name and public key.

    Creates a key pair if you have none. A book with operators accepts only commands signed by them. The signing key is
    ~/.config/quorum/NAME.key, or the file in QUORUM_OPERATOR_KEY. Name two operators: if the only key is lost, nobody
    can command the book.

    Example: quorum control key --operator ann
    """
    import getpass

    from quorum.streams.ops.operators import public_key

    who = operator or getpass.getuser()
    line = f"  {who}: {public_key(who)}\n"
    sys.stderr.write("Put this line under `operators:` in the book's file, in place of `{}` if that is there:\n")
    sys.stdout.write(line)


def envelope(book: str, verb: str, operator: str) -> dict[str, Any]:
    """Return the fields that all commands share."""
    import getpass

    now = time.time_ns()
    who = operator or getpass.getuser()
    return {"id": f"{who}/{verb}/{now}", "key": book, "occurred_at": now, "observed_at": now, "operator": who}


def send(event: Command, wait_s: float) -> int:
    """Send a command, wait for its effect, report the result in one sentence, and return its journal entry.

    Raises QuorumError if the command was refused. Exits with `NOT_YET`, `NOT_TAKEN` or `NOT_CLOSED` if time ran out.
    """
    from msgspec.structs import replace

    from quorum.cli.cluster import cluster
    from quorum.streams.ops.commands import command

    kafka = cluster()
    now = time.time_ns()  # a book refuses old commands, and a prompt or these imports may have taken long
    done = command(kafka, replace(event, occurred_at=now, observed_at=now), wait_s)
    sentence = done.sentence(event, wait_s)
    if done.status == "refused":
        raise QuorumError(sentence)
    if done.status != "done":
        _unfinished({"sent": NOT_YET, "journaled": NOT_TAKEN, "closing": NOT_CLOSED}[done.status], sentence)
    sys.stdout.write(f"{sentence}\n")
    return done.seq


def _unfinished(code: int, message: str) -> NoReturn:
    from quorum.streams.monitoring.logs import printable

    sys.stderr.write(f"quorum: {printable(message)}\n")
    raise typer.Exit(code)


def _open(book: str, begins: str) -> str:
    """Return the ID of the trade that starts with `begins`; if that is empty, list the waiting trades and return ""."""
    from quorum.cli.cluster import cluster
    from quorum.streams.ops.bookview import BookView
    from quorum.streams.ops.overview import Watcher

    with Watcher(cluster(), {"risk-decisions": 2_000}) as watcher:
        view = watcher.overview.books.get(book) or BookView(book=book)
    waiting = view.waiting(time.time_ns())
    if begins:
        return chosen([each.id for each in waiting], begins, book)
    for each in waiting:
        sys.stdout.write(f"{described(each, time.time_ns())}\n")
    if not waiting:
        sys.stdout.write(f"no trade of {book} is waiting for approval\n")
    return ""


def chosen(waiting: list[str], begins: str, book: str, what: str = "open confirmation") -> str:
    """Return the only ID that starts with `begins`, or equals it. Raises QuorumError if none or several do."""
    found = [begins] if begins in waiting else [each for each in waiting if each.startswith(begins)]
    if len(found) == 1:
        return found[0]
    if found:
        raise QuorumError(f"{len(found)} {what}s of {book} begin with {begins!r}; add more of the ID")
    available = ", ".join(waiting) or "none"
    raise QuorumError(f"no {what} of {book} begins with {begins!r}; available: {available}")


def described(asked: ConfirmationRequested, now: int) -> str:
    """Return one line that describes a waiting trade and when it lapses."""
    from quorum.streams.ops.bookview import trade_of

    left_s = max(0, asked.expires_at - now) // 1_000_000_000
    request = f" (request {asked.request})" if asked.request else ""
    return f"{asked.id}  {trade_of(asked)}, lapses in {left_s} s{request}"
