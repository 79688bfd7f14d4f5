"""Reads topics: `Reader` is the only code that connects a consumer, and the functions read ranges with it."""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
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
from quorum.streams.transports.kafka.failover import persist, without_errors
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.records import entries_of, heads_of, position_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import FOLLOWED, PartitionId, SequencerCheckpoint, is_filler

TIMEOUT_S = 30.0
SILENCE_S = 15.0
METADATA_S = 2.0
GATHER_S = 0.05
SETTLE_S = 60.0
"""How long to wait for other writers' transactions. The broker aborts those of a dead one after about 30 s."""
_NEW_TOPIC = "UNKNOWN_TOPIC_OR_PART"
MIN_BLOCK_OFFSETS = 64
"""Offsets searched first for the newest record. Each further block is eight times larger, up to `MAX_BLOCK_OFFSETS`."""
MAX_BLOCK_OFFSETS = 4096
"""Maximum number of offsets per block. A whole block is held in memory."""
MAX_RECORDS = 500
"""Default for the number of records that one read returns."""
log = getLogger("quorum.reading")


def blocked(topic: str, partition: int, offset: int) -> str:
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
        follows: bool = False,
        **settings: Any,  # noqa: ANN401 - librdkafka's own values
    ) -> None:
        """Connect, and read from `starts` on.

        `member` is the worker's name, possibly empty, for a reader that will subscribe to `group`. `reset` says what
        happens at an offset that is not there: error, earliest or latest. `finds_ends` keeps `at_end` up to date.
        A reader that `follows` also reads the partitions that are added to its inputs, from their first record.
        """
        self._kafka = kafka
        self._follows = follows
        config = kafka.consumer(group) if member is None else kafka.member(group, member, reset)
        settings |= {"auto_offset_reset": reset, "enable_partition_eof": finds_ends}
        self.client = new_client(Consumer, config | {name.replace("_", "."): value for name, value in settings.items()})
        """For what only one role does, such as pausing partitions or committing offsets."""
        self.watch = TopicWatch(kafka)
        """Whoever reads from `client` directly has to call its `check`."""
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
        self.client.incremental_assign(self._partitions(starts))

    def subscribe(self, topics: Collection[str], **callbacks: Callable[[Consumer, list[TopicPartition]], None]) -> None:
        """Share the partitions of these topics with the group. `callbacks` are the client's, such as `on_assign`."""
        self.watch.topics.update(topics)
        self.client.subscribe([*map(self._kafka.name, topics)], **callbacks)

    def poll(self, wait_s: float, limit: int = MAX_RECORDS) -> list[Message]:
        """Return the next records as soon as there is one, or none after `wait_s`. Raises as `gather` does.

        It may also return none sooner, if it read only placeholders that a restore from the lake wrote to fill offsets.
        """
        self._check_topics()
        first = self.client.poll(wait_s)
        return (
            [] if first is None else self._records([first, *(self.client.consume(limit - 1, 0) if limit > 1 else ())])
        )

    def gather(self, wait_s: float, limit: int = MAX_RECORDS) -> list[Message]:
        """Return the records that arrive within `wait_s`, or sooner if there are `limit`.

        Raises KafkaError if the client reports an error. The records that came with it are lost to this reader.
        Raises RecreatedError if a topic was replaced; only a new reader can read that.
        """
        self._check_topics()
        return self._records(self.client.consume(limit, wait_s))

    @property
    def grown_topics(self) -> list[str]:
        """The topics that have gained partitions which this reader does not read."""
        counts = self.watch.partitions.items()
        return [
            topic for topic, count in counts if topic in FOLLOWED and count and (topic, count - 1) not in self.offsets
        ]

    def _check_topics(self) -> None:
        self.watch.check()
        for topic in self.grown_topics if self._follows else ():
            del self.watch.partitions[topic]  # if this attempt fails, the watch's next look causes another
            with suppress(KafkaException):
                name = self._kafka.name(topic)  # the consumer must ask too, or it would not know the new leaders
                numbers = self.client.list_topics(name, METADATA_S).topics[name].partitions
                self.assign({(topic, n): 0 for n in numbers if (topic, n) not in self.offsets})

    def read_to_end(self, starts: Mapping[PartitionId, int]) -> Iterator[list[Message]]:
        """Read partitions from the offsets `starts`, and yield batches of records until each has reached its end.

        The reader must have been created with `finds_ends=True`. A partition that stays silent although the broker
        answers is logged and given up, so that it does not hold up the others. Raises KafkaError if the cluster fails.
        """
        self.assign(starts)
        unfinished = dict(starts)
        until = time.monotonic() + SILENCE_S
        while unfinished:
            yield self.gather(GATHER_S, 1_000)
            before = unfinished
            unfinished = {
                place: max(at, self.offsets[place]) for place, at in before.items() if place not in self.at_end
            }
            if unfinished != before:
                until = time.monotonic() + SILENCE_S
            elif time.monotonic() > until:
                bounds_of(self._kafka, starts)  # raises if the broker is at fault
                for (topic, n), at in unfinished.items():
                    log.warning(blocked(self._kafka.name(topic), n, at))
                return

    def topic_of(self, message: Message) -> str:
        """Return a record's topic, without the namespace."""
        return (message.topic() or "").removeprefix(self._kafka.namespace)

    def bounds(self, topic: str, partition: int) -> tuple[int, int]:
        """Return the first available offset and the next one to be written. Raises KafkaException."""
        place = TopicPartition(self._kafka.name(topic), partition)
        return self._ask(lambda wait_s: self.client.get_watermark_offsets(place, wait_s))

    def offsets_at(self, times_ms: Mapping[PartitionId, int]) -> dict[PartitionId, int]:
        """Return the first offset written at or after each time, where there is one. Raises KafkaException."""
        queries = self._partitions(times_ms)
        namespace = self._kafka.namespace
        found = (
            self._ask(lambda wait_s: without_errors(self.client.offsets_for_times(queries, wait_s))) if queries else []
        )
        return {(each.topic.removeprefix(namespace), each.partition): each.offset for each in found if each.offset >= 0}

    def committed(self, places: Iterable[PartitionId]) -> dict[PartitionId, TopicPartition]:
        """Return the consumer group's committed offsets in these partitions, with metadata. Raises KafkaException."""
        queries = self._partitions(dict.fromkeys(places, OFFSET_INVALID))
        found = self._ask(lambda wait_s: without_errors(self.client.committed(queries, wait_s)))
        return {(each.topic.removeprefix(self._kafka.namespace), each.partition): each for each in found}

    def _ask[T](self, request: Callable[[float], T]) -> T:
        return persist(
            request, lambda wait_s: len(self.client.list_topics(timeout=wait_s).brokers), TIMEOUT_S, _NEW_TOPIC
        )

    def _partitions(self, offsets: Mapping[PartitionId, int]) -> list[TopicPartition]:
        return [TopicPartition(self._kafka.name(topic), n, at) for (topic, n), at in offsets.items()]

    def _records(self, messages: list[Message]) -> list[Message]:
        records = []
        for message in messages:
            error = message.error()
            offset = cast("int", message.offset())
            place = self.topic_of(message), cast("int", message.partition())
            if error is None:
                if not is_filler(message.key(), message.value()):
                    records.append(message)
                self.offsets[place] = offset + 1
            elif error.code() == Code._PARTITION_EOF:  # noqa: SLF001 - the binding's own name for it
                self.offsets[place] = offset
                self.at_end.add(place)
            else:
                where = f"{message.topic()}/{place[1]}: " if place[0] else ""
                raise KafkaError(f"Kafka at {self._kafka.bootstrap}: {where}{error.str()} ({error.name()})")
        return records


