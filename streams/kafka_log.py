"""The event log on Kafka: the topics of one namespace."""

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from heapq import merge
from operator import attrgetter
from typing import TYPE_CHECKING
from zlib import crc32

from confluent_kafka import KafkaException, Message

from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.errors import KafkaError, RecreatedError, UnconfirmedError
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.topics import CONTROL, DEAD_LETTERS, JOURNAL, TARGET_TOPICS, TARGETS, TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.ops.command_outcome import NOT_SENT, CommandOutcome
from quorum.streams.ops.topic_watcher import KafkaFollower, KafkaWatcher
from quorum.streams.transports.kafka.admin import deployment
from quorum.streams.transports.kafka.blocked_partitions import why_commands_wait
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.permissions import explain_failure
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import (
    TIMEOUT_S,
    Reader,
    newest_first,
    newest_position,
    offset_at,
    read_back,
    read_journal,
)
from quorum.streams.transports.kafka.records import events_of, heads_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.topic_check import check_topics
from quorum.streams.transports.kafka.wire import BY_BOOK, PartitionId
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.desk.snapshots import restore
from quorum.streams.workers.executor.topics import history
from quorum.streams.workers.sequencer.intake import ADDRESSED

if TYPE_CHECKING:
    from quorum.connectors.feeds.protocol import Stream
    from quorum.runs.event_search import Marks, SearchSpan
    from quorum.schemas.events.control import Command
    from quorum.schemas.events.placements import DifferenceFound
    from quorum.streams.workers.desk.book_runner import BookRunner

POLL_S = 0.2
MAX_SEARCHED = 20_000
"""Number of newest records in a partition that are searched for a stream's last event."""
MAX_FOUND_IN = 500_000
"""Maximum number of records that `find` reads back per partition. Older ones are looked up in the lake."""
MAX_DISORDER_NS = 10 * NS_PER_MIN
"""Maximum time in ns by which records of a partition are out of order."""


class KafkaLog(EventLog):
    """The event log on Kafka. Each call opens its own connection, and none is kept between calls."""

    errors = (KafkaError, KafkaException)

    def __init__(self, kafka: Kafka) -> None:
        self.kafka = kafka
        self.where = f"Kafka at {kafka.bootstrap}"
        self.address = kafka.address

    def deployment(self) -> str:
        return deployment(self.kafka)

    def why_failed(self, part: str, error: BaseException) -> str:
        return explain_failure(self.kafka, part, error)

    def hazards(self) -> list[str]:
        return check_topics(self.kafka).lines()

    def admit(self, books: Sequence[str]) -> None:
        if books and (findings := check_topics(self.kafka)).unsafe:
            for book in books:
                if book not in newest_position(self.kafka, partition_of(book)).seqs:
                    findings.refuse(f"the new book {book}")

    def publisher(self, clock: Callable[[], int] = time.time_ns) -> KafkaPublisher:
        return KafkaPublisher(self.kafka, clock)

    def submit(self, command: Command, until: float) -> CommandOutcome:
        try:
            bounds = bounds_of(self.kafka, [(JOURNAL, partition_of(command.key)), (DEAD_LETTERS, 0)])
        except KafkaError as error:
            raise KafkaError(f"{NOT_SENT}; try again: {error}") from None
        try:
            self.publisher().publish([command])
        except UnconfirmedError as error:
            return CommandOutcome(unknown=str(error))
        try:
            return self._await_entry(command, {place: high for place, (_, high) in bounds.items()}, until)
        except self.errors as error:
            return CommandOutcome(unknown=str(error))

    def _await_entry(self, command: Command, starts: dict[PartitionId, int], until: float) -> CommandOutcome:
        with Reader(self.kafka, starts, group="operator", reset="earliest") as reader:
            while time.monotonic() < until:
                for message in reader.gather(POLL_S, 1_000):
                    if found := (_in_journal if reader.topic_of(message) == JOURNAL else _refusal)(message, command.id):
                        return found
        return CommandOutcome(blocked=why_commands_wait(self.kafka))

    def events(self, topic: str, book: str) -> Iterator[Event]:
        for place in self._reachable(_places(self.kafka, topic, book)):
            for message in read_back(self.kafka, *place, 0):
                yield from _events_in([message], topic, book)

    def inputs(self) -> Iterator[RawRecord]:
        for (topic, n), (low, high) in bounds_of(self.kafka, current_partitions(self.kafka, ADDRESSED)).items():
            for message in read_back(self.kafka, topic, n, low, high, reached=high):
                yield RawRecord(topic, n, message.offset() or 0, message.timestamp()[1], message.value())

    def inputs_read(self, book: str) -> dict[PartitionId, int]:
        return newest_position(self.kafka, partition_of(book)).by_partition()

    def newest(self, topic: str, book: str = "") -> Iterator[list[Event]]:
        for place in self._reachable(_places(self.kafka, topic, book)):
            for block in newest_first(self.kafka, *place):
                yield _events_in(block, topic, book)

    def newest_of(self, streams: Sequence[Stream]) -> Iterator[Event]:
        """Yield recent market data and texts of these streams, newest first.

        Only the last `MAX_SEARCHED` records of each partition are searched. Every partition is searched, because adding
        partitions moves a key and leaves its older records behind.
        """
        places = current_partitions(self.kafka, (TOPIC_OF[kind] for kind, _ in streams))
        used = [place for place, (low, high) in bounds_of(self.kafka, places).items() if high > low] if places else []
        for topic, count in Counter(topic for topic, _ in places).items():
            written_ms = {stream: 0 for stream in streams if TOPIC_OF[stream[0]] == topic}
            likely = {crc32(key.encode()) % count for _, key in written_ms}  # as librdkafka partitions keys
            ordered = sorted((place for place in used if place[0] == topic), key=lambda place: place[1] not in likely)
            found = [[*self._search(place, written_ms)] for place in ordered]
            yield from merge(*found, key=attrgetter("observed_at"), reverse=True)

    def _search(self, place: PartitionId, written_ms: dict[Stream, int]) -> Iterator[Event]:
        """Yield some streams' events, newest first, while the partition may have one after `written_ms`. Update it."""
        searched = 0
        for block in filter(None, newest_first(self.kafka, *place)):
            for message in reversed(block):
                if (event := read_trusted(message, Event)) and (stream := (type(event), event.key)) in written_ms:
                    written_ms[stream] = max(written_ms[stream], message.timestamp()[1])
                    yield event
            searched += len(block)
            if block[0].timestamp()[1] <= min(written_ms.values()) or searched >= MAX_SEARCHED:
                return

    def journal(self, book: str, host: BookRunner | None = None) -> Iterator[list[Event]]:
        start = 0 if host is None else restore(self.kafka, partition_of(book), {book: host})[book]
        return read_journal(self.kafka, book, start)

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        """Yield the events of these types that contain one of the byte strings `marks`, one partition at a time."""
        topic = TOPIC_OF[types[0]]
        for place in self._reachable(current_partitions(self.kafka, TARGET_TOPICS if topic == TARGETS else [topic])):
            read = 0
            for block in newest_first(self.kafka, *place):
                marked = (each for each in reversed(block) if any(mark in (each.value() or b"") for mark in marks))
                events = (read_trusted(each, Event) for each in marked)
                yield from (event for event in events if isinstance(event, types))
                read += len(block)
                is_past = block and span is not None and block[0].timestamp()[1] * NS_PER_MS < span.lo - MAX_DISORDER_NS
                if read >= MAX_FOUND_IN or is_past:
                    break

    def tail(self, topic: str, book: str = "", since: int = 0) -> KafkaTail:
        return KafkaTail(self.kafka, topic, book, since)

    def watcher(self, newest: Mapping[str, int] | None = None) -> KafkaWatcher:
        return KafkaWatcher(self.kafka, newest)

    def follower(self, history_s: float) -> KafkaFollower:
        return KafkaFollower(self.kafka, history_s)

    def executions(self, book: str) -> tuple[list[Event], list[DifferenceFound]]:
        found = history(self.kafka, book)
        return found.events, list(found.unreported)

    def _reachable(self, places: list[PartitionId]) -> list[PartitionId]:
        """Return the places, or raise a KafkaError that says why they cannot be read. A consumer's own does not."""
        bounds_of(self.kafka, places)
        return places


