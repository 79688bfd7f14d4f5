"""Lets the sequencers of a worker read the inputs once, instead of once each.

A sequencer begins with a reader of its own, at its own offsets. It moves to another reader that has passed those
offsets and still has the records since. So sequencers end up together, but none waits for another's backlog. One that
falls too far behind, or whose reader has failed or lacks partitions that were added, begins again with its own.

There is no reading thread: whichever sequencer needs records reads them for all. No thread blocks with the lock held.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from itertools import chain, islice
from logging import getLogger
from operator import le
from typing import Literal

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import Topic
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.inputs import MAX_RECORDS, InputPartitions, Position, size_of
from quorum.streams.workers.sequencer.intake import RecordHead

MAX_KEPT_BYTES = 64_000_000
"""Memory for the records that a reader keeps for sequencers that are behind it."""
BATCH_BYTES = 2_000
"""Memory that a batch takes besides its records."""
STALLED_S = 1.0
"""A read that takes longer than this is stuck, so records may be waiting."""
ENDS_S = 1.0
"""Seconds between updates of the inputs' ends, which the metrics show, and of the topics that have grown."""
log = getLogger("quorum.inputs")


class _Batch:
    """The records of one read, in order, and the positions before and after them."""

    def __init__(self, records: list[tuple[RawRecord, RecordHead]], start: Position, inputs: InputPartitions) -> None:
        self._records = records
        self.start = start
        self.end = inputs.position
        self.checkpoint = inputs.checkpoint

        # Prices are indexed by instrument, so that no sequencer has to look at those of the others.
        self.size = BATCH_BYTES
        self._prices: dict[str, list[int]] = {}
        self._others: list[int] = []
        for index, (record, head) in enumerate(records):
            self.size += 2 * size_of(record.value)  # with its decoded event
            if head.is_market_data_on(record.topic):
                self._prices.setdefault(head.key, []).append(index)
            else:
                self._others.append(index)

    def about(
        self, instruments: AbstractSet[str] | None, is_relevant: Callable[[str, RecordHead], bool]
    ) -> list[RawRecord]:
        """Return the prices of these instruments, and the other records that are relevant. With None, all are asked."""
        records = self._records
        if instruments is None:
            return [record for record, head in records if is_relevant(record.topic, head)]

        others = []
        for index in self._others:
            record, head = records[index]
            if is_relevant(record.topic, head):
                others.append(index)
        prices = [self._prices[key] for key in self._prices.keys() & instruments]
        chosen = [records[index] for index in sorted(chain(others, *prices))]
        return [record for record, _ in chosen]


class _Reader:
    """A consumer of the inputs, and its newest batches. The lock of `Readers` guards all but `inputs`."""

    def __init__(self, inputs: InputPartitions) -> None:
        self.inputs = inputs
        self.batches = deque[_Batch]()
        self.start = inputs.position
        self.end = self.start
        """Positions before and after the batches."""
        self.dropped = 0
        """Number of batches dropped so far, which is also the number of the first one in `batches`."""
        self.size = 0
        """Memory that the batches take, in bytes."""
        self.taken: dict[Subscription, int] = {}
        """Number of the next batch of each sequencer."""
        self.ends: list[Position] = []
        """Ends of the inputs that the next read adds to the backlog."""
        self.fetched_ends: list[tuple[str, int, int]] = []
        self.fetched_at_s = 0.0
        self.reading: tuple[float, threading.Event] | None = None
        """When the read in progress began, and an event that is set when it ends."""
        self.is_behind = inputs.is_behind
        self.has_failed = False
        self.grown_topics: list[str] = []

    def add(self, batch: _Batch, *, keep_taken: bool) -> None:
        """Add a batch, and drop those that no longer fit or that nobody needs."""
        needed = 0 if keep_taken else min(self.taken.values())
        while self.batches and (self.size > MAX_KEPT_BYTES or self.dropped < needed):
            oldest = self.batches.popleft()
            self.size -= oldest.size
            self.start = oldest.end
            self.dropped += 1

        self.batches.append(batch)
        self.size += batch.size
        self.end = batch.end

    def has_batches_for(self, sequencer: Subscription) -> bool:
        return self.taken[sequencer] < self.dropped + len(self.batches)

    def covers(self, position: Position) -> bool:
        """Return whether this reader has passed a position, and has kept all records since."""
        return not self.has_failed and all(map(le, self.start, position)) and all(map(le, position, self.end))


class Readers:
    """The open readers of the input topics, which one worker's sequencers share so that inputs are read only once."""

    def __init__(self) -> None:
        """Start without any."""
        self.lock = threading.Lock()
        self.open: list[_Reader] = []


