"""Finds partitions that an open transaction blocks.

A consumer of committed records stops at the first record of the oldest open transaction, whoever wrote the records
after it. It reports no error, and believes that it has reached the partition's end.
"""

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from logging import getLogger
from typing import NamedTuple

from confluent_kafka import IsolationLevel, KafkaException
from confluent_kafka.admin import OffsetSpec

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.topics import CONTROL, PAPER_FILLS
from quorum.streams.supervisor.monitoring.metrics import BLOCKED
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.lag import QUICK_TIMEOUT_S, answered_offsets, bounds_of
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import BY_BOOK, PartitionId

BLOCKED_S = 10
"""Age above which an open transaction is reported. Those of our workers take milliseconds."""
EVERY_S = 5.0
CONFIRM_S = 1.0
"""Seconds to watch an open transaction before reporting it, if only its timestamp says that it is old.

The producer chooses that timestamp, so it may be wrong.
"""
MAX_NAMED_PARTITIONS = 3
COMMANDS_PARTITION = (CONTROL, 0)
log = getLogger("quorum.transactions")


class BlockedPartition(NamedTuple):
    """A partition that cannot be read from `offset` on. `topic` is without the `namespace`."""

    namespace: str
    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"{self.namespace}{self.topic}/{self.partition} at offset {self.offset}"

    def concerns(self, book: str, *, has_accounts: bool) -> bool:
        """Return whether this blocked partition may hold back a book's records."""
        if self.topic in BY_BOOK:  # such a topic keeps all of a book's records in one partition
            return self.partition == partition_of(book)

        # In other topics, such as those of prices, any partition may have records for the book.
        return not (self.topic == PAPER_FILLS and has_accounts)  # a book with real accounts has no paper fills


def blocked_partitions_message(blocked: Sequence[BlockedPartition]) -> str:
    """Return the message that names partitions which an open transaction blocks, and the remedy; empty if none."""
    if not blocked:
        return ""
    names = ", ".join(map(str, blocked[:MAX_NAMED_PARTITIONS]))
    unnamed_count = len(blocked) - MAX_NAMED_PARTITIONS
    and_more = f" and {unnamed_count} more" if unnamed_count > 0 else ""

    blocks_commands = any((blockage.topic, blockage.partition) == COMMANDS_PARTITION for blockage in blocked)
    kill_warning = ", not even the kill switch" if blocks_commands else ""
    return (
        f"an open transaction blocks {names}{and_more}, so no later record there is"
        f" read{kill_warning}; start its producer with the same transactional id"
        " (docs/runbook.md#blocked-partition)"
    )


def why_commands_wait(kafka: Kafka) -> str:
    """Return a message with the remedy if an open Kafka transaction blocks the topic `control`; empty if none does.

    A transaction of any age counts. Raises KafkaError.
    """
    _, written_end = bounds_of(kafka, [COMMANDS_PARTITION], level=IsolationLevel.READ_UNCOMMITTED)[COMMANDS_PARTITION]
    _, readable_end = bounds_of(kafka, [COMMANDS_PARTITION])[COMMANDS_PARTITION]
    return (
        blocked_partitions_message([BlockedPartition(kafka.namespace, *COMMANDS_PARTITION, readable_end)])
        if readable_end < written_end
        else ""
    )


