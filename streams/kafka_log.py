"""The event log on Kafka: the topics of one namespace."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING
from zlib import crc32

from confluent_kafka import KafkaException, Message

from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.errors import KafkaError, RecreatedError, UnconfirmedError
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.topics import CONTROL, DEAD_LETTERS, JOURNAL, TARGET_TOPICS, TARGETS, TOPIC_OF
from quorum.streams.desk.snapshots import restore
from quorum.streams.event_log import E, EventLog
from quorum.streams.executor.topics import history
from quorum.streams.kafka.admin import deployment
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.permissions import explain_failure
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.reading import TIMEOUT_S, Reader, newest_first, offset_at, read_back, read_journal
from quorum.streams.kafka.records import events_of, heads_of, read_own
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import BY_BOOK, PARTITIONS_OF, Place, places_of
from quorum.streams.ops.command_outcome import NOT_SENT, Outcome
from quorum.streams.ops.topic_watcher import KafkaFollower, KafkaWatcher

if TYPE_CHECKING:
    from quorum.connectors.feeds.protocol import Stream
    from quorum.reports.explain.event_search import Marks, Span
    from quorum.schemas.events.control import Command
    from quorum.schemas.events.placements import DifferenceFound
    from quorum.streams.desk.bookhost import BookHost

POLL_S = 0.2
MAX_SEARCHED = 20_000
"""Number of newest records in a partition that are searched for a stream's last event."""
MAX_FOUND_IN = 500_000
"""Maximum number of records that `find` reads back per partition. Older ones are looked up in the lake."""
MAX_DISORDER_NS = 10 * NS_PER_MIN
"""Maximum time in ns by which records of a partition are out of order."""


class KafkaLog(EventLog):
    """It connects with each call, and keeps no connection."""

    errors = (KafkaError, KafkaException)

    def __init__(self, kafka: Kafka) -> None:
        self.kafka, self.where = kafka, f"Kafka at {kafka.bootstrap}"

    def deployment(self) -> str:
        return deployment(self.kafka)

    def why_failed(self, part: str, error: BaseException) -> str:
        return explain_failure(self.kafka, part, error)

    def publisher(self, clock: Callable[[], int] = time.time_ns) -> Publisher:
        return Publisher(self.kafka, clock)

    def submit(self, command: Command, until: float) -> Outcome:
        try:
            bounds = bounds_of(self.kafka, [(JOURNAL, partition_of(command.key)), (DEAD_LETTERS, 0)])
        except KafkaError as error:
            raise KafkaError(f"{NOT_SENT}; try again: {error}") from None
        try:
            self.publisher().publish([command])
        except UnconfirmedError as error:
            return Outcome(unknown=str(error))
        try:
            return self._await_entry(command, {place: high for place, (_, high) in bounds.items()}, until)
        except self.errors as error:
            return Outcome(unknown=str(error))

    def _await_entry(self, command: Command, starts: dict[Place, int], until: float) -> Outcome:
        with Reader(self.kafka, starts, group="operator", reset="earliest") as reader:
            while time.monotonic() < until:
                for message in reader.gather(POLL_S, 1_000):
                    if found := (_in_journal if reader.topic_of(message) == JOURNAL else _refusal)(message, command.id):
                        return found
        return Outcome()

    def events(self, topic: str, book: str) -> Iterator[Event]:
        for place in self._reachable(_places(topic, book)):
            for message in read_back(self.kafka, *place, 0):
                yield from _events_in([message], topic, book)

    def newest(self, topic: str, book: str = "") -> Iterator[list[Event]]:
        for place in self._reachable(_places(topic, book)):
            for block in newest_first(self.kafka, *place):
                yield _events_in(block, topic, book)

    def newest_of(self, streams: Sequence[Stream]) -> Iterator[Event]:
        """A stream counts as new if it is not among the last `MAX_SEARCHED` records of its partition."""
        for topic, count in PARTITIONS_OF.items():
            wanted = {stream for stream in streams if TOPIC_OF[stream[0]] == topic}
            missing = set(wanted)
            likely = {crc32(key.encode()) % count for _, key in wanted}  # as librdkafka partitions keys
            for partition in sorted(range(count), key=lambda n: n not in likely):
                searched = 0
                for block in newest_first(self.kafka, topic, partition) if missing else ():
                    found = [each for each in _events_in(block, topic, "") if (type(each), each.key) in wanted]
                    yield from reversed(found)
                    missing.difference_update((type(each), each.key) for each in found)
                    searched += len(block)
                    if not missing or searched >= MAX_SEARCHED:
                        break

    def journal(self, book: str, host: BookHost | None = None) -> Iterator[list[Event]]:
        start = 0 if host is None else restore(self.kafka, partition_of(book), {book: host})[book]
        return read_journal(self.kafka, book, start)

    def find(self, marks: Marks, span: Span | None, *types: type[E]) -> Iterator[E]:
        """Search one partition after the other."""
        topic = TOPIC_OF[types[0]]
        for place in self._reachable(places_of(TARGET_TOPICS if topic == TARGETS else [topic])):
            read = 0
            for block in newest_first(self.kafka, *place):
                marked = (each for each in reversed(block) if any(mark in (each.value() or b"") for mark in marks))
                yield from (event for each in marked if isinstance(event := read_own(each, Event), types))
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

    def _reachable(self, places: list[Place]) -> list[Place]:
        """Return the places, or raise a KafkaError that says why they cannot be read. A consumer's own does not."""
        bounds_of(self.kafka, places)
        return places


