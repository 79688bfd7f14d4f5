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
from quorum.schemas.migrations.codes import code_of
from quorum.schemas.topics import CONTROL, DEAD_LETTERS, JOURNAL, TARGET_TOPICS, TARGETS, TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.ops.backlog_watch import unread_inputs
from quorum.streams.ops.command_outcome import NOT_SENT, CommandOutcome
from quorum.streams.ops.topic_watcher import KafkaFollower, KafkaWatcher
from quorum.streams.transports.kafka.admin import deployment
from quorum.streams.transports.kafka.backlog import describe_input_backlog, describe_unread
from quorum.streams.transports.kafka.blocked_partitions import why_commands_wait
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.permissions import explain_failure
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import (
    TIMEOUT_S,
    Reader,
    newest_checkpoint,
    offset_at,
    read_blocks_backwards,
    read_journal,
    read_partition,
)
from quorum.streams.transports.kafka.records import events_of, heads_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.topic_check import check_topics
from quorum.streams.transports.kafka.wire import BY_BOOK, PartitionId
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.desk.snapshots import restore
from quorum.streams.workers.executor.topics import history
from quorum.streams.workers.sequencer.intake import ONE_BOOK_TOPICS

if TYPE_CHECKING:
    from quorum.connectors.feeds.protocol import Stream
    from quorum.runs.event_search import Marks, SearchSpan
    from quorum.schemas.events.control import Command
    from quorum.schemas.events.placements import DifferenceFound
    from quorum.streams.workers.desk.book_runner import BookRunner

