"""One worker process: runs the requested roles, restarts each one that fails, and shuts them down in order.

The desk is a Faust application in the main thread's event loop, and every other role has separate threads. Roles do
not depend on each other, so each can run in a separate process, or on another machine. A role starts its Kafka clients
only for the partitions that have books.

A worker that has both the sequencer and the strategies keeps them in one process. A bar and the strategy's answer are
then committed together, which saves a trip through Kafka.
"""

import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from logging import getLogger
from typing import Any, Literal
from weakref import WeakValueDictionary

from quorum.runtime.garbage_collection import freeze
from quorum.schemas.book.book import Book
from quorum.schemas.topics import JOURNAL, ORDERS, PARTITIONS
from quorum.streams.hosting.agent_services import DeskService, StrategyService
from quorum.streams.hosting.desk_watch import DeskWatch
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.health import Health, NextOffsets
from quorum.streams.supervisor.restart_loop import Probe, Threads, Turns, WorkerService, supervise, tune_interpreter
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.transports.kafka import permissions
from quorum.streams.transports.kafka.blocked_partitions import TransactionWatch
from quorum.streams.transports.kafka.lag import why_unreachable
from quorum.streams.transports.kafka.lag_probe import LagProbe
from quorum.streams.transports.kafka.membership import Membership
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.command_watch import CommandWatch
from quorum.streams.workers.sequencer.pace import Pace
from quorum.streams.workers.sequencer.registry import Registry, ServiceForBooks
from quorum.streams.workers.sequencer.sequencer import Sequencer
from quorum.streams.workers.sequencer.sharing import Readers
from quorum.streams.workers.strategy.attached import AttachedStrategies
from quorum.streams.workers.strategy.partition_log import PartitionLog

Role = Literal["sequencer", "desk", "strategy", "gateway", "executor"]
ROLES: tuple[Role, ...] = ("sequencer", "desk", "strategy", "gateway", "executor")
BUSIEST: tuple[tuple[Role, ...], ...] = (("desk",), ("sequencer", "strategy"), ("executor",))
"""The order in which roles get a separate process. The gateway gets none: it mostly waits."""
BOOKS_PER_DESK = 50
"""Number of books for which a further desk is worth its memory."""
STRATEGIES_STOP_TIMEOUT_S = 5.0
"""Seconds for strategies to save their states. A failed sequencer waits no longer before it starts again."""
CHECK_EVERY_S = 5.0
log = getLogger("quorum.worker")


def useful_processes(roles: Sequence[Role], books: int, cores: int) -> int:
    """Return the default number of a worker's processes: one for each core that its roles and books can use.

    Many books get one more. On two cores, the sequencer would otherwise wait for the executor's threads.
    """
    # Each group of roles can use a process, and so can the gateway. The groups whose work grows with the number of
    # books can use another for every further `BOOKS_PER_DESK` books.
    further_desks = max(books - 1, 0) // BOOKS_PER_DESK
    usable_processes = len(_role_groups(roles)) + further_desks * len(_repeatable_groups(roles))
    if "gateway" in roles:
        usable_processes += 1

    max_processes = cores
    if cores > 1 and further_desks > 0 and "sequencer" in roles:
        max_processes += 1
    return min(max_processes, max(usable_processes, 1))


def spread(roles: Sequence[Role], processes: int) -> tuple[list[Role], list[tuple[tuple[Role, ...], str]]]:
    """Divide roles among up to `processes` processes. Return the main process's roles, and those of each child.

    Each child's roles come with a suffix for its worker name. Once each group has a process, the remaining processes
    run further desks and strategies, which share the partitions as those of other workers do.
    """
    # The main process runs the gateway. Without one, it takes the least busy group instead.
    groups = _role_groups(roles)
    if "gateway" not in roles:
        del groups[-1:]

    # List all children that could be useful, the most useful first, and keep as many as there are processes for.
    children = [(group, "") for group in groups]
    children += [(group, f".{number}") for number in range(2, PARTITIONS + 1) for group in _repeatable_groups(roles)]
    del children[max(processes - 1, 0) :]

    child_roles = {role for group, suffix in children if not suffix for role in group}
    return [role for role in roles if role not in child_roles], children


def _role_groups(roles: Sequence[Role]) -> list[tuple[Role, ...]]:
    """Return the groups of these roles that can have a separate process, busiest first."""
    groups = (tuple(role for role in group if role in roles) for group in BUSIEST)
    return [group for group in groups if group]


