"""Remembers the latest journal records that a desk has processed, so that duplicates are ignored."""

import msgspec

from quorum.schemas.base import Event
from quorum.schemas.events.execution import Booking
from quorum.schemas.topics import identity

MAX_SEEN = 4096
"""Minimum number of entries that are remembered. The maximum is twice as many."""
MAX_FILLS = 2048
"""Minimum number of fills that are remembered. The maximum is twice as many."""


class SeenFills(msgspec.Struct):
    """Fills that were booked. A duplicate is ignored, no matter how much has happened in between."""

    booked: dict[str, int] = {}
    """Fill id to its time at the venue, in ns, oldest first."""
    forgotten_at: int = 0
    """Latest time at the venue of all forgotten fills, in ns."""

    def add(self, fill: Booking) -> None:
        """Remember a fill."""
        self.booked[fill.id] = fill.occurred_at
        if len(self.booked) > 2 * MAX_FILLS:
            placed = list(self.booked.items())
            self.forgotten_at = max(self.forgotten_at, *(at for _, at in placed[:MAX_FILLS]))
            self.booked = dict(placed[MAX_FILLS:])


class SeenEntries(msgspec.Struct):
    """The ids of recent inputs, for detecting duplicates.

    They are kept in two batches, and the older is dropped whole.
    """

    newer: dict[str, None] = {}
    older: dict[str, None] = {}

    def add(self, event: Event) -> bool:
        """Remember an input event. Return True if it is new, and False if it duplicates a recent one."""
        name = identity(event)
        if name in self.newer or name in self.older:
            return False
        self.newer[name] = None
        if len(self.newer) >= MAX_SEEN:
            self.older = self.newer
            self.newer = {}
        return True
