"""The worker processes, their supervisor, and stand-ins for Faust's loop and a strategy's process."""

import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Any, cast

from confluent_kafka import KafkaException, Message, TopicPartition

from quorum.connectors.store.protocol import Store
from quorum.connectors.venues.protocol import Venue
from quorum.lake.archiving.archiver import Archiver
from quorum.schemas import base
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import KafkaError, QuorumError, ReplacedError
from quorum.schemas.topics import JOURNAL
from quorum.strategies.host.follower import StrategyRunner
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.agents.run_strategies import StrategyRole
from quorum.streams.hosting.agent_services import journal_offsets
from quorum.streams.hosting.worker_process import ROLES, Worker
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.health import Health, NextOffsets
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import is_filler
from quorum.streams.workers.executor.worker import VenueExecutor
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.strategy.process import ProcessLostError
from tests.support.system.kafka.broker import Broker
from tests.support.system.kafka.consumer import Consumer
from tests.support.system.kernel import Kernel, Process, Task, WrongStart
from tests.support.system.outside import Errors
from tests.support.system.plan import VENUE, Plan
from tests.support.system.threads import Event, Time

KAFKA = Kafka(bootstrap="simulated")
COMMIT_EVERY_S = 1.0
MAX_RECORDS = 50
"""As in `streams.transports.kafka.faust.application`."""
MAX_SKEW_AT_START_NS = 30 * NS_PER_S
"""A worker cannot know that it has started with a wrong clock, and may need twice the error to recover."""


class Machine:
    """Runs one worker, and restarts it whenever it ends."""

    def __init__(
        self,
        name: str,
        roles: Sequence[str],
        kernel: Kernel,
        plan: Plan,
        connect: Callable[[SteadyClock], Venue],
        store: Store,
    ) -> None:
        self.name = name
        self.roles = roles
        self._kernel = kernel
        self._plan = plan
        self._connect = connect
        self._store = store
        self.is_retired = False
        self.process = Process(name)
        self._start(None)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self._stopping.set()
        self._kernel.at(self._kernel.after(END_S), self._kernel.kill, self.process)

    def _start(self, _: None) -> None:
        before = self.process
        self.process = self._kernel.process(self.name)
        self.process.cut_until = before.cut_until
        self.process.on_exit = self._on_exit
        self.process.skew = before.skew if abs(before.skew) <= MAX_SKEW_AT_START_NS else 0
        self.process.skewed_until = before.skewed_until
        if self.process.skew:
            start = WrongStart(self.roles, self.process.skew, self._kernel.now, before.skewed_until)
            self._kernel.wrong_starts.append(start)
        self._stopping = Event(self._kernel)
        Task(self._kernel, self.process, "main", self._main)

    def _on_exit(self) -> None:
        kernel = self._kernel
        kernel.note(self.name, "has exited")
        if not self.is_retired:
            kernel.at(kernel.after(kernel.rng.choice([0.5, 2, 15]) * kernel.random()), self._start)

    def _main(self) -> None:
        kernel = self._kernel
        plan = self._plan
        stopping = cast("threading.Event", self._stopping)
        kernel.note(self.name, "starts")
        health = Health(self.name, Time(kernel).monotonic)
        name = self.name if plan.has_names else ""

        def archiver() -> Archiver:
            return Archiver(
                KAFKA, self._store, health=health, topics=plan.archived, every_s=plan.segment_s, worker=name
            )

        try:
            if "venue" in self.roles:
                book = next(book for book in plan.books if book.accounts)
                clock = SteadyClock()
                VenueExecutor(KAFKA, book, VENUE, self._connect(clock), health, clock, "secret").run(stopping)
            else:
                roles = [role for role in ROLES if role in self.roles]
                extra = {"archiver": archiver}
                extra_services = extra if "archiver" in self.roles else {}
                Worker(KAFKA, Registry(KafkaLog(KAFKA)), roles, health, name=name, extra_services=extra_services).run(
                    stopping
                )
        except ReplacedError as error:
            self.is_retired = True
            kernel.note(self.name, str(error), "venue executor gave way to another")
        except QuorumError as error:
            kernel.note(self.name, str(error), "worker could not start")
        kernel.kill(kernel.alive())