class Subscription:
    """Reads the input topics for one sequencer, the worker that orders a book's inputs into its journal.

    Subscriptions share a Kafka reader where they can. Each updates its own `offsets`, which are the next offsets to
    read in each partition.
    """

    def __init__(
        self,
        kafka: Kafka,
        readers: Readers,
        topics: Sequence[Topic],
        offsets: dict[str, dict[str, int]],
        is_relevant: Callable[[str, RecordHead], bool],
        clock: Callable[[], int],
        passed: dict[str, dict[str, int]],
    ) -> None:
        """Prepare to read; `begin` connects. `is_relevant` returns whether to keep a record, given topic and head.

        `passed` is kept at how far reading has come, where that is beyond `offsets`. Save the two together.
        """
        self._kafka = kafka
        self._readers = readers
        self._topics = topics
        self._offsets = offsets
        self._is_relevant = is_relevant
        self._clock = clock
        self._passed = passed
        self.deleted: list[PartitionId] = []
        """Partitions that have lost unread records. The caller reports and clears them before it saves `offsets`."""
        self._position: Position = ()
        self._checkpoint: Position = ()
        self.is_behind = False
        """Whether more records are known to be waiting."""

    def begin(self, start: Literal["earliest", "latest"]) -> None:
        """Open a new reader of the input topics, at `offsets`; a partition without an offset begins at `start`.

        Raises KafkaError if the cluster does not answer.
        """
        reader = _Reader(InputPartitions(self._kafka, self._topics, self._offsets, start, self._clock))
        self.close()
        reader.taken[self] = 0
        self._reader = reader
        self.is_behind = reader.is_behind

        self._find_deleted(reader.start)
        self._advance(reader.start, reader.start)
        with self._readers.lock:
            self._readers.open.append(reader)

    def _find_deleted(self, start: Position) -> None:
        """Note where a new reader starts after what was read. A topic that was never read has lost nothing."""
        for (topic, n), first in zip(self._reader.inputs.places, start, strict=True):
            if offsets := self._offsets.get(topic):
                read = max(offsets.get(str(n), 0), self._passed.get(topic, {}).get(str(n), 0))
                if first > read:
                    where = {"topic": topic, "partition": n, "from": read, "to": first}
                    log.warning("input records were deleted before they were read", extra=where)
                    self.deleted.append((topic, n))

    def close(self) -> None:
        """Leave the reader, and disconnect it if nobody else uses it."""
        if not self._position:
            return  # it has not begun
        with self._readers.lock:
            is_unused = self._leave()
        if is_unused:
            self._reader.inputs.close()

    def _leave(self) -> bool:
        """Leave the reader, and return whether nobody uses it now. The caller holds the lock."""
        reader = self._reader
        del reader.taken[self]
        if not reader.taken:
            self._readers.open.remove(reader)
        return not reader.taken

    def poll(self, wait_s: float, gather_s: float, instruments: AbstractSet[str] | None) -> list[RawRecord]:
        """Return the next input records in order. Gather them for `gather_s`; if none came, wait up to `wait_s`.

        Market data is filtered by `instruments`, and other records by the subscription's `is_relevant` function. If
        `instruments` is None, that function filters all records.
        """
        if gather_s:
            time.sleep(gather_s)
        self._choose_reader()
        self._read(max(wait_s - gather_s, 0.0))
        return self._take(instruments)

    def extend_backlog(self) -> None:
        """Treat all records now on the input topics as a backlog, which is merged by time. Raises KafkaError."""
        reader = self._reader
        ends = reader.inputs.current_ends()
        with self._readers.lock:
            if not all(map(le, ends, reader.end)):
                reader.ends.append(ends)
                reader.is_behind = True
            self.is_behind = reader.is_behind or reader.has_batches_for(self)

    def lags(self) -> list[tuple[str, int, int]]:
        """Return topic, partition and number of offsets left of each input whose end is known, as of a recent read.

        The consumer is not asked, because any call to it waits while another sequencer polls.
        """
        taken = dict(zip(self._reader.inputs.places, self._position, strict=True))
        return [(topic, n, max(end - taken[topic, n], 0)) for topic, n, end in self._reader.fetched_ends if end >= 0]

    def _choose_reader(self) -> None:
        """Move to a reader with at least as many sequencers, if there is one here. Replace one that has run ahead.

        Raises KafkaError if ours has failed: a topic may have been replaced, so the offsets have to be checked.
        """
        own = self._reader
        if own.has_failed:
            raise KafkaError("reading the inputs has failed in another sequencer of this worker, whose error says why")
        if own.grown_topics:
            log.info("reading added partitions", extra={"topics": own.grown_topics})
            self.begin("earliest")
            return

        # A sequencer is lost if its reader has dropped batches that it has not taken. Then a smaller reader will do.
        with self._readers.lock:
            is_lost = own.taken[self] < own.dropped
            others = (
                each for each in self._readers.open if each is not own and each.inputs.places == own.inputs.places
            )
            larger = (each for each in others if is_lost or len(each.taken) >= len(own.taken))
            other = next((each for each in larger if each.covers(self._position)), None)
            is_unused = False
            if other is not None:
                is_unused = self._leave()
                other.taken[self] = other.dropped
                self._reader = other

        # These calls can block, so they come after the lock is released.
        if is_unused:
            own.inputs.close()
        if other is not None:
            self.extend_backlog()  # it may not know of a backlog that ours had found
        elif is_lost:
            self.begin("earliest")

    def _read(self, wait_s: float) -> None:
        """Read for all, or wait for the sequencer that does."""
        reader = self._reader
        done = threading.Event()
        with self._readers.lock:
            has_batches = reader.has_batches_for(self)
            reading = reader.reading
            if reader.has_failed or (has_batches and reader.is_behind):
                return
            has_caught_up = self.is_behind and not reader.is_behind
            if has_batches or (has_caught_up and not _is_stalled(reader)):
                wait_s = 0.0
            if reading is None:
                reader.reading = time.monotonic(), done
                ends = reader.ends
                reader.ends = []

        # Another sequencer is already reading.
        if reading is not None:
            _, other_is_done = reading
            if wait_s:
                other_is_done.wait(wait_s)
            return

        # This one reads. If that raises, `batch` stays None, and the reader has failed for all who use it.
        batch = None
        try:
            for each in ends:
                reader.inputs.extend_backlog(each)
            records = reader.inputs.poll(wait_s if reader.inputs.is_behind or not ends else 0.0)
            if time.monotonic() > reader.fetched_at_s + ENDS_S:
                reader.fetched_ends = list(reader.inputs.ends())
                reader.fetched_at_s = time.monotonic()
                reader.grown_topics = reader.inputs.grown_topics
            batch = _Batch(records, reader.end, reader.inputs)
        finally:
            with self._readers.lock:
                if batch is not None and batch.end != reader.end:
                    reader.add(batch, keep_taken=len(self._readers.open) > 1)
                reader.reading = None
                reader.has_failed = batch is None
                reader.is_behind = reader.has_failed or reader.inputs.is_behind or bool(reader.ends)
            done.set()

    def _take(self, instruments: AbstractSet[str] | None) -> list[RawRecord]:
        """Return this sequencer's records from the batches that it has not taken yet, and advance its offsets."""
        reader = self._reader
        with self._readers.lock:
            first = reader.taken[self] - reader.dropped  # negative if batches that it needs were dropped
            batches = list(islice(reader.batches, first, None)) if first >= 0 else []
            self.is_behind = first < 0 or reader.is_behind or _is_stalled(reader)

        records: list[RawRecord] = []
        taken = 0
        for batch in batches:
            if len(records) >= MAX_RECORDS:
                self.is_behind = True
                break
            found = batch.about(instruments, self._is_relevant)
            if not all(map(le, self._position, batch.start)):  # it has read some of these with another reader
                found = [each for each in found if each.offset >= self._offsets[each.topic][str(each.partition)]]
            records += found
            taken += 1

        if taken:
            last = batches[taken - 1]
            position = tuple(map(max, self._position, last.end))
            checkpoint = tuple(map(max, self._checkpoint, last.checkpoint))
            self._advance(position, checkpoint)
            with self._readers.lock:
                reader.taken[self] += taken
        return records

    def _advance(self, position: Position, checkpoint: Position) -> None:
        """Set `offsets` to the checkpoint, and note in `passed` where the position lies beyond it."""
        self._position = position
        self._checkpoint = checkpoint

        for (topic, n), offset, read in zip(self._reader.inputs.places, checkpoint, position, strict=True):
            self._offsets.setdefault(topic, {})[str(n)] = offset
            if read > offset:
                self._passed.setdefault(topic, {})[str(n)] = read
            elif topic in self._passed:
                self._passed[topic].pop(str(n), None)


def _is_stalled(reader: _Reader) -> bool:
    if reader.reading is None:
        return False
    began_s, _ = reader.reading
    return time.monotonic() - began_s > STALLED_S
