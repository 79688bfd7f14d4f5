"""Publishes events to their topics and confirms their delivery."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any
from zlib import crc32

from confluent_kafka import KafkaError as Code
from confluent_kafka import KafkaException, Message, Producer

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError, UnconfirmedError
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.topics import TOPIC_OF, topic_for
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.transports.kafka.cluster import TOPIC_ABSENT_ERRORS, missing_topics_error
from quorum.streams.transports.kafka.permissions import Right, missing_rights_message
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import BY_BOOK, PARTITIONS_OF, SPREAD_TOPICS

CONFIRM_S = 30.0
_NOT_AUTHORIZED = (Code.TOPIC_AUTHORIZATION_FAILED, Code.CLUSTER_AUTHORIZATION_FAILED)
"""Errors for a missing right to write. The second occurs if a user may write to no topic and so gets no producer id."""
LINGER_MS = 1
"""Milliseconds for which the producer waits to batch events into one request. `confirm` does not wait for it."""
Header = tuple[str, str | bytes | None]
ANY_PARTITION = -1
"""Lets the client choose the partition by the key."""
_TOPICS_WITH_LESS_TRUSTED_WRITERS = frozenset({TOPIC_OF[AlertRaised], TOPIC_OF[RecordRefused]})
"""Topics that a less trusted role writes too, and that are therefore written without a producer id.

Whoever may write to a partition can fence any producer id there, by sending a batch under that id with a higher epoch.
"""


def produce(
    producer: Producer,
    topic: str,
    event: Event,
    partition: int,
    *headers: Header,
    **options: Any,  # noqa: ANN401 - the client's own
) -> None:
    """Queue an event's record. `topic` is the name on the cluster, and `headers` follow the event's own."""
    producer.produce(topic, encode(event), key_of(event), partition, headers=[*headers_of(event), *headers], **options)


def _partition_for(event: Event, topic: str) -> int:
    """Return an event's partition of `topic`. Where order matters, it stays the same when partitions are added."""
    if topic in SPREAD_TOPICS:
        return ANY_PARTITION
    if event.book and topic in BY_BOOK:
        return partition_of(event.book)
    return crc32(key_of(event)) % PARTITIONS_OF[topic]


class KafkaPublisher:
    """Publishes events to their Kafka topics, in order and without duplicates during its lifetime.

    Alerts and dead letters may be duplicated, because they are written without idempotence.
    """

    def __init__(self, kafka: Kafka, clock: Callable[[], int] = time.time_ns) -> None:
        """Create the producer; it connects with the first event. `clock` returns the timestamps of records in ns."""
        self._kafka = kafka
        self.clock = clock
        self._producers = [new_client(Producer, kafka.producer() | {"linger.ms": LINGER_MS})]
        """The idempotent producer, and a second one without a producer id once an alert or dead letter needs it."""
        self._failure: object = None
        self._undelivered: Message | None = None
        self._last_topic = ""
        """Topic of the last event, by its name on the cluster."""
        self.sent = 0
        """Number of events queued so far."""

    def send(self, event: Event, *headers: Header, is_watched: bool = True) -> None:
        """Queue an event for its topic. Events of a book go to that book's partition.

        Raises KafkaError if the broker did not accept an earlier event. With `is_watched=False`, this event gets no
        delivery report, so its failure raises nothing. That is faster: the client gives up the interpreter lock for
        each report, and a busy worker has to wait to get it back.
        """
        self._raise_if_failed()
        topic = topic_for(event)
        self._last_topic = self._kafka.name(topic)
        partition = _partition_for(event, topic)
        options = {"timestamp": self.clock() // NS_PER_MS, "on_delivery": self._on_delivery if is_watched else None}
        with self._explain_missing_permission():
            produce(self._producer_for(topic), self._last_topic, event, partition, *headers, **options)
        self.sent += 1

        # Delivery reports pile up in the client until it is polled.
        if self.sent % 1000 == 0:
            self._producers[0].poll(0)

    def publish(self, events: Iterable[Event]) -> None:
        """Send events, and wait until they have been delivered. Raises KafkaError if one is not."""
        for event in events:
            self.send(event)
        self.confirm()

    def _producer_for(self, topic: str) -> Producer:
        """Return the producer that writes a topic. The second one, without idempotence, is created at its first use.

        Idempotence needs a producer id, which any other writer of the topic could fence, and so stop this producer.
        """
        if topic not in _TOPICS_WITH_LESS_TRUSTED_WRITERS:
            return self._producers[0]
        if len(self._producers) == 1:
            # Without idempotence, only one request at a time keeps the events in order.
            without_idempotence = self._kafka.producer() | {"enable.idempotence": False, "max.in.flight": 1}
            self._producers.append(new_client(Producer, without_idempotence))
        return self._producers[1]

    def close(self) -> None:
        """Drop undelivered events and accept no more. Any thread may call this."""
        self._failure = "the publisher was closed"
        for producer in self._producers:
            producer.purge()

    def _on_delivery(self, error: Code | None, message: Message) -> None:
        """Remember a failed delivery, so that the next `send`, `poll` or `confirm` raises."""
        if error is not None:
            self._failure = error
            self._undelivered = message

    def poll(self, wait_s: float = 0.0) -> None:
        """Process delivery reports. Raises KafkaError if the broker did not accept an event."""
        with self._explain_missing_permission():
            self._producers[0].poll(wait_s)
            for producer in self._producers[1:]:
                producer.poll(0)
        self._raise_if_failed()

    def _raise_if_failed(self) -> None:
        """Raise KafkaError if a delivery has failed. It names a missing permission or topic if that was the cause."""
        failure = self._failure
        if failure is None:
            return
        if isinstance(failure, Code) and failure.code() in _NOT_AUTHORIZED and self._undelivered:
            raise KafkaError(missing_rights_message(self._kafka, [Right.to_write(str(self._undelivered.topic()))]))
        if isinstance(failure, Code) and failure.code() in TOPIC_ABSENT_ERRORS and self._undelivered:
            raise missing_topics_error(self._kafka, [str(self._undelivered.topic())])
        raise KafkaError(f"the broker did not accept some events: {failure}")

    @contextmanager
    def _explain_missing_permission(self) -> Iterator[None]:
        """Replace the client's authorization error with one that names the missing right."""
        try:
            yield
        except (KafkaException, SystemError) as error:
            # If a delivery report follows the client's own error, Python wraps that error in a SystemError.
            cause = error if isinstance(error, KafkaException) else error.__cause__
            if not isinstance(cause, KafkaException) or cause.args[0].code() not in _NOT_AUTHORIZED:
                raise
            raise KafkaError(missing_rights_message(self._kafka, [Right.to_write(self._last_topic)])) from None

    def confirm(self) -> None:
        """Wait until all events have been delivered. Raises KafkaError if one is not."""
        with self._explain_missing_permission():
            undelivered = sum(producer.flush(CONFIRM_S) for producer in self._producers)
        self._raise_if_failed()
        if undelivered:
            raise UnconfirmedError(
                f"the broker did not confirm {undelivered} events; check that it runs and has their topics"
            )
