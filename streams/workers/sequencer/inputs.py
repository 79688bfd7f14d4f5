"""Reads the input topics and merges a backlog by time.

Records that are on the inputs when reading begins, when one arrives late, or when `extend_backlog` is called, form a
backlog. Kafka returns partitions in any order, so their records are merged by `observed_at`. The backlog comes out in
order as far as each partition is in order itself. A partition that runs ahead is paused, which bounds memory. One that
cannot be read does not hold up the others.
"""

import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from logging import getLogger
from operator import itemgetter
from typing import Any, Literal

import msgspec
from confluent_kafka import KafkaError as Code
from confluent_kafka import KafkaException, TopicPartition

from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import CONTROL, FILL_TOPICS, FILLS, TARGETS, Topic
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.reading import Reader, no_records_message
from quorum.streams.transports.kafka.records import is_already_journaled, report_skipped
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import PUBLIC, RecordHead, head_of

MAX_RECORDS = 5_000
"""Maximum number of records per poll."""
MAX_HELD_BYTES = 2_000_000
"""Bytes held of one partition above which it is paused. It resumes below a quarter of this."""
OVERHEAD_BYTES = 400
"""Memory that a record takes besides its value, in bytes."""
IDLE_TIMEOUT_S = 30.0
"""Seconds without new records after which a backlog goes on without the partitions that deliver none."""
LATE_NS = NS_PER_S
"""Age in ns above which a record has been held up, so that other partitions may still have older ones."""
CHECK_EVERY_S = 5.0
"""Seconds between checks that no input topic has been deleted, and between searches for a backlog."""
log = getLogger("quorum.inputs")
_time = itemgetter(0)
Position = tuple[int, ...]
"""An offset in each input partition."""


class _Source(msgspec.Struct):
    """One input partition."""

    at: TopicPartition
    topic: str
    read: int
    """Next offset expected from Kafka."""
    end: int
    """End offset of the backlog."""
    taken: int
    """Next offset to return."""
    latest: int = 0
    """Newest time so far, in ns. It never goes back, so a partition keeps its order."""
    after_record: int = 0
    """Offset after the last record that was read; 0 before the first."""
    held_bytes: int = 0
    is_paused: bool = False
    blocked_at: int = -1
    """Offset at which it has stopped delivering. No backlog waits for it while `read` is there."""


