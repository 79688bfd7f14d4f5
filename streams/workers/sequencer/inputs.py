"""Reads the input topics and merges a backlog by time.

Records that are on the inputs when reading begins, when one arrives late, or when `extend_backlog` is called, form a
backlog. Kafka returns partitions in any order, so their records are buffered and merged by `observed_at`. The backlog
comes out in order as far as each partition is in order itself. A partition that runs ahead is paused, which bounds
memory. One that cannot be read does not hold up the others. Commands and fills may overtake a backlog; see
`overtaking.py`.
"""

import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from logging import getLogger
from operator import attrgetter
from typing import Any, Literal

import msgspec
from confluent_kafka import KafkaError as Code
from confluent_kafka import KafkaException, TopicPartition

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.codec import parse
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import CONTROL, FILL_TOPICS, FILLS, TARGETS, Topic
from quorum.streams.pace import MAX_URGENT_WAIT_S, URGENT_TOPICS, count_at_once
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.reading import Reader, no_records_message
from quorum.streams.transports.kafka.records import is_already_journaled, report_skipped
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import PRICE_TYPES_BY_TOPIC, PUBLIC, head_of
from quorum.streams.workers.sequencer.overtaking import LONG_BACKLOG_RECORDS, UrgentReader

MAX_RECORDS = 5_000
"""Maximum number of records per poll."""
MAX_BUFFERED_BYTES = 6_000_000
"""Buffered bytes of one partition above which it is paused. It resumes below a quarter of this."""
CONSUMER_SETTINGS: dict[str, Any] = {
    "reconnect_backoff_max_ms": 1_000,
    "max_partition_fetch_bytes": 262_144,
    "queued_max_messages_kbytes": 2_048,
}
"""Small fetches let the partitions take turns, so that few are paused. A pause throws away what was prefetched."""
OVERHEAD_BYTES = 400
"""Memory that a record takes besides its value, in bytes."""
IDLE_TIMEOUT_S = 30.0
"""Seconds without new records after which a backlog goes on without the partitions that deliver none."""
LATE_NS = NS_PER_S
"""Age in ns above which a record has been delayed, so that other partitions may still have older ones."""
CHECK_EVERY_S = 5.0
"""Seconds between checks that no input topic has been deleted, and between searches for a backlog."""
_UNKNOWN_END = -1
"""What the Kafka client reports as the end of a partition that it does not know."""
log = getLogger("quorum.inputs")
_merge_time_of = attrgetter("merge_time")
Offsets = tuple[int, ...]
"""An offset for each input partition, in the order of `InputPartitions.partitions`."""


class _Source(msgspec.Struct):
    """How far one input partition has been read."""

    topic_partition: TopicPartition
    """The partition as the Kafka client names it."""
    topic: str
    fetch_offset: int
    """The next offset that is expected from Kafka."""
    backlog_end: int
    """The offset at which the backlog ends."""
    next_offset_to_hand_out: int
    """The next offset to hand out to the caller. The records from here to `fetch_offset` are in the buffer."""
    price_types: tuple[type[Event], ...]
    """The types of ticks or bars that belong on its topic, if any."""
    merge_time: int = 0
    """The time of the newest record so far. It never goes back, so the partition keeps its order in a merge."""
    after_last_record: int = 0
    """The offset after the last record that was fetched; 0 before the first."""
    buffered_bytes: int = 0
    is_paused: bool = False
    blocked_offset: int = -1
    """The offset at which it has stopped delivering. No backlog waits for it while `fetch_offset` is there."""


class _Buffered(msgspec.Struct, gc=False):
    """A record that has been fetched and not yet handed out."""

    merge_time: int
    record: RawRecord
    size_bytes: int
    source: _Source


