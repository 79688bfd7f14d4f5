"""Decides who may command a book. A book that names its operators obeys only their signed commands, each once.

The log keeps each signature as proof of who gave the command.
"""

import msgspec

from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import Command, TradeConfirmed, TradeDeclined
from quorum.schemas.signing import CONFIRM_ONLY, is_signed_by

MAX_AGE_NS = 60 * NS_PER_MIN
"""Maximum age of a signed command. Commands are remembered for as long, so that nobody can replay one."""
MAX_DELAY_S = 60
"""Maximum time between a request that trades, by its sender's clock, and its journal record."""
TOO_OLD = f"the request is over {MAX_DELAY_S} s off the book's time; check the sender's clock and send it again"


def is_old(command: Command) -> bool:
    """Return whether a command's own timestamp is too far from the time at which it was recorded, in
    either direction.
    """
    return abs(command.observed_at - command.occurred_at) > MAX_DELAY_S * NS_PER_S


class Authority(msgspec.Struct, kw_only=True, dict=True):
    """Checks that commands are signed by one of the book's operators, and remembers them so that none runs twice."""

    followed: dict[str, int] = {}
    """Signed commands that could still be replayed, by id, with the time at which each was given."""

    def refuse(self, book: Book, command: Command) -> str:
        """Return why a command is refused. Otherwise remember the command and return an empty string."""
        reason = self._objection(book, command) if book.operators else ""
        if not reason:
            self.remember(command)
        return reason

    def remember(self, command: Command) -> None:
        """Remember a signed command so that it cannot be replayed, even if the book does not name operators yet."""
        if command.signature:
            oldest = command.observed_at - MAX_AGE_NS
            self.followed = {name: at for name, at in self.followed.items() if at >= oldest}
            self.followed[command.id] = command.occurred_at

    def _objection(self, book: Book, command: Command) -> str:
        """Return why a command is refused, or an empty string."""
        key = book.operators.get(command.operator)
        if key is None:
            return f"the book's operators are {', '.join(sorted(book.operators))}"
        if not command.signature:
            return "it is not signed"
        if command.key != book.name or not is_signed_by(command, key):
            return "the signature is not that of the operator's key for this command"
        if key.lstrip().startswith(CONFIRM_ONLY) and not isinstance(command, TradeConfirmed | TradeDeclined):
            return "the operator's key may only confirm and decline trades"
        if command.observed_at - command.occurred_at > MAX_AGE_NS:
            return "it was given over an hour ago by the operator's clock"
        return "it was followed before" if command.id in self.followed else ""
