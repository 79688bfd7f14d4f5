"""Measures how far each service of a process is behind the topics that it reads.

A service only exposes its next offsets. The probe has its own thread, so a service that is busy, stuck or starting
cannot freeze its lag. One request a second asks for the ends of all their partitions.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf

from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.topics import JOURNAL
from quorum.streams.pace import BEHIND_NS
from quorum.streams.supervisor.monitoring.health import Health, NextOffsets
from quorum.streams.supervisor.monitoring.metrics import LagMeter
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.kafka.backlog import (
    Backlog,
    RecentWaits,
    describe_input_backlog,
    describe_unread,
    total_by_topic,
)
from quorum.streams.transports.kafka.lag import OffsetLookup
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import PartitionId

EVERY_S = 1.0
BEHIND_S = BEHIND_NS / NS_PER_S
"""Seconds that a record may wait before its reader is not ready. A shorter burst leaves it ready."""
CAUGHT_UP_OFFSETS = 20
"""Maximum lag in the journal of a reader that counts as caught up.

Transactions leave markers that take offsets, and that these readers pass only with the next record. An idle journal
grows by one record, or two offsets, a second.
"""


class _ServiceLag:
    """The lag of one service, from one measurement to the next."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.lags: dict[PartitionId, int] = {}
        """The unread offsets of each partition whose end is known."""
        self.age_s = 0.0
        """For how long its oldest unread record is known to have waited."""
        self._backlogs: dict[PartitionId, Backlog] = {}
        self._first_seen_s: dict[PartitionId, float] = {}
        self._is_catching_up = False
        """Whether it has yet to read what a partition had when it got that. Such records may be of any age."""
        self._answered_s = -inf
        """When the ends of all its partitions were last known."""
        self.waits = RecentWaits()

    def update(
        self,
        next_offsets: NextOffsets,
        starts: Mapping[PartitionId, int],
        ends: Mapping[PartitionId, int],
        now_s: float,
    ) -> None:
        """Measure the partitions in `next_offsets`, and forget any others. An unknown offset counts as the start."""
        for partition in self._backlogs.keys() - next_offsets.keys():
            del self._backlogs[partition]
            del self._first_seen_s[partition]

        self.lags = {}
        self.age_s = 0.0
        self._is_catching_up = False
        for partition, known_offset in next_offsets.items():
            next_offset = starts.get(partition) if known_offset is None else known_offset
            if next_offset is None or partition not in ends:
                continue
            backlog = self._backlogs.setdefault(partition, Backlog())
            backlog.update(next_offset, ends[partition], now_s)
            watched_s = now_s - self._first_seen_s.setdefault(partition, now_s)
            self.lags[partition] = backlog.size

            topic, _ = partition
            if backlog.size > (CAUGHT_UP_OFFSETS if topic == JOURNAL else 0):
                self.age_s = max(self.age_s, backlog.age_s)
                self._is_catching_up |= backlog.age_s >= watched_s

        if len(self.lags) == len(next_offsets):
            self._answered_s = now_s

    def why_not_ready(self, slow_desks: Sequence[str], now_s: float) -> str:
        """Return a sentence that names who cannot keep up; empty if the service has caught up."""
        if now_s - self._answered_s > BEHIND_S:
            return f"the lag of {self._name} is unknown, because Kafka does not say where its partitions end"
        if self.age_s <= BEHIND_S and not self._is_catching_up:
            return ""

        if slow_desks:
            return describe_input_backlog(total_by_topic(self.lags), slow_desks, self._name)
        unread = describe_unread(total_by_topic(self.lags))
        if self._is_catching_up:
            return f"{self._name} is catching up after its start, with {unread} unread"
        return f"{self._name} is {self.age_s:.0f} s behind, with {unread} unread"


class LagProbe(WorkerService):
    """Exports the lag of the services that `health` knows, and makes the worker not ready while one is behind."""

    def __init__(
        self,
        kafka: Kafka,
        health: Health,
        running_books: Callable[[], Iterable[Book]] = tuple,
        waits_for: Callable[[str], Iterable[str]] = lambda _: (),
    ) -> None:
        """Register the readiness check; no request is sent yet.

        `waits_for` returns the books for whose desks the service of a name holds prices back.
        """
        self._lookup = OffsetLookup(kafka)
        self._health = health
        self._running_books = running_books
        self._waits_for = waits_for
        self._services: dict[str, _ServiceLag] = {}
        self._meter = LagMeter()
        self._measured_offsets: dict[str, NextOffsets] = {}
        self._reason = ""
        self.lags: dict[str, dict[PartitionId, int]] = {}
        """By service, the unread offsets of each partition, as last measured. Any thread may read it."""
        health.probe("lag", self._why_not_ready)

    def turns(self) -> Turns:
        """Measure every second, even if the cluster does not answer for a while."""
        try:
            while True:
                self.measure()
                yield EVERY_S
        finally:
            self._meter.publish()  # without any series, since nothing would update them
            self._lookup.close()

    def measure(self) -> None:
        """Ask where the partitions end, and update the gauges and the reason why the worker is not ready."""
        offsets_by_service = self._next_offsets()
        offsets = [item for next_offsets in offsets_by_service.values() for item in next_offsets.items()]
        ends = self._lookup.ends({partition for partition, _ in offsets})
        starts = self._lookup.starts({partition for partition, next_offset in offsets if next_offset is None})
        now_s = time.monotonic()

        self._services = {name: self._services.get(name) or _ServiceLag(name) for name in offsets_by_service}
        reasons = []
        for name, service in sorted(self._services.items()):
            service.update(offsets_by_service[name], starts, ends, now_s)
            service.waits.add(self._waits_for(name), now_s)
            slow_desks = service.waits.books(now_s)
            self._meter.add(name, service.lags, service.age_s, slow_desks)
            reasons.append(service.why_not_ready(slow_desks, now_s))

        self._meter.publish()
        self.lags = {name: service.lags for name, service in self._services.items()}
        self._reason = "; ".join(filter(None, reasons))
        self._measured_offsets = offsets_by_service

    def _why_not_ready(self) -> str:
        """Return who cannot keep up. A service that has just got a partition may be far behind, and counts too."""
        measured = self._measured_offsets
        for name, next_offsets in self._next_offsets().items():
            if next_offsets.keys() - measured.get(name, {}).keys():
                return self._reason or f"the lag of {name} has not been measured yet"
        return self._reason

    def _next_offsets(self) -> dict[str, NextOffsets]:
        """Return the next offsets of each service that reads a partition in which records may matter to it."""
        # A journal partition without a running book gets no more records, so its readers never learn their offsets.
        # Only the archiver needs what it has.
        active = {partition_of(book.name) for book in self._running_books()}
        offsets_by_service: dict[str, NextOffsets] = {}
        for name, all_offsets in self._health.next_offsets().items():
            next_offsets = {
                (topic, number): offset
                for (topic, number), offset in all_offsets.items()
                if topic != JOURNAL or number in active or name == "archiver"
            }
            if next_offsets:
                offsets_by_service[name] = next_offsets
        return offsets_by_service
