"""Runs a model gateway, and waits for its verdicts."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import cast

from confluent_kafka import Consumer, TopicPartition

from quorum.schemas.events.verdicts import (
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from quorum.schemas.topics import PARTITIONS, REQUESTS
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import partitions_of
from quorum.streams.workers.gateway.gateway import GROUP, KafkaGateway
from tests.support.integration.feeding import published
from tests.support.patience import PATIENCE_S, wait_for


def verdicts(kafka: Kafka) -> list[VerdictGiven | VerdictFailed]:
    return cast("list[VerdictGiven | VerdictFailed]", published(kafka, "verdicts"))


def wait_for_verdicts(kafka: Kafka, questions: Sequence[VerdictRequested]) -> dict[str, VerdictGiven | VerdictFailed]:
    """Wait until each request has a verdict; return the first verdict of each."""
    found: dict[str, VerdictGiven | VerdictFailed] = {}

    def is_all() -> bool:
        for verdict in verdicts(kafka):
            found.setdefault(verdict.request_id, verdict)
        return found.keys() >= {question.id for question in questions}

    wait_for(is_all)
    return found


def lag(kafka: Kafka) -> int:
    """Return the number of records that the group has not committed."""
    consumer = Consumer(kafka.consumer(GROUP))
    places = [TopicPartition(kafka.name(REQUESTS), n) for n in range(PARTITIONS)]
    committed = {place.partition: max(0, place.offset) for place in consumer.committed(places, PATIENCE_S)}
    consumer.close()
    return sum(
        end - committed[n] for (_, n), (_, end) in bounds_of(kafka, partitions_of([REQUESTS]), PATIENCE_S).items()
    )


@contextmanager
def running(*gateways: KafkaGateway) -> Iterator[None]:
    stop = threading.Event()
    failures: list[BaseException] = []

    def run(gateway: KafkaGateway) -> None:
        try:
            gateway.run(stop)
        except Exception as error:  # noqa: BLE001 - asserted below
            failures.append(error)

    threads = [threading.Thread(target=run, args=(gateway,)) for gateway in gateways]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert not failures
