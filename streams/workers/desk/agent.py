"""Passes the journal's records to the desks of a worker's partitions, for the Faust agent `decide_orders`."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence

from quorum.schemas.book.book import Book
from quorum.schemas.topics import PARTITIONS
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.records import JournalRecord
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.desk.worker import DeskPartition


class DeskAgent:
    """Passes journal records to the desks of this worker's partitions."""

    def __init__(self, kafka: Kafka, books: Sequence[Book] = (), clock: Callable[[], int] = time.time_ns) -> None:
        """Create the agent; nothing is read or sent yet.

        `books` are books whose settings are not in their journals. `clock` returns the timestamps of published records
        in ns; the paper executor relies on those of orders.
        """
        self._kafka = kafka
        self._books = books
        self._publisher = KafkaPublisher(kafka, clock)
        self.partitions: dict[int, DeskPartition] = {}
        self._elsewhere: set[int] = set()
        """Partitions that other desks have now."""
        self._outdated: set[int] = set()
        """Partitions that other desks have had since this one last processed them."""
        self.is_idle = True
        """Whether no record is being processed and all resulting events have been sent; False after a failure."""

    def close(self) -> None:
        """Stop publishing decisions. A record in progress fails."""
        self._publisher.close()

    def on_assigned(self, partitions: set[int]) -> None:
        """Note which partitions this desk has after a rebalance."""
        self._elsewhere = set(range(PARTITIONS)) - partitions
        self._outdated |= self._elsewhere

    def process(self, partition: int, records: Iterable[JournalRecord]) -> int:
        """Process consecutive Kafka records of a journal partition, and return the next offset that its books need."""
        self.is_idle = False
        desk = self.partitions.get(partition)
        if desk is None:
            desk = DeskPartition(self._kafka, partition, self._books, self._publisher)
            self.partitions[partition] = desk

        desk.process(records)
        if partition not in self._elsewhere:
            self._outdated.discard(partition)
        self.is_idle = True
        return desk.offset or 0

    def save(self) -> None:
        """Save every book's state, so that the next worker resumes from here even if it runs another version.

        After a failed record nothing is saved, because the state may reflect events that were never published. Nor
        is an outdated state, which would hide the one that another desk has saved.
        """
        for partition, desk in self.partitions.items():
            if self.is_idle and partition not in self._outdated:
                desk.close()