def _repeatable_groups(roles: Sequence[Role]) -> list[tuple[Role, ...]]:
    """Return the groups whose work grows with the number of books: those that run a desk, or a replica of one."""
    return [group for group in _role_groups(roles) if "desk" in group or "strategy" in group]


def _asks_models(book: Book) -> bool:
    """Return whether a book asks any model, and so needs the gateway."""
    return bool(book.asked)


def run_roles(kafka: Kafka, roles: Sequence[Role], health: Health, stopping: threading.Event, **options: Any) -> None:  # noqa: ANN401
    """Run some roles in a child process. `options` are those of `Worker`."""
    tune_interpreter()
    freeze()
    Worker(kafka, Registry(KafkaLog(kafka)), roles, health, **options).run(stopping)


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
        extra_services: Mapping[str, Callable[[], WorkerService]] | None = None,
        may_idle: bool = False,
    ) -> None:
        """Create a worker; nothing runs yet.

        With a fixed `name`, the worker keeps its partitions across a restart. `start` is where inputs are read from if
        no offset is saved. `extra_services` maps the names of further services to their factories. With `may_idle`, the
        desk role is one of several, and is ready even if the other workers have all partitions.
        """
        self._kafka = kafka
        self._registry = registry
        self._roles = list(roles)
        self._health = health
        self._name = name
        self._start_without_offset = start
        self._extra_services = dict(extra_services or {})
        self._desk_service: DeskService | None = None
        self._sequencers = WeakValueDictionary[str, Sequencer]()
        """By the name of their service."""
        self._may_idle = may_idle
        self._clock = SteadyClock()
        self._transaction_schedule = Pace()
        self._shared_input_readers = Readers()
        self._commands = CommandWatch(kafka)
        health.probe("clock", self._clock.reason)

    def run(self, stopping: threading.Event) -> None:
        """Run until `stopping` is set. Call this from the main thread if the desk is one of the roles."""
        log.info("started", extra={"roles": [*self._roles, *self._extra_services]})
        if self._roles:
            self._registry.load()

        # A sequencer or an executor runs once for each partition that its consumer group gives this worker.
        membership = partial(Membership, self._kafka, worker=self._name, health=self._health)
        executor = partial(PaperExecutor, self._kafka, clock=self._clock)
        factories: dict[Role, Callable[[], WorkerService]] = {
            "sequencer": partial(membership, "sequencer", JOURNAL, self._sequencer),
            "executor": partial(membership, "executor", ORDERS, executor, is_needed=self._has_paper_book),
            "gateway": partial(ServiceForBooks, self._registry, _asks_models, self._gateway),
        }
        if "sequencer" not in self._roles:  # otherwise the strategies run beside their sequencers
            factories["strategy"] = partial(StrategyService, self._kafka, self._name, self._clock)
        services: dict[str, Callable[[], WorkerService]] = {
            role: factories[role] for role in self._roles if role in factories
        }
        services |= self._support_services() | self._extra_services

        # Each service gets a thread. The desk is a Faust application, which needs the main thread.
        run = partial(supervise, KafkaLog(self._kafka).why_failed, self._health)
        threads = Threads(stop_timeout_s=END_S)
        for name, factory in services.items():
            threads.start(name, partial(run, name, factory), stopping)
        if "desk" in self._roles:
            run("desk", self._make_desk, stopping)
        stopping.wait()
        threads.stop(*services)

    def _support_services(self) -> dict[str, Callable[[], WorkerService]]:
        """Register the readiness checks that the roles need, and return the factories of the services behind them.

        They check that Kafka answers, that no open transaction blocks a partition, and that each role keeps up.
        """
        services: dict[str, Callable[[], WorkerService]] = {}
        if self._roles:
            reachability = Probe(partial(why_unreachable, self._kafka), CHECK_EVERY_S)
            self._health.probe("kafka", lambda: reachability.reason)
            services |= {"registry": lambda: self._registry, "reachability": lambda: reachability}
        kafka_roles = [role for role in permissions.ROLES if role in self._roles or role in self._extra_services]
        if topics := [topic for role in kafka_roles for topic in permissions.read_by(role)]:
            blocked_partitions = Probe(TransactionWatch(self._kafka, topics).report, CHECK_EVERY_S)
            self._health.probe("partitions", lambda: blocked_partitions.reason)
            services["transactions"] = lambda: blocked_partitions
        if not topics:
            return services

        lag = LagProbe(self._kafka, self._health, lambda: self._registry.books, self._desks_awaited_by)
        services["lag"] = lambda: lag
        if "desk" in self._roles:
            desk_watch = DeskWatch(lambda reason: self._desk_service.restart(reason) if self._desk_service else None)
            services["desk-watch"] = partial(Probe, partial(self._check_desk, desk_watch, lag), CHECK_EVERY_S)
            self._health.probe("journal", self._why_desk_is_idle)
            self._health.probe("prices", lambda: self._desk_service.missing_prices() if self._desk_service else "")
        return services

    def _desks_awaited_by(self, service: str) -> Sequence[str]:
        """Return the books for whose desks the service of this name, if it is a sequencer, holds prices back."""
        sequencer = self._sequencers.get(service)
        return sequencer.waits_for if sequencer else ()

    def _check_desk(self, desk_watch: DeskWatch, lag: LagProbe) -> str:
        """Restart the desk if it has stalled. Return no reason for the readiness page, which shows its lag already."""
        next_offsets = self._desk_service.next_offsets() if self._desk_service else {}
        desk_watch.check(self._registry.books, next_offsets, lag.lags.get("desk", {}))
        return ""

    def _why_desk_is_idle(self) -> str:
        """Return that the desk has no partition, unless it runs and the worker's other desks may have them all."""
        desk = self._desk_service
        if desk is not None and (desk.next_offsets() or (self._may_idle and desk.app is not None)):
            return ""
        return "no journal partition is assigned"

    def _make_desk(self) -> DeskService:
        """Return a new desk service, and keep it for the readiness checks."""
        self._desk_service = DeskService(self._kafka, self._name, clock=self._clock)
        return self._desk_service

    def _has_paper_book(self, partition: int) -> bool:
        """Return whether a partition may need the paper executor. A book with unreadable settings might be on paper."""
        names = [book.name for book in self._registry.books if not book.accounts]
        return any(partition_of(name) == partition for name in [*names, *self._registry.unreadable])

    def _sequencer(self, partition: int) -> WorkerService:
        """Return a partition's sequencer, and beside it its strategies if they are this worker's role too."""
        clock = self._clock
        strategies = None
        if "strategy" in self._roles:
            strategies = _PartitionStrategies(self._kafka, partition, clock)
        sequencer = Sequencer(
            self._kafka,
            partition,
            self._registry,
            start=self._start_without_offset,
            clock=clock,
            latest=clock.latest,
            pace=self._transaction_schedule,
            readers=self._shared_input_readers,
            commands=self._commands,
            strategies=strategies,
        )
        self._sequencers[f"sequencer-{partition}"] = sequencer
        if strategies is None:
            return sequencer
        return _WithStrategies(sequencer, strategies, f"strategy-{partition}", self._kafka, self._health)

    def _gateway(self, books: Sequence[Book]) -> WorkerService:
        """Return the service that answers questions for those of `books` whose models this process can call."""
        from quorum.streams.workers.gateway.answering import books_with_callable_models
        from quorum.streams.workers.gateway.gateway import KafkaGateway

        return KafkaGateway(
            self._kafka, books_with_callable_models(books), worker=self._name, health=self._health, clock=self._clock
        )


