"""Divides work among workers by the partitions of a topic, with a consumer group.

The group's consumer reads no records; it only receives the assignment. Each assigned partition has a service, which
runs in a thread as long as this worker has the partition. A service that fails is restarted after a pause, from the
state on Kafka.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka import KafkaError as Code

from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Threads, Turns, WorkerService, supervise
from quorum.streams.transports.kafka.permissions import explain_failure
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PARTITIONS_OF

POLL_S = 0.2
_FATAL_ERRORS = (Code._FATAL, Code.GROUP_AUTHORIZATION_FAILED)  # noqa: SLF001 - the binding's own name for it


class Membership(WorkerService):
    """This worker's membership in the group `group` over the partitions of `topic`."""

    def __init__(
        self,
        kafka: Kafka,
        group: str,
        topic: str,
        make_service: Callable[[int], WorkerService],
        *,
        health: Health,
        worker: str = "",
        is_needed: Callable[[int], bool] = lambda _: True,
        client_id: str = "rdkafka",
    ) -> None:
        """Create the membership; `run` joins the group.

        `make_service` returns a partition's service, which starts as soon as `is_needed` is true of the partition.
        With a fixed `worker` name, this worker keeps its partitions across a restart. `client_id` is what the
        other members can see of it.
        """
        self._kafka = kafka
        self._group = group
        self._topic = topic
        self._make_service = make_service
        self._worker_name = worker
        self._health = health
        self._is_needed = is_needed
        self._client_id = client_id
        self._threads = Threads()
        self._waiting_partitions: set[int] = set()

    def turns(self) -> Turns:
        """Join the consumer group, and run one service per assigned partition. End them all before leaving."""
        consumer = Reader(
            self._kafka, group=self._group, member=self._worker_name, reset="latest", client_id=self._client_id
        ).client
        topics = [self._kafka.name(self._topic)]
        consumer.subscribe(topics, on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_revoke)
        with closing(consumer), self._threads:
            while True:
                yield 0
                message = consumer.poll(POLL_S)
                error = message.error() if message is not None else None
                # `fatal()` returns False for a fatal error that arrives as a message; only the code reveals it.
                if error is not None and (error.fatal() or error.code() in _FATAL_ERRORS):
                    raise KafkaException(error)
                self._start_needed_services()

    def _start_needed_services(self) -> None:
        """Start the service of each assigned partition that has none yet and needs one now."""
        for partition in sorted(filter(self._is_needed, self._waiting_partitions)):
            self._waiting_partitions.remove(partition)
            self._threads.start(f"{self._group}-{partition}", partial(self._supervise, partition))

    def _on_assign(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Accept partitions from the group, and start their services."""
        consumer.incremental_assign(list(partitions))
        consumer.pause(list(partitions))  # the services read for themselves
        self._waiting_partitions.update(self._partitions_with_work(partitions))
        self._start_needed_services()

    def _on_revoke(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        """Stop the services of partitions before the group gives those to another worker."""
        self._waiting_partitions.difference_update(self._partitions_with_work(partitions))
        self._threads.stop(*(f"{self._group}-{partition}" for partition in self._partitions_with_work(partitions)))
        consumer.incremental_unassign(list(partitions))

    def _partitions_with_work(self, partitions: Sequence[TopicPartition]) -> list[int]:
        """Return the numbers of those partitions that the topic was created with.

        A partition that was added later gets no service: a second alerter, for example, would fence the first.
        """
        return [assigned.partition for assigned in partitions if assigned.partition < PARTITIONS_OF[self._topic]]

    def _supervise(self, partition: int, stop: threading.Event) -> None:
        """Run a partition's service, and restart it after a failure, until `stop` is set."""
        name = f"{self._group}-{partition}"
        supervise(
            partial(explain_failure, self._kafka), self._health, name, partial(self._make_service, partition), stop
        )
        self._health.gone(name)
