"""Reads topics: `Reader` is the only code that connects a consumer, and the functions read ranges with it."""

import time
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from logging import getLogger
from typing import Any, Self, cast

from confluent_kafka import OFFSET_INVALID, Consumer, KafkaException, Message, TopicPartition
from confluent_kafka import KafkaError as Code

from quorum.schemas.base import Event
from quorum.schemas.errors import BlockedError, KafkaError
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import JOURNAL, PROGRESS
from quorum.streams.transports.kafka.cluster import TopicWatch, wait_until
from quorum.streams.transports.kafka.failover import raise_on_partition_error, retry_during_failover
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.records import checkpoint_of, heads_of, journal_records_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import GROWABLE_TOPICS, PartitionId, SequencerCheckpoint, is_filler

TIMEOUT_S = 30.0
SILENCE_S = 15.0
"""How long `read_to_end` waits without progress before it gives up on the remaining partitions."""
METADATA_TIMEOUT_S = 2.0
GATHER_S = 0.05
SETTLE_S = 60.0
"""How long to wait for other writers' transactions. The broker aborts those of a dead one after about 30 s."""
_NEW_TOPIC_ERROR = "UNKNOWN_TOPIC_OR_PART"
MIN_BLOCK_OFFSETS = 64
"""Offsets searched first for the newest record. Each further block is eight times larger, up to `MAX_BLOCK_OFFSETS`."""
MAX_BLOCK_OFFSETS = 4096
"""Maximum number of offsets per block. A whole block is held in memory."""
MAX_RECORDS = 500
"""Default for the number of records that one read returns."""
log = getLogger("quorum.reading")


def no_records_message(topic: str, partition: int, offset: int) -> str:
    """Return the error message for a partition that has records after `offset` but delivers none."""
    advice = "check the broker and, if it works, see docs/runbook.md#lost-topic"
    return f"no records from {topic}/{partition} after offset {offset}; {advice}"


