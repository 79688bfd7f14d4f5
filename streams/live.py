"""One worker process: runs the requested roles, restarts each one that fails, and shuts them down in order.

Every role except the desk runs in its own thread with its own Kafka clients. The desk is a Faust application in the
main thread's event loop. Roles do not depend on each other, so each can run in its own process, or on its own
machine.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from logging import getLogger
from operator import attrgetter
from pathlib import Path
from typing import Any, Literal

import faust
from faust.exceptions import ConsumerNotStarted

from quorum.runtime.garbage_collection import freeze
from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import JOURNAL, ORDERS, PARTITIONS
from quorum.streams.desk.app import DeskAgent, make_app
from quorum.streams.journal.clock import SteadyClock
from quorum.streams.journal.registry import FollowingPart, Registry
from quorum.streams.journal.sequencer import Pace, Sequencer
from quorum.streams.journal.sharing import Readers
from quorum.streams.kafka import permissions
from quorum.streams.kafka.blocked_partitions import TransactionWatch
from quorum.streams.kafka.faust.running import FaustPart
from quorum.streams.kafka.lag import EVERY_S, JournalLag, why_unreachable
from quorum.streams.kafka.membership import Membership
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.monitoring.health import Health
from quorum.streams.ops.status import about_prices
from quorum.streams.paper.executor import PaperExecutor
from quorum.streams.shutdown import END_S
from quorum.streams.strategy.app import StrategyPart
from quorum.streams.supervision import Part, Probe, Threads, supervise, tune_interpreter

Role = Literal["sequencer", "desk", "strategy", "gateway", "executor"]
ROLES: tuple[Role, ...] = ("sequencer", "desk", "strategy", "gateway", "executor")
BUSIEST: tuple[Role, ...] = ("desk", "sequencer", "executor", "strategy")
"""The order in which roles get their own process. The gateway gets none: it mostly waits."""
BOOKS_PER_DESK = 50
"""Number of books for which a further desk is worth its memory."""
log = getLogger("quorum.worker")


def useful_processes(roles: Sequence[Role], books: int, cores: int) -> int:
    """Return the default number of a worker's processes: one for each core that its roles and books can use.

    Many books get one more. On two cores, the sequencer would otherwise wait for the executor's threads.
    """
    more_desks = max(books - 1, 0) // BOOKS_PER_DESK
    return min(cores + (cores > 1 and more_desks > 0 and "sequencer" in roles), len(roles) + more_desks)


def spread(roles: Sequence[Role], processes: int) -> tuple[list[Role], list[tuple[Role, str]]]:
    """Divide roles among up to `processes` processes. Return the main process's roles, and one role per child.

    Each child's role comes with a suffix for its worker name. Once each role has a process, the remaining processes run
    further desks, which share the partitions as those of other workers do.
    """
    children = [(role, "") for role in BUSIEST if role in roles][: len(roles) - 1]
    children += [(role, f".{n}") for role in roles if role == "desk" for n in range(2, PARTITIONS + 1)]
    del children[max(processes - 1, 0) :]
    return [role for role in roles if (role, "") not in children], children


def run_role(kafka: Kafka, role: Role, health: Health, stopping: threading.Event, **options: Any) -> None:  # noqa: ANN401
    """Run one role in a child process. `options` are those of `Worker`."""
    tune_interpreter()
    freeze()
    Worker(kafka, Registry(KafkaLog(kafka)), [role], health, **options).run(stopping)


class Worker:
    """Runs a set of roles in this process for the books on the cluster."""

    def __init__(
        self,
        kafka: Kafka,
        registry: Registry,
        roles: Sequence[Role],
        health: Health,
        *,
        name: str = "",
        start: Literal["earliest", "latest"] = "latest",
        extra_roles: Mapping[str, Callable[[], Part]] | None = None,
        may_idle: bool = False,
    ) -> None:
        """Create a worker; nothing runs yet.

        With a fixed `name`, the worker keeps its partitions across a restart. `extra_roles` maps further roles to their
        factories. A desk that `may_idle`, as one of several, is ready even if other desks have all partitions.
        """
        self._kafka, self._registry, self._roles, self._health = kafka, registry, list(roles), health
        self._name, self._start, self._extra_roles = name, start, dict(extra_roles or {})
        self._desk: DeskPart | None = None
        self._may_idle = may_idle
        self._clock, self._pace, self._readers = SteadyClock(), Pace(), Readers()
        health.probe("clock", self._clock.reason)

    def run(self, stopping: threading.Event) -> None:
        """Run until `stopping` is set. Call this from the main thread if the desk is one of the roles."""
        log.info("started", extra={"roles": [*self._roles, *self._extra_roles]})
        if self._roles:
            self._registry.load()
        member = partial(Membership, self._kafka, worker=self._name, health=self._health)
        makers: dict[Role, Callable[[], Part]] = {
            "sequencer": partial(member, "sequencer", JOURNAL, self._sequencer),
            "executor": partial(member, "executor", ORDERS, partial(PaperExecutor, self._kafka, clock=self._clock)),
            "strategy": partial(StrategyPart, self._kafka, self._name, self._clock),
            "gateway": self._gateway,
        }
        parts: dict[str, Callable[[], Part]] = {role: makers[role] for role in self._roles if role != "desk"}
        parts |= self._helpers() | self._extra_roles
        run = partial(supervise, KafkaLog(self._kafka).why_failed, self._health)
        threads = Threads(END_S)
        for name, make in parts.items():
            threads.start(name, partial(run, name, make), stopping)
        if "desk" in self._roles:
            run("desk", self._make_desk, stopping)
        stopping.wait()
        threads.stop(*parts)

    def _helpers(self) -> dict[str, Callable[[], Part]]:
        """Return the parts that the roles need besides their own."""
        helpers: dict[str, Callable[[], Part]] = {}
        if self._roles:
            reachability = Probe(partial(why_unreachable, self._kafka), EVERY_S)
            self._health.probe("kafka", lambda: reachability.reason)
            helpers |= {"registry": lambda: self._registry, "reachability": lambda: reachability}
        users = [role for role in permissions.ROLES if role in self._roles or role in self._extra_roles]
        if topics := [topic for role in users for topic in permissions.read_by(role)]:
            blockage = Probe(TransactionWatch(self._kafka, topics).report, EVERY_S)
            self._health.probe("partitions", lambda: blockage.reason)
            helpers["transactions"] = lambda: blockage
        if "desk" in self._roles:
            lag = JournalLag(
                self._kafka,
                lambda: self._registry.books,
                lambda: self._desk.next_offsets() if self._desk else {},
                lambda reason: self._desk.restart(reason) if self._desk else None,
            )
            self._health.probe("journal", lambda: "" if self._is_spare() else lag.reason())
            self._health.probe("prices", lambda: self._desk.missing_prices() if self._desk else "")
            helpers["lag"] = lambda: lag
        return helpers

    def _is_spare(self) -> bool:
        desk = self._desk
        return self._may_idle and desk is not None and desk.app is not None and not desk.next_offsets()

    def _make_desk(self) -> DeskPart:
        self._desk = DeskPart(self._kafka, self._name, clock=self._clock)
        return self._desk

    def _sequencer(self, partition: int) -> Sequencer:
        clock = self._clock
        return Sequencer(
            self._kafka,
            partition,
            self._registry,
            start=self._start,
            clock=clock,
            latest=clock.latest,
            pace=self._pace,
            readers=self._readers,
        )

    def _gateway(self) -> Part:
        from quorum.streams.models.answering import askable  # noqa: PLC0415 - loads lexicons that no other role needs
        from quorum.streams.models.gateway import Gateway  # noqa: PLC0415

        def make(books: Sequence[Book]) -> Part:
            return Gateway(self._kafka, askable(books), worker=self._name, health=self._health, clock=self._clock)

        return FollowingPart(self._registry, attrgetter("asked"), make)


class DeskPart(FaustPart):
    """Runs the desk's Faust application as a part of the worker."""

    def __init__(
        self, kafka: Kafka, name: str, books: Sequence[Book] = (), clock: Callable[[], int] = time.time_ns
    ) -> None:
        self._kafka, self._name = kafka, name
        self._agent = DeskAgent(kafka, books, clock)

    def next_offsets(self) -> dict[int, int | None]:
        """Return the next offset to process of each assigned journal partition; None before its first record.

        Any thread may call this.
        """
        app = self.app
        if app is None:
            return {}
        try:
            assigned = [each.partition for each in app.consumer.assignment()]
        except ConsumerNotStarted:
            return {}
        desks = self._agent.partitions
        return {n: desks[n].offset if n in desks else None for n in assigned}

    def missing_prices(self) -> str:
        """Return which books of this desk lack prices; empty if none does. Any thread may call this."""
        desks = filter(None, map(self._agent.partitions.get, self.next_offsets()))
        return "; ".join(
            f"{book}: {about_prices(value)}" for desk in desks for book, value in desk.blind.copy().items()
        )

    def restart(self, reason: str) -> None:
        """End the Faust application with an error, so that the worker starts another. Any thread may call this.

        A desk that is processing a record is not restarted: it would have to start again with that record.
        """
        app = self.app
        if app is not None and self._agent.is_idle:
            asyncio.run_coroutine_threadsafe(app.crash(KafkaError(reason)), app.loop)

    def make_app(self, data_dir: Path | None = None) -> faust.App:
        return make_app(self._kafka, self._agent, worker=self._name, data_dir=data_dir)

    def close(self) -> None:
        self._agent.close()

    def save(self) -> None:
        self._agent.save()
