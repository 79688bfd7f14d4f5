"""How often a live book gets a clock event, when the book counts as behind, and what then overtakes its prices."""

from quorum.schemas.base import NS_PER_S
from quorum.schemas.topics import CONTROL, FILL_TOPICS

TICK_NS = NS_PER_S
"""Interval between a live book's regular clock events, in ns."""
BEHIND_NS = 5 * NS_PER_S
"""Delay in ns above which a book is behind, and opens no positions."""
URGENT_TOPICS = frozenset({CONTROL, *FILL_TOPICS})
"""Fills overtake with the commands, or a kill would close a position that has since changed."""
MAX_URGENT_WAIT_S = 1.0
"""How long a fetched command or fill waits for older inputs."""