class Reader:
    """A consumer of committed records. It commits no offsets, and one thread at a time may use it."""

    def __init__(
        self,
        kafka: Kafka,
        starts: Mapping[PartitionId, int] | None = None,
        *,
        group: str = "reader",
        member: str | None = None,
        reset: str = "error",
        finds_ends: bool = False,
        reads_added_partitions: bool = False,
        **settings: Any,  # noqa: ANN401 - librdkafka's own values
    ) -> None:
        """Connect a Kafka consumer, and read each partition in `starts` from its offset on.

        `member` is the worker's name, possibly empty, for a reader that will subscribe to `group`. `reset` says what
        happens at an offset that does not exist: error, earliest or latest. `finds_ends` keeps `at_end` up to date.
        With `reads_added_partitions`, partitions that are later added to an input topic are read too, from their
        first record. `settings` are librdkafka's, with underscores for dots.
        """
        self._kafka = kafka
        self._reads_added_partitions = reads_added_partitions
        config = kafka.consumer(group) if member is None else kafka.member(group, member, reset)
        settings |= {"auto_offset_reset": reset, "enable_partition_eof": finds_ends}
        overrides = {name.replace("_", "."): value for name, value in settings.items()}

        self.client = new_client(Consumer, config | overrides)
        """The consumer itself, for what only one role does, such as pausing partitions or committing offsets."""
        self.watch = TopicWatch(kafka)
        """Detects recreated topics and added partitions. Whoever polls `client` directly has to call its `check`."""
        self.offsets: dict[PartitionId, int] = {}
        """Next offset of each partition. With `finds_ends`, it also passes the transaction markers at the end."""
        self.at_end: set[PartitionId] = set()
        """Partitions that have been read to their end at least once."""
        if starts:
            self.assign(starts)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Disconnect."""
        self.watch.close()
        self.client.close()

    def assign(self, starts: Mapping[PartitionId, int]) -> None:
        """Read these partitions too, from these offsets on."""
        self.offsets |= starts
        self.watch.topics.update(topic for topic, _ in starts)
        self.client.incremental_assign(self._to_topic_partitions(starts))

    def subscribe(self, topics: Collection[str], **callbacks: Callable[[Consumer, list[TopicPartition]], None]) -> None:
        """Share the partitions of these topics with the group. `callbacks` are the client's, such as `on_assign`."""
        self.watch.topics.update(topics)
        self.client.subscribe([*map(self._kafka.name, topics)], **callbacks)

    def poll(self, wait_s: float, limit: int = MAX_RECORDS) -> list[Message]:
        """Return up to `limit` records as soon as there is one, or none after `wait_s`. Raises as `gather` does.

        It may also return none sooner, if it read only placeholders that a restore from the lake wrote to fill offsets.
        """
        self._check_for_topic_changes()
        first_message = self.client.poll(wait_s)
        if first_message is None:
            return []
        already_fetched = self.client.consume(limit - 1, 0) if limit > 1 else ()
        return self._accept_polled([first_message, *already_fetched])

    def gather(self, wait_s: float, limit: int = MAX_RECORDS) -> list[Message]:
        """Return the records that arrive within `wait_s`, or sooner if there are `limit`.

        Raises KafkaError if the client reports an error. The records that came with it are lost to this reader.
        Raises RecreatedError if a topic was replaced; only a new reader can read that.
        """
        self._check_for_topic_changes()
        return self._accept_polled(self.client.consume(limit, wait_s))

    @property
    def grown_topics(self) -> list[str]:
        """The topics that have gained partitions: those whose last partition this reader does not read."""
        return [
            topic
            for topic, partition_count in self.watch.partitions.items()
            if topic in GROWABLE_TOPICS and partition_count and (topic, partition_count - 1) not in self.offsets
        ]

    def _check_for_topic_changes(self) -> None:
        """Raise RecreatedError if a topic was replaced, and start to read added partitions if this reader does that."""
        self.watch.check()
        if not self._reads_added_partitions:
            return

        for topic in self.grown_topics:
            del self.watch.partitions[topic]  # if this attempt fails, the watch's next check causes another
            with suppress(KafkaException):
                # The consumer itself must fetch the metadata, or it would not know the new partitions' leaders.
                full_name = self._kafka.name(topic)
                partitions = self.client.list_topics(full_name, METADATA_TIMEOUT_S).topics[full_name].partitions
                self.assign({(topic, number): 0 for number in partitions if (topic, number) not in self.offsets})

    def read_to_end(self, starts: Mapping[PartitionId, int]) -> Iterator[list[Message]]:
        """Read partitions from the offsets `starts`, and yield batches of records until each has reached its end.

        The reader must have been created with `finds_ends=True`. A partition that stays silent although the broker
        answers is logged and given up, so that it does not hold up the others. Raises KafkaError if the cluster fails.
        """
        self.assign(starts)
        unfinished_offsets = dict(starts)
        give_up_at = time.monotonic() + SILENCE_S
        while unfinished_offsets:
            yield self.gather(GATHER_S, 1_000)

            offsets_before = unfinished_offsets
            unfinished_offsets = {
                partition_id: max(offset, self.offsets[partition_id])
                for partition_id, offset in offsets_before.items()
                if partition_id not in self.at_end
            }

            has_advanced = unfinished_offsets != offsets_before
            if has_advanced:
                give_up_at = time.monotonic() + SILENCE_S
            elif time.monotonic() > give_up_at:
                bounds_of(self._kafka, starts)  # raises if the broker is at fault
                for (topic, partition), offset in unfinished_offsets.items():
                    log.warning(no_records_message(self._kafka.name(topic), partition, offset))
                return

    def topic_of(self, message: Message) -> str:
        """Return a record's topic, without the namespace."""
        return (message.topic() or "").removeprefix(self._kafka.namespace)

    def bounds(self, topic: str, partition: int) -> tuple[int, int]:
        """Return the first available offset and the next one to be written. Raises KafkaException."""
        topic_partition = TopicPartition(self._kafka.name(topic), partition)
        return self._request_with_failover(lambda wait_s: self.client.get_watermark_offsets(topic_partition, wait_s))

    def offsets_at(self, times_ms: Mapping[PartitionId, int]) -> dict[PartitionId, int]:
        """Return each partition's first offset written at or after its time in `times_ms`. Raises KafkaException.

        A partition without such a record is left out.
        """
        queries = self._to_topic_partitions(times_ms)  # the client takes a time in place of the offset
        if not queries:
            return {}
        answers = self._request_with_failover(
            lambda wait_s: raise_on_partition_error(self.client.offsets_for_times(queries, wait_s))
        )
        return {self._partition_id(answer): answer.offset for answer in answers if answer.offset >= 0}

    def committed(self, partition_ids: Iterable[PartitionId]) -> dict[PartitionId, TopicPartition]:
        """Return the consumer group's committed offsets in these partitions, with metadata. Raises KafkaException."""
        queries = self._to_topic_partitions(dict.fromkeys(partition_ids, OFFSET_INVALID))
        answers = self._request_with_failover(
            lambda wait_s: raise_on_partition_error(self.client.committed(queries, wait_s))
        )
        return {self._partition_id(answer): answer for answer in answers}

    def _partition_id(self, topic_partition: TopicPartition) -> PartitionId:
        """Convert the client's `TopicPartition` to a topic without the namespace, and a partition's number."""
        return topic_partition.topic.removeprefix(self._kafka.namespace), topic_partition.partition

    def _request_with_failover[T](self, request: Callable[[float], T]) -> T:
        """Return the answer to a request to the brokers, retrying while a leader changes or a topic is still new."""

        def refresh_and_count_brokers(wait_s: float) -> int:
            return len(self.client.list_topics(timeout=wait_s).brokers)

        return retry_during_failover(request, refresh_and_count_brokers, TIMEOUT_S, _NEW_TOPIC_ERROR)

    def _to_topic_partitions(self, offsets: Mapping[PartitionId, int]) -> list[TopicPartition]:
        """Convert offsets by partition to the client's `TopicPartition`s, whose topics include the namespace."""
        return [
            TopicPartition(self._kafka.name(topic), partition, offset) for (topic, partition), offset in offsets.items()
        ]

    def _accept_polled(self, messages: list[Message]) -> list[Message]:
        """Advance `offsets` and `at_end` past what the client has returned, and return the real records among it.

        The client also returns errors and the ends of partitions as messages. Raises KafkaError for an error.
        """
        records = []
        for message in messages:
            error = message.error()
            offset = cast("int", message.offset())
            partition_id = self.topic_of(message), cast("int", message.partition())
            if error is None:
                if not is_filler(message.key(), message.value()):
                    records.append(message)
                self.offsets[partition_id] = offset + 1
            elif error.code() == Code._PARTITION_EOF:  # noqa: SLF001 - the binding's own name for it
                self.offsets[partition_id] = offset
                self.at_end.add(partition_id)
            else:
                topic, partition = partition_id
                location = f"{message.topic()}/{partition}: " if topic else ""
                raise KafkaError(f"Kafka at {self._kafka.bootstrap}: {location}{error.str()} ({error.name()})")
        return records