class TransactionWatch:
    """Compares where partitions end with how far they can be read. It needs only the right to describe the topics."""

    def __init__(self, kafka: Kafka, topics: Iterable[str]) -> None:
        self._kafka = kafka
        self._topics = sorted(set(topics))
        self._open_since: dict[BlockedPartition, float] = {}
        """The monotonic time at which each open transaction was first observed."""
        self._blocked: list[BlockedPartition] = []
        self._next_check_at = 0.0

    def refresh_blocked(self) -> list[BlockedPartition]:
        """Return the blocked partitions. Kafka is asked every `EVERY_S`; where it does not answer, nothing changes."""
        if time.monotonic() >= self._next_check_at:
            self._next_check_at = time.monotonic() + EVERY_S
            self._blocked = self._find_blocked(Cluster(self._kafka))
        return self._blocked

    def report(self) -> str:
        """Log each partition that has become blocked or free, and update its metric.

        Return why a worker that reads these topics is not ready; empty if no partition is blocked.
        """
        blocked_before = self._blocked
        blocked_now = self.refresh_blocked()
        for freed in blocked_before:
            if freed not in blocked_now:
                log.info("a partition is no longer blocked", extra={"topic": freed.topic, "partition": freed.partition})
                BLOCKED.labels(freed.topic, str(freed.partition)).set(0)
        for blockage in blocked_now:
            if blockage not in blocked_before:
                log.error("a partition is blocked", extra={"error": blocked_partitions_message([blockage])})
                BLOCKED.labels(blockage.topic, str(blockage.partition)).set(1)
        return blocked_partitions_message(blocked_now)

    def _find_blocked(self, cluster: Cluster) -> list[BlockedPartition]:
        """Return the partitions in which a transaction has been open for `BLOCKED_S`, and remember the younger ones."""
        partition_ids: list[PartitionId] = []
        for topic, description in cluster.describe(self._topics, QUICK_TIMEOUT_S).items():
            with suppress(KafkaException):  # the topic's readers report that
                partition_ids += [(topic, partition) for partition in range(len(description.result().partitions))]

        # Committed records are readable only up to the first record of an open transaction.
        written_ends = self._fetch_offsets(cluster, partition_ids, IsolationLevel.READ_UNCOMMITTED)
        readable_ends = self._fetch_offsets(cluster, written_ends, IsolationLevel.READ_COMMITTED)
        now = time.monotonic()
        suspects = [
            BlockedPartition(self._kafka.namespace, *partition_id, readable_end)
            for partition_id, readable_end in readable_ends.items()
            if readable_end < written_ends[partition_id]
        ]

        # A blocked partition that did not answer stays blocked.
        suspects += [earlier for earlier in self._blocked if (earlier.topic, earlier.partition) not in readable_ends]
        self._open_since = {suspect: self._open_since.get(suspect, now) for suspect in suspects}

        # Every transaction is open for a moment, so only an old one counts.
        confirmed = [
            suspect
            for suspect, open_since in self._open_since.items()
            if suspect in self._blocked or now - open_since >= BLOCKED_S
        ]
        unconfirmed = [suspect for suspect in suspects if suspect not in confirmed]
        return sorted(confirmed + self._old_by_timestamp(cluster, unconfirmed))

    def _old_by_timestamp(self, cluster: Cluster, suspects: Sequence[BlockedPartition]) -> list[BlockedPartition]:
        """Return the suspects whose open transaction began over `BLOCKED_S` ago, by its first record's timestamp.

        So a single `quorum status` need not watch them for that long.
        """
        suspect_in = {(suspect.topic, suspect.partition): suspect for suspect in suspects}
        since_ms = time.time_ns() // NS_PER_MS - BLOCKED_S * 1_000
        first_recent_offsets = self._fetch_offsets(cluster, suspect_in, IsolationLevel.READ_UNCOMMITTED, since_ms)

        # A transaction is old if no record is recent (-1), or if the first recent one comes after the transaction's.
        old_partitions = [
            partition_id
            for partition_id, first_recent in first_recent_offsets.items()
            if first_recent < 0 or first_recent > suspect_in[partition_id].offset
        ]

        # The producer chooses the timestamp, so it may be wrong. The transaction must also stay open for a while.
        if old_partitions:
            time.sleep(CONFIRM_S)
        readable_ends = self._fetch_offsets(cluster, old_partitions, IsolationLevel.READ_COMMITTED)
        return [
            suspect_in[partition_id]
            for partition_id, readable_end in readable_ends.items()
            if readable_end == suspect_in[partition_id].offset
        ]

    def _fetch_offsets(
        self, cluster: Cluster, partition_ids: Iterable[PartitionId], level: IsolationLevel, since_ms: int = 0
    ) -> dict[PartitionId, int]:
        """Return the end offset of each partition, leaving out those that do not answer.

        With `since_ms`, return instead its first offset written since that time, or -1 if there is none.
        """
        spec = OffsetSpec.for_timestamp(since_ms) if since_ms else OffsetSpec.latest()  # type: ignore[no-untyped-call]
        return answered_offsets(self._kafka, cluster, partition_ids, spec, level)
