"""The test environment of an executor: the topics of a separate namespace, with a stand-in for every other part.

It writes to `orders` as a desk would. For executors that simulate a market, it provides one: quotes on `ticks`, and
`journal` and `progress` as sequencer and desk would write them. It reads the fills and changes nothing else.
"""

import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, cast

import msgspec
from confluent_kafka import Consumer, Message, Producer, TopicPartition

from quorum.agents.running import RunningBook
from quorum.ledger.money import ZERO
from quorum.schemas.base import Event, derived_id, market_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.topics import BOOKS, FILL_TOPICS, JOURNAL, ORDERS, PARTITIONS, PROGRESS, TOPIC_OF
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.ops.changes import change_request
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.publisher import CONFIRM_S
from quorum.streams.transports.kafka.reading import bounds
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.tokens import new_client
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.testkit.conformance.transcript import ExecutorReport, Transcript

QUOTE_EVERY_S = 0.2
_FRESH = (ORDERS, *FILL_TOPICS, JOURNAL)


class ConformanceStage(ABC):
    """Sends orders for a book's first instrument to the book's executor, and collects the answers."""

    def __init__(self, book: Book) -> None:
        self.run = secrets.token_hex(8)
        """Id of this run. It keeps client order ids unique, since a venue remembers those of earlier runs."""
        self.seen = Transcript(book)
        self.price = self.size = ZERO
        """Price and size of the market, on both sides. Set them before the first quote."""
        self._book = book
        self._instrument = book.instruments[0].id
        self._seq = self._entry_at = self._quotes = 0

    def next_id(self, ahead: int = 0) -> str:
        """Return the id of the next request, or of the one `ahead` places after it."""
        return derived_id(self.run, "order", len(self.seen.sent) + ahead)

    def send(self, scenario: str, kind: type[OrderRequested | CancelRequested], times: int, **fields: Any) -> None:  # noqa: ANN401
        """Build an order or a cancel from `fields`, record it under `scenario`, and deliver it `times` times."""
        now = self.now()
        event = kind(
            id=self.next_id(),
            key=self._instrument,
            instrument=self._instrument,
            occurred_at=now,
            observed_at=now,
            book=self._book.name,
            seq=self._seq,
            cause=market_id(self._instrument, "quote", self._quotes),
            **fields,
        )
        self.seen.add(event, scenario)
        for _ in range(times):
            self.deliver(event)

    def close(self) -> None:  # noqa: B027 - a stage in memory holds nothing
        """Release what the stage holds."""

    @abstractmethod
    def now(self) -> int:
        """Return the current time in ns."""

    @abstractmethod
    def deliver(self, event: OrderRequested | CancelRequested) -> None:
        """Send an order or a cancel, possibly again."""

    @abstractmethod
    def quote(self) -> None:
        """Publish a quote."""

    @abstractmethod
    def report(self) -> None:
        """Publish the progress report that a desk would: its place in the journal, and how many requests it has sent.

        Everything sent has arrived when this returns.
        """

    @abstractmethod
    def run_market(self, seconds: float) -> None:
        """Run the market for some time, and collect answers meanwhile."""


