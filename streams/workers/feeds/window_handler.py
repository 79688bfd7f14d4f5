"""The steps that the Faust agents `build_bars` and `measure_sentiment` share: recover, process, publish and commit.

One worker of a role reads all partitions, and the others stand by: producers choose the partitions, so an instrument's
records may be in any of them.

A worker commits the offset of the first record whose interval is not over, with its watermark as metadata. It commits
after its results have arrived. If it dies in between, its successor publishes them again with the same ids, so they
count once. If the offsets are lost, its newest published result shows where to continue.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from logging import getLogger

import msgspec
from confluent_kafka import IsolationLevel
from faust.types import TP

from quorum.display.formats import iso
from quorum.lake.processed.bars import LATENESS_NS
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, Event
from quorum.streams.supervisor.monitoring.metrics import PROCESSED
from quorum.streams.transports.kafka.faust.application import Handler
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import Reader, read_backwards
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.workers.feeds.window_processor import FirstStart, PartitionState, WindowProcessor, WindowRole
from quorum.streams.workers.feeds.windows import Watermark, Windows
from quorum.streams.workers.sequencer.clock import SteadyClock

SETTLE_S = 1.0
"""Seconds allowed for a producer of historical records to write to all partitions.

Live records already have the allowance `LATENESS_NS`.
"""
MAX_CATCH_UP_NS = NS_PER_DAY
"""Age of the oldest inputs that a worker without offsets goes back to."""
MAX_RESULT_BLOCKS = 4
"""Number of blocks, about 8,800 offsets, searched for a partition's newest result."""
MARGIN_NS = 5 * NS_PER_MIN
MARGIN_OFFSETS = 64
"""How far before an interval such a worker starts. Only an older record shows that none of the interval is missing."""
log = getLogger("quorum.processing")


