"""Writes a journal partition: journal records and input offsets, in one transaction.

A Kafka record, or *frame*, holds many journal records. Its header has a checkpoint with the offset of every input, so a
new writer resumes after the last committed transaction: no input is lost or processed twice. Transactional ids fence
off a writer that was thought dead.

A transaction is committed only once readers can get the one before it. So if Kafka leaves one hanging, nothing is
committed behind it, and however it ends, the journal has no gap.
"""

import time
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from logging import getLogger
from typing import cast

from confluent_kafka import Message, Producer

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import encode_lines
from quorum.schemas.errors import BlockedError, KafkaError
from quorum.schemas.events.control import BookPaused, Command, KillSwitchPulled
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.topics import CONTROL, FILLS, JOURNAL, TOPIC_OF
from quorum.streams.transports.kafka.hanging import CommitWatch, end_hanging_transactions
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import (
    Reader,
    newest_checkpoint,
    offset_at,
    read_backwards,
    read_hidden,
    read_partition,
)
from quorum.streams.transports.kafka.records import JournalFrame, checkpoint_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import TIMEOUT_S, open_transactions, transaction
from quorum.streams.transports.kafka.wire import PartitionId, SequencerCheckpoint, frame_headers
from quorum.streams.transports.raw_records import read_head_with_checksum
from quorum.streams.workers.sequencer.intake import REMEMBERED_IDS, identity_of
from quorum.streams.workers.sequencer.landmarks import Landmarks, with_newest, with_newest_pinned
from quorum.streams.workers.sequencer.numbering import JournalNumbering

