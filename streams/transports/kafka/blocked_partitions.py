"""Finds partitions that an open transaction blocks.

A consumer of committed records stops at the first record of the oldest open transaction, whoever wrote the records
after it. It reports no error, and believes that it has reached the partition's end.
"""

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from logging import getLogger
from typing import NamedTuple

from confluent_kafka import IsolationLevel, KafkaException, TopicPartition
from confluent_kafka.admin import OffsetSpec

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.topics import CONTROL, PAPER_FILLS
from quorum.streams.supervisor.monitoring.metrics import BLOCKED
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.failover import listed_offset
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import BY_BOOK, PartitionId

BLOCKED_S = 10
"""Age above which an open transaction is reported. Those of our workers take milliseconds."""
EVERY_S = 5.0
CONFIRM_S = 1.0
"""Seconds to watch an open transaction before reporting it, if only its timestamp says that it is old.

The producer chooses that timestamp, so it may be wrong.
"""
TIMEOUT_S = 2.0
MAX_NAMED = 3
COMMANDS = (CONTROL, 0)
log = getLogger("quorum.transactions")


class Blocked(NamedTuple):
    """A partition that cannot be read from `offset` on. `topic` is without the `namespace`."""

    namespace: str
    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"{self.namespace}{self.topic}/{self.partition} at offset {self.offset}"

    def concerns(self, book: str, *, has_accounts: bool) -> bool:
        """Return whether this blocked partition may hold back a book's records. Inputs can be in any partition."""
        if self.topic in BY_BOOK:
            return self.partition == partition_of(book)
        return not (self.topic == PAPER_FILLS and has_accounts)


def about_blocked(blocked: Sequence[Blocked]) -> str:
    """Return the sentence that names these partitions and the remedy; empty if there are none."""
    if not blocked:
        return ""
    more = f" and {len(blocked) - MAX_NAMED} more" if len(blocked) > MAX_NAMED else ""
    kill = ", not even the kill switch" if any((x.topic, x.partition) == COMMANDS for x in blocked) else ""
    return (
        f"an open transaction blocks {', '.join(map(str, blocked[:MAX_NAMED]))}{more}, so no later record there is"
        f" read{kill}; restart its producer with the same transactional id, or abort it"
        " (docs/runbook.md#blocked-partition)"
    )


def why_commands_wait(kafka: Kafka) -> str:
    """Return a message with the remedy if an open Kafka transaction blocks the topic `control`; empty if none does.

    A transaction of any age counts. Raises KafkaError.
    """
    _, written = bounds_of(kafka, [COMMANDS], level=IsolationLevel.READ_UNCOMMITTED)[COMMANDS]
    _, stable = bounds_of(kafka, [COMMANDS])[COMMANDS]
    return about_blocked([Blocked(kafka.namespace, *COMMANDS, stable)]) if stable < written else ""


class TransactionWatch:
    """Compares where partitions end with how far they can be read. It needs only the right to describe the topics."""

    def __init__(self, kafka: Kafka, topics: Iterable[str]) -> None:
        self._kafka = kafka
        self._topics = sorted(set(topics))
        self._open_since: dict[Blocked, float] = {}
        self._blocked: list[Blocked] = []
        self._due_at = 0.0

    def blocked(self) -> list[Blocked]:
        """Return the blocked partitions. Kafka is asked every `EVERY_S`; where it does not answer, nothing changes."""
        if time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + EVERY_S
            self._blocked = self._find(Cluster(self._kafka))
        return self._blocked

    def report(self) -> str:
        """Log changes, update the metric, and return why a worker that reads these topics is not ready."""
        before = self._blocked
        blocked = self.blocked()
        for each in (each for each in before if each not in blocked):
            log.info("a partition is no longer blocked", extra={"topic": each.topic, "partition": each.partition})
            BLOCKED.labels(each.topic, str(each.partition)).set(0)
        for each in (each for each in blocked if each not in before):
            log.error("a partition is blocked", extra={"error": about_blocked([each])})
            BLOCKED.labels(each.topic, str(each.partition)).set(1)
        return about_blocked(blocked)

    def _find(self, cluster: Cluster) -> list[Blocked]:
        places: list[PartitionId] = []
        for topic, answer in cluster.describe(self._topics, TIMEOUT_S).items():
            with suppress(KafkaException):  # the topic's readers report that
                places += [(topic, n) for n in range(len(answer.result().partitions))]
        written = self._offsets(cluster, places, IsolationLevel.READ_UNCOMMITTED)
        stable = self._offsets(cluster, written, IsolationLevel.READ_COMMITTED)
        now = time.monotonic()
        found = [Blocked(self._kafka.namespace, *place, at) for place, at in stable.items() if at < written[place]]
        found += [each for each in self._blocked if (each.topic, each.partition) not in stable]
        self._open_since = {each: self._open_since.get(each, now) for each in found}
        known = [each for each, since in self._open_since.items() if each in self._blocked or now - since >= BLOCKED_S]
        return sorted(known + self._old_by_timestamp(cluster, [each for each in found if each not in known]))

    def _old_by_timestamp(self, cluster: Cluster, found: Sequence[Blocked]) -> list[Blocked]:
        """Return those that began long ago, so that a single `quorum status` need not watch them for `BLOCKED_S`."""
        by_partition = {(each.topic, each.partition): each for each in found}
        since_ms = time.time_ns() // NS_PER_MS - BLOCKED_S * 1_000
        recent = self._offsets(cluster, by_partition, IsolationLevel.READ_UNCOMMITTED, since_ms)
        old = [place for place, at in recent.items() if not 0 <= at <= by_partition[place].offset]
        if old:
            time.sleep(CONFIRM_S)
        stable = self._offsets(cluster, old, IsolationLevel.READ_COMMITTED)
        return [by_partition[place] for place, at in stable.items() if at == by_partition[place].offset]

    def _offsets(
        self, cluster: Cluster, places: Iterable[PartitionId], level: IsolationLevel, since_ms: int = 0
    ) -> dict[PartitionId, int]:
        """Return the end of each partition that answers; or its first offset since a time, -1 if there is none."""
        spec = OffsetSpec.for_timestamp(since_ms) if since_ms else OffsetSpec.latest()  # type: ignore[no-untyped-call]
        specs = {TopicPartition(self._kafka.name(topic), n): spec for topic, n in places}
        answers = cluster.admin.list_offsets(specs, isolation_level=level, request_timeout=TIMEOUT_S) if specs else {}
        offsets = {}
        for at, answer in answers.items():
            with suppress(KafkaException):
                offsets[at.topic.removeprefix(self._kafka.namespace), at.partition] = listed_offset(answer)
        return offsets
