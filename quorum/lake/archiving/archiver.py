"""The archiver: writes every record of every topic to the lake exactly once.

The lake's consumer group distributes the partitions. Its offsets are only for monitoring: the lake itself shows where
to continue. New records of a partition are buffered in memory until they make a segment, which a thread encodes and
stores. However an archiver ends, the next one finds the plan of the unfinished segment and writes the same segment.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from heapq import nlargest
from itertools import accumulate, chain, compress, groupby
from logging import getLogger
from operator import countOf, lt, not_
from typing import Any, cast
from zlib import crc32

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition
from confluent_kafka import KafkaError as Code

from quorum.connectors.store.protocol import Store
from quorum.lake.archiving.daemon_pool import DaemonPool
from quorum.lake.archiving.lake_group import LakeGroup, commit_of
from quorum.lake.archiving.segments import (
    ArchiveOffset,
    Done,
    PartitionArchiver,
    archive_unless_recreated,
    check_history,
    locate,
)
from quorum.lake.format.chain_elements import SegmentManifest
from quorum.lake.format.kafka_record import all_packed
from quorum.lake.format.layout import Fields
from quorum.schemas.errors import KafkaError, QuorumError
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.transports.kafka.cluster import TOPIC_ABSENT_ERRORS, Cluster, missing_topics_message, topic_ids
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.records import headers_in
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, PartitionId, is_filler, partitions_of

EVERY_S = 60.0
"""Maximum time that a record waits for its segment to fill."""
MAX_HELD_BYTES = 32 << 20
"""Maximum size of buffered records, for all partitions together, as estimated by `PartitionArchiver`. Above it, reading
waits, and segments are cut early."""
PREFETCH: dict[str, Any] = {
    "queued_min_messages": 10_000,
    "queued_max_messages_kbytes": 4 << 10,
    "fetch_max_bytes": 1 << 20,
}
"""Bounds on what librdkafka fetches ahead, for all partitions together. It checks its queue only before a fetch, and
the journal expands several times when it is decompressed, so a fetch is small too."""
THREADS = 4
"""Number of concurrent segments: while one waits for the store, another is encoded."""
MAX_MESSAGES = 300
"""Messages consumed at once. The garbage collector runs after 700 new tracked objects. Messages are tracked,
so small batches keep it from running."""
POLL_S = 0.1
REPORT_S = 1.0
COMMIT_S = 10.0
JOB_WAIT_S = 0.01
QUIET_S = 0.5
"""After a stop, reading ends when no record has come for this long. Roles that stop too are writing their last ones."""
LAST_READ_S = END_S * 0.15
FLUSH_S = END_S * 0.75
"""Seconds after a stop at which reading and writing end at the latest. The remaining time is for leaving the group."""
ROLE = "archiver"
log = getLogger("quorum.archiver")


class Archiver(WorkerService):
    """One member of a lake's consumer group, run as part of a worker process."""

    def __init__(
        self,
        kafka: Kafka,
        store: Store,
        *,
        health: Health,
        topics: Sequence[str] = (),
        every_s: float = EVERY_S,
        worker: str = "",
    ) -> None:
        """`topics` defaults to all topics; `worker` is a stable name that keeps its partitions over a restart."""
        self._kafka = kafka
        self._store = store
        self._health = health
        self._worker = worker
        self._every_s = every_s
        self._topics = {kafka.name(name): name for name in topics or PARTITIONS_OF}
        self._archivers: dict[PartitionId, PartitionArchiver] = {}
        self._held_bytes = 0
        self._read_at = self._reported_at = self._committed_at = 0.0
        self._group_check: Future[bool] | None = None

    def next_offsets(self) -> dict[PartitionId, int | None]:
        """Return how far each partition has been read. A record counts as read while it waits for its segment."""
        return {
            (archiver.topic, archiver.partition): max(archiver.done, archiver.reached, archiver.end)
            if archiver.position
            else None
            for archiver in self._archivers.copy().values()
        }

    def turns(self) -> Turns:
        """Copy the records of the assigned partitions to the lake, until stopped.

        A stop writes the buffered records. After a failure, the next archiver reads them again.

        Raises KafkaException if the cluster fails, and StoreError if the store does at the start. A later error in one
        partition or in the store stops no other partition: it is reported, and retried after a pause.
        """
        self._health.probe(ROLE, lambda: "" if self._archivers else "no partition is assigned")
        while True:
            yield 0
            group = LakeGroup(self._kafka, self._store)
            if not group.renew_if_shared(self._unassigned()):
                yield from self._turns_in(group)

    def _turns_in(self, group: LakeGroup) -> Turns:
        """Archive as a member of a group, until stopped or until the lake has another group."""
        log.info("archiving", extra={"lake": self._store.where, "group": self._kafka.name(group.name)})
        self._reader = Reader(self._kafka, group=group.name, member=self._member(), finds_ends=True, **PREFETCH)
        self._consumer = self._reader.client
        self._pool = DaemonPool(THREADS, ROLE)
        try:
            self._reader.subscribe(
                self._topics.values(), on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_revoke
            )
            with until_stopped():
                while True:
                    yield 0
                    self._read()
                    self._process_jobs(self._every_s)
                    if not self._commit_unless_renewed(group):
                        return
            self._flush()
        finally:
            self._pool.shutdown()
            self._release(list(self._archivers))
            self._reader.close()

    def _flush(self) -> None:
        """Read the last records, and write all buffered ones, as far as the shutdown's time limit allows."""
        stopped_at = self._read_at = time.monotonic()
        while time.monotonic() < min(self._read_at + QUIET_S, stopped_at + LAST_READ_S):
            self._read()
            self._process_jobs(self._every_s)

        self._process_jobs(every_s=0)
        while self._jobs() and time.monotonic() < stopped_at + FLUSH_S:
            time.sleep(JOB_WAIT_S)
            self._process_jobs(every_s=0)

        if unfinished := [archiver.name for archiver in self._archivers.values() if archiver.oldest_ms is not None]:
            log.warning("stopped before all was archived; the next archiver continues", extra={"parts": unfinished})

    # The consumer group

    def _member(self) -> str:
        """Return its name in the group. A known name gets its old partitions back, even if it should have others now.

        So the name changes with the topics and their numbers of partitions.
        """
        if not self._worker:
            return ""
        counts = Cluster(self._kafka).partition_counts()
        subscription = " ".join(f"{name}/{counts.get(name, 0)}" for name in sorted(self._topics))
        return f"{self._worker}-{crc32(subscription.encode()):08x}"

    def _commit_unless_renewed(self, group: LakeGroup) -> bool:
        """Check the group every `COMMIT_S`, and then commit. Return False if the lake has another group now.

        In this order, only one of two lakes in a group sees the other's commits, and the other keeps the group.
        """
        if self._group_check is None and time.monotonic() - self._committed_at >= COMMIT_S:
            self._group_check = self._pool.submit(_try_to_renew, group, self._unassigned())
        if self._group_check is None or not self._group_check.done():
            return True
        is_renewed = self._group_check.result()
        self._group_check = None
        self._committed_at = time.monotonic()
        if not is_renewed:
            self._commit()
        return not is_renewed

    def _unassigned(self) -> list[PartitionId]:
        """Return the partitions of its topics that this archiver does not have."""
        assigned = {(archiver.topic, archiver.partition) for archiver in self._archivers.values()}
        return [place for place in partitions_of(self._topics.values()) if place not in assigned]

    def _commit(self) -> None:
        """Commit how far each partition is archived, so that the alerts worker notices one that is stuck."""
        offsets = [
            commit_of(place, archiver.done, archiver.position.chain.head)
            for place, archiver in self._archivers.items()
            if archiver.position
        ]
        if offsets:
            self._consumer.commit(offsets=offsets)

    # Input from Kafka

    def _read(self) -> None:
        """Buffer the next records. While the buffers are full, wait briefly for the segments that will free them."""
        if self._held_bytes > MAX_HELD_BYTES and self._jobs():
            time.sleep(JOB_WAIT_S)
            return
        self._reader.watch.check()
        messages = self._consumer.consume(MAX_MESSAGES, POLL_S)
        for place, batch in _by_place(messages):
            self._read_at = time.monotonic()
            self._add(place, batch, self._read_at)

    def _on_assign(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Start each partition at the end of its chain. If the chain cannot be continued, pause the partition."""
        archivers = [PartitionArchiver(self._topics[place.topic], place.partition) for place in partitions]
        ids = topic_ids(self._kafka, sorted({each.topic for each in archivers}))
        bounds = bounds_of(self._kafka, [(each.topic, each.partition) for each in archivers])
        jobs = [self._pool.submit(self._locate, each.topic, each.partition, ids, bounds) for each in archivers]
        paused = []
        for place, archiver, job in zip(partitions, archivers, jobs, strict=True):
            self._archivers[place.topic, place.partition] = archiver
            try:
                archiver.position = job.result()
                place.offset = archiver.position.first
            except QuorumError as error:
                place.offset = bounds[archiver.topic, archiver.partition][1]  # paused, so nothing is read
                paused.append(place)
                self._fail((place.topic, place.partition), error)
        consumer.incremental_assign(list(partitions))
        consumer.pause(paused)

    def _on_revoke(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Release partitions without finishing their segments: the next owner continues from the chain and any plan."""
        self._release([(place.topic, place.partition) for place in partitions])
        consumer.incremental_unassign(list(partitions))

    def _release(self, places: Sequence[PartitionId]) -> None:
        released = [self._archivers.pop(place) for place in places if place in self._archivers]
        for archiver in released:
            self._held_bytes -= archiver.held_bytes
            self._health.gone(archiver.name)
        left = {archiver.topic for archiver in self._archivers.values()}
        metrics.remove_series(metrics.UNARCHIVED_S, {archiver.topic for archiver in released} - left)

    def _add(self, place: PartitionId, messages: Sequence[Message], now: float) -> None:
        """Buffer a partition's new records in offset order."""
        notices = [*filter(Message.error, messages)]
        archiver = self._archivers.get(place)
        if archiver is not None and archiver.position is not None:
            records = [each for each in messages if each.error() is None] if notices else messages
            self._held_bytes += archiver.add(fields_of(records, max(archiver.position.first, archiver.reached)), now)
        for notice in notices:
            self._on_error(place, cast("Code", notice.error()), cast("int", notice.offset()))

    def _on_error(self, place: PartitionId, error: Code, offset: int) -> None:
        """Handle an error or an end-of-partition notice."""
        if error.code() == Code._PARTITION_EOF:  # noqa: SLF001 - the binding's own name for it
            if place in self._archivers:
                self._archivers[place].end = offset
        elif error.code() == Code._AUTO_OFFSET_RESET and place in self._archivers:  # noqa: SLF001
            self._fail(place, KafkaError(f"{place[0]}/{place[1]}: {error.str()}"))
            self._consumer.pause([TopicPartition(*place)])
        elif error.code() in TOPIC_ABSENT_ERRORS:
            log.warning(missing_topics_message(self._kafka, [place[0]]))  # the group assigns it again once it exists
        else:
            raise KafkaException(error)

    # Segments

    def _jobs(self) -> list[Future[Done]]:
        return [archiver.job for archiver in self._archivers.values() if archiver.job is not None]

    def _process_jobs(self, every_s: float) -> None:
        """Process finished jobs, and start the segments that are full or have waited for `every_s`."""
        now = time.monotonic()
        for place, archiver in list(self._archivers.items()):
            if archiver.job is not None and archiver.job.done():
                self._finish(place, archiver, archiver.job)
                archiver = self._archivers[place]  # noqa: PLW2901 - a failed job leaves a fresh one
            if archiver.position is None and archiver.job is None and now >= archiver.retry_at:
                archiver.job = self._pool.submit(self._locate_again, archiver.topic, archiver.partition)
            elif archiver.is_due(now, every_s):
                self._submit(archiver, now)
        if self._held_bytes > MAX_HELD_BYTES:
            self._cut_largest(now)
        if now - self._reported_at >= REPORT_S:
            self._reported_at = now
            self._report_ages()

    def _cut_largest(self, now: float) -> None:
        """Start early segments of the partitions that hold more than their share of the buffers, one a free thread."""
        share_bytes = MAX_HELD_BYTES // len(self._archivers)
        candidates = [
            archiver
            for archiver in self._archivers.values()
            if archiver.held_bytes > share_bytes and not archiver.job and not archiver.planned
        ]
        for archiver in nlargest(THREADS - len(self._jobs()), candidates, key=lambda archiver: archiver.held_bytes):
            self._submit(archiver, now)

    def _submit(self, archiver: PartitionArchiver, now: float) -> None:
        assert archiver.position is not None  # noqa: S101 - a partition that is due has one
        end, records = archiver.segment()
        archiver.since = now
        archiver.job = self._pool.submit(
            archive_unless_recreated, self._kafka, archiver.topic, archiver.position, end, records
        )

    def _finish(self, place: PartitionId, archiver: PartitionArchiver, job: Future[Done]) -> None:
        """Process a job's result. If the job failed, the partition is read again from the end of its chain."""
        archiver.job = None
        try:
            done = job.result()
        except QuorumError as error:
            self._fail(place, error)
            self._consumer.pause([TopicPartition(*place)])
            return
        if isinstance(done, ArchiveOffset):
            archiver.position = done
            self._consumer.seek(TopicPartition(*place, done.first))
            self._consumer.resume([TopicPartition(*place)])
        elif isinstance(done, int):
            archiver.planned = done
        else:
            self._archived(archiver, done)

    def _archived(self, archiver: PartitionArchiver, manifest: SegmentManifest) -> None:
        assert archiver.position is not None  # noqa: S101 - it was archived from there
        archiver.position = archiver.position._replace(first=manifest.next)
        archiver.planned = 0
        self._held_bytes -= archiver.drop(manifest.next)
        if archiver.has_failed:
            archiver.has_failed = False
            self._health.gone(archiver.name)
        metrics.ARCHIVED.labels(archiver.topic).inc(manifest.rows)
        metrics.ARCHIVED_BYTES.labels(archiver.topic).inc(sum(file.bytes for file in manifest.files))
        metrics.SEGMENTS.labels(archiver.topic).inc()

    def _fail(self, place: PartitionId, error: QuorumError) -> None:
        """Drop a partition's buffer, report the error, and look up its position again after a pause."""
        archiver = self._archivers[place]
        self._held_bytes -= archiver.held_bytes
        fresh = self._archivers[place] = PartitionArchiver(archiver.topic, archiver.partition)
        fresh.oldest_ms = archiver.oldest_ms
        fresh.has_failed = True
        fresh.retry_at = time.monotonic() + self._health.restarting(archiver.name, str(error))
        log.warning("partition not archived", extra={"part": archiver.name, "error": str(error)})

    def _locate(
        self, topic: str, partition: int, ids: Mapping[str, str], bounds: Mapping[PartitionId, tuple[int, int]]
    ) -> ArchiveOffset:
        """Find where a partition continues. The topics' `ids` must have been read before their `bounds`."""
        position = locate(self._store, topic, partition, bounds)
        check_history(self._kafka, position.chain, topic, partition)
        return position._replace(topic_id=ids.get(topic, ""))

    def _locate_again(self, topic: str, partition: int) -> ArchiveOffset:
        ids = topic_ids(self._kafka, [topic])
        return self._locate(topic, partition, ids, bounds_of(self._kafka, [(topic, partition)]))

    def _report_ages(self) -> None:
        """Show how long each topic's oldest unarchived record has waited; 0 if all are archived."""
        now_ms = time.time_ns() // 1_000_000
        ages: dict[str, int] = {}
        for archiver in self._archivers.values():
            age_ms = 0 if archiver.oldest_ms is None else max(0, now_ms - archiver.oldest_ms)
            ages[archiver.topic] = max(ages.get(archiver.topic, 0), age_ms)
        for topic, age_ms in ages.items():
            metrics.UNARCHIVED_S.labels(topic).set(age_ms / 1000)


def _try_to_renew(group: LakeGroup, unassigned: Sequence[PartitionId]) -> bool:
    """Call `renew_if_shared`. If that fails, return False, so that archiving goes on in the present group."""
    try:
        return group.renew_if_shared(unassigned)
    except (QuorumError, KafkaException) as error:
        log.warning("the lake's consumer group was not checked", extra={"error": str(error)})
        return False


def _by_place(messages: Sequence[Message]) -> Iterator[tuple[PartitionId, Sequence[Message]]]:
    """Yield the runs of messages that come from one partition."""
    lo = 0
    for place, run in groupby(zip(map(Message.topic, messages), map(Message.partition, messages), strict=True)):
        hi = lo + countOf(run, place)
        yield cast("PartitionId", place), messages[lo:hi]
        lo = hi


def fields_of(messages: Sequence[Message], expected: int) -> Fields:
    """Convert Kafka messages to columns, keeping only those whose offsets rise from the offset `expected` on.

    The others were in transit before the partition's position was reset. The placeholders that a restore wrote are left
    out too. For speed, no Python code runs per message.
    """
    offsets = cast("list[int]", [*map(Message.offset, messages)])
    if not all(map(lt, [expected - 1, *offsets], offsets)):
        rises = [*map(lt, accumulate([expected - 1, *offsets], max), offsets)]
        messages = [*compress(messages, rises)]
        offsets = [*compress(offsets, rises)]
    stamps = [*chain.from_iterable(map(Message.timestamp, messages))]
    keys = [*map(Message.key, messages)]
    values = [*map(Message.value, messages)]
    if None in values:
        fillers = [*map(is_filler, keys, values)]
        if any(fillers):
            return fields_of([*compress(messages, map(not_, fillers))], expected)
    return Fields(offsets, stamps[1::2], stamps[::2], keys, all_packed(headers_in(messages)), values)
