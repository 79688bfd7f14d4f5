"""Runs a replicated Kafka cluster on this machine, for tests that kill, freeze and restart its brokers."""

import json
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from ctypes import c_int32
from functools import reduce
from operator import itemgetter
from pathlib import Path
from typing import Self

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ClusterMetadata

from deploy.kafka.broker import START_S, Broker
from quorum.schemas.errors import KafkaError
from quorum.streams.transports.kafka.cluster import wait_until

ANSWER_S = 30.0


class ThreeBrokers:
    """A cluster that works while any one of its brokers is down. As a context manager, it runs until the exit.

    `brokers` has them by their ids, 1 to 3, and `bootstrap` has all three addresses.
    """

    def __init__(
        self, folder: Path, *, settings: Mapping[str, str] | None = None, kind: Callable[..., Broker] = Broker
    ) -> None:
        """Prepare in `folder`. `settings` override `replicated.properties`."""
        self.brokers = {n: kind(folder / f"broker-{n}", settings=settings) for n in (1, 2, 3)}
        for broker in self.brokers.values():
            broker.peers = list(self.brokers.values())
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers.values())

    def __enter__(self) -> Self:
        """Start."""
        try:
            self.heal()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """Kill all brokers: the last one could not shut down cleanly, because that needs a controller."""
        for broker in self.brokers.values():
            broker.kill()

    def heal(self) -> None:
        """Start the brokers that are down, and wait until every replica has caught up. Raises KafkaError."""
        with ThreadPoolExecutor() as pool:  # none answers before a majority runs
            for started in [pool.submit(broker.start) for broker in self.brokers.values() if not broker.pid]:
                started.result()
        if not wait_until(lambda: all(map(self._sees_all_in_sync, self.brokers.values())), START_S, 0.3):
            raise KafkaError(f"the replicas at {self.bootstrap} did not catch up within {START_S:g} s")

    def leader(self, topic: str, partition: int) -> Broker:
        """Return the broker that leads a partition. `topic` is the name on the cluster."""
        return self.brokers[_metadata(self.bootstrap).topics[topic].partitions[partition].leader]

    def coordinator(self, topic: str, name: str) -> Broker:
        """Return the coordinator of a group in `__consumer_offsets`, or of a writer in `__transaction_state`."""
        java_hash = reduce(lambda total, letter: c_int32(31 * total + ord(letter)).value, name, 0)
        return self.leader(topic, abs(java_hash) % len(_metadata(self.bootstrap).topics[topic].partitions))

    def controller(self) -> Broker:
        """Return the active controller. The metadata that clients get name a random broker instead."""
        files = [broker.read("__cluster_metadata-0/quorum-state") for broker in self.brokers.values() if broker.pid]
        elected = [state for state in map(json.loads, files) if state["leaderId"] in self.brokers]
        return self.brokers[max(elected, key=itemgetter("leaderEpoch"))["leaderId"]]

    def _sees_all_in_sync(self, broker: Broker) -> bool:
        try:
            found = _metadata(broker.bootstrap)
        except KafkaException:
            return False
        partitions = [each for topic in found.topics.values() for each in topic.partitions.values()]
        return len(found.brokers) == len(self.brokers) and all(len(p.isrs) == len(p.replicas) for p in partitions)


def _metadata(bootstrap: str) -> ClusterMetadata:
    return AdminClient({"bootstrap.servers": bootstrap, "log_level": 0}).list_topics(timeout=ANSWER_S)
