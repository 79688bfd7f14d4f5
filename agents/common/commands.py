"""How old a command that trades may be."""

from __future__ import annotations

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import Command

MAX_AGE_S = 60
"""Maximum time between a request, by its sender's clock, and its journal entry."""
TOO_OLD = f"the request is over {MAX_AGE_S} s off the book's time; check the sender's clock and send it again"


def is_old(command: Command) -> bool:
    """Return whether a command was journaled too long after it was given, or before."""
    return abs(command.observed_at - command.occurred_at) > MAX_AGE_S * NS_PER_S
