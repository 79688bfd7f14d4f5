"""Remembers the latest journal entries that a desk has processed, so that duplicates are ignored."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator, Sequence
from typing import Protocol

import msgspec

from quorum.agents.frame import Floats, Ints
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.execution import Booking
from quorum.schemas.topics import identity

MAX_SEEN = 8192
"""Number of entries that are remembered."""
MAX_FILLS = 2048
"""Minimum number of fills that are remembered. The maximum is twice as many."""


class Observation(msgspec.Struct, frozen=True, gc=False):
    """A journal entry or a vote, with the state of the market at that time, by instrument."""

    event: Event
    prices: Floats
    seen_at: Ints
    """Time at which each instrument's last market event was observed."""
    regime: int
    """Regime of the event's instrument, as an index into REGIMES. It is only read for detailed predictions."""
    position: int
    """Number of rows of market data before the event, as `Excursions` counts them."""


class SkippedSpan(Protocol):
    """Clock ticks that asked questions, and the recorded answers, which a scan applied without emitting events."""

    entries: int
    """Number of journal entries in the span."""

    def __iter__(self) -> Iterator[Observation]:
        """Yield the entries, and the votes that followed from them."""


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

    def __init__(self, saved: Sequence[str] = ()) -> None:
        """Continue from the result of `newest`."""
        self._places = OrderedDict(zip(saved, range(len(saved)), strict=True))  # a dict pops its oldest key slowly
        self._count = len(saved)
        self._skipped_spans: deque[tuple[int, SkippedSpan]] = deque()
        """Skipped spans, each with the position of its first entry."""

    def __contains__(self, event: Event) -> bool:
        """Return whether an entry was processed recently."""
        return identity(event) in self._places

    def add(self, event: Event) -> None:
        """Remember an entry."""
        self._places[identity(event)] = self._count
        self._count += 1
        if self._skipped_spans:
            self._forget_old()
        elif len(self._places) > MAX_SEEN:
            self._places.popitem(last=False)

    def add_skipped(self, skipped_span: SkippedSpan) -> None:
        """Remember the entries of a skipped span without creating them."""
        self._skipped_spans.append((self._count, skipped_span))
        self._count += skipped_span.entries
        self._forget_old()

    def _forget_old(self) -> None:
        oldest = self._count - MAX_SEEN
        while self._places and next(iter(self._places.values())) < oldest:
            self._places.popitem(last=False)
        while self._skipped_spans and self._skipped_spans[0][0] + self._skipped_spans[0][1].entries <= oldest:
            self._skipped_spans.popleft()

    def newest(self) -> list[str]:
        """Return the identities of the latest entries, in order."""
        placed: list[tuple[int, str]] = [(place, name) for name, place in self._places.items()]
        for first, skipped_span in self._skipped_spans:
            entries = [
                observation.event for observation in skipped_span if type(observation.event) is not ConsensusReached
            ]
            placed += enumerate(map(identity, entries), first)
        return [name for _, name in sorted(placed)[-MAX_SEEN:]]
