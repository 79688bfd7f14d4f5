"""Writes records to a partition, each at its own offset.

Kafka assigns the offsets, so each one without a record must be taken by a filler. In Quorum's own topics, fillers are
ordinary records that its readers skip, and travel in the same batches as the others. Programs that we do not know read
the remaining topics. There, fillers belong to an aborted transaction, which hides them but costs two requests a gap.
"""

import time
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import pairwise, repeat
from typing import Any, NamedTuple

from confluent_kafka import KafkaError as ClientError
from confluent_kafka import KafkaException, Message, Producer

from quorum.lake.format.kafka_record import KafkaRecord, unpacked
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import CALLS, JOURNAL, TOPICS
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import FILLER

TIMEOUT_S = 60.0
POLL_S = 0.001
INTERNAL = frozenset({JOURNAL, CALLS, *(topic.name for topic in TOPICS if topic.compacted)})
"""Topics whose fillers are ordinary records. Any reader of a compacted topic expects records without a value."""
SHARED_GAPS = 200
"""Maximum number of gaps that one aborted transaction fills, well within its timeout of 60 s."""
MIN_GAP = 2
"""Offsets that a hidden gap without a record before it takes: a filler, and the marker that aborts it."""
MAX_FILLERS = 50_000
"""Number of offsets at which an aborted transaction ends. A longer gap takes several."""
_FILLER = KafkaRecord(0, 0, 0, FILLER, b"", None)


class OffsetRun(NamedTuple):
    """Records with consecutive offsets, and the number of offsets without a record after them."""

    records: Sequence[KafkaRecord]
    missing: int


def runs(records: Sequence[KafkaRecord], first: int, end: int) -> Iterator[OffsetRun]:
    """Split the offsets [first, end) at their gaps. A long gap continues in runs without records."""
    offsets = [first - 1, *(record.offset for record in records), end]
    lo = 0
    for hi, (offset, following) in enumerate(pairwise(offsets)):
        missing = following - offset - 1
        while missing:
            part = missing if missing <= MAX_FILLERS + 1 else MAX_FILLERS  # never leaves a single offset
            yield OffsetRun(records[lo:hi], part)
            lo = hi
            missing = missing - part
    if lo < len(records):
        yield OffsetRun(records[lo:], 0)


def transactions(found: Iterator[OffsetRun], max_gaps: int) -> Iterator[list[OffsetRun]]:
    """Group runs of consecutive records, so that one Kafka transaction can fill the offset gaps of each group.

    A group has at most `max_gaps` runs. A run that no gap follows starts a new group.
    """
    group: list[OffsetRun] = []
    missing = 0
    for run in found:
        if group and (len(group) == max_gaps or missing >= MAX_FILLERS or not run.missing):
            yield group
            group = []
            missing = 0
        group.append(run)
        missing += run.missing
    if group:
        yield group


