"""Runs the paper executor in a thread."""

import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.topics import JOURNAL, ORDERS, PAPER_FILLS, PROGRESS
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from quorum.streams.workers.paper.executor import PaperExecutor
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.streams.papers import History


def publish(
    kafka: Kafka, history: History, rng: Random, *, pause_s: float = 0.0, lo: int = 0, end: int | None = None
) -> None:
    """Publish entries `lo` to `end` of a history in batches, with the repeated orders of a desk that crashes."""
    producer = Producer(kafka.producer())
    partition = partition_of(history.book.name)
    end = end or len(history.journal)
    least = lo

    def send(topic: str, event: Event) -> None:
        producer.produce(
            kafka.name(topic),
            partition=partition,
            key=key_of(event),
            value=encode(event),
            headers=headers_of(event),
            timestamp=event.observed_at // NS_PER_MS,  # as if the desk had sent it at once
        )

    while lo < end:
        hi = min(end, lo + rng.randint(1, 160))
        frame = [encode(entry) for entry in history.journal[lo:hi]]
        producer.produce(
            kafka.name(JOURNAL),
            partition=partition,
            value=pack(frame),
            headers=frame_headers(SequencerCheckpoint({history.book.name: hi}, {}), len(frame)),
        )
        first = max(least, lo - rng.choice([0, 0, 100]))
        for order in history.orders:
            if first < order.seq <= hi:
                send(ORDERS, order)
        send(PROGRESS, history.progress[hi - 1])
        producer.flush()
        time.sleep(pause_s * rng.random())
        lo = hi


def fills(kafka: Kafka, partition: int) -> list[Event]:
    """Return the fills that a reader of committed records sees."""
    return [decode(message.value() or b"") for message in read_partition(kafka, PAPER_FILLS, partition, 0)]


def wait_for_fills(kafka: Kafka, partition: int, count: int) -> list[Event]:
    deadline = time.monotonic() + PATIENCE_S
    while len(found := fills(kafka, partition)) < count:
        assert time.monotonic() < deadline, f"{len(found)} of {count} fills"
        time.sleep(0.1)
    return found


def canonical(events: Sequence[Event]) -> list[bytes]:
    return sorted(map(encode, events))


@contextmanager
def running(executor: PaperExecutor) -> Iterator[list[BaseException]]:
    """Run an executor in a thread; yield a list that receives the exception which ends it."""
    stop = threading.Event()
    ended: list[BaseException] = []

    def run() -> None:
        try:
            executor.run(stop)
        except Exception as error:  # noqa: BLE001 - the test checks it
            ended.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield ended
    finally:
        stop.set()
        thread.join()


def recreate_topic(kafka: Kafka, topic: str) -> None:
    """Delete a topic with all its records and create it again."""
    admin = AdminClient(kafka.client())
    admin.delete_topics([kafka.name(topic)])[kafka.name(topic)].result(PATIENCE_S)
    wait_for(lambda: kafka.name(topic) not in admin.list_topics(timeout=PATIENCE_S).topics)
    assert kafka.name(topic) in create_topics(kafka)
