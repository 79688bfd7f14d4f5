"""Projects the topics of live books. Rows and the offsets that they reflect are committed in one transaction.

Kafka keeps no position for the projector, which therefore needs only the rights of the role `viewer`.
"""

import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from logging import getLogger

import psycopg
from confluent_kafka import KafkaException, Message, TopicCollection

from quorum.schemas.base import Event
from quorum.schemas.errors import DatabaseError, KafkaError, QuorumError
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, restart_on_failure
from quorum.streams.transports.kafka.cluster import REQUEST_TIMEOUT_S, Cluster
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.permissions import explain_failure
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.records import events_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import partitions_of
from quorum.streams.workers.postgres.database import connect
from quorum.streams.workers.postgres.tables import BATCH_SIZE, PROJECTED_TOPICS, READ_FROM, Partition, Tables

ALL_PARTITIONS = partitions_of(PROJECTED_TOPICS)
SERVICE_NAME = "projector"
POLL_S = 0.5
CHECK_POLLS = 60
"""Number of polls between checks that the cluster answers and has the same topics. The client reports neither."""
log = getLogger("quorum.postgres")


class ProjectorService(WorkerService):
    """Copies new events from Kafka to PostgreSQL continuously."""

    def __init__(self, dsn: str, kafka: Kafka, health: Health, *, allow_gaps: bool) -> None:
        self._dsn = dsn
        self._kafka = kafka
        self._health = health
        self._allow_gaps = allow_gaps

    def turns(self) -> Turns:
        """Connect to PostgreSQL, and copy batches of events until stopped."""
        with connect(self._dsn) as connection:
            projector = Projector(connection, self._kafka, allow_gaps=self._allow_gaps)
            self._health.running(SERVICE_NAME)
            log.info("projecting", extra={"source": projector.tables.source})
            yield from (0 for _ in projector.batches())  # no pause is needed, since each batch waits for records


def follow(dsn: str, kafka: Kafka, stopping: threading.Event, *, allow_gaps: bool) -> None:
    """Copy events to PostgreSQL until `stopping` is set.

    Raises if PostgreSQL or Kafka cannot be reached at the start. Later outages are retried.
    """
    with connect(dsn) as connection:
        Projector(connection, kafka)  # only to fail at once if a server cannot be used

    health = Health(SERVICE_NAME)
    work = partial(ProjectorService(dsn, kafka, health, allow_gaps=allow_gaps).run, stopping)
    retried_errors = DatabaseError, KafkaError, KafkaException
    restart_on_failure(partial(explain_failure, kafka), health, SERVICE_NAME, work, stopping, only=retried_errors)


class Projector:
    """Copies events from the stored offsets on, for as long as one connection lasts."""

    def __init__(self, connection: psycopg.Connection, kafka: Kafka, *, allow_gaps: bool = False) -> None:
        """`allow_gaps`: continue even if Kafka has deleted records that the tables lack."""
        self._kafka = kafka
        self._allow_gaps = allow_gaps
        bounds_of(kafka, ALL_PARTITIONS)  # raises a readable error if the cluster cannot be used
        self._original_topic_ids = _topic_ids(kafka)
        self.tables = Tables(connection, f"live:{kafka.namespace}".rstrip(":"), self._original_topic_ids)

    def catch_up(self, *, rebuild: bool = False) -> str:
        """Copy events to PostgreSQL up to the current end of the topics, and return a line with the row counts.

        `rebuild` first deletes the rows from these topics, and does everything in one transaction.
        """
        with self.tables.transaction(replace=True) if rebuild else nullcontext():
            for is_caught_up in self.batches():
                if is_caught_up:
                    break
        return self.tables.summary()

    def batches(self) -> Iterator[bool]:
        """Copy events to PostgreSQL in batches. After each, yield whether all that existed at the start is copied."""
        with self.tables.transaction():
            bounds = bounds_of(self._kafka, ALL_PARTITIONS)  # under the lock, so no stored offset is newer
            offsets = self._start_offsets(bounds)

        # Offsets mean nothing in a topic that was created again, so its id is checked now and then.
        with Reader(self._kafka, offsets, finds_ends=True) as reader:
            while _topic_ids(self._kafka) == self._original_topic_ids:
                for _ in range(CHECK_POLLS):
                    records = reader.gather(POLL_S, BATCH_SIZE)
                    if records or reader.offsets != offsets:  # offsets also move without records
                        self._write(reader, records)
                        offsets = dict(reader.offsets)
                    yield all(offsets[partition] >= end for partition, (_, end) in bounds.items())
        raise KafkaError("the topics were deleted and created again; replace the rows with --rebuild")

    def _start_offsets(self, bounds: Mapping[Partition, tuple[int, int]]) -> dict[Partition, int]:
        """Return the offsets to read from, and store them.

        Raises QuorumError if Kafka no longer has one of them, unless it is a gap and gaps are allowed.
        """
        offsets = dict.fromkeys(bounds, 0) | self.tables.offsets()
        for (topic, number), (start, end) in bounds.items():
            offset = offsets[topic, number]
            if offset > end:
                raise QuorumError(
                    f"Kafka has lost records: {topic}/{number} ends at offset {end}, but the tables reach {offset}; "
                    "make them equal to the log with --rebuild"
                )

            if offset < start:  # retention has deleted records that were never copied
                location = f"{topic}/{number}/{offset}-{start - 1}"
                if not self._allow_gaps:
                    raise QuorumError(
                        f"Kafka has deleted the records {location}, so the tables would be incomplete; "
                        "accept that with --allow-gaps, and check the topic's retention"
                    )
                self.tables.add_gap(location, "Kafka has deleted these records")
                offsets[topic, number] = start
        self.tables.advance(offsets)
        return offsets

    def _write(self, reader: Reader, records: Sequence[Message]) -> None:
        """Write the rows of these records together with the reader's next offsets."""
        events: list[Event] = []
        with self.tables.transaction():
            for message in records:
                if not message.value():
                    continue
                topic = reader.topic_of(message)

                # Each valid event on these topics has a book and a `seq`. A record without any is noted as a gap.
                book_events = [event for event in events_of(message, topic) if event.book and event.seq]
                if not book_events:
                    location = f"{topic}/{message.partition()}/{message.offset()}"
                    self.tables.add_gap(location, "this version of Quorum cannot read it")

                # Only some types of event have a table, and each type is taken from one topic.
                events += [event for event in book_events if READ_FROM.get(type(event)) == topic]

            self.tables.insert(events)
            self.tables.advance(reader.offsets)


def _topic_ids(kafka: Kafka) -> str:
    """Return the ids of the projected topics. A topic that is created again has a new id, and other offsets."""
    cluster = Cluster(kafka)
    names = [kafka.name(topic) for topic in PROJECTED_TOPICS]
    answers = cluster.admin.describe_topics(TopicCollection(names), request_timeout=REQUEST_TIMEOUT_S)
    return " ".join(str(answers[name].result().topic_id) for name in names)
