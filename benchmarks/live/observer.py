"""Follows what the workers write, which costs them nothing and is the same in every release."""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple

import msgspec
from confluent_kafka import Consumer, TopicPartition

from benchmarks.repeating import repeating
from quorum.schemas.topics import CONTROL, JOURNAL, ORDERS, PROGRESS, TOPICS
from quorum.streams.transports.kafka.settings import Kafka

PRICES = frozenset({"TradeTicked", "QuoteTicked", "BarClosed"})
WATCHED_TOPICS = (CONTROL, JOURNAL, ORDERS, PROGRESS)


class Fields(msgspec.Struct, gc=False):
    """The fields of an event that the benchmark needs."""

    type: str
    key: str
    book: str = ""
    seq: int = 0
    saw: int = 0
    gross_quantity: str | None = None


class Sighting(NamedTuple):
    """An event, and when it was read."""

    event: Fields
    at: int


class Observer:
    """The events of a namespace so far. Prices are only counted."""

    def __init__(self) -> None:
        """Start with no events."""
        self.prices = 0
        """Number of prices in the journal."""
        self.last_price_seqs: dict[str, int] = {}
        self.processed_seqs = Counter[str]()
        """By book, the last journal record that its desk has processed."""
        self.messages = Counter[str]()
        """Number of Kafka messages, by topic."""
        self._sightings = defaultdict[tuple[str, str], list[Sighting]](list)
        self._decode_lines = msgspec.json.Decoder(Fields).decode_lines

    def seen(self, topic: str, event_type: str) -> list[Sighting]:
        """Return a topic's events of a type."""
        return [*self._sightings[topic, event_type]]

    def has_processed(self, price_count: int) -> bool:
        """Return whether the journal has this many prices, and the desks have processed all that it has."""
        if self.prices < price_count:
            return False
        return all(self.processed_seqs[book] >= seq for book, seq in [*self.last_price_seqs.items()])

    def read(self, topic: str, value: bytes) -> None:
        """Take note of a Kafka message."""
        now = time.time_ns()
        events = self._decode_lines(value)
        price_count = 0
        for event in events:
            if topic == JOURNAL and event.type in PRICES:
                price_count += 1
                self.last_price_seqs[event.book] = event.seq
            else:
                self._sightings[topic, event.type].append(Sighting(event, now))
            if event.type == "JournalProcessed" and event.key == event.book:
                self.processed_seqs[event.book] = event.seq
        self.prices += price_count
        self.messages[topic] += 1


@contextmanager
def observing(kafka: Kafka) -> Iterator[Observer]:
    """Read committed events in a thread until the block ends."""
    observer = Observer()
    partitions = [
        TopicPartition(kafka.name(topic.name), partition, 0)
        for topic in TOPICS
        if topic.name in WATCHED_TOPICS
        for partition in range(topic.partitions)
    ]

    def read_next() -> None:
        message = consumer.poll(0.1)
        if message is None:
            return
        if message.error():
            print(f"  the observer: {message.error()}", flush=True)
        else:
            observer.read((message.topic() or "").removeprefix(kafka.namespace), message.value() or b"")

    with closing(Consumer(kafka.consumer("bench") | {"auto.offset.reset": "earliest"})) as consumer:
        consumer.assign(partitions)
        with repeating(read_next, 0):
            yield observer
