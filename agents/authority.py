"""Decides who may command a book. A book that names its operators obeys only their signed commands, each once.

The log keeps each signature as proof of who gave the command.
"""

from __future__ import annotations

import msgspec

from quorum.agents.agent import Agent, State
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import Command, TradeConfirmed, TradeDeclined
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.schemas.signing import CONFIRM_ONLY, is_signed_by

MAX_AGE_NS = 60 * NS_PER_MIN
"""Maximum age of a signed command. Commands are remembered for as long, so that nobody can replay one."""


class AuthorityState(State, kw_only=True):
    """Protects commands from being replayed."""

    followed: dict[str, int] = msgspec.field(default_factory=dict)
    """Signed commands that could still be replayed, by id, with the time at which each was given."""


class Authority(Agent[AuthorityState]):
    """Checks commands before all other agents, which never see one that it refuses."""

    name = "authority"

    def __init__(self, book: Book) -> None:
        """Start without any commands."""
        super().__init__(book, AuthorityState())

    def refuse(self, command: Command) -> AlertRaised | None:
        """Return an alert if the command is refused. Otherwise remember the command and return None."""
        reason = self._objection(command) if self.book.operators else ""
        if not reason:
            self.remember(command)
            return None
        text = f"{type(command).__name__} in the name of {command.operator} has no effect: {reason}"[:MAX_NOTE_CHARS]
        return self.emit(AlertRaised, command, severity="critical", text=text, refuses=command.id)

    def remember(self, command: Command) -> None:
        """Remember a signed command so that it cannot be replayed, even if the book does not name operators yet."""
        if command.signature:
            oldest = command.observed_at - MAX_AGE_NS
            self.state.followed = {name: at for name, at in self.state.followed.items() if at >= oldest}
            self.state.followed[command.id] = command.occurred_at

    def _objection(self, command: Command) -> str:
        """Return why a command is refused, or an empty string."""
        key = self.book.operators.get(command.operator)
        if key is None:
            return f"the book's operators are {', '.join(sorted(self.book.operators))}"
        if not command.signature:
            return "it is not signed"
        if command.key != self.book.name or not is_signed_by(command, key):
            return "the signature is not that of the operator's key for this command"
        if key.lstrip().startswith(CONFIRM_ONLY) and not isinstance(command, TradeConfirmed | TradeDeclined):
            return "the operator's key may only confirm and decline trades"
        if command.observed_at - command.occurred_at > MAX_AGE_NS:
            return "it was given over an hour ago by the operator's clock"
        return "it was followed before" if command.id in self.state.followed else ""
