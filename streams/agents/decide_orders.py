"""The Faust agent `decide_orders`: turns each book's journal into orders.

    recover    load each book's newest snapshot, and apply the journal since then
    process    pass the fetched records to each book's runner, and send the events that follow
    read on    if an order is late, process the rest of the journal before it leaves, since that may take it back
    commit     wait until the broker has those events, then publish the books' progress and save snapshots

Recovery needs neither a rebalance hook nor the group's offsets, because each book's `seq` shows whether a record is the
next one. If it is not, this worker is new or the partition was elsewhere in between, and the desk recovers. It sends
the resulting events again, with the same ids, unless they are known to have arrived. Every output is thus sent at least
once, and consumers drop the ids that they have already seen. A snapshot is saved only after its events were delivered,
so no event from before it is sent again.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import closing

import faust

from quorum.schemas.book.book import Book
from quorum.schemas.topics import JOURNAL, PARTITIONS
from quorum.streams.transports.kafka.faust.application import commit_regularly, input_of
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.faust.journal import JournalHandler
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import newest_checkpoint_with_offset, newest_progress, read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import is_filler
from quorum.streams.workers.desk import recovery
from quorum.streams.workers.desk.batches import RecordBatch, join_into_batches
from quorum.streams.workers.desk.partition import DeskPartition


def add_agent(app: faust.App, handler: JournalHandler[DeskRole]) -> None:
    """Add the Faust agent `decide_orders`, which reads the topic `journal`, to an application."""
    commit_regularly(app, handler)

    @app.agent(input_of(app, handler), name="decide_orders")
    async def decide_orders(journal: faust.StreamT[Fetch]) -> AsyncIterator[int]:
        """Turn each book's journal into orders: ingestion, consensus, circuit breakers, risk."""
        async for fetch in journal:
            # Deciding blocks, so it runs in a thread and leaves the event loop to Faust.
            async with handler.fetch_lock:
                frames = handler.frames_in(fetch)
                needed_offset = await asyncio.to_thread(handler.role.handle_fetch, fetch.partition, frames)
            await handler.finish(fetch, needed_offset)
            yield needed_offset


def decide_on(partition: DeskPartition, frames: Iterable[JournalFrame]) -> None:
    """Decide on one fetch from the journal, and return once all resulting events are delivered.

    Each of the `frames` is a Kafka record with many journal records. Raises KafkaError if the events could not be sent.
    The state is then unusable, and the worker must end.
    """
    sent_before = partition.publisher.sent
    for batch in join_into_batches(frames):
        # Such a batch is one Kafka record without journal records, so the steps below only move past its offset.
        if batch.is_not_from_sequencer:
            partition.send_to_dead_letters(batch.first)

        # The desk has no state at its start, and an outdated one if another worker had the partition in between.
        if partition.next_offset is None or partition.has_gap_before(batch):
            commit(partition, sent_before)
            partition.next_offset = recover(partition, batch.first.offset)

        # A snapshot may already cover these records.
        if batch.last_offset >= partition.next_offset:
            process(partition, batch)

    # An order from before an outage of this desk may follow a signal that the journal has since replaced.
    if partition.outbox.holds_valid_order:
        read_on(partition)

    # Waiting for the broker only once for the whole fetch lets a desk that is behind catch up.
    commit(partition, sent_before)
    partition.save_due_snapshots()


def recover(partition: DeskPartition, offset: int) -> int:
    """Bring every book at least to the journal's `offset`, send what is missing, and return the offset to continue at.

    A desk publishes a book's progress once all events up to that record have been delivered. The progress includes a
    hash of all event ids so far, so it shows whether this desk has come to the same events as the one before it.
    """
    newest_offset, checkpoint = newest_checkpoint_with_offset(partition.kafka, partition.number)
    books = sorted({*partition.books_with_supplied_settings, *checkpoint.seqs})
    published = newest_progress(partition.kafka, partition.number, books)

    # 1. Each book starts from its snapshot.
    partition.runners = {}
    partition.resume_offsets = {}
    recovery.load_snapshots(partition, books)

    # A snapshot names the Quorum version that decided. Without one, the topic `books` has to, for step 3.
    without_snapshot = {book for book in published if not partition.runners[book].seq}
    recovery.restore_software_versions(partition, without_snapshot)

    # 2. If this desk computes the same progress as was published, nothing up to that record is sent again.
    end_offset = max(offset, max(partition.resume_offsets.values(), default=newest_offset))
    disagreeing = recovery.replay_journal(partition, books, end_offset, published)

    # 3. If it differs, as after a restore, all events since the snapshot are, unless another Quorum version sent them.
    books_to_resend = recovery.rewind_books_or_stop_if_other_version(partition, disagreeing, published)
    recovery.replay_journal(partition, books_to_resend, end_offset, published={})

    recovery.finish(partition, published)
    return end_offset