class InputPartitions:
    """The partitions of some input topics. Only one thread at a time may read them."""

    def __init__(
        self,
        kafka: Kafka,
        topics: Sequence[Topic],
        offsets: Mapping[str, Mapping[str, int]],
        start: Literal["earliest", "latest"],
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """Start reading at `offsets`. Raises KafkaError if the cluster does not answer.

        A topic without any offset begins at `start`. Commands begin at the first record, and so does a partition that
        was added since. The caller has to save `position`. Choosing it again after a restart would skip the records in
        between, because the end of the topic has moved. It lies beyond `offsets` where records have been deleted.
        """
        self._kafka = kafka
        self._clock = clock
        self.places = current_partitions(kafka, (topic.name for topic in topics))
        self._sources: dict[tuple[str, int], _Source] = {}
        self._incomplete: list[_Source] = []
        """Partitions whose backlog has not been read completely."""
        self._held: list[tuple[int, RawRecord, RecordHead, _Source]] = []
        """Records that have not been returned, with their times."""
        self._is_full = False
        """Whether the last read returned as many records as it may, so that more are probably waiting."""
        self._checked_at = time.monotonic()
        self._may_ask_at = self._checked_at
        """Monotonic time from which a late record may cause another search for a backlog."""

        # Each partition's backlog reaches from its first offset to its present end.
        saved = {(topic, int(n)): at for topic, each in offsets.items() for n, at in each.items()}
        bounds = bounds_of(kafka, self.places, reached=saved)
        for topic, n in self.places:
            low, high = bounds[topic, n]
            at = saved.get((topic, n))
            if at is None:
                skips_history = start == "latest" and topic != CONTROL and not offsets.get(topic)
                at = high if skips_history else low
            elif at > high:
                # The topic is new or restored. Old prices are useless, but no fill may be missed.
                log.info("an input ends before its saved offset", extra={"topic": topic, "partition": n, "saved": at})
                at = high if topic in PUBLIC else low
            at = max(at, low)
            name = kafka.name(topic)
            self._sources[name, n] = _Source(TopicPartition(name, n, at), topic, read=at, end=high, taken=at)

        settings: dict[str, Any] = {"reconnect_backoff_max_ms": 1_000, "queued_max_messages_kbytes": 16_384}
        starts = dict(zip(self.places, self.position, strict=True))
        self._reader = Reader(kafka, starts, group="sequencer-inputs", finds_ends=True, **settings)
        self._consumer = self._reader.client
        self._update_incomplete()

    def close(self) -> None:
        """Disconnect."""
        self._reader.close()

    @property
    def position(self) -> Position:
        """The next offset to return from each of `places`."""
        return tuple([source.taken for source in self._sources.values()])

    @property
    def checkpoint(self) -> Position:
        """The offsets to save: like `position`, but in topics of fills just after the last record.

        The transaction markers that follow that record are left out, because a topic restored from the lake lacks them.
        """
        sources = self._sources.values()
        return tuple(
            [min(each.taken, each.after_record) if each.topic in FILL_TOPICS else each.taken for each in sources]
        )

    @property
    def grown_topics(self) -> list[str]:
        """The topics that have got further partitions. Only new `InputPartitions` read those."""
        return self._reader.grown_topics

    def current_ends(self) -> Position:
        """Ask Kafka where the inputs end. Any thread may call this. Raises KafkaError."""
        bounds = bounds_of(self._kafka, self.places, reached=dict(zip(self.places, self.position, strict=True)))
        ends = {place: end for place, (_, end) in bounds.items()}
        return tuple([ends[place] for place in self.places])

    def extend_backlog(self, ends: Position) -> None:
        """Treat all records before the offsets `ends` as a backlog, which is merged across partitions by time."""
        for source, end in zip(self._sources.values(), ends, strict=True):
            source.end = max(source.end, end)
        self._update_incomplete()

    def _update_incomplete(self) -> None:
        """Find the partitions that the backlog waits for, and start the idle timeout again."""
        sources = self._sources.values()
        self._incomplete = [
            source for source in sources if source.read < source.end and source.read != source.blocked_at
        ]
        self._received_at = time.monotonic()

    @property
    def is_behind(self) -> bool:
        """Return whether more records are known to be waiting."""
        return bool(self._incomplete or self._held or self._is_full)

    def poll(self, wait_s: float) -> list[tuple[RawRecord, RecordHead]]:
        """Return the next records in order. If there are none, wait up to `wait_s` for one."""
        ready = self._ready()
        if not ready:
            self._read(wait_s)
            ready = self._ready()
        records = self._pop(min(ready, MAX_RECORDS))

        # Once a partition has nothing held, its position also passes what was skipped, such as transaction markers.
        for source in self._sources.values():
            if not source.held_bytes:
                source.taken = source.read
        self._pause_and_resume()
        return records

    def _ready(self) -> int:
        """Return how many held records can be returned now because nothing older can still arrive."""
        if not self._incomplete:
            return len(self._held)
        return bisect_right(self._held, min(source.latest for source in self._incomplete), key=_time)

    def _pop(self, count: int) -> list[tuple[RawRecord, RecordHead]]:
        """Remove and return the oldest `count` held records."""
        popped = self._held[:count]
        self._held = self._held[count:]

        if not self._held:
            for source in self._sources.values():
                source.held_bytes = 0
        else:
            for _, record, _, source in popped:
                source.taken = record.offset + 1
                source.held_bytes -= size_of(record.value)
        return [(record, head) for _, record, head, _ in popped]

    def _read(self, wait_s: float) -> None:
        """Fetch more records, hold them in order of time, and update which partitions the backlog waits for."""
        self._reader.watch.check()
        messages = self._consumer.consume(MAX_RECORDS, 0)
        if not messages and wait_s:
            first = self._consumer.poll(wait_s)  # `consume` would wait for a full batch
            if first is not None:
                messages = [first, *self._consumer.consume(MAX_RECORDS - 1, 0)]
        self._is_full = len(messages) >= MAX_RECORDS

        read_before = sum(source.read for source in self._incomplete)
        self._add(messages)
        if time.monotonic() - self._checked_at > CHECK_EVERY_S:
            self._check_topics()
        self._held.sort(key=_time)  # stable: records of the same time stay in order of arrival

        # If a record was held up, other partitions may still have older ones.
        if not self._incomplete and self._is_late():
            self.extend_backlog(self.current_ends())
            self._may_ask_at = time.monotonic() + CHECK_EVERY_S

        # The backlog waits for its partitions only as long as one of them makes progress.
        if read_before != sum(source.read for source in self._incomplete):
            self._received_at = time.monotonic()
        self._incomplete = [source for source in self._incomplete if source.read < source.end]
        if self._incomplete and time.monotonic() - self._received_at > IDLE_TIMEOUT_S:
            self._go_on_without_blocked()

    def _go_on_without_blocked(self) -> None:
        """Stop waiting for the partitions that deliver nothing although they are not paused."""
        self.current_ends()  # raises if the broker is at fault
        for source in self._incomplete:
            if not source.is_paused:
                source.blocked_at = source.read
                log.error(no_records_message(source.at.topic, source.at.partition, source.read))
        self._update_incomplete()

    def _is_late(self) -> bool:
        """Return whether the oldest record came late, but not all the time: its sender's clock may be slow."""
        if not self._held or time.monotonic() < self._may_ask_at:
            return False
        _, oldest, _, _ = self._held[0]
        return self._clock() - oldest.timestamp_ms * NS_PER_MS > LATE_NS

    def _check_topics(self) -> None:
        """Raise KafkaError if a topic that had records is gone or has shrunk. A new reader then starts it again.

        The client does not always report this. It only stops fetching, and knows no end of the partition any more.
        """
        self._checked_at = time.monotonic()

        sources = self._sources.values()
        known = {(topic, n): end for topic, n, end in self.ends()}
        has_lost_an_end = any(
            source.read and known.get((source.topic, source.at.partition)) == -1 for source in sources
        )
        if has_lost_an_end:
            for source, end in zip(sources, self.current_ends(), strict=True):
                if end < source.read:
                    raise KafkaError(f"topic {source.topic} was recreated or truncated while it was being read")

    def _add(self, messages: Sequence[Any]) -> None:
        """Hold the records, each with the time by which it is merged."""
        sources = self._sources
        hold = self._held.append
        restarted = set[int]()  # partitions whose remaining messages will be fetched again
        for message in messages:
            source = sources[message.topic(), message.partition()]
            offset = message.offset()
            if restarted and id(source) in restarted:
                continue

            error = message.error()
            if error is not None:
                if error.code() != Code._PARTITION_EOF:  # noqa: SLF001 - the binding's own name for it
                    raise KafkaException(error)
                source.read = max(source.read, offset)  # skips transaction markers
                continue
            if offset < source.read:
                continue  # redelivered after a pause
            if offset > source.read and self._is_beyond_end(source, offset):
                report_skipped(message, "a record with a false offset")  # the broker does not check those in a batch
                self._step_over(source)
                restarted.add(id(source))
                continue

            source.read = offset + 1
            source.after_record = offset + 1
            if source.topic in (FILLS, TARGETS) and is_already_journaled(message):
                continue

            value = message.value()
            _, written_ms = message.timestamp()
            head = head_of(value)
            at = head.observed_at
            if at > source.latest:
                # A record cannot have been observed after it was written, even if it claims so.
                limit = written_ms * NS_PER_MS + NS_PER_S
                source.latest = at if at <= limit else max(source.latest, limit)

            source.held_bytes += size_of(value)
            hold((source.latest, RawRecord(source.topic, source.at.partition, offset, written_ms, value), head, source))

    def _is_beyond_end(self, source: _Source, offset: int) -> bool:
        """Return whether an offset lies at or after its partition's end, where no record can be."""
        _, cached_end = self._consumer.get_watermark_offsets(source.at, cached=True)
        if offset < cached_end:
            return False

        # The client forgets the end when a partition changes its leader, so the leader is asked.
        place = source.topic, source.at.partition
        _, end = bounds_of(self._kafka, [place])[place]
        return offset >= end

    def _step_over(self, source: _Source) -> None:
        """Read on from the next offset. A seek would fail once the client has run past the partition's end."""
        source.read += 1
        self._consumer.incremental_unassign([source.at])
        self._consumer.incremental_assign([TopicPartition(source.at.topic, source.at.partition, source.read)])

    def _pause_and_resume(self) -> None:
        """Pause the partitions of which too much is held, and resume those of which little is left."""
        sources = self._sources.values()
        pause = [source for source in sources if not source.is_paused and source.held_bytes > MAX_HELD_BYTES]
        resume = [source for source in sources if source.is_paused and source.held_bytes < MAX_HELD_BYTES / 4]

        if pause:
            self._consumer.pause([source.at for source in pause])
        if resume:
            self._consumer.resume([source.at for source in resume])
        for source in pause + resume:
            source.is_paused = not source.is_paused

    def ends(self) -> Iterator[tuple[str, int, int]]:
        """Yield topic, partition and end offset of each input, as of the last fetch. Sends no request to Kafka."""
        for (_, n), source in self._sources.items():
            bounds = self._consumer.get_watermark_offsets(source.at, cached=True)
            if bounds is not None:
                _, end = bounds
                yield source.topic, n, end


def size_of(value: bytes | None) -> int:
    """Return the memory that a record with this value takes, in bytes."""
    return len(value or b"") + OVERHEAD_BYTES