MAX_FRAME_BYTES = 400_000
PRODUCERS = 3
"""Number of transactional producers used in turn.

A commit returns before its markers are written. Until they are, for the 20 ms that the client waits, the same producer
cannot begin another transaction.

Writers that start together may each keep some of the ids. So the first transaction uses the id that is taken first:
only the writer that started last can commit it, and that one has fenced every writer that ever committed.
"""
LOSS_UNNOTICED_NS = 10 * NS_PER_S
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
        self._commit_watch = CommitWatch(kafka, JOURNAL, partition)
        self.end_offset = 0
        """The offset after the last Kafka record that this writer has committed."""
        self._assumed_end_offset: int | None = None
        """The offset at which the journal seemed to end when it was opened, until a write has confirmed that."""

        # The checkpoint
        self.offsets: dict[str, dict[str, int]] = {}
        """The next offset to read, by input topic and partition."""
        self.furthest_read_offsets: dict[str, dict[str, int]] = {}
        """How far reading had come, where that is beyond `offsets`."""
        self.has_shut_down = False
        """Whether the newest Kafka record ends its writer's work. Set it before that last `write`."""
        self.waits_for: list[str] = []
        """The books for whose desk the sequencer has held prices back since the last `write`."""
        self._landmarks: dict[str, Landmarks] = {}
        """By book, the ids of records that `fills` must still have. A missing one shows that records were lost."""

        self._fills_offset = 0
        """How far this partition of `fills` had been read at the last look."""
        self._books_with_lost_fills: list[str] = []

    @cached_property
    def _publisher(self) -> KafkaPublisher:
        """The publisher of dead letters and alerts, which most partitions never need."""
        return KafkaPublisher(self._kafka)

    # Opening

    def open(self) -> dict[str, int]:
        """Fence off all other writers and resume after the last one.

        Return the checksums of the newest journal records by their identities, so that their repeats can be refused.
        """
        self._producers = deque(self._make_producer(number) for number in range(PRODUCERS))
        return self._recover()  # only after all other writers are fenced off

    def close(self) -> None:
        """Disconnect."""
        self._producers.clear()
        self._commit_watch.close()

    def _make_producer(self, number: int) -> Producer:
        """Return a producer that fences off the previous one of this name and aborts that one's open transaction."""
        name = transactional_id(self._partition, number)
        # Compressed, because the journal is most of the data and only workers read it.
        return open_transactions(self._kafka, name, compression_type="lz4")

    def _recover(self) -> dict[str, int]:
        """Read the journal backwards, to resume from its newest checkpoint and to learn its newest records.

        Return the checksums of those records, by their identities. The journal's end is only assumed until the first
        write confirms it, because a broker that has been replaced as leader may show an old one.
        """
        # An open transaction would hide the newest records.
        end_hanging_transactions(
            self._kafka, self._producers, JOURNAL, self._partition, should_commit=self._is_hidden_transaction_whole
        )

        self._assumed_end_offset = 0
        has_checkpoint = False
        checksums: list[tuple[str, int]] = []
        for kafka_record in map(JournalFrame.of, read_backwards(self._kafka, JOURNAL, self._partition)):
            frame = kafka_record.heads(read_head_with_checksum)
            if frame is not None:  # None if no sequencer wrote it
                checkpoint, heads = frame
                checksums += map(self.restore_time_and_identify, heads)
                if not has_checkpoint:
                    has_checkpoint = True
                    self._resume_from(checkpoint)
                    self._assumed_end_offset = kafka_record.offset + 1
            if len(checksums) >= REMEMBERED_IDS:
                break
        return dict(checksums)

    def _is_hidden_transaction_whole(self) -> bool:
        """Return whether the oldest open transaction continues the journal, and has all records up to its checkpoint.

        Such a transaction can be committed even if it was meant to be aborted, because no reader has got past it.
        """
        seqs = dict(newest_checkpoint(self._kafka, self._partition).seqs)
        frames = map(JournalFrame.of, read_hidden(self._kafka, JOURNAL, self._partition))
        for checkpoint, heads in filter(None, map(JournalFrame.heads, frames)):
            for head in heads:
                if head.seq != seqs.get(head.book, 0) + 1:
                    return False
                seqs[head.book] = head.seq

            # Each frame of a transaction has the checkpoint of the transaction's end.
            if checkpoint.seqs.items() <= seqs.items():
                return True
        return False

    def load_seqs_and_offsets(self) -> None:
        """Load each book's last sequence number and the input offsets from the partition's newest Kafka record.

        This does not fence off other writers, so they may still be active.
        """
        self._resume_from(newest_checkpoint(self._kafka, self._partition))

    def _resume_from(self, checkpoint: SequencerCheckpoint) -> None:
        """Continue with the sequence numbers, input offsets and landmarks of a checkpoint."""
        self.seqs = dict(checkpoint.seqs)
        self.offsets = checkpoint.offsets
        self.furthest_read_offsets = checkpoint.passed  # only where reading had gone beyond `offsets`
        self.has_shut_down = checkpoint.has_shut_down
        self._landmarks = checkpoint.landmarks
        self._fills_offset = checkpoint.fills_read(self._partition)

    # Input topics that have lost records

    def rewind_replaced_fills(self, books: Iterable[str], journaled_identities: Iterable[str], now: int) -> None:
        """Reset the read offset to 0 in each partition of `fills` that has lost records and grown past it again.

        The sign of that is a fill before the offset that is newer than its book's last journal record. A false alarm
        books nothing twice, because desks recognize repeated fills. Raises KafkaError or KafkaException.
        """
        offsets = self.offsets.get(FILLS, {})
        book_times = {book: self.last_times[book] for book in books if book in self.last_times}
        if not (book_times and any(offsets.values())):
            return
        journaled = set(journaled_identities)

        def is_missed(event: Event | None) -> bool:
            """Return whether an event is a fill of one of the books that is newer than its journal, and not in it."""
            if event is None or TOPIC_OF[type(event)] != FILLS or event.book not in book_times:
                return False
            # A fill from a fast clock was journaled with an earlier time, so its time proves nothing.
            is_newer_than_journal = book_times[event.book] < event.observed_at <= now + MAX_CLOCK_SKEW_NS
            return is_newer_than_journal and identity_of(FILLS, event.book, event.id) not in journaled

        # Only the records that were written since the books' journals ended need to be searched.
        search_starts = self._fills_offsets_at(min(book_times.values()))
        for (_, number), search_start in search_starts.items():
            with suppress(BlockedError):  # one partition must not stop the others; `InputPartitions` reports it
                messages = read_partition(self._kafka, FILLS, number, search_start, offsets[str(number)])
                if any(is_missed(read_trusted(message, Event)) for message in messages):
                    self._read_fills_again(number)

    def _fills_offsets_at(self, at: int) -> Mapping[PartitionId, int]:
        """Return the first offset written since `at` in each partition of `fills` that the sequencer has read from."""
        read_offsets = self.offsets[FILLS]
        partitions = current_partitions(self._kafka, [FILLS])
        read_partitions = [(FILLS, number) for _, number in partitions if read_offsets.get(str(number))]
        with Reader(self._kafka) as reader:
            return reader.offsets_at(dict.fromkeys(read_partitions, at // NS_PER_MS))

    def _read_fills_again(self, partition: int) -> None:
        """Reset the read offset of a partition of `fills` to 0, because other records have replaced those read."""
        log.warning("records were replaced; reading them again", extra={"topic": FILLS, "partition": partition})
        read_offsets = self.offsets[FILLS]

        # Kafka may have deleted the oldest records, so that reading begins later than 0. The old offset shows that
        # those had been read, which prevents an alarm about unread records.
        self.furthest_read_offsets.setdefault(FILLS, {}).setdefault(str(partition), read_offsets[str(partition)])
        read_offsets[str(partition)] = 0

    def rewind_replaced_commands(self, books: Collection[str], journaled_identities: Iterable[str], now: int) -> bool:
        """Move the read offset of `control` back to unread commands if the topic has lost records; return if it moved.

        After a loss, as by a restore, new commands get offsets that were already read. The topic then either ends
        before the saved offset, or has grown past it again. The old commands of a restored topic are never read again.
        Raises KafkaError or KafkaException.
        """
        saved_offset = self.offsets.get(CONTROL, {}).get("0")  # `control` has one partition
        if not (saved_offset and self.last_times):  # no command has been read, or no book has a journal record
            return False
        _, end_offset = bounds_of(self._kafka, [(CONTROL, 0)], reached={(CONTROL, 0): saved_offset})[CONTROL, 0]
        has_shrunk = end_offset < saved_offset
        resume_offset = min(saved_offset, end_offset)

        # A command is unread only if it is newer than the journal. But the journal may have gone on for a few seconds
        # before a loss was noticed.
        journal_time = min(max(self.last_times.values()), now)
        unread_since = journal_time - LOSS_UNNOTICED_NS if has_shrunk else journal_time

        for offset, command in self._unread_commands_newest_first(
            unread_since, resume_offset, set(journaled_identities)
        ):
            # Unless the topic is shorter than before, the command may have been read already, and refused for a wrong
            # date. Only a pause or a kill is then safe to read again.
            stops_a_book = isinstance(command, BookPaused | KillSwitchPulled) and command.key in books
            if has_shrunk or stops_a_book:
                resume_offset = offset  # the oldest such command comes last, and wins

        self.offsets[CONTROL]["0"] = resume_offset
        return resume_offset != saved_offset

    def _unread_commands_newest_first(
        self, since: int, end_offset: int, journaled_identities: Collection[str]
    ) -> Iterator[tuple[int, Command]]:
        """Yield the commands before `end_offset` on `control` that this journal lacks, with offsets, newest first.

        The search ends at the first command for this partition that is older than `since`, or is in the journal.
        """
        search_start = offset_at(self._kafka, CONTROL, 0, since // NS_PER_MS)
        with suppress(BlockedError):  # `InputPartitions` reports a topic that cannot be read
            for message in reversed([*read_partition(self._kafka, CONTROL, 0, search_start, end_offset)]):
                command = read_trusted(message, Command)
                if command is None or partition_of(command.key) != self._partition:
                    continue
                if command.observed_at < since or identity_of(CONTROL, "", command.id) in journaled_identities:
                    return
                yield message.offset() or 0, command

    def remember_executor_record(self, book: str, event_id: str, offset: int) -> None:
        """Remember the id of a book's newest record on `fills`, which was read at `offset`.

        The checkpoint keeps a few such ids, the *landmarks*. If `fills` later lacks one, it has lost records.
        """
        self._record_loss_if_fills_shrank(offset)
        self._landmarks[book] = with_newest(self._landmarks.get(book, ()), event_id)

    def _record_loss_if_fills_shrank(self, offset: int) -> None:
        """Record how far this partition of `fills` has been read, and handle a loss of records if that has gone back.

        A book's landmarks are the ids of records that `fills` must have before the executor trusts it as a history.
        """
        has_topic_shrunk = offset < self._fills_offset
        if has_topic_shrunk:
            # Each fill normally replaces its book's newest landmark. But that record may be among the lost ones, and
            # only its absence would warn the executor of the gap. So that landmark is kept for good.
            self._landmarks = {book: with_newest_pinned(landmarks) for book, landmarks in self._landmarks.items()}
            self._books_with_lost_fills = [book for book in self._landmarks if book in self.seqs]
        self._fills_offset = offset

    def pop_books_with_lost_fills(self) -> list[str]:
        """Return the books that may have lost executor records, because `fills` has shrunk since the last call.

        Call it before each `write`, whose checkpoint must record the loss.
        """
        offset = self.offsets.get(FILLS, {}).get(str(self._partition))
        if offset is not None:
            self._record_loss_if_fills_shrank(offset)
        books = self._books_with_lost_fills
        self._books_with_lost_fills = []
        return books

    # Writing

    def _checkpoint(self) -> SequencerCheckpoint:
        """Build the checkpoint from which the next writer resumes: each book's last `seq`, and the input offsets."""
        # Landmarks are the ids of fills by which a loss of records is detected. A retired book has no `seq`, and
        # needs none.
        landmarks = {book: ids for book, ids in self._landmarks.items() if book in self.seqs}
        return SequencerCheckpoint(
            self.seqs, self.offsets, landmarks, self.furthest_read_offsets, self.has_shut_down, self.waits_for
        )

    def next_offsets(self) -> dict[PartitionId, int]:
        """Return how far each input partition has been read. Any thread may call this."""
        return SequencerCheckpoint(offsets=self.offsets, passed=self.furthest_read_offsets).read_until()

    def write(self, journaled: Sequence[Event], events: Sequence[RecordRefused | AlertRaised] = ()) -> None:
        """Publish `events` (dead letters and alerts), then commit `journaled` together with the input offsets.

        After a crash between the two steps, `events` are published again. They are outside the transaction so that no
        other role, by writing to their topics, can block it.
        """
        if events:
            self._publisher.publish(events)

        topic = self._kafka.name(JOURNAL)
        checkpoint = self._checkpoint()
        self.waits_for = []
        delivered: list[Message] = []

        def on_delivery(_error: object, message: Message) -> None:
            delivered.append(message)

        began_s = time.monotonic()
        with transaction(self._producers[0]) as producer:
            for frame in frames_of(journaled):
                headers = frame_headers(checkpoint, frame.count(b"\n") + 1 if frame else 0)
                producer.produce(topic, frame, None, self._partition, headers=headers, on_delivery=on_delivery)

            # The first write shows whether this writer has resumed from the journal's true end.
            if self._assumed_end_offset is not None:
                producer.flush(TIMEOUT_S)
                self._confirm_end(self._assumed_end_offset, delivered)

            # Nothing may be committed behind a hanging transaction. The frames travel meanwhile, so this costs no time.
            self.await_readable()

        # A producer is busy for a moment after its commit, so the next transaction uses another.
        self._producers.rotate(1)
        self.end_offset = cast("int", delivered[-1].offset()) + 1  # a commit waits for all delivery reports
        self._commit_watch.on_commit(self.end_offset - 1, began_s)

    def await_readable(self) -> None:
        """Wait until readers can get all that is committed. Raises KafkaError if it hangs, or has been aborted."""
        self._commit_watch.confirm()

    def _confirm_end(self, assumed_end: int, delivered: Sequence[Message]) -> None:
        """Raise KafkaError if the journal has records after `assumed_end`, the offset from which this writer resumed.

        A leader that was replaced serves its old log until it hears of that. It cannot acknowledge a write, so the
        offset of this writer's first `delivered` record, not yet committed, shows where the journal really ends.
        """
        if delivered and delivered[0].error():
            return  # the commit fails, and tells why

        name = f"{JOURNAL}/{self._partition}"
        written_offset = delivered[0].offset() if delivered else None
        if written_offset is None or written_offset < 0:
            raise KafkaError(f"the broker has not confirmed the first record on {name}")

        # Transaction markers may lie in between, but no record with a sequencer's checkpoint.
        between = read_partition(
            self._kafka, JOURNAL, self._partition, assumed_end, written_offset, known_end=written_offset
        )
        if any(map(checkpoint_of, between)):
            raise KafkaError(f"a broker has shown an outdated end of {name}; the sequencer reads it again")
        self._assumed_end_offset = None


def frames_of(records: Sequence[Event]) -> Iterator[bytes]:
    """Encode journal records, one a line, and yield them in frames that are each small enough for one Kafka record.

    Without any records there is one empty frame, which still carries the checkpoint.
    """
    lines = encode_lines(records)
    if not lines:
        yield b""

    start = 0
    while start < len(lines):
        # A record that is larger than the limit gets a frame of its own.
        end = lines.rfind(b"\n", start, start + MAX_FRAME_BYTES + 1)
        if end < 0:
            end = lines.index(b"\n", start)
        yield lines[start:end]
        start = end + 1
