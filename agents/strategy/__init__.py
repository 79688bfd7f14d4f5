"""From rules, votes and manual requests to targets, and from the gap between target and position to proposals."""

from quorum.schemas.book.exits import WAYS

__all__ = list(dict.fromkeys(way.function.partition(".")[0] for way in WAYS.values()))
