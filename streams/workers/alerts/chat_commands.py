"""Carries out the commands sent in a Telegram chat and writes the replies.

`chat_listener.py` has already checked that the sender is allowed to give them.
"""

import secrets
import time
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from quorum.agents.policy.authority import MAX_DELAY_S
from quorum.connectors.alerts.telegram_bot import BotRequest, Buttons, answers_to
from quorum.projection.state import MONEY_WORDS, kind_of_money
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.commands import COMMANDS
from quorum.schemas.errors import QuorumError
from quorum.streams.event_log import EventLog
from quorum.streams.ops.book_view import describe_trade
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.ops.commands import POLL_S, command
from quorum.streams.ops.status import status_of
from quorum.streams.workers.sequencer.registry import Registry

MENU = {
    "status": "Show equity, positions and stops",
    "pause": "Open nothing new; stops and exits still work",
    "resume": "Trade again after a pause, a kill or a breaker",
    "close": "Close the position that you name",
    "confirm": "Show the trades that wait for you",
    "kill": "Close everything and halt; asks first",
}
HELP = "\n".join([*(f"/{verb} - {text}" for verb, text in MENU.items()), "Of several books, name one: /pause BOOK"])
WAIT_S = 10.0
"""Seconds to wait for a command to take effect. After that, the reply reports the stage that it has reached."""


class ChatReply(NamedTuple):
    """A message to the chat that a request came from."""

    text: str
    buttons: Buttons = ()


class _SentCommand(NamedTuple):
    """What became of a command, and the reply that says so."""

    outcome: CommandOutcome
    reply: ChatReply


class _KillQuestion(NamedTuple):
    """An open question whether a user really wants to kill a book. Its buttons carry the random `code`."""

    code: str
    book: str
    asked_at: int


