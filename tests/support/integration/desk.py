"""Publishes a journal, and lets a desk process it."""

from collections.abc import Sequence
from random import Random

import msgspec
from confluent_kafka import Producer

from quorum.schemas.base import Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.topics import JOURNAL, TOPIC_OF
from quorum.streams.agents.decide_orders import decide_on
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import BY_BOOK, SequencerCheckpoint, frame_headers, pack
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.partition import DeskPartition
from tests.support.streams.papers import History, replayed

HISTORY = replayed(3, 150)
PARTITION = partition_of(HISTORY.book.name)


def publish(kafka: Kafka, history: History, seed: int) -> list[int]:
    """Publish a journal; return the last entry of each record, indexed by the record's offset."""
    producer = Producer(kafka.producer())
    rng = Random(seed)
    lo = 0
    last = []
    while lo < len(history.journal):
        hi = min(len(history.journal), lo + rng.randint(1, 12))
        frame = [encode(entry) for entry in history.journal[lo:hi]]
        producer.produce(
            kafka.name(JOURNAL),
            partition=PARTITION,
            value=pack(frame),
            headers=frame_headers(SequencerCheckpoint({history.book.name: hi}, {}), len(frame)),
        )
        last.append(hi)
        lo = hi
    producer.flush()
    return last


def expected() -> list[Event]:
    return BookRunner(HISTORY.book.name, HISTORY.book).feed(
        [decode_trusted(encode(entry)) for entry in HISTORY.journal]
    )


def outputs(kafka: Kafka) -> dict[str, list[bytes]]:
    """Return the records in the book's partition of each topic that its desk writes to."""
    return {
        topic: [message.value() or b"" for message in read_partition(kafka, topic, PARTITION, 0)]
        for topic in by_topic(expected())
    }


def by_topic(events: Sequence[Event]) -> dict[str, list[bytes]]:
    found: dict[str, list[bytes]] = {}
    for event in events:
        if TOPIC_OF[type(event)] in BY_BOOK:
            found.setdefault(TOPIC_OF[type(event)], []).append(encode(event))
    return found


def process_all(kafka: Kafka, start: int = 0, **changes: object) -> DeskPartition:
    """Let a new desk process the journal from a given record."""
    book = msgspec.structs.replace(HISTORY.book, **changes)
    publisher = KafkaPublisher(kafka)
    desk = DeskPartition(kafka, PARTITION, [book], publisher)
    for message in read_partition(kafka, JOURNAL, PARTITION, start):
        decide_on(desk, [JournalFrame.of(message)])
    publisher.confirm()
    return desk
