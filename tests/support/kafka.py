"""The Kafka broker that tests share. As a pytest plugin, it starts one for all processes of the run."""

import os
import shutil
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from confluent_kafka.admin import NewTopic

from deploy.kafka.broker import Broker, what_is_missing
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_rules import plan_topic
from quorum.streams.transports.kafka.transactions import open_transactions
from quorum.streams.transports.kafka.wire import partitions_of
from tests.support.patience import PATIENCE_S, wait_for

SHARED = "TESTS_KAFKA_BOOTSTRAP"
"""The variable in which pytest's worker processes find the broker's address."""
NEVER_FENCED = {
    "broker.session.timeout.ms": "300000",
    "broker.heartbeat.interval.ms": "2000",
    "metadata.max.idle.interval.ms": "0",
    "log.index.size.max.bytes": "65536",
    "metric.reporters": "",
    "metrics.jmx.exclude": ".*",
}
"""Settings of a broker that no test restarts: it keeps its partitions even if its heartbeats are late, and idles.

Nobody reads its metrics, so it publishes none for each partition and connection.
"""
MEMORY = Path("/dev/shm")
"""Tests create thousands of partitions, which takes half the time there."""


def storage() -> TemporaryDirectory[str]:
    """Return a folder for brokers, in memory if there is room."""
    has_room = MEMORY.is_dir() and shutil.disk_usage(MEMORY).free > 8 << 30
    return TemporaryDirectory(prefix="kafka-", dir=MEMORY if has_room else None)


@contextmanager
def shared_broker() -> Iterator[Kafka]:
    """Run a broker with the local JDK. Raises KafkaError."""
    with storage() as folder:
        broker = Broker(Path(folder), settings=NEVER_FENCED)
        broker.start()
        try:
            kafka = Kafka(bootstrap=broker.bootstrap)
            open_transactions(kafka, "warm-up")  # the first producer waits for its id, and logs that it does
            yield kafka
        finally:
            broker.kill()


def create_topics_of(kafka: Kafka, roles: Collection[str]) -> None:
    """Create only the topics that these roles write or read, and wait until they accept records."""
    topics = [topic for topic in TOPICS if {*topic.written_by, *topic.read_by}.intersection(roles)]
    plans = [plan_topic(kafka, topic, replicas=1) for topic in topics]
    cluster = Cluster(kafka)
    new = [NewTopic(plan.name, plan.partitions, 1, config=plan.config) for plan in plans]
    for answer in cluster.admin.create_topics(new, operation_timeout=PATIENCE_S).values():
        answer.result()
    wait_for(lambda: {(plan.name, plan.partitions) for plan in plans} <= cluster.partition_counts().items())
    bounds_of(kafka, partitions_of(topic.name for topic in topics), PATIENCE_S)


@pytest.hookimpl(tryfirst=True)  # before pytest-xdist starts its workers
def pytest_sessionstart(session: pytest.Session) -> None:
    if SHARED not in os.environ and not what_is_missing():
        stack = ExitStack()
        session.config.add_cleanup(stack.close)
        with suppress(KafkaError):  # the fixture tries again, and reports the reason
            os.environ[SHARED] = stack.enter_context(shared_broker()).bootstrap