class KafkaTail:
    """Follows the partitions of a topic that may contain a book's events. It connects with the first read."""

    def __init__(self, kafka: Kafka, topic: str, book: str, since: int) -> None:
        self._kafka, self._topic, self._book, self._since_ms = kafka, topic, book, since // NS_PER_MS
        self._next = dict.fromkeys(_places(topic, book), 0)
        self._reader: Reader | None = None

    def catch_up(self) -> Iterator[list[Event]]:
        bounds, waited_s = bounds_of(self._kafka, self._next), 0.0
        while any(self._next[place] < end for place, (_, end) in bounds.items()):
            before = self._next
            yield self.poll(POLL_S)
            waited_s = waited_s + POLL_S if self._next == before else 0.0
            if waited_s >= TIMEOUT_S:
                name = self._kafka.name(self._topic)
                raise KafkaError(f"no records from {name} for {TIMEOUT_S:g} s; check the broker")

    def poll(self, wait_s: float) -> list[Event]:
        if self._since_ms:
            self._next = {place: offset_at(self._kafka, *place, self._since_ms) for place in self._next}
            self._since_ms = 0
        if self._reader is None:
            self._reader = Reader(self._kafka, self._next, group="registry", reset="earliest", finds_ends=True)
        try:
            records = self._reader.poll(wait_s, 1_000)
        except KafkaError as error:
            if isinstance(error, RecreatedError):
                self._next = dict.fromkeys(self._next, 0)
            self.close()  # the next reader repeats the records that came with the error
            raise
        self._next = dict(self._reader.offsets)
        return _events_in(records, self._topic, self._book)

    def close(self) -> None:
        if self._reader is not None:
            self._reader.close()
            self._reader = None


def _places(topic: str, book: str) -> list[Place]:
    return [(topic, partition_of(book))] if book and topic in BY_BOOK else places_of([topic])


def _events_in(records: Sequence[Message], topic: str, book: str) -> list[Event]:
    """Return the events in records: a book's, or all."""
    return [each for message in records for each in events_of(message, topic) if not book or each.book == book]


def _in_journal(message: Message, event_id: str) -> Outcome | None:
    return next((Outcome(seq=head.seq) for head in heads_of(message) if head.id == event_id), None)


def _refusal(message: Message, event_id: str) -> Outcome | None:
    """Return the refusal of the event, if this is its dead letter: the letter's key is the id of the event."""
    letter = read_own(message, RecordRefused)
    if letter is not None and letter.key == event_id[:100] and letter.position.startswith(f"{CONTROL}/"):
        return Outcome(refused=letter.reason)
    return None