def read_partition(
    kafka: Kafka, topic: str, partition: int, start: int, end: int | None = None, *, known_end: int | None = None
) -> Generator[Message]:
    """Yield a partition's committed records at the offsets [start, end), or up to its current end.

    During a change of leader, a broker may report the partition's end too early. So an end counts only from the offset
    `known_end` on, which the partition is known to have reached. By default, that is asked for first.
    Raises KafkaError if no records arrive.
    """
    partition_id = topic, partition
    if end is not None and start >= end:
        return
    if known_end is None:
        _, known_end = bounds_of(kafka, [partition_id], TIMEOUT_S)[partition_id]

    next_offset = start
    with Reader(kafka, {partition_id: start}, reset="earliest", finds_ends=True) as reader:
        while end is None or next_offset < end:
            reader.at_end.clear()
            records = reader.poll(TIMEOUT_S, 1)  # one by one, so that no record after `end` can cause an error

            is_stuck = not records and not reader.at_end and reader.offsets[partition_id] == next_offset
            if is_stuck:
                bounds_of(kafka, [partition_id])  # raises if the broker is at fault
                raise BlockedError(no_records_message(kafka.name(topic), partition, next_offset))
            next_offset = reader.offsets[partition_id]

            # A new leader shows an early end until its replicas have caught up, and a replaced one until it steps
            # down. So an end before `known_end` does not count.
            if reader.at_end and next_offset >= known_end:
                return
            # Offsets have gaps, so the record may lie beyond `end`.
            if end is None or next_offset <= end:
                yield from records


def read_events[E: Event](kafka: Kafka, topic: str, partition: int, event_type: type[E], start: int = 0) -> Iterator[E]:
    """Yield a partition's events of one type, from the offset `start` up to its current end."""
    for message in read_partition(kafka, topic, partition, start):
        event = read_trusted(message, event_type)
        if event is not None:
            yield event


def read_journal(kafka: Kafka, book: str, start: int = 0) -> Iterator[list[Event]]:
    """Yield a book's journal records, one Kafka message's at a time, from an offset to the journal's current end."""
    for message in read_partition(kafka, JOURNAL, partition_of(book), start):
        yield [record for record in journal_records_of(message) if record.book == book]


def bounds(kafka: Kafka, topic: str, partition: int) -> tuple[int, int]:
    """Return the first available offset and the next one to be written."""
    with Reader(kafka) as reader:
        return reader.bounds(topic, partition)


def await_commits(kafka: Kafka, topic: str, partition: int) -> None:
    """Wait until all that is committed in a partition can be read. Raises KafkaError after `SETTLE_S`.

    Another writer's open transaction hides every record after its first.
    """
    if not wait_for_commits(kafka, topic, partition, SETTLE_S):
        advice = "see docs/runbook.md#blocked-partition"
        raise KafkaError(f"a transaction on {topic}/{partition} has been open for {SETTLE_S:g} s; {advice}")


def wait_for_commits(kafka: Kafka, topic: str, partition: int, timeout_s: float) -> bool:
    """Wait until the transactions that are now open in a partition have ended. Return False after `timeout_s`."""
    with Reader(kafka, isolation_level="read_uncommitted") as reader:
        _, written_end = reader.bounds(topic, partition)

    def is_all_readable() -> bool:
        _, readable_end = bounds_of(kafka, [(topic, partition)])[topic, partition]
        return readable_end >= written_end

    return wait_until(is_all_readable, timeout_s)


