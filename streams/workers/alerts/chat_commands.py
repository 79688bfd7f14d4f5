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
from quorum.streams.ops.book_view import trade_of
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


class _KillQuestion(NamedTuple):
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
        self._questions: dict[int, _KillQuestion] = {}
        """Each user's open question. A restart voids them."""

    def follow(self, request: BotRequest, verb: str, words: list[str]) -> Iterator[ChatReply]:
        """Carry out a written command. Raises QuorumError if it is ambiguous, or one of the log's errors."""
        match verb, words:
            case "status", [] | [_]:
                yield from self._status(self._books(words))
            case "confirm", [] | [_]:
                yield from self._waiting(self._books(words))
            case "pause" | "resume", [] | [_]:
                yield self._send(request, verb, self._book(verb, words).name)[1]
            case "kill", [] | [_]:
                yield self._ask_about_kill(request, self._book(verb, words))
            case "close", [] | [_] | [_, _]:
                yield from self._close(request, self._book(verb, words[:-1]), words[-1] if words else "")
            case _:
                yield ChatReply(HELP if verb in ("start", "help") else f"Nothing was done. The commands are:\n{HELP}")

    def follow_press(self, request: BotRequest) -> Iterator[ChatReply]:
        """Carry out the press of a button. Raises as `follow` does."""
        verb, _, code = request.text.partition(" ")
        yield (self._answer_trade if verb in ("confirm", "decline") else self._answer_kill)(request, verb, code)

    def _books(self, names: list[str]) -> Collection[Book]:
        """Return the named books, or else all."""
        if not self._registry.books:
            raise QuorumError("No book is running.")
        return [*map(self._registry.book, names)] or self._registry.books

    def _book(self, verb: str, names: list[str]) -> Book:
        first, *others = books = self._books(names)
        if others:
            raise QuorumError(f"Nothing was done. Name a book right after /{verb}: {', '.join(x.name for x in books)}")
        return first

    def _send(self, request: BotRequest, verb: str, book: str, **fields: Any) -> tuple[CommandOutcome, ChatReply]:  # noqa: ANN401
        now = time.time_ns()
        kind, _ = COMMANDS[verb]
        fields |= {"operator": self._operators[request.user], "reason": f"sent by Telegram user {request.user}"}
        event = kind(id=f"telegram/{request.id}", key=book, occurred_at=now, observed_at=now, **fields)
        outcome = command(self._log, event, WAIT_S)
        headline = {"done": "Done", "refused": "Refused"}.get(outcome.status, "NOT DONE YET")
        if outcome.status == "done" and outcome.decided:  # an order is not a fill
            headline = "Accepted"
        return outcome, ChatReply(f"{headline}. {outcome.sentence(event, WAIT_S)}.")

    def _status(self, books: Collection[Book]) -> list[ChatReply]:
        with self._log.watcher() as watcher:
            views = [watcher.overview.books[book.name] for book in books]
            return [ChatReply("\n".join(status_of(view, time.time_ns()).lines())) for view in views]

    # Closing one position

    def _close(self, request: BotRequest, book: Book, name: str) -> Iterator[ChatReply]:
        with self._log.watcher() as watcher:
            view = watcher.overview.books[book.name]
            instrument = _position_named(name, view.positions, book.name)
            outcome, reply = self._send(request, "trade", book.name, instrument=instrument, target="flat")
            if outcome.status == "refused":
                yield reply
                return
            yield ChatReply(f"{reply.text}\n{_reentry(book)} To be sure that it stays flat, send /pause.")
            until = time.monotonic() + WAIT_S
            while instrument in view.positions and time.monotonic() < until:
                watcher.follow(POLL_S)
        if held := view.positions.get(instrument):
            status = status_of(view, time.time_ns())
            yield ChatReply(
                f"NOT CLOSED YET: {book.name} ({status.state}) still holds {held:f} {instrument}. See /status."
            )
        else:
            yield ChatReply(f"Closed: {book.name} holds no {instrument}.")

    # Waiting trades

    def _waiting(self, books: Collection[Book]) -> list[ChatReply]:
        with self._log.watcher() as watcher:
            asked = [each for book in books for each in watcher.overview.books[book.name].waiting(time.time_ns())]
        return [ChatReply(f"{x.book}: {trade_of(x)}", answers_to(x.id)) for x in asked] or [
            ChatReply("No trade is waiting.")
        ]

    def _answer_trade(self, request: BotRequest, verb: str, confirmation: str) -> ChatReply:
        with self._log.watcher() as watcher:
            books = {x.id: view.book for view in watcher.overview.in_order() for x in view.waiting(time.time_ns())}
        if confirmation not in books:
            return ChatReply("Nothing was done: this trade has been answered, withdrawn or replaced, or has lapsed.")
        return self._send(request, verb, books[confirmation], confirmation=confirmation)[1]

    # The kill switch

    def _ask_about_kill(self, request: BotRequest, book: Book) -> ChatReply:
        code = secrets.token_hex(8)
        self._questions[request.user] = _KillQuestion(code, book.name, time.time_ns())
        money = f" ({MONEY_WORDS[kind_of_money(book.accounts.values())]})" if book.accounts else ""
        return ChatReply(
            f"Kill {book.name}{money}? That cancels its orders, closes all its positions at the market, and opens "
            f"nothing until you resume it. Answer within {MAX_DELAY_S} s.",
            (("Kill", f"kill {code}"), ("Cancel", f"cancel {code}")),
        )

    def _answer_kill(self, request: BotRequest, verb: str, code: str) -> ChatReply:
        asked = self._questions.get(request.user)
        if asked is None or asked.code != code or time.time_ns() - asked.asked_at > MAX_DELAY_S * NS_PER_S:
            return ChatReply("Nothing was done: this question is over, or was put to someone else. Send /kill again.")
        del self._questions[request.user]
        return self._send(request, "kill", asked.book)[1] if verb == "kill" else ChatReply("Nothing was done.")


def _position_named(name: str, held: Collection[str], book: str) -> str:
    """Return the one position that `btc`, `btc/usd` or a full id names. Raises QuorumError if there is none."""
    found = [each for each in held if f"{each.lower()}@".startswith((f"{name.lower()}@", f"{name.lower()}/"))]
    if len(found) == 1:
        return found[0]
    advice = f"name one of the positions of {book} after /close: {', '.join(found or held)}"
    raise QuorumError(f"Nothing was done: {advice if held else f'{book} has no position.'}")


def _reentry(book: Book) -> str:
    """Return when the strategy may open a position again that was closed by hand. See docs/live.md."""
    if book.has_portfolio or book.votes_on_weights:
        return "The portfolio may open it again at its next rebalance, which can be the next bar."
    if book.strategy.mode != "advisory":
        return "The next vote may open it again, which can be within seconds."
    if not book.strategy.is_hosted:
        return "Your program's next target may open it again."
    return "The strategy stays out while it repeats its signal, but a new signal may come with any bar."