def process(partition: DeskPartition, batch: RecordBatch) -> None:
    """Apply a batch of journal records to their books, and send the resulting events without waiting for delivery."""
    seqs_before = {book: runner.seq for book, runner in partition.runners.items()}

    for book, records in batch.by_book.items():
        runner = partition.find_or_start_runner(book, first_seq=records[0].seq)
        if runner is None:  # the book has retired
            continue

        # A new book names its Quorum version first, and a kill or a resume needs the executor to know all orders.
        partition.send_software_version_and_resend_unanswered(runner, records)
        events = runner.feed(records)  # all stages run in here, from ingestion to risk and orders
        partition.outbox.send(events)
        partition.count_and_log(runner, events)

    # An executor may have lost an exit, or be overdue with an order.
    for book in batch.by_book.keys() & partition.runners.keys():
        partition.outbox.send(partition.runners[book].reminders())

    partition.advance_past(batch)
    partition.prepare_progress(seqs_before)


def read_on(partition: DeskPartition) -> None:
    """Process the journal to its present end, or until the late orders that the outbox holds have expired.

    The fetches that bring these records again are skipped.
    """
    place = JOURNAL, partition.number
    _, end_offset = bounds_of(partition.kafka, [place])[place]
    messages = read_partition(partition.kafka, *place, partition.next_offset or 0, end_offset, known_end=end_offset)
    with closing(messages):
        frames = (JournalFrame.of(message) for message in messages if not is_filler(message.key(), message.value()))
        for batch in join_into_batches(frames):
            if not partition.outbox.holds_valid_order:
                return
            if batch.is_not_from_sequencer:
                partition.send_to_dead_letters(batch.first)
            process(partition, batch)


def commit(partition: DeskPartition, sent_before: int) -> None:
    """Wait until the broker has the new events, and then publish how far each book has come.

    The next desk sends nothing again that this progress covers, so it must not overtake the events. `sent_before` is
    the publisher's count of sent events when the fetch began.
    """
    publisher = partition.publisher
    partition.outbox.release()
    if publisher.sent > sent_before:
        publisher.confirm()
    else:  # most records produce no events, and progress needs no confirmation
        publisher.poll()

    # Asking the broker to acknowledge a record is slow. All reports go to the same Kafka partition, so only the last
    # one is watched for a failure of its delivery.
    while partition.unsent_progress:
        _, progress = partition.unsent_progress.popitem()
        is_last = not partition.unsent_progress
        publisher.send(progress, is_watched=is_last)
    partition.meter.sent(time.time_ns())


class DeskRole:
    """The state of `decide_orders` on one worker: the journal partitions that it has processed, with their books."""

    def __init__(self, kafka: Kafka, books: Sequence[Book] = (), clock: Callable[[], int] = time.time_ns) -> None:
        """Start without partitions; nothing is read or sent yet.

        `books` are books whose settings are not in their journals. `clock` returns the timestamps of published records
        in ns; the paper executor relies on those of orders.
        """
        self._kafka = kafka
        self._books_with_supplied_settings = books
        self._publisher = KafkaPublisher(kafka, clock)
        self.partitions: dict[int, DeskPartition] = {}
        self._assigned_elsewhere: set[int] = set()
        """The partitions that other workers have now."""
        self._outdated_partitions: set[int] = set()
        """The partitions that other workers have had since this one last processed them."""
        self.is_idle = True
        """Whether no record is being processed and all resulting events have been sent; False after a failure."""

    def on_assigned(self, partitions: set[int]) -> None:
        """Record which journal partitions this worker has after a rebalance."""
        self._assigned_elsewhere = set(range(PARTITIONS)) - partitions
        self._outdated_partitions |= self._assigned_elsewhere

    def handle_fetch(self, number: int, frames: Iterable[JournalFrame]) -> int:
        """Decide on consecutive records of the journal partition `number`, and return the next offset that it needs."""
        self.is_idle = False  # stays False if this raises, so that no half-changed state is saved
        partition = self.partitions.get(number)
        if partition is None:
            partition = DeskPartition(self._kafka, number, self._books_with_supplied_settings, self._publisher)
            self.partitions[number] = partition

        decide_on(partition, frames)

        # Deciding has caught up with whatever another worker did meanwhile, so the state may be saved again. But a
        # fetch may still arrive after its partition has gone to another worker. The state then remains outdated.
        if number not in self._assigned_elsewhere:
            self._outdated_partitions.discard(number)
        self.is_idle = True
        return partition.next_offset or 0  # None until the partition's first record has come

    def save(self) -> None:
        """Save every book's state, so that the next worker resumes from here even if it runs another version.

        After a failed record nothing is saved, because the state may reflect events that were never published. Nor
        is an outdated state, which would hide the one that another worker has saved.
        """
        for number, partition in self.partitions.items():
            if self.is_idle and number not in self._outdated_partitions:
                partition.save_all_snapshots()

    def close(self) -> None:
        """Stop publishing decisions. A record in progress fails."""
        self._publisher.close()