def read_hidden(kafka: Kafka, topic: str, partition: int) -> Iterator[Message]:
    """Yield a partition's records from its oldest open transaction on, whether committed, aborted or neither."""
    partition_id = topic, partition
    _, readable_end = bounds_of(kafka, [partition_id], TIMEOUT_S)[partition_id]
    with Reader(kafka, reset="earliest", finds_ends=True, isolation_level="read_uncommitted") as reader:
        for messages in reader.read_to_end({partition_id: readable_end}):
            yield from messages


def offset_at(kafka: Kafka, topic: str, partition: int, since_ms: int) -> int:
    """Return the first offset written at or after a time, or the end of the partition if there is none."""
    with Reader(kafka) as reader:
        if offsets := reader.offsets_at({(topic, partition): since_ms}):
            return offsets[topic, partition]
        _, end = reader.bounds(topic, partition)
        return end


def newest_checkpoint(kafka: Kafka, partition: int) -> SequencerCheckpoint:
    """Return the sequencer's newest checkpoint in a partition of the journal; an empty one if there is none."""
    _offset, checkpoint = newest_checkpoint_with_offset(kafka, partition)
    return checkpoint


def newest_checkpoint_with_offset(kafka: Kafka, partition: int) -> tuple[int, SequencerCheckpoint]:
    """Return the offset of the newest message that a sequencer wrote to a journal partition, and its checkpoint."""
    for message in read_backwards(kafka, JOURNAL, partition):
        if checkpoint := checkpoint_of(message):
            return cast("int", message.offset()), checkpoint
    return 0, SequencerCheckpoint()


def start_of_book(kafka: Kafka, book: str) -> int:
    """Return a journal offset shortly before a book's first record, or 0 if it cannot be found.

    The book may have joined a partition that is years old, and reading that from offset 0 would take long.
    """
    partition = partition_of(book)
    low, high = bounds(kafka, JOURNAL, partition)
    if high - low <= MAX_BLOCK_OFFSETS:
        return 0

    # Every checkpoint since the book joined has its `seq`, and no earlier one does. So bisection finds its start.
    while high - low > MAX_BLOCK_OFFSETS:
        middle = (low + high) // 2
        checkpoint = _first_checkpoint_from(kafka, partition, middle)
        if checkpoint is None or checkpoint.seqs.get(book):
            high = middle
        else:
            low = middle

    # The offset is only safe to use if the book's very first record follows it.
    heads = (head for message in read_partition(kafka, JOURNAL, partition, low) for head in heads_of(message))
    first_seq = next((head.seq for head in heads if head.book == book), 0)
    return low if first_seq == 1 else 0


def _first_checkpoint_from(kafka: Kafka, partition: int, offset: int) -> SequencerCheckpoint | None:
    """Return the sequencer's first checkpoint at or after an offset of a journal partition; None if there is none."""
    checkpoints = map(checkpoint_of, read_partition(kafka, JOURNAL, partition, offset))
    return next(filter(None, checkpoints), None)


def read_backwards(kafka: Kafka, topic: str, partition: int, max_blocks: int | None = None) -> Iterator[Message]:
    """Yield the committed records, newest first."""
    for block in islice(read_blocks_backwards(kafka, topic, partition), max_blocks):
        yield from reversed(block)


def read_blocks_backwards(kafka: Kafka, topic: str, partition: int) -> Iterator[list[Message]]:
    """Yield a partition's committed records in blocks, newest block first. Records within a block are in order.

    The blocks grow, because most callers need only the newest few records.
    """
    first_offset, block_end = bounds(kafka, topic, partition)
    block_size = MIN_BLOCK_OFFSETS
    while block_end > first_offset:
        block_start = max(first_offset, block_end - block_size)
        yield list(read_partition(kafka, topic, partition, block_start, block_end, known_end=block_end))
        block_end = block_start
        block_size = min(block_size * 8, MAX_BLOCK_OFFSETS)


MAX_PROGRESS_BLOCKS = 4
"""Number of blocks of progress records, about 8,800 offsets, searched for a book's newest one."""


def newest_progress(kafka: Kafka, partition: int, books: Iterable[str]) -> dict[str, JournalProcessed]:
    """Return the desk's newest progress for each book. Books without recent progress are left out."""
    missing_books = set(books)
    progress_by_book: dict[str, JournalProcessed] = {}
    for message in read_backwards(kafka, PROGRESS, partition, MAX_PROGRESS_BLOCKS):
        progress = read_trusted(message, JournalProcessed)
        if progress is not None and progress.key in missing_books:  # only the desk keys by the book's name
            progress_by_book[progress.key] = progress
            missing_books.remove(progress.key)
        if not missing_books:
            break
    return progress_by_book
