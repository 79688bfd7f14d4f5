"""Notices and ends a writer's own hanging transactions.

Kafka acknowledges a commit before it writes the commit's marker to the partition. If the partition has no leader at
that moment, as while its only broker shuts down, the coordinator takes it for deleted and never writes the marker. The
transaction then *hangs*: it hides every later record, and neither its timeout nor a new producer ends it.

A marker ends whatever its transactional id has open in the partition. So the id's next transaction there decides the
hanging one too, and no administrator is needed.
"""

import time
from collections.abc import Callable, Iterable
from logging import getLogger

from confluent_kafka import Producer

from quorum.schemas.errors import KafkaError
from quorum.streams.transports.kafka.lag import OffsetLookup
from quorum.streams.transports.kafka.reading import await_commits, read_partition, wait_for_commits
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.transactions import TIMEOUT_S, aborted_transaction, transaction
from quorum.streams.transports.kafka.wire import FILLER

HANGING_S = 5.0
"""Seconds without its marker after which an ended transaction counts as hanging. A marker takes milliseconds."""
TRUSTED_S = HANGING_S / 2
"""Seconds after a commit in which its marker can only be the commit's own, because nobody aborts so young a one."""
FIRST_PAUSE_S = 0.001
MAX_PAUSE_S = 0.25
log = getLogger("quorum.transactions")


class CommitWatch:
    """Confirms that readers get a writer's last transaction in a partition, so that the writer may build on it."""

    def __init__(self, kafka: Kafka, topic: str, partition: int) -> None:
        """Prepare to watch; the first `confirm` after a commit connects."""
        self._kafka = kafka
        self._partition_id = topic, partition
        self._lookup = OffsetLookup(kafka)
        self._unconfirmed_offset: int | None = None
        self._began_s = 0.0

    def on_commit(self, last_offset: int, began_s: float) -> None:
        """Remember a committed transaction: its last record's offset, and when it began, by the monotonic clock."""
        self._unconfirmed_offset = last_offset
        self._began_s = began_s

    def confirm(self) -> None:
        """Wait until the last transaction can be read. Raises KafkaError if it hangs, or has been aborted.

        The writer must then start again from what the partition shows.
        """
        offset = self._unconfirmed_offset
        if offset is None:
            return
        self._await_marker(offset)

        # An abort of a hanging transaction moves the partition's end just as a commit does. Only reading tells which.
        if time.monotonic() - self._began_s > TRUSTED_S:
            records = read_partition(self._kafka, *self._partition_id, offset, offset + 1, known_end=offset + 1)
            if not list(records):
                message = f"{self._describe(offset)} was aborted after its commit; it is written again"
                raise KafkaError(message, code="transaction_aborted")
        self._unconfirmed_offset = None

    def _await_marker(self, offset: int) -> None:
        """Wait until no transaction is open at or before `offset`. Raises KafkaError."""
        began_s = time.monotonic()
        open_since_s = None
        pause_s = FIRST_PAUSE_S
        while True:
            readable_end = self._lookup.ends([self._partition_id]).get(self._partition_id)
            if readable_end is not None and readable_end > offset:
                return

            # While the partition has no leader, a marker cannot come, so that time does not count.
            now_s = time.monotonic()
            open_since_s = None if readable_end is None else open_since_s or now_s
            if open_since_s is not None and now_s - open_since_s > HANGING_S:
                message = f"Kafka has acknowledged {self._describe(offset)}, but does not show it to readers"
                raise KafkaError(message, code="transaction_hangs")
            if now_s - began_s > TIMEOUT_S:
                raise KafkaError(f"Kafka has not confirmed {self._describe(offset)} within {TIMEOUT_S:g} s")

            time.sleep(pause_s)
            pause_s = min(2 * pause_s, MAX_PAUSE_S)

    def _describe(self, offset: int) -> str:
        """Return the name of the transaction at an offset, for an error message."""
        topic, partition = self._partition_id
        return f"the transaction on {topic}/{partition} at offset {offset}"

    def close(self) -> None:
        """Disconnect, and forget the last transaction."""
        self._lookup.close()
        self._unconfirmed_offset = None


def end_hanging_transactions(
    kafka: Kafka, producers: Iterable[Producer], topic: str, partition: int, *, should_commit: Callable[[], bool]
) -> None:
    """End what the predecessors of these new producers have left hanging in a partition, and wait until it is readable.

    `should_commit` is asked only if the partition is blocked, and returns whether to keep the hidden records. Keeping
    them leaves a filler record, which the topic's readers must skip. Raises KafkaError if the partition stays blocked,
    and KafkaException if the cluster fails.
    """
    if wait_for_commits(kafka, topic, partition, HANGING_S):
        return

    is_kept = should_commit()
    log.warning("ending a hanging transaction", extra={"topic": topic, "partition": partition, "commit": is_kept})

    # No client can ask whose transaction it is. For the other ids, the filler changes nothing.
    for producer in producers:
        with transaction(producer) if is_kept else aborted_transaction(producer):
            producer.produce(kafka.name(topic), None, FILLER, partition)
    await_commits(kafka, topic, partition)
