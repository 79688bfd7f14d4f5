"""Runs a feed host in the background of a test and raises its errors in the test."""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from confluent_kafka import Message

from quorum.connectors.feeds.protocol import Feed
from quorum.schemas.base import Event
from quorum.schemas.codec import decode
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.feeds.feed_runner import FeedRunner
from tests.support.patience import PATIENCE_S


@contextmanager
def fed(kafka: Kafka, feed: Feed, host: type[FeedRunner] = FeedRunner, *, stale_s: float = 0.0) -> Iterator[None]:
    """Run a feed's host in a thread. Raise its exception, or TimeoutError if it does not stop."""
    stopping = threading.Event()
    thread = ThreadPoolExecutor(1)
    part = host(KafkaLog(kafka), type(feed).__name__, feed, Health("test"), stale_s=stale_s)
    ended = thread.submit(part.run, stopping)
    thread.shutdown(wait=False)
    try:
        yield
    finally:
        stopping.set()
        ended.result(PATIENCE_S)


def published(kafka: Kafka, topic: str) -> list[Event]:
    """Return the events on a topic, partition by partition."""
    return [decode(each.value() or b"") for each in records_on(kafka, topic)]


def records_on(kafka: Kafka, topic: str) -> list[Message]:
    """Return the records on a topic, partition by partition. Each read connects anew, so empty ones are skipped."""
    bounds = bounds_of(kafka, current_partitions(kafka, [topic], PATIENCE_S), PATIENCE_S)
    return [
        each for place, (_, end) in bounds.items() if end for each in read_partition(kafka, *place, 0, known_end=end)
    ]


async def wait_for_published(kafka: Kafka, topic: str, count: int) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while len(await asyncio.to_thread(published, kafka, topic)) < count:  # noqa: ASYNC110 - Kafka can only be polled
            await asyncio.sleep(0.2)
