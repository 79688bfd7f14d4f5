"""The Faust application of the role `strategy`: an agent on the journal that writes to `targets`.

Two workers that both believe they have a partition give the same answers under the same ids, and the sequencer takes
each once. If their answers differ, the journal shows that to one of them, which then blocks the book's entries.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import faust
from faust.types import TP

from quorum.schemas.base import Event
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import JOURNAL, STRATEGY_STATES
from quorum.streams.desk.app import make_app
from quorum.streams.desk.snapshots import Snapshots, restore
from quorum.streams.kafka.faust.running import FaustPart
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.reading import newest_record, read_back
from quorum.streams.kafka.records import JournalRecord, entries_of
from quorum.streams.kafka.settings import Kafka
from quorum.streams.strategy.worker import Batch, HostedBook, Strategies
from quorum.streams.supervision import Turns


class PartitionLog:
    """The `StrategyLog` on Kafka: reads one journal partition, and writes its strategies' targets and snapshots."""

    def __init__(self, kafka: Kafka, partition: int, clock: Callable[[], int]) -> None:
        self._kafka, self._partition = kafka, partition
        self._publisher, self._snapshots = Publisher(kafka, clock), Snapshots(kafka)

    def restore(self, books: Mapping[str, HostedBook]) -> Mapping[str, int]:
        return restore(self._kafka, self._partition, books, topic=STRATEGY_STATES)

    def read(self, start: int) -> Iterator[Batch]:
        for message in read_back(self._kafka, JOURNAL, self._partition, start):
            yield Batch(entries_of(message), (message.offset() or 0) + 1)

    def publish(self, answers: Sequence[Event]) -> None:
        if answers:
            self._publisher.publish(answers)
        self._snapshots.poll()

    def save(self, saved: StateSaved, position: int) -> None:
        self._snapshots.save(saved, position)

    def close(self) -> None:
        self._snapshots.finish()


class StrategyAgent:
    """Passes journal records to the strategies of this worker's partitions."""

    def __init__(self, kafka: Kafka, clock: Callable[[], int] = time.time_ns) -> None:
        self._kafka, self._clock = kafka, clock
        self.partitions: dict[int, Strategies] = {}
        self._taken_over_at: dict[int, int] = {}
        """Offset of each partition's newest record at that time."""
        self._is_idle = True

    async def on_assigned(self, _app: object, assigned: set[TP], **_: object) -> None:
        """Release the partitions that other workers have after a rebalance."""
        for partition in self.partitions.keys() - {place.partition for place in assigned}:
            self.partitions.pop(partition).close()

    def process(self, partition: int, records: Iterable[JournalRecord]) -> int:
        """Process consecutive records of a journal partition, and return the offset from which they are needed.

        When the worker takes over a partition, the running books follow it from their saved states to its end.
        """
        self._is_idle, strategies = False, self.partitions.get(partition)
        if strategies is None:
            connect = partial(PartitionLog, self._kafka, partition, self._clock)
            strategies = self.partitions[partition] = Strategies(connect, self._clock)
            self._taken_over_at[partition], position = newest_record(self._kafka, partition)
            strategies.start(position.seqs)
        first = self._taken_over_at[partition]
        needed = (each for each in records if each.offset >= first)
        strategies.process(Batch(each.entries() or (), each.offset + 1) for each in needed)
        self._is_idle = True
        return first

    def save(self) -> None:
        """Save a snapshot of every strategy, unless a journal record has been only partly processed."""
        for strategies in self.partitions.values() if self._is_idle else ():
            strategies.save()

    def close(self) -> None:
        """End the strategies' processes."""
        while self.partitions:
            self.partitions.popitem()[1].close()


class StrategyPart(FaustPart):
    """Runs the application as a part of the worker."""

    def __init__(self, kafka: Kafka, name: str, clock: Callable[[], int] = time.time_ns) -> None:
        self._kafka, self._name, self._agent = kafka, name, StrategyAgent(kafka, clock)

    def make_app(self, data_dir: Path | None = None) -> faust.App:
        return make_app(self._kafka, self._agent, group="strategy", worker=self._name, data_dir=data_dir)

    def turns(self) -> Turns:
        try:
            yield from super().turns()
        finally:
            self.close()

    def close(self) -> None:
        self._agent.close()

    def save(self) -> None:
        self._agent.save()