class ChatCommands:
    """Carries out chat commands on behalf of the users who sent them."""

    def __init__(self, event_log: EventLog, registry: Registry, operators: dict[int, str]) -> None:
        """`operators` has the name of each user."""
        self._log = event_log
        self._registry = registry
        self._operators = operators
        self._kill_questions: dict[int, _KillQuestion] = {}
        """Each user's open question. A restart voids them."""

    def run_command(self, request: BotRequest, verb: str, arguments: list[str]) -> Iterator[ChatReply]:
        """Carry out a written command. Raises QuorumError if it is ambiguous, or one of the log's errors."""
        match verb, arguments:
            case "status", [] | [_]:
                yield from self._status_replies(self._books_named(arguments))
            case "confirm", [] | [_]:
                yield from self._waiting_trade_replies(self._books_named(arguments))
            case "pause" | "resume", [] | [_]:
                yield self._send_command(request, verb, self._single_book(verb, arguments).name).reply
            case "kill", [] | [_]:
                yield self._ask_about_kill(request, self._single_book(verb, arguments))
            case "close", [] | [_] | [_, _]:
                # The form is `/close [BOOK] POSITION`. Without a position, the reply lists the open ones.
                book = self._single_book(verb, arguments[:-1])
                position_name = arguments[-1] if arguments else ""
                yield from self._close_position(request, book, position_name)
            case _:
                yield ChatReply(HELP if verb in ("start", "help") else f"Nothing was done. The commands are:\n{HELP}")

    def run_button_press(self, request: BotRequest) -> Iterator[ChatReply]:
        """Carry out the press of a button. Raises as `run_command` does."""
        verb, _, code = request.text.partition(" ")
        if verb in ("confirm", "decline"):
            yield self._answer_trade(request, verb, code)
        else:
            yield self._answer_kill(request, verb, code)

    def _books_named(self, names: list[str]) -> Collection[Book]:
        """Return the named books, or else all."""
        if not self._registry.books:
            raise QuorumError("No book is running.")
        return [*map(self._registry.book, names)] or self._registry.books

    def _single_book(self, verb: str, names: list[str]) -> Book:
        """Return the named book, or else the only one. Raises QuorumError if that leaves a choice."""
        books = self._books_named(names)
        if len(books) > 1:
            choices = ", ".join(book.name for book in books)
            raise QuorumError(f"Nothing was done. Name a book right after /{verb}: {choices}")
        return next(iter(books))

    def _send_command(self, request: BotRequest, verb: str, book: str, **fields: Any) -> _SentCommand:  # noqa: ANN401
        """Send a command to a book in the name of the request's user, and wait up to `WAIT_S` for its effect."""
        now = time.time_ns()
        command_class, _ = COMMANDS[verb]
        fields |= {"operator": self._operators[request.user], "reason": f"sent by Telegram user {request.user}"}
        event = command_class(id=f"telegram/{request.id}", key=book, occurred_at=now, observed_at=now, **fields)
        outcome = command(self._log, event, WAIT_S)

        headline = {"done": "Done", "refused": "Refused"}.get(outcome.status, "NOT DONE YET")
        if outcome.status == "done" and outcome.decision_text:  # an order is not a fill
            headline = "Accepted"
        return _SentCommand(outcome, ChatReply(f"{headline}. {outcome.sentence(event, WAIT_S)}."))

    def _status_replies(self, books: Collection[Book]) -> list[ChatReply]:
        """Return one reply for each book, with its equity, positions and stops."""
        with self._log.watcher() as watcher:
            watcher.watch_backlogs()
            views = [watcher.overview.books[book.name] for book in books]
            return [ChatReply("\n".join(status_of(view, time.time_ns()).lines())) for view in views]

    # Closing one position

    def _close_position(self, request: BotRequest, book: Book, position_name: str) -> Iterator[ChatReply]:
        """Send the command to close one position. Reply once when it is answered, and again with the result."""
        with self._log.watcher() as watcher:
            view = watcher.overview.books[book.name]
            instrument = _position_named(position_name, view.positions, book.name)
            outcome, reply = self._send_command(request, "trade", book.name, instrument=instrument, target="flat")
            if outcome.status == "refused":
                yield reply
                return

            # An accepted command has only sent an order, so watch for the position to go.
            yield ChatReply(f"{reply.text}\n{_reentry_warning(book)} To be sure that it stays flat, send /pause.")
            deadline_s = time.monotonic() + WAIT_S
            while instrument in view.positions and time.monotonic() < deadline_s:
                watcher.follow(POLL_S)

        if position := view.positions.get(instrument):
            status = status_of(view, time.time_ns())
            yield ChatReply(
                f"NOT CLOSED YET: {book.name} ({status.state}) still holds {position:f} {instrument}. See /status."
            )
        else:
            yield ChatReply(f"Closed: {book.name} holds no {instrument}.")

    # Waiting trades

    def _waiting_trade_replies(self, books: Collection[Book]) -> list[ChatReply]:
        """Return a reply for each trade that waits for confirmation, with buttons to confirm or decline it."""
        with self._log.watcher() as watcher:
            trades = [
                trade
                for book in books
                for trade in watcher.overview.books[book.name].open_confirmations(time.time_ns())
            ]
        if not trades:
            return [ChatReply("No trade is waiting.")]
        return [ChatReply(f"{trade.book}: {describe_trade(trade)}", answers_to(trade.id)) for trade in trades]

    def _answer_trade(self, request: BotRequest, verb: str, confirmation_id: str) -> ChatReply:
        """Confirm or decline a trade, as `verb` says, if it still waits. Return the reply."""
        with self._log.watcher() as watcher:
            book_by_confirmation = {
                trade.id: view.book
                for view in watcher.overview.sorted_views()
                for trade in view.open_confirmations(time.time_ns())
            }
        if confirmation_id not in book_by_confirmation:
            return ChatReply("Nothing was done: this trade has been answered, withdrawn or replaced, or has lapsed.")
        return self._send_command(
            request, verb, book_by_confirmation[confirmation_id], confirmation=confirmation_id
        ).reply

    # The kill switch

    def _ask_about_kill(self, request: BotRequest, book: Book) -> ChatReply:
        """Return the question whether to kill a book, and remember it so that only this user can answer it."""
        code = secrets.token_hex(8)
        self._kill_questions[request.user] = _KillQuestion(code, book.name, time.time_ns())
        money = f" ({MONEY_WORDS[kind_of_money(book.accounts.values())]})" if book.accounts else ""
        return ChatReply(
            f"Kill {book.name}{money}? That cancels its orders, closes all its positions at the market, and opens "
            f"nothing until you resume it. Answer within {MAX_DELAY_S} s.",
            (("Kill", f"kill {code}"), ("Cancel", f"cancel {code}")),
        )

    def _answer_kill(self, request: BotRequest, verb: str, code: str) -> ChatReply:
        """Kill the book or cancel, as `verb` says, if the pressed button belongs to the user's open question."""
        question = self._kill_questions.get(request.user)
        if question is None or question.code != code or time.time_ns() - question.asked_at > MAX_DELAY_S * NS_PER_S:
            return ChatReply("Nothing was done: this question is over, or was put to someone else. Send /kill again.")

        del self._kill_questions[request.user]
        if verb != "kill":
            return ChatReply("Nothing was done.")
        return self._send_command(request, "kill", question.book).reply


def _position_named(name: str, open_instruments: Collection[str], book: str) -> str:
    """Return the one instrument that `btc`, `btc/usd` or a full id names. Raises QuorumError unless there is one."""
    # An id reads BASE/QUOTE@VENUE. The name must end at a separator or at the id's end, so `bt` matches nothing.
    prefixes = (f"{name.lower()}@", f"{name.lower()}/")
    matches = [instrument for instrument in open_instruments if f"{instrument.lower()}@".startswith(prefixes)]
    if len(matches) == 1:
        return matches[0]

    if not open_instruments:
        raise QuorumError(f"Nothing was done: {book} has no position.")
    choices = ", ".join(matches or open_instruments)
    raise QuorumError(f"Nothing was done: name one of the positions of {book} after /close: {choices}")


def _reentry_warning(book: Book) -> str:
    """Return when the strategy may open a position again that was closed by hand. See docs/live.md."""
    if book.has_portfolio or book.votes_on_weights:
        return "The portfolio may open it again at its next rebalance, which can be the next bar."
    if book.strategy.mode != "advisory":
        return "The next vote may open it again, which can be within seconds."
    if not book.strategy.is_hosted:
        return "Your program's next target may open it again."
    return "The strategy stays out while it repeats its signal, but a new signal may come with any bar."