POLL_S = 0.2
MAX_STREAM_SEARCH_RECORDS = 20_000
"""Number of newest records in a partition that are searched for a stream's last event."""
MAX_FIND_RECORDS = 500_000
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
        """Return the unique name of this cluster and namespace."""
        return deployment(self.kafka)

    def why_failed(self, service: str, error: BaseException) -> str:
        return explain_failure(self.kafka, service, error)

    def hazards(self) -> list[str]:
        """Return a sentence for each topic setting that can lose records, with its remedy."""
        return check_topics(self.kafka).lines()

    def admit(self, books: Sequence[str]) -> None:
        """Raise KafkaError if one of these books has never run here, and a topic's settings can lose records."""
        if not books:
            return
        findings = check_topics(self.kafka)
        if not findings.unsafe:
            return

        # A book that has run may go on: refusing it would leave its positions without their exits.
        for book in books:
            has_journal = book in newest_checkpoint(self.kafka, partition_of(book)).seqs
            if not has_journal:
                findings.refuse(f"the new book {book}")

    def publisher(self, clock: Callable[[], int] = time.time_ns) -> KafkaPublisher:
        return KafkaPublisher(self.kafka, clock)

    def submit(self, command: Command) -> Callable[[float], CommandOutcome]:
        """Publish a command, and return the function that waits for its outcome. Raises KafkaError if unsent."""
        # The outcome will appear after the present ends of the journal and of the dead letters.
        try:
            bounds = bounds_of(self.kafka, [(JOURNAL, partition_of(command.key)), (DEAD_LETTERS, 0)])
        except KafkaError as error:
            raise KafkaError(f"the command was not sent; try again: {error}", code=NOT_SENT) from None
        ends = {partition_id: end for partition_id, (_, end) in bounds.items()}

        # From here on, the command may take effect despite an error, so its outcome is then unknown.
        try:
            self.publisher().publish([command])
        except UnconfirmedError as error:
            unknown = CommandOutcome(watch_error=str(error))
            return lambda _: unknown

        def await_outcome(until: float) -> CommandOutcome:
            try:
                return self._await_outcome(command, ends, until)
            except self.errors as error:
                return CommandOutcome(watch_error=str(error))

        return await_outcome

    def _await_outcome(self, command: Command, starts: dict[PartitionId, int], until: float) -> CommandOutcome:
        """Read the journal and the dead letters from the offsets `starts`, and return the outcome of a command.

        If it has appeared in neither by the monotonic time `until`, the outcome says what keeps it waiting.
        """
        is_sequencer_alive = False
        with Reader(self.kafka, starts, group="operator", reset="earliest") as reader:
            while time.monotonic() < until:
                for message in reader.gather(POLL_S, 1_000):
                    if reader.topic_of(message) == JOURNAL:
                        is_sequencer_alive = True
                        outcome = _outcome_if_journaled(message, command.id)
                    else:
                        outcome = _outcome_if_refused(message, command.id)
                    if outcome:
                        return outcome
        reason = why_commands_wait(self.kafka) or self._why_unread(command, is_sequencer_alive=is_sequencer_alive)
        return CommandOutcome(blocked_reason=reason)

    def _why_unread(self, command: Command, *, is_sequencer_alive: bool) -> str:
        """Return the backlog in which a command waits; empty if nothing shows that a sequencer has one."""
        checkpoint = newest_checkpoint(self.kafka, partition_of(command.key))
        unread = unread_inputs(self.kafka, checkpoint) if checkpoint.seqs and not checkpoint.has_shut_down else {}
        if is_sequencer_alive:
            backlog = describe_input_backlog(unread, checkpoint.waits_for) if unread else "the sequencer is slow"
            return f"{backlog}: check `quorum status`"
        if unread.keys() <= {CONTROL}:
            return ""
        return (
            f"the sequencer has {describe_unread(unread)} unread and has written nothing meanwhile, so it is starting,"
            " stuck or not running: check `quorum status`"
        )

    def events(self, topic: str, book: str) -> Iterator[Event]:
        """Yield a book's events on a topic, partition by partition, oldest first."""
        for partition_id in self._check_reachable(_partitions_to_read(self.kafka, topic, book)):
            for message in read_partition(self.kafka, *partition_id, 0):
                yield from _events_in([message], topic, book)

    def inputs(self) -> Iterator[RawRecord]:
        """Yield the records of the input topics that name a book: fills, commands, verdicts, targets."""
        bounds = bounds_of(self.kafka, current_partitions(self.kafka, ONE_BOOK_TOPICS))
        for (topic, partition), (start, end) in bounds.items():
            for message in read_partition(self.kafka, topic, partition, start, end, known_end=end):
                yield RawRecord(topic, partition, message.offset() or 0, _written_ms(message), message.value())

    def inputs_read(self, book: str) -> dict[PartitionId, int]:
        """Return the next offset that a book's sequencer reads in each input partition, as of its last checkpoint."""
        return newest_checkpoint(self.kafka, partition_of(book)).by_partition()

    def newest(self, topic: str, book: str = "") -> Iterator[list[Event]]:
        """Yield a book's events on a topic in blocks, each partition's newest first; all events without `book`."""
        for partition_id in self._check_reachable(_partitions_to_read(self.kafka, topic, book)):
            for block in read_blocks_backwards(self.kafka, *partition_id):
                yield _events_in(block, topic, book)

    def newest_in_streams(self, streams: Sequence[Stream]) -> Iterator[Event]:
        """Yield recent market data and texts of these streams, newest first. A stream is an event type with a key.

        Every partition is searched, because adding partitions moves a key and leaves its older records behind.
        """
        partition_ids = current_partitions(self.kafka, (TOPIC_OF[event_type] for event_type, _ in streams))
        bounds = bounds_of(self.kafka, partition_ids) if partition_ids else {}
        nonempty_ids = [partition_id for partition_id, (start, end) in bounds.items() if end > start]

        for topic, partition_count in Counter(topic for topic, _ in partition_ids).items():
            newest_written_ms = {(event_type, key): 0 for event_type, key in streams if TOPIC_OF[event_type] == topic}

            # The partitions to which librdkafka now sends these keys go first. Their hits cut the other searches short.
            likely_partitions = {crc32(key.encode()) % partition_count for _, key in newest_written_ms}
            partitions = [partition for its_topic, partition in nonempty_ids if its_topic == topic]
            partitions.sort(key=lambda partition: partition not in likely_partitions)

            hits = [[*self._search_partition(topic, partition, newest_written_ms)] for partition in partitions]
            yield from merge(*hits, key=attrgetter("observed_at"), reverse=True)

    def _search_partition(self, topic: str, partition: int, newest_written_ms: dict[Stream, int]) -> Iterator[Event]:
        """Yield a partition's events of some streams, newest first, until none can be its stream's newest.

        `newest_written_ms` has, for each wanted stream, when its newest event so far was written. The searches of a
        topic's partitions share it, and this one updates it.
        """
        searched_count = 0
        for block in filter(None, read_blocks_backwards(self.kafka, topic, partition)):
            for message in reversed(block):
                event = read_trusted(message, Event)
                if not event:
                    continue
                stream = type(event), event.key
                if stream in newest_written_ms:
                    newest_written_ms[stream] = max(newest_written_ms[stream], _written_ms(message))
                    yield event

            searched_count += len(block)
            is_older_than_all_hits = _written_ms(block[0]) <= min(newest_written_ms.values())
            if is_older_than_all_hits or searched_count >= MAX_STREAM_SEARCH_RECORDS:
                return

    def journal(self, book: str, runner: BookRunner | None = None) -> Iterator[list[Event]]:
        """Yield a book's journal in batches.

        If a `runner` is given, it is first restored from the newest snapshot, and the journal is read from there on.
        """
        start = 0 if runner is None else restore(self.kafka, partition_of(book), {book: runner})[book]
        return read_journal(self.kafka, book, start)

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        """Yield the events of these types whose encoding contains one of the byte strings `marks`.

        Each partition is searched from its newest record back to the start of the time range `span`.
        """
        topic = TOPIC_OF[types[0]]
        topics = TARGET_TOPICS if topic == TARGETS else [topic]
        for partition_id in self._check_reachable(current_partitions(self.kafka, topics)):
            searched_count = 0
            for block in read_blocks_backwards(self.kafka, *partition_id):
                # Comparing bytes is much cheaper than decoding.
                for message in reversed(block):
                    if any(mark in (message.value() or b"") for mark in marks):
                        event = read_trusted(message, Event)
                        if isinstance(event, types):
                            yield event

                searched_count += len(block)
                if searched_count >= MAX_FIND_RECORDS:
                    break
                # Records are not strictly in the order of time, so the search goes a little beyond the span's start.
                if block and span is not None and _written_ms(block[0]) * NS_PER_MS < span.lo - MAX_DISORDER_NS:
                    break

    def tail(self, topic: str, book: str = "", since: int = 0) -> KafkaTail:
        return KafkaTail(self.kafka, topic, book, since)

    def watcher(self, newest: Mapping[str, int] | None = None) -> KafkaWatcher:
        return KafkaWatcher(self.kafka, newest)

    def follower(self, history_s: float) -> KafkaFollower:
        return KafkaFollower(self.kafka, history_s)

    def executions(self, book: str) -> tuple[list[Event], list[DifferenceFound]]:
        """Return a book's orders followed by the venue's answers, and the inconsistencies that are not yet reported."""
        executor_history = history(self.kafka, book)
        return executor_history.events, list(executor_history.unreported)

    def _check_reachable(self, partition_ids: list[PartitionId]) -> list[PartitionId]:
        """Return the partitions unchanged, or raise a KafkaError that says why they cannot be read.

        A consumer's error would not say why.
        """
        bounds_of(self.kafka, partition_ids)
        return partition_ids


