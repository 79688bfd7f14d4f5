"""Passes the journal to the strategies, for the Faust agent `run_strategies`. They answer on `targets`.

Two workers that both believe they have a partition give the same answers under the same ids, and the sequencer takes
each once. If their answers differ, the journal shows that to one of them, which then blocks the book's entries.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial

from quorum.schemas.base import Event
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.topics import JOURNAL, STRATEGY_STATES
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import newest_record, read_back
from quorum.streams.transports.kafka.records import JournalRecord, entries_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import ALREADY_JOURNALED
from quorum.streams.workers.desk.snapshots import Snapshots, restore
from quorum.streams.workers.strategy.worker import HostedBook, JournalBatch, Strategies


class PartitionLog:
    """The `StrategyLog` on Kafka: reads one journal partition, and writes its strategies' targets and snapshots."""

    def __init__(self, kafka: Kafka, partition: int, clock: Callable[[], int]) -> None:
        self._kafka = kafka
        self._partition = partition
        self._clock = clock
        self._snapshots = Snapshots(kafka)

    @cached_property
    def _publisher(self) -> KafkaPublisher:
        """The publisher of `targets`, which connects only when a strategy has something to say."""
        return KafkaPublisher(self._kafka, self._clock)

    def restore(self, books: Mapping[str, HostedBook]) -> Mapping[str, int]:
        return restore(self._kafka, self._partition, books, topic=STRATEGY_STATES)

    def read(self, start: int) -> Iterator[JournalBatch]:
        for message in read_back(self._kafka, JOURNAL, self._partition, start):
            yield JournalBatch(entries_of(message), (message.offset() or 0) + 1)

    def publish(self, answers: Sequence[Event]) -> None:
        for answer in answers:
            self._publisher.send(answer)
        if answers:
            self._publisher.poll()
        self._snapshots.poll()

    def copy(self, answers: Sequence[Event]) -> None:
        for answer in answers:
            if type(answer) is not TargetsStated or answer.targets:
                self._publisher.send(answer, (ALREADY_JOURNALED, b""), is_watched=False)

    def save(self, saved: StateSaved, position: int) -> None:
        self._snapshots.save(saved, position)

    def close(self) -> None:
        self._snapshots.finish()


class StrategyAgent:
    """Passes journal records to the strategies of this worker's partitions."""

    def __init__(self, kafka: Kafka, clock: Callable[[], int] = time.time_ns) -> None:
        self._kafka = kafka
        self._clock = clock
        self.partitions: dict[int, Strategies] = {}
        self._taken_over_at: dict[int, int] = {}
        """Offset of each partition's newest record when this worker took it over."""
        self._is_idle = True

    def on_assigned(self, partitions: set[int]) -> None:
        """Release the partitions that other workers have after a rebalance."""
        for partition in self.partitions.keys() - partitions:
            self.partitions.pop(partition).close()

    def process(self, partition: int, records: Iterable[JournalRecord]) -> int:
        """Process consecutive records of a journal partition, and return the offset from which they are needed.

        When the worker takes over a partition, the running books follow it from their saved states to its end.
        """
        strategies = self.partitions.get(partition)
        self._is_idle = False
        if strategies is None:
            connect = partial(PartitionLog, self._kafka, partition, self._clock)
            strategies = Strategies(connect, self._clock)
            self.partitions[partition] = strategies
            self._taken_over_at[partition], position = newest_record(self._kafka, partition)
            strategies.start(position.seqs)

        # The start has read all earlier records.
        first = self._taken_over_at[partition]
        needed = (each for each in records if each.offset >= first)
        strategies.process(JournalBatch(each.entries() or (), each.offset + 1) for each in needed)
        self._is_idle = True
        return first

    def save(self) -> None:
        """Save a snapshot of every strategy, unless a journal record has been only partly processed."""
        if self._is_idle:
            for strategies in self.partitions.values():
                strategies.save()

    def close(self) -> None:
        """End the strategies' processes."""
        while self.partitions:
            _, strategies = self.partitions.popitem()
            strategies.close()
