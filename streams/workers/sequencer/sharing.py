"""Lets the sequencers of a worker read the inputs once, instead of once each.

A sequencer's `Subscription` begins with a new reader, at its saved offsets. It moves to another reader that has passed
those offsets and still has the records since. So sequencers end up together, but none waits for another's backlog. One
that falls too far behind, or whose reader has failed or lacks partitions that were added, begins again with a new one.

There is no reading thread: whichever sequencer needs records reads them for all. Nobody blocks while it has the lock.
"""

import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from itertools import chain, islice
from logging import getLogger
from operator import le
from typing import Literal, NamedTuple

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import Topic
from quorum.streams.pace import count_at_once
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.inputs import MAX_RECORDS, OVERHEAD_BYTES, InputPartitions, Offsets
from quorum.streams.workers.sequencer.intake import InputHead, head_of

MAX_KEPT_BYTES = 64_000_000
"""Memory for the records that a reader keeps for sequencers that are behind it."""
BATCH_OVERHEAD_BYTES = 2_000
"""Memory that a batch takes besides its records."""
PRIVATE_S = 5.0
"""How long a reader stays with one sequencer after that has held prices back. It may soon do so again."""
STALLED_S = 1.0
"""A read that takes longer than this is stuck, so records may be waiting."""
log = getLogger("quorum.inputs")


def _has_reached(offsets: Offsets, other: Offsets) -> bool:
    """Return whether `offsets` are at or after `other` in every partition."""
    return all(map(le, other, offsets))


class _Batch:
    """The records of one read, in order, and the offsets before and after them."""

    def __init__(self, records: list[RawRecord], start_offsets: Offsets, inputs: InputPartitions) -> None:
        """Index `records`, which `inputs` has just returned."""
        self._records = records
        self.start_offsets = start_offsets
        self.end_offsets = inputs.next_offsets
        self.checkpoint = inputs.checkpoint

        # Each record takes its memory twice, because it is kept with its decoded event.
        record_bytes = sum([len(record.value or b"") for record in records]) + len(records) * OVERHEAD_BYTES
        self.size_bytes = BATCH_OVERHEAD_BYTES + 2 * record_bytes

        # Prices are indexed by instrument, so that no sequencer has to look at those of the others.
        self._price_indexes = defaultdict[str, list[int]](list)
        self._other_heads: dict[int, InputHead] = {}
        """The identifying fields of each other record, by its index."""
        for index, record in enumerate(records):
            if record.parsed_price is not None:
                self._price_indexes[record.parsed_price.key].append(index)
                continue
            head = head_of(record.value)
            if head.is_market_data_on(record.topic):
                self._price_indexes[head.key].append(index)
            else:
                self._other_heads[index] = head

    def select(self, instruments: AbstractSet[str], is_relevant: Callable[[str, InputHead], bool]) -> list[RawRecord]:
        """Return, in order, the market data of these instruments and the other records that pass `is_relevant`."""
        records = self._records
        other_indexes = [index for index, head in self._other_heads.items() if is_relevant(records[index].topic, head)]
        if len(other_indexes) == len(self._other_heads) and self._price_indexes.keys() <= instruments:
            return records

        price_indexes = [self._price_indexes[instrument] for instrument in self._price_indexes.keys() & instruments]
        return [records[index] for index in sorted(chain(other_indexes, *price_indexes))]

    def topics_of_market_data_outside(self, instruments: AbstractSet[str]) -> list[str]:
        """Return the topic of each record of market data that is for none of these instruments."""
        other_instruments = self._price_indexes.keys() - instruments
        return [self._records[index].topic for key in other_instruments for index in self._price_indexes[key]]


class _ActiveRead(NamedTuple):
    """A read that one sequencer is doing for all."""

    began_s: float
    done: threading.Event


