"""How often a live book's clock events, and when the book counts as behind."""

from quorum.schemas.base import NS_PER_S

TICK_NS = NS_PER_S
"""Interval of clock entries, in ns."""
BEHIND_NS = 5 * NS_PER_S
"""Delay in ns above which a book is behind, and opens no positions."""