class FaustLoop[Role: (DeskRole, StrategyRole)]:
    """Stands in for a `FaustService`: Faust needs a real event loop and real sockets.

    Like Faust, it passes each partition's fetch to the real role, commits once a second, goes back to the
    committed offsets after every rebalance, and ends if the role raises.
    """

    def __init__(self, broker: Broker, role: Role, member: dict[str, Any]) -> None:
        self._kernel = broker.kernel
        self._role: Role = role
        self._consumer = Consumer(broker, member)
        self._assigned: list[int] = []
        self._processed: dict[int, int] = {}
        self._newest: dict[int, int] = {}
        self._crash = ""

    def run(self, stopping: threading.Event) -> None:
        consumer: Consumer = self._consumer
        commit_at = 0
        consumer.subscribe([JOURNAL], on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_revoke)
        try:
            while not stopping.is_set():
                if self._crash:
                    raise KafkaError(self._crash)
                first = consumer.poll(COMMIT_EVERY_S)
                self._process([] if first is None else [first, *consumer.consume(MAX_RECORDS - 1, 0)])
                if self._processed and self._kernel.now >= commit_at:
                    consumer.commit(offsets=[TopicPartition(JOURNAL, *each) for each in self._processed.items()])
                    commit_at = self._kernel.after(COMMIT_EVERY_S)
                    self._processed = {}
        finally:
            consumer.close()
        self._role.save()

    def next_offsets(self) -> NextOffsets:
        return journal_offsets(self._role.partitions, self._assigned)

    def _process(self, messages: list[Message]) -> None:
        fetched: dict[int, list[JournalFrame]] = {}
        for message in messages:
            if (error := message.error()) is not None:
                raise KafkaException(error)
            partition = cast("int", message.partition())
            offset = cast("int", message.offset())
            self._kernel.counts["journal record redelivered"] += offset <= self._newest.get(partition, -1)
            self._newest[partition] = max(offset, self._newest.get(partition, -1))
            if not is_filler(message.key(), message.value()):
                fetched.setdefault(partition, []).append(JournalFrame.of(message))
        for partition, records in fetched.items():
            needed = self._role.handle_fetch(partition, records)
            self._processed[partition] = records[-1].offset + 1
            if needed > self._processed[partition] and partition in self._assigned:
                self._consumer.seek(TopicPartition(JOURNAL, partition, needed))

    def _on_assign(self, _: Any, places: list[TopicPartition]) -> None:
        self._rewind([*self._assigned, *(place.partition for place in places)])

    def _on_revoke(self, _: Any, places: list[TopicPartition]) -> None:
        self._rewind([n for n in self._assigned if n not in {place.partition for place in places}])

    def _rewind(self, assigned: list[int]) -> None:
        self._assigned = assigned
        self._processed = {}
        self._consumer.assign([TopicPartition(JOURNAL, n) for n in assigned])


class DeskLoop(FaustLoop[DeskRole]):
    def __init__(self, broker: Broker, kafka: Kafka, name: str, clock: Callable[[], int]) -> None:
        super().__init__(broker, DeskRole(kafka, (), clock), kafka.member("desk", name, "earliest"))

    def missing_prices(self) -> str:
        return ""

    def restart(self, reason: str) -> None:
        if self._role.is_idle:
            self._crash = reason


class StrategyLoop(FaustLoop[StrategyRole]):
    def __init__(self, broker: Broker, kafka: Kafka, name: str, clock: Callable[[], int]) -> None:
        super().__init__(broker, StrategyRole(kafka, clock), kafka.member("strategy", name, "earliest"))

    def run(self, stopping: threading.Event) -> None:
        with closing(self._role):
            super().run(stopping)

    def _rewind(self, assigned: list[int]) -> None:
        super()._rewind(assigned)
        self._role.on_assigned(set(assigned))


class SimulatedStrategyProcess(StrategyRunner):
    """Stands in for the child process of a user's strategy. It may be slow, and may die before it answers."""

    code_digests = ""
    sent_seq = 0

    def __init__(self, kernel: Kernel, errors: Errors, name: str, _ban_reasons: Mapping[str, str]) -> None:
        super().__init__(name)
        self._kernel = kernel
        self._errors = errors
        self._is_killed = False

    def answers(self, now: int) -> list[base.Event]:
        self._kernel.point("strategy call")
        symptom = self._errors.draw("strategy errors", "strategy is slow", "strategy process dies")
        if symptom == "strategy is slow":
            self._kernel.sleep(self._kernel.rng.uniform(0.1, 5))
        if self._is_killed or symptom == "strategy process dies":
            raise ProcessLostError("was killed")
        return super().answers(now)

    def kill(self) -> None:
        self._is_killed = True

    close = kill