class _SharedReader:
    """A consumer of the inputs, and its newest batches. The lock of `Readers` guards all but `inputs`.

    Batches are numbered from 0 in the order in which they were read.
    """

    def __init__(self, inputs: InputPartitions) -> None:
        self.inputs = inputs
        self.batches = deque[_Batch]()
        self.start_offsets = inputs.next_offsets
        self.end_offsets = self.start_offsets
        """The offsets before and after `batches`."""
        self.first_batch_number = 0
        """The number of the first batch in `batches`. The earlier ones have been dropped."""
        self.size_bytes = 0
        self.next_batch_numbers: dict[Subscription, int] = {}
        """The subscriptions that use this reader, each with the number of the next batch that it needs."""

        self.active_read: _ActiveRead | None = None
        self.pending_backlog_ends: list[Offsets] = []
        """The ends of the input topics, as subscriptions have found them since the last read.

        The next read treats all records up to there as a backlog: old records, which are merged by time.
        """
        self.is_behind = inputs.is_behind
        self.has_failed = False
        self.private_until_s = 0.0
        """Until when it serves only its one subscription, which has held prices back, by the monotonic clock."""
        self.grown_topics: list[str] = []

    def add(self, batch: _Batch, *, keep_consumed: bool) -> None:
        """Append a batch. Drop the oldest ones if memory is short, or if all subscriptions have consumed them.

        `keep_consumed` keeps those while there is memory, so that another reader's subscriptions can move here.
        """
        first_needed_number = 0 if keep_consumed else min(self.next_batch_numbers.values())
        while self.batches and (self.size_bytes > MAX_KEPT_BYTES or self.first_batch_number < first_needed_number):
            oldest = self.batches.popleft()
            self.size_bytes -= oldest.size_bytes
            self.start_offsets = oldest.end_offsets
            self.first_batch_number += 1

        self.batches.append(batch)
        self.size_bytes += batch.size_bytes
        self.end_offsets = batch.end_offsets

    def has_unconsumed_batches_for(self, subscription: Subscription) -> bool:
        """Return whether this reader has read batches that a subscription has not consumed."""
        return self.next_batch_numbers[subscription] < self.first_batch_number + len(self.batches)

    def can_continue_from(self, offsets: Offsets) -> bool:
        """Return whether this reader has passed these offsets, and has kept all records since."""
        if self.has_failed:
            return False
        return _has_reached(offsets, self.start_offsets) and _has_reached(self.end_offsets, offsets)

    def is_private(self) -> bool:
        """Return whether no subscription may move to this reader or away from it."""
        return time.monotonic() < self.private_until_s

    def is_stalled(self) -> bool:
        """Return whether a read is stuck, so that records may be waiting."""
        return self.active_read is not None and time.monotonic() - self.active_read.began_s > STALLED_S


class Readers:
    """The open readers of the input topics, which one worker's sequencers share so that inputs are read only once."""

    def __init__(self) -> None:
        """Start without any."""
        self.lock = threading.Lock()
        self.open: list[_SharedReader] = []


