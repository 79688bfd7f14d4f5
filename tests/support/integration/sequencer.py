"""Runs a sequencer in a thread, and reads its journal."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from confluent_kafka import Producer

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.topics import DEAD_LETTERS, JOURNAL, TOPIC_OF
from quorum.schemas.wire import key_of
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import unpack
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from tests.support.agents.builders import make_book
from tests.support.integration.commits import wait_for_commits
from tests.support.patience import PATIENCE_S

KEYS = tuple(f"{base}/USD@x" for base in ("BTC", "ETH", "SOL", "XRP"))
ALPHA = make_book(KEYS, name="alpha")


def send(kafka: Kafka, events: Sequence[Event]) -> None:
    """Publish events with record timestamps equal to their observation times."""
    producer = Producer(kafka.producer() | {"linger.ms": 5})
    for event in events:
        topic = kafka.name(TOPIC_OF[type(event)])
        written_ms = event.observed_at // NS_PER_MS
        producer.produce(topic, key=key_of(event), value=encode(event), timestamp=written_ms)
    assert not producer.flush(PATIENCE_S)


def entries(kafka: Kafka, book: str) -> list[Event]:
    frames = (message.value() or b"" for message in read_partition(kafka, JOURNAL, partition_of(book), 0))
    return [entry for frame in frames for line in unpack(frame) if (entry := decode_trusted(line)).book == book]


@contextmanager
def sequencing(kafka: Kafka, registry: Registry, *books: str, **options: object) -> Iterator[None]:
    """Run the sequencers of these books' partitions."""
    stopping = threading.Event()
    parts = [Sequencer(kafka, n, registry, **options) for n in {partition_of(book) for book in books}]  # type: ignore[arg-type]
    threads = [threading.Thread(target=part.run, args=(stopping,)) for part in parts]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stopping.set()
        for thread in threads:
            thread.join(PATIENCE_S)
            assert not thread.is_alive()
    wait_for_commits(kafka, JOURNAL, DEAD_LETTERS)


def is_ticking(kafka: Kafka, book: str, after: int) -> Callable[[], bool]:
    def is_there() -> bool:
        return any(type(entry) is ClockTicked and entry.observed_at >= after for entry in entries(kafka, book))

    return is_there
