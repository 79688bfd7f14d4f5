"""How many records wait for a reader, and for how long they have waited.

The age comes from watching a partition's end. The records' timestamps cannot tell it, because producers choose them.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:  # the web server starts sooner without it
    from quorum.streams.transports.kafka.wire import PartitionId

REMEMBER_WAIT_S = 10.0
MAX_SIGHTINGS = 600
"""Number of remembered ends at which every second one is dropped, so that a stuck reader takes no more memory."""


class _Sighting(NamedTuple):
    end: int
    at_s: float


class Backlog:
    """The unread records of one partition."""

    def __init__(self) -> None:
        self.size = 0
        self.age_s = 0.0
        """For how long the oldest of them is known to have waited, as of the last update."""
        self._sightings = deque[_Sighting]()
        """The ends that the reader has not reached, oldest first."""

    def update(self, next_offset: int, end: int, now_s: float) -> None:
        """Record where the reader is and where the partition ends, at the monotonic time `now_s`."""
        sightings = self._sightings
        if sightings and end < sightings[-1].end:  # the topic was replaced
            sightings.clear()
        if len(sightings) >= MAX_SIGHTINGS:
            sightings = self._sightings = deque(list(sightings)[::2])

        if not sightings or end > sightings[-1].end:
            sightings.append(_Sighting(end, now_s))
        while sightings and sightings[0].end <= next_offset:
            sightings.popleft()

        self.size = max(end - next_offset, 0)
        self.age_s = now_s - sightings[0].at_s if sightings else 0.0


class RecentWaits:
    """The books for whose desks a sequencer has held prices back lately.

    It lets prices through whenever such a desk has made room, so a single look may miss the wait.
    """

    def __init__(self) -> None:
        self._seen_s: dict[str, float] = {}

    def add(self, books: Iterable[str], now_s: float) -> None:
        """Record whose desks the sequencer waits for at the monotonic time `now_s`."""
        self._seen_s |= dict.fromkeys(books, now_s)

    def books(self, now_s: float) -> tuple[str, ...]:
        """Return the books that were added within the last `REMEMBER_WAIT_S`, sorted."""
        return tuple(sorted(book for book, seen_s in self._seen_s.items() if now_s - seen_s <= REMEMBER_WAIT_S))


def total_by_topic(sizes: Mapping[PartitionId, int]) -> dict[str, int]:
    """Add up the backlogs of partitions by topic. Topics without one are left out."""
    totals: dict[str, int] = {}
    for (topic, _), size in sorted(sizes.items()):
        if size > 0:
            totals[topic] = totals.get(topic, 0) + size
    return totals


def describe_unread(size_by_topic: Mapping[str, int]) -> str:
    """Describe a backlog by its largest topic, as in "31,200 offsets of ticks and 4 of other topics"."""
    topic = max(size_by_topic, key=size_by_topic.__getitem__)
    size = size_by_topic[topic]
    others = sum(size_by_topic.values()) - size
    return f"{size:,} offset{'s' * (size != 1)} of {topic}" + (f" and {others:,} of other topics" if others else "")


def describe_input_backlog(
    size_by_topic: Mapping[str, int], slow_desks: Sequence[str], sequencer: str = "the sequencer"
) -> str:
    """Describe a sequencer's backlog, and name who causes it: the desks that it waits for, or else itself."""
    unread = describe_unread(size_by_topic)
    if slow_desks:
        return f"the desk of {', '.join(slow_desks)} cannot keep up, so {sequencer} holds back {unread}"
    return f"{sequencer} is behind, with {unread} unread"
