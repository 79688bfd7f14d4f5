"""Remembers the ids of the latest inputs that a desk has processed, so that one which is delivered again is ignored."""

from msgspec import Struct

from quorum.schemas.base import Event
from quorum.schemas.events.execution import Booking
from quorum.schemas.topics import identity

REMEMBERED_INPUTS = 4096
"""Minimum number of inputs that are remembered. The maximum is twice as many."""
REMEMBERED_FILLS = 2048
"""Minimum number of fills that are remembered. The maximum is twice as many."""


class RecentFills(Struct):
    """The latest fills that were booked. Other inputs, however many, do not push them out."""

    booked: dict[str, int] = {}
    """By id, the time of each fill at the venue, oldest first."""
    forgotten_at: int = 0
    """The latest time at the venue of any fill that was forgotten. A fill as old as that may be a repeat."""

    def add(self, fill: Booking) -> None:
        """Remember a fill. Once twice `REMEMBERED_FILLS` are kept, forget the older half."""
        self.booked[fill.id] = fill.occurred_at
        if len(self.booked) <= 2 * REMEMBERED_FILLS:
            return

        fills = list(self.booked.items())
        forgotten = fills[:REMEMBERED_FILLS]
        self.forgotten_at = max(self.forgotten_at, *(occurred_at for _, occurred_at in forgotten))
        self.booked = dict(fills[REMEMBERED_FILLS:])


class RecentInputs(Struct):
    """The ids of the latest inputs, in two batches. Dropping the older batch whole is cheaper than one id at a time."""

    newer: dict[str, None] = {}
    older: dict[str, None] = {}

    def __contains__(self, event: Event) -> bool:
        """Return whether an input event repeats a recent one."""
        input_id = identity(event)
        return input_id in self.newer or input_id in self.older

    def add(self, event: Event) -> bool:
        """Remember an input event. Return True if it is new, and False if it repeats a recent one."""
        input_id = identity(event)
        if input_id in self.newer or input_id in self.older:
            return False

        self.newer[input_id] = None
        if len(self.newer) >= REMEMBERED_INPUTS:
            self.older = self.newer
            self.newer = {}
        return True