class WindowHandler(Handler):
    """Fills a role's time windows from each fetch, publishes their results, and commits the offsets."""

    needs_all_partitions = True

    def __init__(
        self,
        kafka: Kafka,
        role: WindowRole,
        topics: Sequence[str],
        make_windows: Callable[[], Windows],
        *,
        group: str,
        start: FirstStart,
    ) -> None:
        """Start on standby. `group` is the consumer group, and `start` is where the role begins on its first run."""
        self._topic_by_cluster_name = {kafka.name(topic): topic for topic in topics}
        super().__init__(list(self._topic_by_cluster_name))
        self._kafka = kafka
        self._role = role
        self._group = group
        self._first_start = start
        self._make_windows = make_windows
        self._publisher = KafkaPublisher(kafka)
        self._processor: WindowProcessor | None = None
        """None while this worker stands by."""
        self._has_uncommitted_results = False
        """Whether results have been published since the offsets were last committed."""
        self._generation = 0
        """The consumer group's generation at the last assignment. Each rebalance raises it by one."""
        self._clock = SteadyClock()

    def next_offset(self, partition: PartitionId) -> int | None:
        """Return the next offset to process in a partition; None before the recovery. Any thread may call this."""
        processor = self._processor
        return processor.next_offsets.get(partition) if processor else None

    # Recover

    async def recover(self, assigned: set[TP], generation: int) -> Mapping[TP, int]:
        """Load the role's progress after a rebalance, and return the offsets to read the assigned partitions from.

        A worker that has kept its partitions continues unchanged. `generation` counts the group's rebalances.
        """
        async with self.fetch_lock:
            partitions = sorted((self._topic_by_cluster_name[topic], number) for topic, number in assigned)

            # If this worker stands by or has missed a rebalance, another one may publish more than its state knows.
            has_missed_rebalance = generation not in (self._generation, self._generation + 1)
            if not partitions or has_missed_rebalance:
                self._processor = None
                self._has_uncommitted_results = False
            self._generation = generation
            if not partitions:
                return {}

            if self._processor is None:
                self._processor = await asyncio.to_thread(self._restore_processor, partitions)

            # A partition that was added to its topic in the meantime is read from its start.
            start_offsets = {}
            for topic, number in partitions:
                offset = self._processor.next_offsets.setdefault((topic, number), 0)
                start_offsets[TP(self._kafka.name(topic), number)] = offset
            return start_offsets

    def _restore_processor(self, partitions: list[PartitionId]) -> WindowProcessor:
        """Build a processor that continues from the committed offsets, or else from the newest published result.

        Raises KafkaException or KafkaError if the broker cannot be read.
        """
        windows = self._make_windows()
        states = self._read_partition_states(partitions)
        start = self._first_start

        # On its first run, a role that starts at "latest" skips the backlog. But if it has published results, it has
        # run before and only lost its offsets. It then continues after those results.
        would_skip_backlog = start == "latest" and not any(state.has_commit for state in states.values())
        published_until = max(self._newest_result_times(), default=0) if would_skip_backlog else 0
        if published_until > 0:
            log.warning(
                "no offsets are saved; continuing from the newest published result",
                extra={"role": self._role, "from": iso(published_until)},
            )
            # The watermark says which intervals are done. It is put before the newest results, because a crash may
            # have left those half published.
            watermark = windows.watermark_before(published_until)
            states = self._rewind_to(watermark, states)
            start = "earliest"
        return WindowProcessor(self._role, windows, states, start, self._clock.latest)

    def _read_partition_states(self, partitions: list[PartitionId]) -> dict[PartitionId, PartitionState]:
        """Read each partition's committed offset and watermark, and its range of available offsets, from the broker."""
        with Reader(self._kafka, group=self._group) as reader:
            commits = reader.committed(partitions)
        committed_offsets = {partition: commit.offset for partition, commit in commits.items()}
        bounds = bounds_of(self._kafka, partitions, reached=committed_offsets)

        states = {}
        for partition, commit in commits.items():
            if commit.offset >= 0:
                watermark = msgspec.json.decode(commit.metadata or "{}", type=Watermark)
            else:  # nothing has been committed
                watermark = Watermark()
            first_offset, end_offset = bounds[partition]
            states[partition] = PartitionState(commit.offset, watermark, first_offset, end_offset)
        return states

    def _newest_result_times(self) -> Iterator[int]:
        """Yield, for each partition of the role's output topic, when the interval of its newest result ended."""
        bounds = bounds_of(self._kafka, current_partitions(self._kafka, [self._role]))
        for (topic, number), (first_offset, end_offset) in bounds.items():
            if first_offset >= end_offset:  # the partition is empty
                continue
            for message in read_backwards(self._kafka, topic, number, MAX_RESULT_BLOCKS):
                result = read_trusted(message, Event)
                if not result:
                    continue

                # Feeds write bars to the same topic. Only this role dates a result exactly `LATENESS_NS` after its end.
                is_from_this_role = result.observed_at == result.occurred_at + LATENESS_NS
                # A result dated in the future is passed over, or all intervals until then would count as published.
                if is_from_this_role and result.observed_at <= self._clock.latest():
                    yield result.occurred_at
                    break

    def _rewind_to(
        self, watermark: Watermark, states: Mapping[PartitionId, PartitionState]
    ) -> dict[PartitionId, PartitionState]:
        """Return the partitions' states, changed so that reading begins shortly before the first interval to publish.

        That interval begins at `watermark.complete_from`. Reading goes back at most `MAX_CATCH_UP_NS`.
        """
        # Only a record from before an interval shows that none of the interval is missing, hence the margins.
        read_from = max(watermark.complete_from - MARGIN_NS, self._clock() - MAX_CATCH_UP_NS)
        with Reader(self._kafka) as reader:
            offsets_at_that_time = reader.offsets_at(dict.fromkeys(states, read_from // NS_PER_MS))

        # A processor without committed offsets begins at `first_offset`. A partition with no record since that time
        # is read from just before its end.
        rewound = {}
        for partition, state in states.items():
            start_offset = offsets_at_that_time.get(partition, state.end_offset) - MARGIN_OFFSETS
            rewound[partition] = state._replace(watermark=watermark, first_offset=max(state.first_offset, start_offset))
        return rewound

    # Process

    def process(self, fetch: Fetch) -> Iterator[Event]:
        """Add a fetch's records to their time windows, and yield the results of the complete ones. This may block."""
        # A fetch from before the last rebalance is dropped: `recover` has chosen new offsets since.
        processor = self._processor
        if processor is None or fetch.generation != self._generation:
            return

        partition = self._topic_by_cluster_name[fetch.topic], fetch.partition
        yield from processor.add_fetch(partition, fetch)
        if not processor.needs_end_offsets:
            return

        # An interval is over, but other partitions may still have records of it. The first reading of their ends
        # says which records count as written, and the second how far to read so that no older one is missed.
        earlier_end_offsets = end_offsets = self._read_end_offsets()
        is_historical = self._clock() - processor.newest_observed_at > LATENESS_NS
        if is_historical:  # a producer of old records needs a moment to write to all partitions
            time.sleep(SETTLE_S)
            end_offsets = self._read_end_offsets()
        yield from processor.emit_windows_within_end_offsets(earlier_end_offsets, end_offsets)

    def _read_end_offsets(self) -> dict[PartitionId, int]:
        """Return where the partitions end, including the records that an open transaction hides. Raises KafkaError."""
        partitions = current_partitions(self._kafka, self._topic_by_cluster_name.values())
        bounds = bounds_of(self._kafka, partitions, level=IsolationLevel.READ_UNCOMMITTED)
        return {partition: end_offset for partition, (_, end_offset) in bounds.items()}

    # Commit

    def publish_and_confirm(self, results: Iterator[Event]) -> None:
        """Publish results, and wait until the broker has them. Only then may `commit` move the offsets past them."""
        has_results = False
        for result in results:
            self._publisher.send(result)
            PROCESSED.labels(self._role, type(result).__name__).inc()
            has_results = True

        if has_results:
            self._publisher.confirm()
            self._has_uncommitted_results = True

    async def commit(self) -> None:
        """Wait for the fetch in progress. If results were published, commit the offsets that a successor needs."""
        async with self.fetch_lock:
            if not (self._has_uncommitted_results and self._processor and self.consumer):
                return
            self._has_uncommitted_results = False

            # The watermark tells a successor which intervals are published already.
            offsets, watermark = self._processor.resume_point()
            cluster_offsets = {
                TP(self._kafka.name(topic), number): offset for (topic, number), offset in offsets.items()
            }
            metadata = msgspec.json.encode(watermark).decode()
            is_committed = await self.consumer.commit_offsets(cluster_offsets, metadata)
            if not is_committed:
                log.info("another worker took over, and publishes some results again", extra={"role": self._role})

    def close(self) -> None:
        """Stop publishing results. Any thread may call this."""
        self._publisher.close()
