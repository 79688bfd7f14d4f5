"""A broker and namespaces for the benchmarks that use Kafka."""

import os
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from deploy.kafka.broker import Broker
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.cluster import wait_until
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka

PATIENCE_S = 240.0
POLL_S = 0.1


@contextmanager
def local_broker() -> Iterator[str]:
    """Start a broker in a temporary folder, and yield its address."""
    with TemporaryDirectory(prefix="quorum-kafka-") as folder, Broker(Path(folder), short_lived=False) as broker:
        yield broker.bootstrap


@contextmanager
def namespace(bootstrap: str) -> Iterator[Kafka]:
    """Create the topics of a new namespace, yield its settings, and delete the topics at the end."""
    kafka = Kafka(bootstrap=bootstrap, namespace=f"bench-{secrets.token_hex(3)}.")
    create_topics(kafka)
    try:
        yield kafka
    finally:
        delete_topics(kafka)


def worker_environment(kafka: Kafka) -> dict[str, str]:
    """Return the environment that connects a program to this Kafka, without the user's settings for another."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(ENVIRONMENT)}
    return inherited | {f"{ENVIRONMENT}BOOTSTRAP": kafka.bootstrap, f"{ENVIRONMENT}NAMESPACE": kafka.namespace}


def expect(what: str, is_there: Callable[[], bool]) -> None:
    """Wait for a condition, or end the benchmark."""
    if not wait_until(is_there, PATIENCE_S, POLL_S):
        raise SystemExit(f"waited {PATIENCE_S:g} s for {what}; measure on an idle machine")