class Subscription:
    """Reads the input topics for one sequencer, the worker that orders a book's inputs into its journal.

    Subscriptions share a Kafka reader where they can, but each has offsets for itself.
    """

    def __init__(
        self,
        kafka: Kafka,
        readers: Readers,
        topics: Sequence[Topic],
        saved_offsets: dict[str, dict[str, int]],
        is_relevant: Callable[[str, InputHead], bool],
        clock: Callable[[], int],
        furthest_read_offsets: dict[str, dict[str, int]],
    ) -> None:
        """Prepare to read; `connect` starts. `is_relevant` returns whether to keep a record, given topic and head.

        The subscription updates two of the caller's dictionaries, by topic and partition, which must be saved together:
        `saved_offsets` says where to resume, and `furthest_read_offsets` how far reading has come, if further.
        """
        self._kafka = kafka
        self._readers = readers
        self._topics = topics
        self._saved_offsets = saved_offsets
        self._furthest_read_offsets = furthest_read_offsets
        self._is_relevant = is_relevant
        self._clock = clock
        self._next_offsets: Offsets = ()
        """The next offsets to return; empty before `connect`."""
        self._checkpoint: Offsets = ()
        self.partitions_with_deletions: list[PartitionId] = []
        """The partitions that have lost unread records. The caller reports and clears them before it saves offsets."""
        self.is_behind = False
        """Whether more records are known to be waiting."""
        self.counts_unread_outside: AbstractSet[str] | None = None
        """The instruments that any book reads, if this sequencer counts the market data of all others."""
        self.unread_topics: list[str] = []
        """The topic of each such record. The caller counts and clears them."""

    def connect(self, start_without_offset: Literal["earliest", "latest"], *, is_private: bool = False) -> None:
        """Leave any previous reader, and open a new one at the saved offsets.

        A topic that has none begins at `start_without_offset`. If the reader `is_private`, no other subscription
        joins it for now. Raises KafkaError if the cluster does not answer.
        """
        reader = _SharedReader(
            InputPartitions(self._kafka, self._topics, self._saved_offsets, start_without_offset, self._clock)
        )
        self.close()
        reader.next_batch_numbers[self] = 0
        if is_private:
            reader.private_until_s = time.monotonic() + PRIVATE_S
        self._reader = reader
        self.is_behind = reader.is_behind

        self._detect_deletions(reader.start_offsets)
        self._advance(next_offsets=reader.start_offsets, checkpoint=reader.start_offsets)

        # From now on, other subscriptions may move to this reader.
        with self._readers.lock:
            self._readers.open.append(reader)

    def _detect_deletions(self, start_offsets: Offsets) -> None:
        """List the partitions in which a new reader has to start after unread records, because Kafka deleted them."""
        for (topic, number), start_offset in zip(self._reader.inputs.partitions, start_offsets, strict=True):
            topic_offsets = self._saved_offsets.get(topic)
            if not topic_offsets:  # a topic that was never read has lost nothing
                continue

            saved_offset = topic_offsets.get(str(number), 0)
            read_until = max(saved_offset, self._furthest_read_offsets.get(topic, {}).get(str(number), 0))
            if start_offset > read_until:
                where = {"topic": topic, "partition": number, "from": read_until, "to": start_offset}
                log.warning("input records were deleted before they were read", extra=where)
                self.partitions_with_deletions.append((topic, number))

    def close(self) -> None:
        """Leave the shared reader, and disconnect it if nobody else uses it."""
        has_connected = bool(self._next_offsets)  # `connect` sets them
        if not has_connected:
            return
        with self._readers.lock:
            is_unused = self._leave_reader()
        if is_unused:
            self._reader.inputs.close()

    def _leave_reader(self) -> bool:
        """Leave the shared reader, and return whether nobody uses it now. The caller holds the lock."""
        reader = self._reader
        del reader.next_batch_numbers[self]
        is_unused = not reader.next_batch_numbers
        if is_unused:
            self._readers.open.remove(reader)
        return is_unused

    def poll(self, wait_s: float, gather_s: float, instruments: AbstractSet[str]) -> list[RawRecord]:
        """Return the next input records in order. Gather them for `gather_s`; if none came, wait up to `wait_s`.

        Market data is filtered by `instruments`, and other records by the subscription's `is_relevant` function.
        """
        if gather_s > 0:
            time.sleep(gather_s)
        self._choose_reader()
        self._read_or_wait(max(wait_s - gather_s, 0.0))
        return self._consume_batches(instruments)

    def poll_urgent(self, wait_s: float, instruments: AbstractSet[str]) -> list[RawRecord]:
        """Like `poll`, but read on only in commands and fills. The other inputs stay in Kafka for a later `poll`."""
        # Other sequencers must not wait for this one's desk, so it first leaves a reader that it shares.
        self._choose_reader()
        if not self._keep_reader_private():
            self.connect(start_without_offset="earliest", is_private=True)
        self._read_or_wait(wait_s, only_urgent=True)
        return self._consume_batches(instruments)

    def _keep_reader_private(self) -> bool:
        """Keep other subscriptions away from the present reader for `PRIVATE_S`. Return False if one is there."""
        with self._readers.lock:
            is_alone = len(self._reader.next_batch_numbers) == 1
            if is_alone:
                self._reader.private_until_s = time.monotonic() + PRIVATE_S
        return is_alone

    def refresh_is_behind(self) -> None:
        """Ask Kafka where the input topics end, and set `is_behind` if this sequencer has yet to consume up to there.

        The unread records become a backlog, which is merged by time. Raises KafkaError.
        """
        reader = self._reader
        topic_ends = reader.inputs.current_ends()
        with self._readers.lock:
            # The reader is shared. Another sequencer may be reading with it now, so the ends wait for the next read.
            has_read_to_ends = _has_reached(reader.end_offsets, topic_ends)
            if not has_read_to_ends:
                reader.pending_backlog_ends.append(topic_ends)
                reader.is_behind = True
            self.is_behind = reader.is_behind or reader.has_unconsumed_batches_for(self)

    def _choose_reader(self) -> None:
        """Move to another sequencer's reader if possible, or open a new one if the present one no longer serves.

        Raises KafkaError if the present one has failed: a topic may have been replaced, so the offsets need a check.
        """
        reader = self._reader
        if reader.has_failed:
            raise KafkaError("reading the inputs has failed in another sequencer of this worker, whose error says why")
        if reader.grown_topics:
            log.info("reading added partitions", extra={"topics": reader.grown_topics})
            self.connect(start_without_offset="earliest")
            return

        with self._readers.lock:
            # A reader drops batches when memory is short, even if a slow sequencer still needs them.
            has_missed_batches = reader.next_batch_numbers[self] < reader.first_batch_number
            # Moving only to readers with at least as many subscriptions brings all sequencers together. After a miss,
            # any reader will do.
            subscription_count = len(reader.next_batch_numbers)
            other = self._find_other_reader(min_subscriptions=0 if has_missed_batches else subscription_count)
            is_unused = False
            if other is not None:
                is_unused = self._leave_reader()
                other.next_batch_numbers[self] = other.first_batch_number
                self._reader = other

        # These calls can block, so they come after the lock is released.
        if is_unused:
            reader.inputs.close()
        if other is not None:
            self.refresh_is_behind()  # the new reader may not know of a backlog that the previous had found
        elif has_missed_batches:
            self.connect(start_without_offset="earliest")

    def _find_other_reader(self, min_subscriptions: int) -> _SharedReader | None:
        """Return another reader of the same partitions that has the records that this subscription needs next.

        It must have at least `min_subscriptions`. The caller holds the lock.
        """
        if self._reader.is_private():
            return None
        for other in self._readers.open:
            if other is self._reader or other.is_private() or other.inputs.partitions != self._reader.inputs.partitions:
                continue
            if len(other.next_batch_numbers) >= min_subscriptions and other.can_continue_from(self._next_offsets):
                return other
        return None

    def _read_or_wait(self, wait_s: float, *, only_urgent: bool = False) -> None:
        """Read the next batch for all of the reader's sequencers, or wait up to `wait_s` for the one that does."""
        reader = self._reader
        done = threading.Event()
        with self._readers.lock:
            # While the reader works through a backlog, the batches that it has are consumed before more are read.
            has_unconsumed_batches = reader.has_unconsumed_batches_for(self)
            if reader.has_failed or (has_unconsumed_batches and reader.is_behind):
                return

            # The sequencer must not wait for new records if it has work. That may be records to journal, or the clock
            # events that are due once a backlog has ended.
            has_backlog_ended = self.is_behind and not reader.is_behind
            has_work = has_unconsumed_batches or (has_backlog_ended and not reader.is_stalled())
            if has_work:
                wait_s = 0.0

            # Only one sequencer reads at a time. If no other does, this one takes the job.
            other_read = reader.active_read
            if other_read is None:
                reader.active_read = _ActiveRead(time.monotonic(), done)
                backlog_ends = reader.pending_backlog_ends
                reader.pending_backlog_ends = []

        # Reading and waiting block, so they come after the lock is released.
        if other_read is None:
            self._read_for_all(backlog_ends, wait_s, done, only_urgent=only_urgent)
        elif wait_s > 0:
            other_read.done.wait(wait_s)

    def _read_for_all(
        self, backlog_ends: Sequence[Offsets], wait_s: float, done: threading.Event, *, only_urgent: bool
    ) -> None:
        """Poll Kafka, add the records to the shared reader as a batch, and set `done` to wake the other sequencers.

        The backlog is first extended to `backlog_ends`. If this raises, the reader has failed for all who use it.
        """
        reader = self._reader
        batch = None
        try:
            for end_offsets in backlog_ends:
                reader.inputs.extend_backlog(end_offsets)
            # If a suspected backlog turns out to be empty, the sequencers should learn that at once.
            is_backlog_empty = bool(backlog_ends) and not reader.inputs.is_behind
            records = reader.inputs.poll(0.0 if is_backlog_empty else wait_s, only_urgent=only_urgent)
            reader.grown_topics = reader.inputs.grown_topics
            batch = _Batch(records, reader.end_offsets, reader.inputs)
        finally:
            with self._readers.lock:
                if batch is not None and batch.end_offsets != reader.end_offsets:
                    # The sequencers of other readers can move to this one only while it has the batches that they need.
                    has_other_readers = len(self._readers.open) > 1
                    reader.add(batch, keep_consumed=has_other_readers)
                reader.active_read = None
                reader.has_failed = batch is None
                reader.is_behind = reader.has_failed or reader.inputs.is_behind or bool(reader.pending_backlog_ends)
            done.set()

    def _consume_batches(self, instruments: AbstractSet[str]) -> list[RawRecord]:
        """Return this sequencer's records from the shared reader's new batches, and advance its offsets past them.

        Of the market data, only that of `instruments` is returned.
        """
        reader = self._reader
        with self._readers.lock:
            # If batches that it needs were dropped, it consumes nothing; the next poll finds it another reader.
            first_index = reader.next_batch_numbers[self] - reader.first_batch_number
            has_missed_batches = first_index < 0
            batches = [] if has_missed_batches else list(islice(reader.batches, first_index, None))
            self.is_behind = has_missed_batches or reader.is_behind or reader.is_stalled()

        records: list[RawRecord] = []
        consumed_count = 0
        for batch in batches:
            if len(records) >= MAX_RECORDS or count_at_once(records) < len(records):
                self.is_behind = True
                break
            selected = batch.select(instruments, self._is_relevant)
            if self.counts_unread_outside is not None:
                self.unread_topics += batch.topics_of_market_data_outside(self.counts_unread_outside)

            # After a move between readers, it may have had some of these records from the previous one.
            if not _has_reached(batch.start_offsets, self._next_offsets):
                offsets = self._saved_offsets
                selected = [raw for raw in selected if raw.offset >= offsets[raw.topic][str(raw.partition)]]
            records += selected
            consumed_count += 1

        if consumed_count > 0:
            last_batch = batches[consumed_count - 1]
            next_offsets = tuple(map(max, self._next_offsets, last_batch.end_offsets))
            checkpoint = tuple(map(max, self._checkpoint, last_batch.checkpoint))
            self._advance(next_offsets, checkpoint)
            with self._readers.lock:
                reader.next_batch_numbers[self] += consumed_count
        return records

    def _advance(self, next_offsets: Offsets, checkpoint: Offsets) -> None:
        """Move to `next_offsets`, and write the `checkpoint` into the offsets that the sequencer saves.

        The two differ in topics of fills, where the checkpoint stays before trailing transaction markers. There the
        offset that was really reached is saved too, in a second map, so that a later deletion of only those markers
        raises no alarm.
        """
        self._next_offsets = next_offsets
        self._checkpoint = checkpoint

        partitions = self._reader.inputs.partitions
        for (topic, number), saved_offset, next_offset in zip(partitions, checkpoint, next_offsets, strict=True):
            self._saved_offsets.setdefault(topic, {})[str(number)] = saved_offset
            if next_offset > saved_offset:
                self._furthest_read_offsets.setdefault(topic, {})[str(number)] = next_offset
            elif topic in self._furthest_read_offsets:
                self._furthest_read_offsets[topic].pop(str(number), None)
