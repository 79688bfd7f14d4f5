"""From rules, votes and manual requests to targets, and from the gap between target and position to proposals."""

from quorum.schemas.book.exits import EXITS

__all__ = list(dict.fromkeys(row.function.partition(".")[0] for row in EXITS.values()))