def _start_offset(
    partition: tuple[str, int], saved_offset: int | None, first_offset: int, end_offset: int, *, skips_history: bool
) -> int:
    """Return where to start reading an input partition whose records reach from `first_offset` to `end_offset`.

    That is usually the `saved_offset`. Without one, it is the partition's end if `skips_history`, and else its start.
    """
    if saved_offset is None:
        return end_offset if skips_history else first_offset
    if saved_offset <= end_offset:
        return max(saved_offset, first_offset)  # older records have been deleted

    # The topic was recreated or restored. Old prices and texts are useless, but no fill or command may be missed.
    topic, number = partition
    log.info(
        "an input ends before its saved offset", extra={"topic": topic, "partition": number, "saved": saved_offset}
    )
    is_market_data_or_text = topic in PUBLIC
    return end_offset if is_market_data_or_text else first_offset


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
        """Start reading at the saved `offsets`, by topic and partition. A topic without any begins at `start`.

        The caller has to save `next_offsets`: choosing them again after a restart would skip the records in between,
        because the topic's end has moved. Raises KafkaError if the cluster does not answer.
        """
        self._kafka = kafka
        self._clock = clock
        self.partitions = current_partitions(kafka, (topic.name for topic in topics))
        self._sources: dict[tuple[str, int], _Source] = {}
        """By the topic's name on the cluster, and the partition's number."""
        self._awaited_sources: list[_Source] = []
        """The partitions whose backlog has not been fetched completely."""
        self._buffer: list[_Buffered] = []
        """It is sorted by merge time."""
        self._was_fetch_full = False
        """Whether the last fetch returned as many records as it may, so that more are probably waiting."""
        self._topics_checked_s = time.monotonic()
        self._next_backlog_search_s = self._topics_checked_s
        """The monotonic time from which a late record may cause another search for a backlog."""

        # Each partition's backlog reaches from its start offset to its present end.
        saved_offsets = {
            (topic, int(number)): offset for topic, by_number in offsets.items() for number, offset in by_number.items()
        }
        bounds = bounds_of(kafka, self.partitions, reached=saved_offsets)
        for topic, number in self.partitions:
            first_offset, end_offset = bounds[topic, number]
            # Commands are read from the first record, and so is a partition that was added to a known topic.
            skips_history = start == "latest" and topic != CONTROL and not offsets.get(topic)
            saved_offset = saved_offsets.get((topic, number))
            offset = _start_offset((topic, number), saved_offset, first_offset, end_offset, skips_history=skips_history)

            cluster_topic = kafka.name(topic)
            self._sources[cluster_topic, number] = _Source(
                TopicPartition(cluster_topic, number, offset),
                topic,
                fetch_offset=offset,
                backlog_end=end_offset,
                next_offset_to_hand_out=offset,
                price_types=PRICE_TYPES_BY_TOPIC.get(topic, ()),
            )

        start_offsets = dict(zip(self.partitions, self.next_offsets, strict=True))
        self._reader = Reader(kafka, start_offsets, group="sequencer-inputs", finds_ends=True, **CONSUMER_SETTINGS)
        self._consumer = self._reader.client
        self._urgent_sources = [source for source in self._sources.values() if source.topic in URGENT_TOPICS]
        self._urgent_reader = UrgentReader(kafka)
        self._urgent_waits_since_s: float | None = None
        """Since when a command or a fill has been in the buffer, by the monotonic clock."""
        self._find_awaited_sources()

    def close(self) -> None:
        """Disconnect."""
        self._urgent_reader.close()
        self._reader.close()

    @property
    def next_offsets(self) -> Offsets:
        """The next offset to return from each of `partitions`."""
        return tuple([source.next_offset_to_hand_out for source in self._sources.values()])

    @property
    def checkpoint(self) -> Offsets:
        """The offsets to save: each partition's next offset to hand out, but for fills the one after the last record.

        The transaction markers that follow that record are left out, because a topic restored from the lake lacks them.
        Until a partition of fills has delivered a record, its offset here is 0, so the caller must keep any higher one.
        """
        offsets = []
        for source in self._sources.values():
            if source.topic in FILL_TOPICS:
                offsets.append(min(source.next_offset_to_hand_out, source.after_last_record))
            else:
                offsets.append(source.next_offset_to_hand_out)
        return tuple(offsets)

    @property
    def grown_topics(self) -> list[str]:
        """The topics that have got further partitions. Only new `InputPartitions` read those."""
        return self._reader.grown_topics

    def current_ends(self) -> Offsets:
        """Ask Kafka for the end offset of each partition. Any thread may call this. Raises KafkaError."""
        reached = dict(zip(self.partitions, self.next_offsets, strict=True))
        bounds = bounds_of(self._kafka, self.partitions, reached=reached)
        end_offsets = {partition: end_offset for partition, (_, end_offset) in bounds.items()}
        return tuple([end_offsets[partition] for partition in self.partitions])

    def cached_ends(self) -> Iterator[tuple[str, int, int]]:
        """Yield topic, partition and end offset of each input, as of the last fetch. Sends no request to Kafka."""
        for (_, number), source in self._sources.items():
            bounds = self._consumer.get_watermark_offsets(source.topic_partition, cached=True)
            if bounds is not None:
                _, end_offset = bounds
                yield source.topic, number, end_offset

    def extend_backlog(self, end_offsets: Offsets) -> None:
        """Treat all records before `end_offsets` as a backlog, which is merged across partitions by time."""
        for source, end_offset in zip(self._sources.values(), end_offsets, strict=True):
            source.backlog_end = max(source.backlog_end, end_offset)
        self._find_awaited_sources()

    def _find_awaited_sources(self) -> None:
        """Find the partitions whose backlog has not been fetched completely, and restart the timeout for them.

        A partition that has once run into that timeout is not awaited again until it moves past its `blocked_offset`.
        """
        self._awaited_sources = [
            source
            for source in self._sources.values()
            if source.fetch_offset < source.backlog_end and source.fetch_offset != source.blocked_offset
        ]
        self._backlog_progressed_s = time.monotonic()

    @property
    def is_behind(self) -> bool:
        """Whether more records are known to be waiting."""
        return bool(self._awaited_sources or self._buffer or self._was_fetch_full)

    def poll(self, wait_s: float, *, only_urgent: bool = False) -> list[RawRecord]:
        """Return the next input records in order of time. If there are none, wait up to `wait_s` for one.

        Commands and fills come ahead of older records if they would wait too long. With `only_urgent`, nothing else is
        returned.
        """
        if only_urgent or self._ready_count() == 0:
            self._fetch(wait_s)

        # Usually this poll returns everything, and there is nothing to overtake.
        is_more_coming = self._awaited_sources or self._was_fetch_full
        leaves_records = only_urgent or is_more_coming or self._count_at_once() < len(self._buffer)
        if leaves_records:
            self._fetch_urgent()
        else:
            self._urgent_reader.on_caught_up()

        if leaves_records and self._must_urgent_overtake(only_urgent=only_urgent):
            records = self._pop_urgent()
        elif only_urgent:
            records = []
        else:
            records = self._pop_oldest(min(self._ready_count(), self._count_at_once()))
        self._time_urgent_wait()

        # Once a partition has nothing buffered, its offset also passes what was skipped, such as transaction markers.
        for source in self._sources.values():
            if source.buffered_bytes == 0:
                source.next_offset_to_hand_out = source.fetch_offset
        self._pause_and_resume()
        return records

    def _ready_count(self) -> int:
        """Return how many buffered records can be returned now because nothing older can still arrive."""
        if not self._awaited_sources:
            return len(self._buffer)
        complete_until = min(source.merge_time for source in self._awaited_sources)
        return bisect_right(self._buffer, complete_until, key=_merge_time_of)

    def _count_at_once(self) -> int:
        """Return how many buffered records one poll may return, so that a command never waits long behind them."""
        has_only_prices = not any(source.buffered_bytes for source in self._sources.values() if not source.price_types)
        if has_only_prices:
            return min(len(self._buffer), MAX_RECORDS)
        return count_at_once([item.record for item in self._buffer[:MAX_RECORDS]])

    def _pop_oldest(self, count: int) -> list[RawRecord]:
        """Remove the oldest `count` records from the buffer, and return them."""
        popped = self._buffer[:count]
        self._buffer = self._buffer[count:]
        return self._hand_out(popped)

    def _hand_out(self, popped: Sequence[_Buffered]) -> list[RawRecord]:
        """Move each partition's offset past the items that were just removed from the buffer. Return their records."""
        if self._buffer:
            for item in popped:
                item.source.next_offset_to_hand_out = item.record.offset + 1
                item.source.buffered_bytes -= item.size_bytes
        else:  # the usual case needs no work for each record: `poll` moves the offsets of empty partitions
            for source in self._sources.values():
                source.buffered_bytes = 0
        return [item.record for item in popped]

    # Overtaking

    def _fetch_urgent(self) -> None:
        """Fetch the new commands and fills into the buffer during a backlog, through their separate consumer."""
        fetch_offsets = {
            (source.topic, source.topic_partition.partition): source.fetch_offset for source in self._urgent_sources
        }
        messages = self._urgent_reader.fetch(fetch_offsets) if fetch_offsets else []
        if messages:
            offset_sum_before_fetch = sum(source.fetch_offset for source in self._awaited_sources)
            self._add_to_buffer(messages)
            self._buffer.sort(key=_merge_time_of)
            self._update_awaited_sources(offset_sum_before_fetch)

    @property
    def _has_urgent_buffered(self) -> bool:
        return any(source.buffered_bytes for source in self._urgent_sources)

    def _time_urgent_wait(self) -> None:
        """Start the clock if a poll has left a command or a fill in the buffer, and stop it if none is left."""
        if not (self._buffer and self._has_urgent_buffered):
            self._urgent_waits_since_s = None
        elif self._urgent_waits_since_s is None:
            self._urgent_waits_since_s = time.monotonic()

    def _must_urgent_overtake(self, *, only_urgent: bool) -> bool:
        """Return whether the buffer has commands or fills that must go ahead of older records now."""
        if not self._has_urgent_buffered:
            return False
        waits_since_s = self._urgent_waits_since_s
        if waits_since_s is not None and time.monotonic() - waits_since_s >= MAX_URGENT_WAIT_S:
            return True

        # Before their time is up, they go only together, so that a kill comes after the fills that preceded it.
        if any(source.topic in URGENT_TOPICS for source in self._awaited_sources):
            return False
        sources = self._sources.values()
        waiting_count = sum(max(source.backlog_end - source.next_offset_to_hand_out, 0) for source in sources)
        return only_urgent or waiting_count >= LONG_BACKLOG_RECORDS

    def _pop_urgent(self) -> list[RawRecord]:
        """Remove the commands and fills from the buffer, and return them in order of time."""
        popped = [item for item in self._buffer if item.source.topic in URGENT_TOPICS]
        self._buffer = [item for item in self._buffer if item.source.topic not in URGENT_TOPICS]
        records = self._hand_out(popped)

        # A partition that has delivered nothing yet has the merge time 0, and counts as very old.
        waiting_times = [source.merge_time for source in self._awaited_sources if source.topic not in URGENT_TOPICS]
        waiting_times += map(_merge_time_of, self._buffer[:1])
        if waiting_times:
            for record in records:
                record.oldest_overtaken_at = max(min(waiting_times), 1)
        return records

    # Fetching

    def _fetch(self, wait_s: float) -> None:
        """Fetch more records into the buffer, sort it by time, and update which partitions the backlog waits for."""
        self._reader.watch.check()  # raises if an input topic has been recreated
        messages = self._consume(wait_s)
        self._was_fetch_full = len(messages) >= MAX_RECORDS

        # Offsets only grow, so comparing their sum before and after shows whether any awaited partition has moved.
        offset_sum_before_fetch = sum(source.fetch_offset for source in self._awaited_sources)
        self._add_to_buffer(messages)
        if time.monotonic() - self._topics_checked_s > CHECK_EVERY_S:
            self._raise_if_truncated()
        self._buffer.sort(key=_merge_time_of)  # stable: records of the same time stay in order of arrival

        # If a record was delayed, other partitions may still have older ones.
        if not self._awaited_sources and self._should_search_for_backlog():
            self.extend_backlog(self.current_ends())
            self._next_backlog_search_s = time.monotonic() + CHECK_EVERY_S

        self._update_awaited_sources(offset_sum_before_fetch)

    def _consume(self, wait_s: float) -> list[Any]:
        """Return the Kafka messages that have arrived. If there are none, wait up to `wait_s` for the first."""
        messages = self._consumer.consume(MAX_RECORDS, 0)
        if not messages and wait_s:
            first_message = self._consumer.poll(wait_s)  # `consume` would wait for a full batch
            if first_message is not None:
                messages = [first_message, *self._consumer.consume(MAX_RECORDS - 1, 0)]
        return messages

    def _update_awaited_sources(self, offset_sum_before_fetch: int) -> None:
        """Stop waiting for the partitions whose backlog is fetched, and for the others if none has moved for too long.

        Offsets only grow, so a change in the sum of the awaited partitions' offsets shows that one of them has moved.
        """
        if offset_sum_before_fetch != sum(source.fetch_offset for source in self._awaited_sources):
            self._backlog_progressed_s = time.monotonic()

        self._awaited_sources = [source for source in self._awaited_sources if source.fetch_offset < source.backlog_end]
        if self._awaited_sources and time.monotonic() - self._backlog_progressed_s > IDLE_TIMEOUT_S:
            self._stop_awaiting_blocked()

    def _stop_awaiting_blocked(self) -> None:
        """Let the backlog go on without the partitions that deliver nothing although they are not paused."""
        self.current_ends()  # raises if the broker is at fault
        for source in self._awaited_sources:
            if not source.is_paused:
                source.blocked_offset = source.fetch_offset
                partition = source.topic_partition
                log.error(no_records_message(partition.topic, partition.partition, source.fetch_offset))
        self._find_awaited_sources()

    def _should_search_for_backlog(self) -> bool:
        """Return whether the oldest buffered record was delayed, so that other partitions may have older ones."""
        # Searches are spaced out, because all records of a sender with a slow clock look delayed.
        if not self._buffer or time.monotonic() < self._next_backlog_search_s:
            return False
        oldest_record = self._buffer[0].record
        return self._clock() - oldest_record.timestamp_ms * NS_PER_MS > LATE_NS

    def _raise_if_truncated(self) -> None:
        """Raise KafkaError if a topic that had records is gone or has shrunk. A new reader then starts it again."""
        self._topics_checked_s = time.monotonic()

        # The client does not always report this. It only stops fetching, and knows no end of the partition any more.
        sources = self._sources.values()
        cached_ends = {(topic, number): end_offset for topic, number, end_offset in self.cached_ends()}
        has_lost_an_end = any(
            source.fetch_offset > 0
            and cached_ends.get((source.topic, source.topic_partition.partition)) == _UNKNOWN_END
            for source in sources
        )
        if not has_lost_an_end:
            return

        for source, end_offset in zip(sources, self.current_ends(), strict=True):
            if end_offset < source.fetch_offset:
                raise KafkaError(f"topic {source.topic} was recreated or truncated while it was being read")

    def _add_to_buffer(self, messages: Sequence[Any]) -> None:  # noqa: C901 - see the docstring
        """Append fetched Kafka messages to the buffer, each with the time by which it is merged.

        Marks of a partition's end, redelivered records, records with forged offsets and copies of journaled records are
        left out. Every tick passes through the loop, so its steps are not split into further calls.
        """
        sources = self._sources
        append_to_buffer = self._buffer.append
        refetching = set[int]()  # the `id` of each source whose remaining messages will be fetched again
        for message in messages:
            partition = message.partition()
            source = sources[message.topic(), partition]
            offset = message.offset()
            if refetching and id(source) in refetching:
                continue

            # The client reports a partition's end as an error.
            error = message.error()
            if error is not None:
                if error.code() != Code._PARTITION_EOF:  # noqa: SLF001 - the binding's own name for it
                    raise KafkaException(error)
                source.fetch_offset = max(source.fetch_offset, offset)  # skips transaction markers
                continue
            if offset < source.fetch_offset:
                continue  # redelivered after a pause

            # The broker does not check the offsets inside a batch, so a producer can forge them.
            if offset > source.fetch_offset and self._is_beyond_end(source, offset):
                report_skipped(message, "a record with a false offset")
                self._skip_one_offset(source)
                refetching.add(id(source))
                continue

            source.fetch_offset = offset + 1
            source.after_last_record = offset + 1
            if source.topic in (FILLS, TARGETS) and is_already_journaled(message):
                continue  # a copy, which is there only for the topic's other readers

            value = message.value()
            _, written_ms = message.timestamp()

            # A tick or a bar is parsed here, and never again. Of any other record, only the time is needed yet.
            price = parse(value) if source.price_types and value else None
            if price is not None and type(price) in source.price_types:
                observed_at = price.observed_at
            else:
                price = None
                observed_at = head_of(value).observed_at

            # A partition's merge time never goes back, so that its records keep their order.
            if observed_at > source.merge_time:
                # A record cannot have been observed after it was written, whatever it claims. It gets 1 s of leeway.
                latest_plausible = written_ms * NS_PER_MS + NS_PER_S
                if observed_at <= latest_plausible:
                    source.merge_time = observed_at
                else:
                    source.merge_time = max(source.merge_time, latest_plausible)

            size_bytes = len(value or b"") + OVERHEAD_BYTES
            source.buffered_bytes += size_bytes
            record = RawRecord(source.topic, partition, offset, written_ms, value, None, price)
            append_to_buffer(_Buffered(source.merge_time, record, size_bytes, source))

    def _is_beyond_end(self, source: _Source, offset: int) -> bool:
        """Return whether an offset lies at or after its partition's end, where no record can be."""
        _, cached_end = self._consumer.get_watermark_offsets(source.topic_partition, cached=True)
        if offset < cached_end:
            return False

        # The client forgets the end when a partition changes its leader, so the leader is asked.
        partition = source.topic, source.topic_partition.partition
        _, end_offset = bounds_of(self._kafka, [partition])[partition]
        return offset >= end_offset

    def _skip_one_offset(self, source: _Source) -> None:
        """Read on from the next offset. A seek would fail once the client has run past the partition's end."""
        source.fetch_offset += 1
        self._urgent_reader.close()  # it may have gone on from the false offset too
        partition = source.topic_partition
        self._consumer.incremental_unassign([partition])
        self._consumer.incremental_assign([TopicPartition(partition.topic, partition.partition, source.fetch_offset)])

    def _pause_and_resume(self) -> None:
        """Pause the partitions with too many buffered bytes, and resume those with few, to bound a backlog's memory."""
        sources = self._sources.values()
        to_pause = [source for source in sources if not source.is_paused and source.buffered_bytes > MAX_BUFFERED_BYTES]
        to_resume = [
            source for source in sources if source.is_paused and source.buffered_bytes < MAX_BUFFERED_BYTES / 4
        ]

        if to_pause:
            self._consumer.pause([source.topic_partition for source in to_pause])
        if to_resume:
            self._consumer.resume([source.topic_partition for source in to_resume])
        for source in to_pause + to_resume:
            source.is_paused = not source.is_paused
