"""Decides who may command a book. A book that names its operators obeys only their signed commands, each once.

The log keeps each signature as proof of who gave the command.
"""

import msgspec

from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import Command, TradeConfirmed, TradeDeclined
from quorum.schemas.signing import CONFIRM_ONLY, is_signed_by

MAX_AGE_NS = 60 * NS_PER_MIN
"""The maximum age of a signed command. Commands are remembered for as long, so that nobody can replay one."""
MAX_DELAY_S = 60
"""The maximum time between a request that trades, by its sender's clock, and its journal record."""
TOO_OLD = f"the request is over {MAX_DELAY_S} s off the book's time; check the sender's clock and send it again"


def is_out_of_date(command: Command) -> bool:
    """Return whether the sender's timestamp on a command is too long before or after the time of its journal record."""
    return abs(command.observed_at - command.occurred_at) > MAX_DELAY_S * NS_PER_S


class Authority(msgspec.Struct, kw_only=True, dict=True):
    """Checks that commands are signed by one of the book's operators, and remembers them so that none runs twice."""

    accepted_commands: dict[str, int] = msgspec.field(default_factory=dict, name="followed")
    """Maps the id of each signed command that could still be replayed to the time at which it was given."""

    def why_refused(self, book: Book, command: Command) -> str:
        """Return why a command is not authorized, or an empty string. Call `remember` for one that is accepted."""
        # A book that names no operators obeys anybody who can write to its topic.
        if not book.operators:
            return ""
        if reason := _why_signature_invalid(book, command):
            return reason

        # An older command may already be forgotten, so a replay of it would go unnoticed.
        if command.observed_at - command.occurred_at > MAX_AGE_NS:
            return "it was given over an hour ago by the operator's clock"
        return "it was followed before" if command.id in self.accepted_commands else ""

    def remember(self, command: Command) -> None:
        """Remember a signed command so that it cannot be replayed, even if the book does not name operators yet."""
        if command.signature:
            # Older commands are refused for their age, so they can be forgotten.
            oldest_at = command.observed_at - MAX_AGE_NS
            self.accepted_commands = {
                command_id: given_at for command_id, given_at in self.accepted_commands.items() if given_at >= oldest_at
            }
            self.accepted_commands[command.id] = command.occurred_at


def _why_signature_invalid(book: Book, command: Command) -> str:
    """Return why a command lacks the signature of an operator who may give it to this book, or an empty string."""
    public_key = book.operators.get(command.operator)
    if public_key is None:
        return f"the book's operators are {', '.join(sorted(book.operators))}"
    if not command.signature:
        return "it is not signed"

    # A command that was signed for one book must not work on another.
    is_for_this_book = command.key == book.name
    if not (is_for_this_book and is_signed_by(command, public_key)):
        return "the signature is not that of the operator's key for this command"
    if public_key.lstrip().startswith(CONFIRM_ONLY) and not isinstance(command, TradeConfirmed | TradeDeclined):
        return "the operator's key may only confirm and decline trades"
    return ""
