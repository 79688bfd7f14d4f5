"""Divides work among workers by the partitions of a topic, with a consumer group.

The group's consumer reads no records; it only receives the assignment. Each assigned partition has its own part, which
runs in a thread as long as this worker has the partition. A part that fails is restarted after a pause, from the state
on Kafka.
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
        make: Callable[[int], WorkerService],
        *,
        health: Health,
        worker: str = "",
        is_needed: Callable[[int], bool] = lambda _: True,
    ) -> None:
        """Create the membership; `run` joins the group.

        `make` returns a partition's part, which starts as soon as `is_needed` is true of the partition. With a fixed
        `worker` name, this worker keeps its partitions across a restart.
        """
        self._kafka = kafka
        self._group = group
        self._topic = topic
        self._make = make
        self._worker = worker
        self._health = health
        self._is_needed = is_needed
        self._threads = Threads()
        self._unstarted: set[int] = set()

    def turns(self) -> Turns:
        """Join the consumer group, and run one worker part per assigned partition. End them all before leaving."""
        consumer = Reader(self._kafka, group=self._group, member=self._worker, reset="latest").client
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
                self._start_needed()

    def _start_needed(self) -> None:
        for n in sorted(filter(self._is_needed, self._unstarted)):
            self._unstarted.remove(n)
            self._threads.start(f"{self._group}-{n}", partial(self._supervise, n))

    def _on_assign(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        consumer.incremental_assign(list(partitions))
        consumer.pause(list(partitions))
        self._unstarted.update(self._used(partitions))
        self._start_needed()

    def _on_revoke(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        self._unstarted.difference_update(self._used(partitions))
        self._threads.stop(*(f"{self._group}-{n}" for n in self._used(partitions)))
        consumer.incremental_unassign(list(partitions))

    def _used(self, partitions: Sequence[TopicPartition]) -> list[int]:
        """Return the partitions that stand for work. Added ones do not: a second alerter would fence the first."""
        return [each.partition for each in partitions if each.partition < PARTITIONS_OF[self._topic]]

    def _supervise(self, partition: int, stop: threading.Event) -> None:
        """Run a partition's part until `stop` is set."""
        name = f"{self._group}-{partition}"
        supervise(partial(explain_failure, self._kafka), self._health, name, partial(self._make, partition), stop)
        self._health.gone(name)
