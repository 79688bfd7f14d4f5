"""Remembers the latest journal entries that a desk has processed, so that duplicates are ignored."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Protocol

import msgspec

from quorum.schemas.base import Event
from quorum.schemas.events.execution import Booking
from quorum.schemas.topics import identity

MAX_SEEN = 8192
"""Number of entries that are remembered."""
MAX_FILLS = 2048
"""Minimum number of fills that are remembered. The maximum is twice as many."""


class SkippedSpan(Protocol):
    """Clock ticks that a scan applied without emitting events."""

    @property
    def entries(self) -> int:
        """Number of journal entries in the span."""

    def journaled(self) -> Iterable[Event]:
        """Return the entries."""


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


class SeenEntries:
    """Recent journal entries by identity, each with its position among all entries."""

    def __init__(self) -> None:
        self.restore(())

    def restore(self, saved: Sequence[str]) -> None:
        """Continue from the result of `newest`."""
        self._places = dict(zip(saved, range(len(saved)), strict=True))
        self._older: dict[str, int] = {}
        """The MAX_SEEN entries before those in `_places`. It is cheaper to drop many at once."""
        self._count = len(saved)
        self._skipped_spans: deque[tuple[int, SkippedSpan]] = deque()
        """Skipped spans, each with the position after its last entry."""

    def add(self, event: Event) -> bool:
        """Remember an entry and return True, unless it was processed recently."""
        name, place, places = identity(event), self._count, self._places
        if (name in places or name in self._older) and places.get(name, self._older.get(name, 0)) >= place - MAX_SEEN:
            return False
        places[name], self._count = place, place + 1
        if len(places) >= MAX_SEEN:
            self._older, self._places = places, {}
        return True

    def has(self, event: Event) -> bool:
        """Return whether `add` would take an entry for a duplicate."""
        name = identity(event)
        place = self._places.get(name, self._older.get(name))
        return place is not None and place >= self._count - MAX_SEEN

    def add_skipped(self, skipped_span: SkippedSpan) -> None:
        """Remember the entries of a skipped span without creating them."""
        spans, self._count = self._skipped_spans, self._count + skipped_span.entries
        spans.append((self._count, skipped_span))
        while spans[0][0] <= self._count - MAX_SEEN:
            spans.popleft()

    def newest(self) -> list[str]:
        """Return the identities of the latest entries, in order."""
        placed = [(place, name) for name, place in (self._older | self._places).items()]
        for end, skipped_span in self._skipped_spans:
            placed += enumerate(map(identity, skipped_span.journaled()), end - skipped_span.entries)
        return [name for _, name in sorted(placed)[-MAX_SEEN:]]
