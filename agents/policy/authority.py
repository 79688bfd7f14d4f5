"""Decides who may command a book. A book that names its operators obeys only their signed commands, each once.

The log keeps each signature as proof of who gave the command.
"""

import msgspec

from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import Command, TradeConfirmed, TradeDeclined
from quorum.schemas.signing import CONFIRM_ONLY, is_signed_by

MAX_AGE_NS = 60 * NS_PER_MIN
"""The maximum age of a signed command. Commands are remembered for as long, so that nobody can replay one."""
MAX_DELAY_S = 60
"""The maximum time between a request that trades, by its sender's clock, and its journal record."""
OUT_OF_DATE = Problem("out_of_date", max_delay_s=MAX_DELAY_S)


def is_out_of_date(command: Command) -> bool:
    """Return whether the sender's timestamp on a command is too long before or after the time of its journal record."""
    return abs(command.observed_at - command.occurred_at) > MAX_DELAY_S * NS_PER_S


class Authority(msgspec.Struct, kw_only=True, dict=True):
    """Checks that commands are signed by one of the book's operators, and remembers them so that none runs twice."""

    accepted_commands: dict[str, int] = msgspec.field(default_factory=dict, name="followed")
    """Maps the id of each signed command that could still be replayed to the time at which it was given."""

    def why_refused(self, book: Book, command: Command) -> Problem | None:
        """Return why a command is not authorized, or None. Call `remember` for one that is accepted."""
        # A book that names no operators obeys anybody who can write to its topic.
        if not book.operators:
            return None
        if reason := _why_signature_invalid(book, command):
            return reason

        # An older command may already be forgotten, so a replay of it would go unnoticed.
        if command.observed_at - command.occurred_at > MAX_AGE_NS:
            return Problem("signature_expired")
        return Problem("command_repeated") if command.id in self.accepted_commands else None

    def remember(self, command: Command) -> None:
        """Remember a signed command so that it cannot be replayed, even if the book does not name operators yet."""
        if command.signature:
            # Older commands are refused for their age, so they can be forgotten.
            oldest_at = command.observed_at - MAX_AGE_NS
            self.accepted_commands = {
                command_id: given_at for command_id, given_at in self.accepted_commands.items() if given_at >= oldest_at
            }
            self.accepted_commands[command.id] = command.occurred_at


def _why_signature_invalid(book: Book, command: Command) -> Problem | None:
    """Return why a command lacks the signature of an operator who may give it to this book, or None."""
    public_key = book.operators.get(command.operator)
    if public_key is None:
        return Problem("unknown_operator", operators=", ".join(sorted(book.operators)))
    if not command.signature:
        return Problem("not_signed")

    # A command that was signed for one book must not work on another.
    is_for_this_book = command.key == book.name
    if not (is_for_this_book and is_signed_by(command, public_key)):
        return Problem("wrong_signature")
    if public_key.lstrip().startswith(CONFIRM_ONLY) and not isinstance(command, TradeConfirmed | TradeDeclined):
        return Problem("key_only_confirms")
    return None