class Writer:
    """Restores records to one Kafka partition at their original offsets, from the offset `at` on.

    No other program may write to the partition meanwhile.
    """

    def __init__(self, kafka: Kafka, topic: str, partition: int, at: int) -> None:
        self._kafka = kafka
        self._topic = topic
        self._partition = partition
        self._name = kafka.name(topic)
        self._plain = self._producer(queue_buffering_max_messages=1_000_000)
        self._ends = Reader(kafka, group="restore", isolation_level="read_uncommitted")
        self._errors: list[ClientError] = []
        self._last_ms = 1
        """Timestamp for fillers. With the present time, every search by time would end at the first of them."""
        self.at = at
        """The next offset."""
        self.trimmed = 0
        """Number of offsets at the partition's start that the caller must delete."""

    def write(self, records: Sequence[KafkaRecord], end: int) -> Iterator[int]:
        """Write records at their original offsets, and fill the unused offsets before `end` with placeholders.

        A gap between offsets must not be split between two calls.

        Yields the next offset whenever the partition ends there and no transaction is open. Raises KafkaError if
        another program writes to the partition.
        """
        self._await_end()
        self._plain.list_topics(self._name, TIMEOUT_S)  # otherwise a new producer waits 500 ms to ask for its id
        if self._topic in INTERNAL:
            self._send(self._plain, self._padded(records, end))
            self.at = end
            self._await_end()
            yield end
            return
        for group in transactions(runs(records, self.at, end), SHARED_GAPS):
            missing = sum(run.missing for run in group)
            if missing == 0:
                self._send(self._plain, group[0].records)
            elif missing == 1:
                self._mark(group[0].records)
            else:
                self._fill(group)
            self.at += missing + sum(len(run.records) for run in group)
            self._await_end()
            yield self.at

    def close(self) -> None:
        """Close the connection."""
        self._ends.close()

    def _padded(self, records: Sequence[KafkaRecord], end: int) -> Iterator[KafkaRecord]:
        for run in runs(records, self.at, end):
            yield from run.records
            yield from repeat(_FILLER, run.missing)

    def _mark(self, records: Sequence[KafkaRecord]) -> None:
        """Write records and a transaction marker; at the partition's start, a record that is deleted later."""
        if records:
            self._send(self._plain, records[:-1])
            self._transactional.begin_transaction()
            self._send(self._transactional, records[-1:])
            self._transactional.commit_transaction(TIMEOUT_S)
        elif self.at == 0:
            self._send_fillers(self._plain, 1)
            self.trimmed = 1
        else:
            raise KafkaError(
                f"{self._name}/{self._partition}: an earlier restore was interrupted at offset "
                f"{self.at:,} and cannot be continued there; delete the topic and restore it again"
            )

    def _fill(self, group: Sequence[OffsetRun]) -> None:
        """Write runs with fillers in their gaps. The marker that aborts the fillers takes the last offset."""
        self._transactional.begin_transaction()
        for run in group:
            self._send(self._plain, run.records)
            self._send_fillers(self._transactional, run.missing - (run is group[-1]))
        self._transactional.abort_transaction(TIMEOUT_S)

    def _send_fillers(self, producer: Producer, count: int) -> None:
        self._send(producer, repeat(_FILLER, count))

    def _send(self, producer: Producer, records: Iterable[KafkaRecord]) -> None:
        """Write records and wait until the broker has them, so that another producer's come after them."""
        produce = producer.produce
        name = self._name
        partition = self._partition
        for record in records:
            at_ms = self._last_ms = self._last_ms if record is _FILLER else max(0, record.timestamp_ms)
            headers = unpacked(record.headers)
            while True:
                try:
                    produce(name, record.value, record.key, partition, timestamp=at_ms, headers=headers)
                    break
                except BufferError:
                    producer.poll(0.05)
        undelivered = producer.flush(TIMEOUT_S)
        if self._errors:
            raise KafkaException(self._errors[0])
        if undelivered:
            raise KafkaError(f"{name}/{partition}: the broker did not accept {undelivered:,} records")

    @cached_property
    def _transactional(self) -> Producer:
        name = self._kafka.name(f"restore-{self._topic}-{self._partition}")
        producer = self._producer(transactional_id=name)
        producer.init_transactions(TIMEOUT_S)
        return producer

    def _producer(self, **settings: Any) -> Producer:  # noqa: ANN401 - librdkafka's own values
        own = {"delivery.report.only.error": True, "on_delivery": self._on_delivery, "linger.ms": 20}
        compression = "lz4" if self._topic == JOURNAL else "none"
        return new_client(Producer, self._kafka.producer(compression_type=compression, **settings) | own)

    def _on_delivery(self, error: ClientError | None, _message: Message) -> None:
        if error is not None:
            self._errors.append(error)

    def _await_end(self) -> None:
        """Wait until the partition ends at `at`: a marker is written later. Raises KafkaError if it ends elsewhere."""
        until = time.monotonic() + TIMEOUT_S
        while True:
            end = self._ends.bounds(self._topic, self._partition)[1]
            if end == self.at:
                return
            if end > self.at or time.monotonic() > until:
                raise KafkaError(
                    f"{self._name}/{self._partition} ends at {end:,}, not at {self.at:,}: a program writes to it, or "
                    "Kafka has aborted a transaction that was open when the topic was deleted or a restore was killed; "
                    "stop all workers, wait 90 s, then delete the topic and restore it again"
                )
            time.sleep(POLL_S)
