"""Fills time windows from all partitions of the raw topics, and decides when a window is complete. It does no I/O.

A record shows that an interval is over, but other partitions may still hold records of that interval, and a silent
partition looks like a slow one. So the processor then asks for the partitions' end offsets, and waits until each
partition has been read to its end, or beyond the interval.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from logging import getLogger
from typing import Literal, NamedTuple

import msgspec

from quorum.display.formats import iso
from quorum.schemas.base import Event
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import decode
from quorum.schemas.errors import KafkaError, RefusedError
from quorum.streams.supervisor.monitoring.metrics import PROCESSED_LATE, PROCESSED_REFUSED
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.workers.feeds.windows import Watermark, Windows

WindowRole = Literal["bars", "sentiment"]
"""A role that computes results per time window. It publishes them to the topic of the same name."""
FirstStart = Literal["earliest", "latest"]
"""Where a role begins if it has never committed an offset: at the oldest record, or after the newest."""
log = getLogger("quorum.processing")


class PartitionState(NamedTuple):
    """What Kafka stores about one input partition of a role."""

    committed_offset: int
    """Negative if the role has committed none."""
    watermark: Watermark
    """The progress that was committed with the offset."""
    first_offset: int
    """The offset of the oldest record that is still available."""
    end_offset: int
    """The offset of the next record to be written."""

    @property
    def has_commit(self) -> bool:
        """Whether the role has committed an offset."""
        return self.committed_offset >= 0


class WindowProcessor:
    """Computes bars or sentiment per time window, from all partitions of the raw topics. It is not thread-safe."""

    def __init__(
        self,
        role: WindowRole,
        windows: Windows,
        states: Mapping[PartitionId, PartitionState],
        start: FirstStart,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """Continue from the committed offsets and watermarks in `states`. `start` applies if there are none."""
        self._role = role
        self._windows = windows
        self._clock = clock
        self.next_offsets: dict[PartitionId, int] = {}
        """The next offset to read in each partition."""
        self._observed_at_by_partition: dict[PartitionId, int] = {}
        """When the newest record of each partition was observed."""
        self._end_offsets: Mapping[PartitionId, int] = {}
        """Where the partitions ended when they were last looked up."""
        self._end_offsets_at_first_lookup: Mapping[PartitionId, int] = {}
        """Where they ended a moment before that."""
        self._all_written_until = 0
        """The time of the newest record written before the first lookup. All older ones lie before `_end_offsets`."""
        self._truncated_partitions: set[PartitionId] = set()
        """The partitions whose beginning is lost: intervals that began before their first record are incomplete."""

        # A partition that was added later has no watermark, so the furthest one counts.
        now = clock()
        windows.watermark = Watermark(
            finished_at=max(state.watermark.finished_at for state in states.values()),
            complete_from=max(state.watermark.complete_from for state in states.values()),
        )

        skips_old_records = start == "latest" and not any(state.has_commit for state in states.values())
        for partition, state in states.items():
            self._choose_start(partition, state, now, skips_old_records=skips_old_records)

    def _choose_start(
        self, partition: PartitionId, state: PartitionState, now: int, *, skips_old_records: bool
    ) -> None:
        """Set the offset at which to start reading a partition, and leave out the intervals that then lack records.

        Without a committed offset, reading starts at the partition's end if `skips_old_records`, or else at its start.
        """
        if not state.has_commit:
            wanted_offset = state.end_offset if skips_old_records else state.first_offset
        else:
            wanted_offset = state.committed_offset
            if wanted_offset < state.first_offset:
                log.warning(
                    "records were deleted before they were read",
                    extra={"place": partition, "wanted": wanted_offset, "first_kept": state.first_offset},
                )
        start_offset = max(wanted_offset, state.first_offset)
        self.next_offsets[partition] = start_offset

        # An interval that lacks some of its records would give a wrong result, so it is not published.
        first_unread_offset = state.committed_offset if state.has_commit else 0
        if start_offset <= first_unread_offset:
            return
        if start_offset == state.end_offset:  # the skipped records may be as recent as now
            self._skip_intervals_before(now, partition)
        else:  # the first record that is read will show until when records may be missing
            self._truncated_partitions.add(partition)

    def _skip_intervals_before(self, complete_from: int, partition: PartitionId) -> None:
        """Publish no interval that began before the time `complete_from`, because `partition` lacks older records."""
        watermark = self._windows.watermark
        if complete_from > watermark.complete_from:
            self._windows.watermark = msgspec.structs.replace(watermark, complete_from=complete_from)
            log.warning(
                "older inputs are deleted or not read, so unpublished intervals that began earlier are left out",
                extra={"role": self._role, "place": partition, "before": iso(complete_from)},
            )

    def resume_point(self) -> tuple[dict[PartitionId, int], Watermark]:
        """Return the offsets at which the next worker has to start reading, and the watermark to store with them."""
        offsets = {
            partition: self._windows.first_needed_offset(partition, default=next_offset)
            for partition, next_offset in self.next_offsets.items()
        }
        return offsets, self._windows.watermark

    @property
    def newest_observed_at(self) -> int:
        """When the newest record of all partitions was observed; 0 if none has been read."""
        return max(self._observed_at_by_partition.values(), default=0)

    @property
    def needs_end_offsets(self) -> bool:
        """Whether a time window is over, but its results wait for `emit_windows_within_end_offsets`."""
        is_window_over = self._windows.next_over_at <= self.newest_observed_at
        # While a partition has not been read up to the ends that are known, newer ends would not help.
        return is_window_over and not self._lagging_partitions()

    def emit_windows_within_end_offsets(
        self, earlier_end_offsets: Mapping[PartitionId, int], end_offsets: Mapping[PartitionId, int]
    ) -> Iterator[Event]:
        """Store where the partitions end, and yield the results of the time windows that are complete.

        A producer writes to its partitions one after another. So the ends are looked up twice, a moment apart: once a
        record lies before `earlier_end_offsets`, all older ones are taken to lie before `end_offsets`.
        """
        # Every record read so far was written before the first lookup, so that holds for the newest of them too.
        self._all_written_until = self.newest_observed_at
        self._end_offsets_at_first_lookup = earlier_end_offsets
        self._end_offsets = end_offsets
        return self._emit_complete_windows()

    def add_fetch(self, partition: PartitionId, fetch: Fetch) -> Iterator[Event]:
        """Add a fetch's records to their time windows, and yield the results of the windows that they complete.

        Raises KafkaError if records are missing before the fetch.
        """
        expected_offset = self.next_offsets[partition]
        if fetch.start_offset > expected_offset:
            raise KafkaError(f"{partition}: records from offset {expected_offset} to {fetch.start_offset} are missing")

        late_count_before = self._windows.late_count
        for record in fetch.records:
            if record.offset < self.next_offsets[partition]:
                continue  # after a rebalance, Faust may deliver records again that were being processed
            self.next_offsets[partition] = record.offset + 1
            event = self._decode(record.value)
            if event is not None:
                self._add_event(event, partition, record.offset)

        # Transaction markers take offsets too, so the fetch may end after its last record.
        self.next_offsets[partition] = max(self.next_offsets[partition], fetch.end_offset)
        yield from self._emit_complete_windows()

        late_count = self._windows.late_count - late_count_before
        if late_count > 0:
            PROCESSED_LATE.labels(self._role).inc(late_count)
            log.info("late records", extra={"role": self._role, "records": late_count})

    def _decode(self, value: bytes | None) -> Event | None:
        """Return a record's event, or None if the sequencer would refuse it. The sequencer writes the dead letter."""
        try:
            event = decode(value or b"")
        except RefusedError:
            event = None

        # An event from the future would end all open intervals too early.
        if event is None or event.observed_at > self._clock() + MAX_CLOCK_SKEW_NS:
            PROCESSED_REFUSED.labels(self._role).inc()
            return None
        return event

    def _add_event(self, event: Event, partition: PartitionId, offset: int) -> None:
        """Add the event at a partition's offset to its time windows, and advance the time of that partition."""
        # The partition's older records are lost, so the intervals that began before this one may be incomplete.
        if partition in self._truncated_partitions:
            self._truncated_partitions.discard(partition)
            self._skip_intervals_before(event.observed_at, partition)

        newest_observed_at = self._observed_at_by_partition.get(partition, 0)
        self._observed_at_by_partition[partition] = max(newest_observed_at, event.observed_at)

        # The partitions' ends are looked up twice, a moment apart. If this record was there at the first lookup, its
        # producer had written all older ones by the second. So windows up to its time are complete once the partitions
        # have been read to those ends.
        was_written_before_lookup = offset < self._end_offsets_at_first_lookup.get(partition, 0)
        if was_written_before_lookup:
            self._all_written_until = max(self._all_written_until, event.observed_at)
        self._windows.add(event, partition, offset)

    def _lagging_partitions(self) -> list[PartitionId]:
        """Return the partitions that are not read to their end, including added ones that are not assigned yet."""
        return [
            partition
            for partition, end_offset in self._end_offsets.items()
            if self.next_offsets.get(partition, 0) < end_offset
        ]

    def _emit_complete_windows(self) -> Iterator[Event]:
        """Yield the results of the windows that are over, and of which no partition can still have a record."""
        # All records up to `_all_written_until` lie before the known end offsets. A partition that has not been read
        # to its end is complete only up to the time of its last record.
        lagging_times = [self._observed_at_by_partition.get(partition, 0) for partition in self._lagging_partitions()]
        all_read_until = min([self._all_written_until, *lagging_times])
        return self._windows.emit(all_read_until)