class KafkaTail:
    """Reads the new events of a topic, or one book's among them. It connects with the first read."""

    def __init__(self, kafka: Kafka, topic: str, book: str, since: int) -> None:
        self._kafka = kafka
        self._topic = topic
        self._book = book
        self._since_ms = since // NS_PER_MS
        self._next_offsets: dict[PartitionId, int] = {}
        self._reader: Reader | None = None

    def catch_up(self) -> Iterator[list[Event]]:
        """Yield the events up to the topic's present end. Raises KafkaError if none arrive for `TIMEOUT_S`."""
        bounds = bounds_of(self._kafka, _partitions_to_read(self._kafka, self._topic, self._book))
        stalled_s = 0.0
        while any(self._next_offsets.get(partition_id, 0) < end for partition_id, (_, end) in bounds.items()):
            offsets_before = self._next_offsets  # `poll` replaces this dict with a new one
            yield self.poll(POLL_S)

            stalled_s = stalled_s + POLL_S if self._next_offsets == offsets_before else 0.0
            if stalled_s >= TIMEOUT_S:
                full_name = self._kafka.name(self._topic)
                raise KafkaError(f"no records from {full_name} for {TIMEOUT_S:g} s; check the broker")

    def poll(self, wait_s: float) -> list[Event]:
        """Return the next events, or none after `wait_s`. After a KafkaError, the next call connects again."""
        # The first call finds the offsets to start from.
        if not self._next_offsets:
            self._next_offsets = dict.fromkeys(_partitions_to_read(self._kafka, self._topic, self._book), 0)
        if self._since_ms:
            self._next_offsets = {
                partition_id: offset_at(self._kafka, *partition_id, self._since_ms)
                for partition_id in self._next_offsets
            }
            self._since_ms = 0
        if self._reader is None:
            self._reader = Reader(
                self._kafka,
                self._next_offsets,
                group="registry",
                reset="earliest",
                finds_ends=True,
                reads_added_partitions=True,
            )

        try:
            records = self._reader.poll(wait_s, 1_000)
        except KafkaError as error:
            if isinstance(error, RecreatedError):
                self._next_offsets = {}  # the old offsets mean nothing in the new topic
            self.close()  # the next reader repeats the records that came with the error
            raise
        self._next_offsets = dict(self._reader.offsets)
        return _events_in(records, self._topic, self._book)

    def close(self) -> None:
        if self._reader is not None:
            self._reader.close()
            self._reader = None


def _partitions_to_read(kafka: Kafka, topic: str, book: str) -> list[PartitionId]:
    """Return the partitions of a topic that may have a book's events; all of them if `book` is empty."""
    return [(topic, partition_of(book))] if book and topic in BY_BOOK else current_partitions(kafka, [topic])


def _events_in(messages: Sequence[Message], topic: str, book: str) -> list[Event]:
    """Return a book's events in some messages of a topic, or all events if `book` is empty."""
    return [event for message in messages for event in events_of(message, topic) if not book or event.book == book]


def _written_ms(message: Message) -> int:
    """Return when a message was written, in ms since 1970."""
    _timestamp_type, timestamp_ms = message.timestamp()
    return timestamp_ms


def _outcome_if_journaled(message: Message, command_id: str) -> CommandOutcome | None:
    """Return the outcome of a command if this message of the journal contains it, and otherwise None."""
    return next((CommandOutcome(seq=head.seq) for head in heads_of(message) if head.id == command_id), None)


def _outcome_if_refused(message: Message, command_id: str) -> CommandOutcome | None:
    """Return the outcome of a command if this message is its dead letter, and otherwise None."""
    letter = read_trusted(message, RecordRefused)
    # A dead letter's key is the refused event's id, cut to 100 characters.
    if letter is not None and letter.key == command_id[:100] and letter.position.startswith(f"{CONTROL}/"):
        return CommandOutcome(refusal=letter.reason, refusal_code=code_of(letter))
    return None
