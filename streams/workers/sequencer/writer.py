"""Writes a journal partition: journal records and input positions, in one transaction.

A Kafka record holds many journal records. The newest one also has the position of every input, so a new writer resumes
after the last committed transaction: no input is lost or processed twice. Transactional ids fence off a writer that was
thought dead.
"""

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from logging import getLogger
from math import inf
from typing import cast

from confluent_kafka import Message, Producer

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import encode
from quorum.schemas.errors import BlockedError, KafkaError
from quorum.schemas.events.control import BookPaused, Command, KillSwitchPulled
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.topics import CONTROL, FILLS, JOURNAL, TOPIC_OF
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import (
    Reader,
    await_commits,
    backwards,
    newest_position,
    offset_at,
    read_back,
)
from quorum.streams.transports.kafka.records import JournalFrame, checkpoint_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import TIMEOUT_S, open_transactions, transaction
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from quorum.streams.transports.raw_records import read_head_with_checksum
from quorum.streams.workers.sequencer.entries import JournalNumbering
from quorum.streams.workers.sequencer.intake import REMEMBERED_IDS, identity_of
from quorum.streams.workers.sequencer.landmarks import Landmarks, advanced, pinned

MAX_FRAME_BYTES = 400_000
PRODUCERS = 3
"""Number of transactional producers used in turn.

A commit returns before its markers are written. Until they are, for the 20 ms that the client waits, the same producer
cannot begin another transaction.

Writers that start together may each keep some of the ids. So the first transaction uses the id that is taken first:
only the writer that started last can commit it, and that one has fenced every writer that ever committed.
"""
UNNOTICED_NS = 10 * NS_PER_S
"""How long a journal may go on after `control` has lost records, as the clocks of senders see it."""
log = getLogger("quorum.sequencer")


def transactional_id(partition: int, number: int) -> str:
    """Return the Kafka transactional id of the `number`-th producer that writes a journal partition."""
    return f"sequencer-{partition}-{number}"