def read_back(
    kafka: Kafka, topic: str, partition: int, start: int, end: int | None = None, *, reached: int | None = None
) -> Iterator[Message]:
    """Yield the committed records in [start, end), or up to the current end. Raises KafkaError if none arrive.

    A new leader shows consumers an early end until its followers have caught up, and a replaced one until it steps
    down. So no end counts before the offset that the partition has `reached`. By default, its leader is asked for that.
    """
    place = topic, partition
    if end is not None and start >= end:
        return
    if reached is None:
        _, reached = bounds_of(kafka, [place], TIMEOUT_S)[place]
    with Reader(kafka, {place: start}, reset="earliest", finds_ends=True) as reader:
        while end is None or start < end:
            reader.at_end.clear()
            records = reader.poll(TIMEOUT_S, 1)  # one by one, so that nothing after `end` can fail
            if not (records or reader.at_end) and reader.offsets[place] == start:
                bounds_of(kafka, [place])  # raises if the broker is at fault
                raise BlockedError(blocked(kafka.name(topic), partition, start))
            start = reader.offsets[place]
            if reader.at_end and start >= reached:
                return
            if end is None or start <= end:
                yield from records


def read_events[E: Event](kafka: Kafka, topic: str, partition: int, kind: type[E], start: int = 0) -> Iterator[E]:
    """Yield a partition's events of one type, up to its current end."""
    return (
        event for each in read_back(kafka, topic, partition, start) if (event := read_trusted(each, kind)) is not None
    )


