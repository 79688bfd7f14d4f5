"""How often a live book gets a clock event, and when the book counts as behind."""

from quorum.schemas.base import NS_PER_S

TICK_NS = NS_PER_S
"""Interval between a live book's regular clock events, in ns."""
BEHIND_NS = 5 * NS_PER_S
"""Delay in ns above which a book is behind, and opens no positions."""