class Journal(JournalNumbering):
    """The only writer of a journal partition."""

    def __init__(self, kafka: Kafka, partition: int) -> None:
        """Create a writer; it writes nothing before `open`."""
        super().__init__()
        self._kafka = kafka
        self._partition = partition
        self._producers: deque[Producer] = deque()
        self.has_shut_down = False
        """Whether the newest Kafka record ends its writer's work. Set it before that last `write`."""
        self.end = 0
        """Offset after the last Kafka record that this writer has committed."""
        self.offsets: dict[str, dict[str, int]] = {}
        """Next offset to read, by input topic and partition."""
        self.passed: dict[str, dict[str, int]] = {}
        """How far reading had come, where that is beyond `offsets`."""
        self._landmarks: dict[str, Landmarks] = {}
        self._fills_read = 0
        self._losses: list[str] = []
        self._resumed_at: int | None = None
        """Offset after the Kafka record that `open` took for the newest, until a write has confirmed that."""

    @cached_property
    def _publisher(self) -> KafkaPublisher:
        """The publisher of dead letters and alerts, which most partitions never need."""
        return KafkaPublisher(self._kafka)

    def open(self) -> dict[str, int]:
        """Fence off all other writers and resume after the last one. Return the newest checksums, by identity."""
        self._producers = deque(self._make_producer(n) for n in range(PRODUCERS))
        return self._recover()  # only after all other writers are fenced off

    def close(self) -> None:
        """Disconnect."""
        self._producers.clear()

    def _make_producer(self, number: int) -> Producer:
        """Return a producer that fences off the previous one of this name and aborts that one's open transaction."""
        name = transactional_id(self._partition, number)
        # Compressed, because the journal is most of the data and only workers read it.
        return open_transactions(self._kafka, name, compression_type="lz4")

    def read_position(self) -> None:
        """Load each book's last sequence number and the input offsets from the partition's newest Kafka record.

        This does not fence off other writers, so they may still be active.
        """
        self._resume(newest_position(self._kafka, self._partition))

    def _resume(self, newest: SequencerCheckpoint) -> None:
        self.seqs = dict(newest.seqs)
        self.offsets = newest.offsets
        self.passed = newest.passed
        self.has_shut_down = newest.has_shut_down
        self._landmarks = newest.landmarks
        self._fills_read = newest.fills_read(self._partition)

    def rewind_replaced_fills(self, books: Iterable[str], recalled: Iterable[str], now: int) -> None:
        """Reset the read offset to 0 in each partition of `fills` that has lost records and grown past it again.

        The sign of that is a record before the offset that is newer than its book's last journal record. Records dated
        after `now`, or among the `recalled` identities that `open` returned, do not count. A false alarm books nothing
        twice, because desks recognize repeated fills. Raises KafkaError or KafkaException if reading fails.
        """
        offsets = self.offsets.get(FILLS, {})
        last = {book: self.last[book] for book in books if book in self.last}
        if not (last and any(offsets.values())):
            return
        known = set(recalled)

        def is_missed(event: Event | None) -> bool:
            if event is None or TOPIC_OF[type(event)] != FILLS:
                return False
            is_newer_than_journal = last.get(event.book, inf) < event.observed_at <= now + MAX_CLOCK_SKEW_NS
            return is_newer_than_journal and identity_of(FILLS, event.book, event.id) not in known

        since_ms = min(last.values()) // NS_PER_MS
        places = current_partitions(self._kafka, [FILLS])
        with Reader(self._kafka) as reader:
            starts = reader.offsets_at({(FILLS, n): since_ms for _, n in places if offsets.get(str(n))})

        for (_, n), start in starts.items():
            with suppress(BlockedError):  # one partition must not stop the others; `InputPartitions` reports it
                raw_records = read_back(self._kafka, FILLS, n, start, offsets[str(n)])
                if any(is_missed(read_trusted(raw, Event)) for raw in raw_records):
                    log.warning("records were replaced; reading them again", extra={"topic": FILLS, "partition": n})
                    self.passed.setdefault(FILLS, {}).setdefault(str(n), offsets[str(n)])
                    offsets[str(n)] = 0

    def rewind_replaced_commands(self, books: Collection[str], recalled: Iterable[str], now: int) -> bool:
        """Move the read offset of `control` back to unread commands if the topic has lost records; return if it moved.

        The old commands of a restored topic are never read again. If the topic has grown past the offset again, a new
        command looks like a misdated one that was refused, so only a pause or a kill moves the offset then. `recalled`
        are the identities that `open` returned. Raises KafkaError or KafkaException.
        """
        at = self.offsets.get(CONTROL, {}).get("0")
        if not (at and self.last):
            return False
        _, end = bounds_of(self._kafka, [(CONTROL, 0)], reached={(CONTROL, 0): at})[CONTROL, 0]
        has_shrunk = end < at
        start = min(at, end)

        # The search goes back from there to the first of our commands that is journaled, or older than the journal.
        known = set(recalled)
        since = min(max(self.last.values()), now) - (UNNOTICED_NS if has_shrunk else 0)
        first = offset_at(self._kafka, CONTROL, 0, since // NS_PER_MS)
        with suppress(BlockedError):  # `InputPartitions` reports it
            for raw in reversed([*read_back(self._kafka, CONTROL, 0, first, start)]):
                command = read_trusted(raw, Command)
                if command is None or partition_of(command.key) != self._partition:
                    continue
                if command.observed_at < since or identity_of(CONTROL, "", command.id) in known:
                    break
                halts_a_book = isinstance(command, BookPaused | KillSwitchPulled) and command.key in books
                if has_shrunk or halts_a_book:
                    start = raw.offset() or 0

        self.offsets[CONTROL]["0"] = start
        return start != at

    def note_execution(self, book: str, event_id: str, offset: int) -> None:
        """Remember the id of a book's newest record on `fills`, so that a later loss of records can be detected."""
        self._note_fills_read(offset)
        self._landmarks[book] = advanced(self._landmarks.get(book, ()), event_id)

    def _note_fills_read(self, offset: int | None) -> None:
        """Pin the landmarks if reading has gone back, because the topic has shrunk then."""
        if offset is not None:
            if offset < self._fills_read:
                self._landmarks = {book: pinned(ids) for book, ids in self._landmarks.items()}
                self._losses = [book for book in self._landmarks if book in self.seqs]
            self._fills_read = offset

    def check_fills(self) -> list[str]:
        """Return the books that may have lost executor records, because `fills` has shrunk since the last call.

        Call it before each `write`.
        """
        self._note_fills_read(self.offsets.get(FILLS, {}).get(str(self._partition)))
        losses = self._losses
        self._losses = []
        return losses

    def _position(self) -> SequencerCheckpoint:
        running = {book: ids for book, ids in self._landmarks.items() if book in self.seqs}
        return SequencerCheckpoint(self.seqs, self.offsets, running, self.passed, self.has_shut_down)

    def _recover(self) -> dict[str, int]:
        """Resume from the newest Kafka record, and return the checksums of the newest journal records, by identity."""
        await_commits(self._kafka, JOURNAL, self._partition)  # an open transaction would hide the newest records

        self._resumed_at = 0
        recalled: list[tuple[str, int]] = []
        for raw in map(JournalFrame.of, backwards(self._kafka, JOURNAL, self._partition)):
            if frame := raw.heads(read_head_with_checksum):  # None if no sequencer wrote it
                checkpoint, heads = frame
                recalled += map(self.recall, heads)
                if not self._resumed_at:
                    self._resume(checkpoint)
                    self._resumed_at = raw.offset + 1
            if len(recalled) >= REMEMBERED_IDS:
                break
        return dict(recalled)

    def write(self, journaled: Sequence[Event], events: Sequence[RecordRefused | AlertRaised] = ()) -> None:
        """Publish `events` (dead letters and alerts), then commit `journaled` together with the input offsets.

        After a crash between the two steps, `events` are published again. They are outside the transaction so that no
        other role, by writing to their topics, can block it.
        """
        if events:
            self._publisher.publish(events)

        topic = self._kafka.name(JOURNAL)
        position = self._position()
        delivered: list[Message] = []

        def report(_error: object, message: Message) -> None:
            delivered.append(message)

        with transaction(self._producers[0]) as producer:
            for frame in frames_of(map(encode, journaled)):
                headers = frame_headers(position, len(frame))
                producer.produce(topic, pack(frame), None, self._partition, headers=headers, on_delivery=report)
            if self._resumed_at is not None:
                producer.flush(TIMEOUT_S)
                self._confirm_resumption(self._resumed_at, delivered)

        self._producers.rotate(1)
        self.end = cast("int", delivered[-1].offset()) + 1  # a commit waits for all delivery reports

    def _confirm_resumption(self, resumed_at: int, delivered: Sequence[Message]) -> None:
        """Raise KafkaError unless the first records, which are not committed yet, follow the one that `open` has read.

        A leader that was replaced serves its old log until it hears of that. It cannot acknowledge a write, so the
        offset of one shows where the journal really ends.
        """
        if delivered and delivered[0].error():
            return  # the commit fails, and tells why

        name = f"{JOURNAL}/{self._partition}"
        offset = delivered[0].offset() if delivered else None
        if offset is None or offset < 0:
            raise KafkaError(f"the broker has not confirmed the first record on {name}")

        in_between = read_back(self._kafka, JOURNAL, self._partition, resumed_at, offset, known_end=offset)
        if any(map(checkpoint_of, in_between)):
            raise KafkaError(f"a broker has shown an outdated end of {name}; the sequencer reads it again")
        self._resumed_at = None


def frames_of(lines: Iterable[bytes]) -> list[list[bytes]]:
    """Split journal records into Kafka records that a broker accepts. With none, an empty one carries the positions."""
    frames: list[list[bytes]] = [[]]
    size = 0
    for line in lines:
        if size + len(line) > MAX_FRAME_BYTES:
            frames.append([])
            size = 0
        frames[-1].append(line)
        size += len(line) + 1
    return frames