class KafkaTail:
    """Follows the partitions of a topic that may contain a book's events. It connects with the first read."""

    def __init__(self, kafka: Kafka, topic: str, book: str, since: int) -> None:
        self._kafka = kafka
        self._topic = topic
        self._book = book
        self._since_ms = since // NS_PER_MS
        self._next: dict[PartitionId, int] = {}
        self._reader: Reader | None = None

    def catch_up(self) -> Iterator[list[Event]]:
        bounds = bounds_of(self._kafka, _places(self._kafka, self._topic, self._book))
        waited_s = 0.0
        while any(self._next.get(place, 0) < end for place, (_, end) in bounds.items()):
            before = self._next
            yield self.poll(POLL_S)
            waited_s = waited_s + POLL_S if self._next == before else 0.0
            if waited_s >= TIMEOUT_S:
                name = self._kafka.name(self._topic)
                raise KafkaError(f"no records from {name} for {TIMEOUT_S:g} s; check the broker")

    def poll(self, wait_s: float) -> list[Event]:
        if not self._next:
            self._next = dict.fromkeys(_places(self._kafka, self._topic, self._book), 0)
        if self._since_ms:
            self._next = {place: offset_at(self._kafka, *place, self._since_ms) for place in self._next}
            self._since_ms = 0
        if self._reader is None:
            self._reader = Reader(
                self._kafka, self._next, group="registry", reset="earliest", finds_ends=True, follows=True
            )
        try:
            records = self._reader.poll(wait_s, 1_000)
        except KafkaError as error:
            if isinstance(error, RecreatedError):
                self._next = {}
            self.close()  # the next reader repeats the records that came with the error
            raise
        self._next = dict(self._reader.offsets)
        return _events_in(records, self._topic, self._book)

    def close(self) -> None:
        if self._reader is not None:
            self._reader.close()
            self._reader = None


def _places(kafka: Kafka, topic: str, book: str) -> list[PartitionId]:
    return [(topic, partition_of(book))] if book and topic in BY_BOOK else current_partitions(kafka, [topic])


def _events_in(records: Sequence[Message], topic: str, book: str) -> list[Event]:
    """Return the events in records: a book's, or all."""
    return [each for message in records for each in events_of(message, topic) if not book or each.book == book]


def _in_journal(message: Message, event_id: str) -> CommandOutcome | None:
    return next((CommandOutcome(seq=head.seq) for head in heads_of(message) if head.id == event_id), None)


def _refusal(message: Message, event_id: str) -> CommandOutcome | None:
    """Return the refusal of the event, if this is its dead letter: the letter's key is the id of the event."""
    letter = read_trusted(message, RecordRefused)
    if letter is not None and letter.key == event_id[:100] and letter.position.startswith(f"{CONTROL}/"):
        return CommandOutcome(refused=letter.reason)
    return None