def read_journal(kafka: Kafka, book: str, start: int = 0) -> Iterator[list[Event]]:
    """Yield a book's entries, record by record, from an offset to the journal's current end."""
    for message in read_back(kafka, JOURNAL, partition_of(book), start):
        yield [entry for entry in entries_of(message) if entry.book == book]


def bounds(kafka: Kafka, topic: str, partition: int) -> tuple[int, int]:
    """Return the first available offset and the next one to be written."""
    with Reader(kafka) as reader:
        return reader.bounds(topic, partition)


def await_commits(kafka: Kafka, topic: str, partition: int) -> None:
    """Wait until all that is committed can be read. Another writer's open transaction hides every record after it."""
    with Reader(kafka, isolation_level="read_uncommitted") as reader:
        _, written = reader.bounds(topic, partition)
    if not wait_until(lambda: bounds_of(kafka, [(topic, partition)])[topic, partition][1] >= written, SETTLE_S):
        raise KafkaError(f"a transaction on {topic}/{partition} has been open for {SETTLE_S:g} s; stop its writer")


def offset_at(kafka: Kafka, topic: str, partition: int, since_ms: int) -> int:
    """Return the first offset written at or after a time, or the end of the partition if there is none."""
    with Reader(kafka) as reader:
        found = reader.offsets_at({(topic, partition): since_ms})
        return found[topic, partition] if found else reader.bounds(topic, partition)[1]


def newest_position(kafka: Kafka, partition: int) -> SequencerCheckpoint:
    """Return each book's last entry number and the input offsets, from a journal partition's newest record."""
    return newest_record(kafka, partition)[1]


def newest_record(kafka: Kafka, partition: int) -> tuple[int, SequencerCheckpoint]:
    """Return the offset of a sequencer's newest journal record, and its position, which lists the running books."""
    for message in backwards(kafka, JOURNAL, partition):
        if position := position_of(message):
            return cast("int", message.offset()), position
    return 0, SequencerCheckpoint()


def start_of_book(kafka: Kafka, book: str) -> int:
    """Return a journal offset shortly before a book's first entry, or 0 if it cannot be found.

    The book may have joined a partition that is years old. Every record since then lists it, so bisection finds it.
    """
    partition = partition_of(book)
    low, high = bounds(kafka, JOURNAL, partition)
    if high - low <= MAX_BLOCK_OFFSETS:
        return 0
    while high - low > MAX_BLOCK_OFFSETS:
        middle = (low + high) // 2
        position = next(filter(None, map(position_of, read_back(kafka, JOURNAL, partition, middle))), None)
        low, high = (low, middle) if position is None or position.seqs.get(book) else (middle, high)
    heads = (head for message in read_back(kafka, JOURNAL, partition, low) for head in heads_of(message))
    return low if next((head.seq for head in heads if head.book == book), 0) == 1 else 0


def backwards(kafka: Kafka, topic: str, partition: int, max_blocks: int | None = None) -> Iterator[Message]:
    """Yield the committed records, newest first."""
    for block in islice(newest_first(kafka, topic, partition), max_blocks):
        yield from reversed(block)


def newest_first(kafka: Kafka, topic: str, partition: int) -> Iterator[list[Message]]:
    """Yield the committed records in blocks, newest block first. Records within a block are in order."""
    low, high = bounds(kafka, topic, partition)
    size = MIN_BLOCK_OFFSETS
    while high > low:
        start = max(low, high - size)
        yield list(read_back(kafka, topic, partition, start, high, reached=high))
        high = start
        size = min(size * 8, MAX_BLOCK_OFFSETS)


MAX_PROGRESS_BLOCKS = 4
"""Number of blocks of progress records, about 8,800 offsets, searched for a book's newest one."""


def newest_progress(kafka: Kafka, partition: int, books: Iterable[str]) -> dict[str, JournalProcessed]:
    """Return the desk's newest progress for each book. Books without recent progress are left out."""
    missing = set(books)
    newest: dict[str, JournalProcessed] = {}
    for message in backwards(kafka, PROGRESS, partition, MAX_PROGRESS_BLOCKS):
        progress = read_trusted(message, JournalProcessed)
        if progress is not None and progress.key in missing:  # only the desk uses the book's name as key
            newest[progress.key] = progress
            missing.remove(progress.key)
        if not missing:
            break
    return newest