class _PartitionStrategies(AttachedStrategies):
    """The strategies beside the sequencer of one journal partition."""

    def __init__(self, kafka: Kafka, partition: int, clock: Callable[[], int]) -> None:
        super().__init__(partial(PartitionLog, kafka, partition, clock), clock)
        self._partition = partition

    def next_offsets(self) -> NextOffsets:
        strategies = self._strategies
        return {(JOURNAL, self._partition): strategies.next_offset if strategies else None}


class _WithStrategies(WorkerService):
    """A sequencer whose strategies run while it has books. They end with it, as they may have seen a failed commit."""

    def __init__(
        self, sequencer: Sequencer, strategies: AttachedStrategies, name: str, kafka: Kafka, health: Health
    ) -> None:
        self._sequencer = sequencer
        self._name = name
        self._health = health
        self._supervise = partial(supervise, KafkaLog(kafka).why_failed, health, name, lambda: strategies)

    def next_offsets(self) -> NextOffsets:
        return self._sequencer.next_offsets()

    def turns(self) -> Turns:
        """Run the sequencer's turns, and start the strategies' thread once the partition has books."""
        try:
            with (
                Threads(stop_timeout_s=STRATEGIES_STOP_TIMEOUT_S) as threads,
                closing(self._sequencer.turns()) as turns,
            ):
                for pause_s in turns:
                    has_books = self._sequencer.journaled_count > 0  # records are journaled only for a book
                    if has_books and not threads.running:
                        threads.start(self._name, self._supervise)
                    yield pause_s
        finally:
            self._health.gone(self._name)