class KafkaStage(ConformanceStage):
    """The environment in which an executor is tested, on the Kafka topics of an unused namespace."""

    def __init__(self, kafka: Kafka, book: Book) -> None:
        """Start the book. Raises KafkaError if the namespace is the live one or was used before."""
        _check_fresh(kafka)
        super().__init__(book)
        self._kafka = kafka
        self._partition = partition_of(book.name)
        self._producer = new_client(Producer, kafka.producer())
        self._consumer = new_client(Consumer, kafka.consumer("conformance"))
        self._topics = {kafka.name(topic): topic for topic in FILL_TOPICS}
        request = self._journal(change_request(self._book, "conformance"))
        for answer in RunningBook(self._book.name).process(request):
            self._produce(BOOKS, answer, partition=self._partition)
        self._consumer.assign([TopicPartition(name, n, 0) for name in self._topics for n in range(PARTITIONS)])

    def close(self) -> None:
        self._consumer.close()

    def now(self) -> int:
        return time.time_ns()

    def deliver(self, event: OrderRequested | CancelRequested) -> None:
        self._produce(TOPIC_OF[type(event)], event, partition=self._partition)

    def _produce(self, topic: str, event: Event, **where: Any) -> None:  # noqa: ANN401 - the producer's own
        self._producer.produce(
            self._kafka.name(topic), key=key_of(event), value=encode(event), headers=headers_of(event), **where
        )

    def quote(self) -> None:
        """Publish a quote at the current test price and size, on the topic `ticks` and as the next journal record."""
        self._quotes += 1
        now = time.time_ns()
        price = float(self.price)
        size = float(self.size)
        quote = QuoteTicked(
            id=market_id(self._instrument, "quote", self._quotes),
            key=self._instrument,
            occurred_at=now,
            observed_at=now,
            bid=price,
            ask=price,
            bid_size=size,
            ask_size=size,
        )
        self._produce("ticks", quote)
        self._journal(quote)

    def _journal(self, event: Event) -> Event:
        """Write the next entry of the journal, and return it."""
        self._seq = self._seq + 1
        self._entry_at = event.observed_at
        entry = msgspec.structs.replace(event, book=self._book.name, seq=self._seq)
        self._producer.produce(
            self._kafka.name(JOURNAL),
            partition=self._partition,
            value=pack([encode(entry)]),
            headers=frame_headers(SequencerCheckpoint({self._book.name: self._seq}, {}), 1),
        )
        return entry

    def report(self) -> None:
        report_id = derived_id(self.run, PROGRESS, self._seq)
        progress = build_progress_report(
            report_id, self._book.name, self._seq, self._entry_at, orders=len(self.seen.sent)
        )
        self._produce(PROGRESS, progress, partition=self._partition)
        if self._producer.flush(CONFIRM_S):
            raise KafkaError(f"Kafka at {self._kafka.bootstrap} does not accept orders; check the broker")

    def run_market(self, seconds: float) -> None:
        until = time.monotonic() + seconds
        while (remaining := until - time.monotonic()) > 0:
            self.quote()
            self.report()
            next_quote_at = time.monotonic() + min(remaining, QUOTE_EVERY_S)
            while (wait_s := next_quote_at - time.monotonic()) > 0:
                message = self._consumer.poll(wait_s)
                if message is not None:
                    self.seen.read(self._read(message))

    def _read(self, message: Message) -> ExecutorReport:
        if (error := message.error()) is not None:
            raise KafkaError(f"{message.topic()} cannot be read: {error.str()}")
        partition = cast("int", message.partition())
        offset = cast("int", message.offset())
        record = RawRecord(
            self._topics[message.topic() or ""], partition, offset, message.timestamp()[1], message.value()
        )
        return ExecutorReport(record, message.key() or b"", time.time_ns())


def _check_fresh(kafka: Kafka) -> None:
    if not kafka.namespace:
        raise KafkaError(
            "test orders are never sent to live topics; set QUORUM_KAFKA_NAMESPACE, for example to `conformance.`"
        )
    for topic in _FRESH:
        if any(bounds(kafka, topic, partition)[1] for partition in range(PARTITIONS)):
            raise KafkaError(f"{kafka.name(topic)} already contains records; choose another QUORUM_KAFKA_NAMESPACE")


@contextmanager
def stage_topics(base: Kafka) -> Iterator[Kafka]:
    """Create the test's topics; delete them afterwards if their namespace is temporary."""
    kafka = base if base.namespace else msgspec.structs.replace(base, namespace=f"conformance-{secrets.token_hex(4)}.")
    create_topics(kafka)
    try:
        yield kafka
    finally:
        if not base.namespace:
            delete_topics(kafka)
