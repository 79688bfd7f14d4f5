"""Assembles and runs the process of `quorum live` or `quorum ops worker`."""

import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from decimal import Decimal
from functools import cache, partial
from logging import getLogger
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from quorum.connectors.feeds.settings import Kind, secrets_of
from quorum.connectors.store.opening import open_store
from quorum.runtime.garbage_collection import freeze
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, KafkaError, ReplacedError, StoreError
from quorum.schemas.topics import JOURNAL, TOPIC_OF
from quorum.schemas.topics import Role as User
from quorum.streams.hosting.process import Process, keys_of
from quorum.streams.hosting.recovery import starts_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import Start
from quorum.streams.supervisor.restart_loop import Threads, WorkerService
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.transports.kafka import admin, topic_check
from quorum.streams.transports.kafka.access_errors import await_rights
from quorum.streams.transports.kafka.cluster import wait_until
from quorum.streams.transports.kafka.permissions import feed_roles
from quorum.streams.transports.kafka.reading import newest_position
from quorum.streams.transports.kafka.settings import Kafka, kafka_from, partition_of
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import Registry

if TYPE_CHECKING:
    from quorum.connectors.venues.credentials import Credentials
    from quorum.streams.hosting.worker_process import Role
    from quorum.streams.workers.feeds.book_feeds import FeedPlan
    from quorum.streams.workers.feeds.window_processor import WindowRole


class Service(Process):
    """A long-running process whose event log is on Kafka."""

    def __init__(self, worker: str, default_name: str, port: int, host: str, secrets: Iterable[str] = ()) -> None:
        """Read the Kafka settings. A `worker` name keeps its partitions over a restart."""
        self.kafka = kafka_from()
        self.worker = worker
        super().__init__(KafkaLog(self.kafka), worker or default_name, port, host, [self.kafka.password, *secrets])
        self.acts_as: list[User] = []
        """The Kafka roles whose rights its parts need."""
        self._executors: dict[str, Callable[[threading.Event], None]] = {}

    def connect(self) -> None:
        """Create missing topics, and read which books run. Raises KafkaError."""
        admin.create_topics(self.kafka)
        self.registry.load()

    def starts(self, files: Sequence[Book], lake: str) -> list[Start]:
        """Connect to Kafka, and return the settings with which each book file starts or continues.

        `lake`, unless empty, is checked for books that need a restore first. Raises BookError if a book cannot start.
        """
        self.connect()
        registry = self.registry
        if lake:
            _refuse_archived(self.kafka, registry, files, lake)
        self.event_log.admit(registry.unknown(files))
        starts = starts_of(self.event_log, registry, files)
        self.hide(keys_of([each.book for each in starts if each.book != each.file]))
        return starts

    def run(
        self,
        roles: Sequence[Role] = (),
        start: Literal["earliest", "latest"] = "latest",
        *prepare: Callable[[], None],
        processes: int | None = 1,
        books: Sequence[Book] = (),
    ) -> None:
        """Create missing topics, call `prepare`, wait for the Kafka permissions, and run the roles until stopped.

        `start` is where inputs are read from if no offset is saved. If `processes` is None, their number depends on the
        cores, the running books, and the `books` about to start.
        """
        from loky import cpu_count

        from quorum.streams.hosting.worker_process import Worker, run_roles, spread, useful_processes
        from quorum.streams.supervisor.child_processes import Child, ChildJob

        admin.create_topics(self.kafka)
        if not books:  # or else `starts` has decided
            topic_check.refuse_first_start(self.kafka)
        for step in prepare:
            step()
        with self, self.serving() as stopping:
            if not await_rights(self.kafka, list(dict.fromkeys([*roles, *self.acts_as])), self.health, stopping):
                return
            if processes is None:
                self.registry.load()
                processes = useful_processes(roles, len({x.name for x in (*self.registry.books, *books)}), cpu_count())
            own, children = spread(roles, processes)
            options: dict[str, Any] = {"start": start, "may_idle": any(suffix for _, suffix in children)}
            for group, suffix in children:
                work = partial(run_roles, self.kafka, group, name=self.worker and self.worker + suffix, **options)
                job = ChildJob(work, self._name, self._secrets, has_metrics=bool(self._address[0]))
                self.parts[group[0] + suffix] = partial(Child, group[0] + suffix, job, self.health)
            options |= {"name": self.worker, "extra_roles": self.parts}
            freeze()  # a full collection of all modules would stop every role for over 100 ms
            with self._executing(stopping):
                Worker(self.kafka, self.registry, own, self.health, **options).run(stopping)

    def add_executor(self, book: Book, name: str, url: str, keys: Credentials, *, cannot_withdraw: bool) -> None:
        """Add the executor of the real account `name`, after checking that its API key and settings are safe.

        Raises VenueError if they are not. If the venue is down, the executor checks as soon as it is back.
        """
        from quorum.connectors.venues.adapter_choice import open_venue
        from quorum.connectors.venues.credentials import signing_secret
        from quorum.streams.workers.executor.live_executor import await_venue, outage_during, require_safe
        from quorum.streams.workers.executor.worker import VenueExecutor

        self.hide(keys.secrets)
        clock = SteadyClock()
        secret = signing_secret(book.accounts[name], keys)
        venue = self.opened.enter_context(closing(open_venue(book, name, keys, url, clock)))
        check = cache(partial(require_safe, venue, cannot_withdraw=cannot_withdraw))  # it has to pass only once
        outage_during(check)

        def execute(stop: threading.Event) -> None:
            if await_venue(check, self.health, stop):
                VenueExecutor(self.kafka, book, name, venue, self.health, clock, secret).run(stop)

        self.acts_as.append("venue")
        self._executors[f"{book.name}@{name}"] = execute

    @contextmanager
    def _executing(self, stopping: threading.Event) -> Iterator[None]:
        """Run the executors of real accounts during the block. A failure sets `stopping`, and is raised at the end.

        One that another worker has replaced just ends, or the two would take the account from each other in turn.
        """
        failures: list[Exception] = []

        def work(name: str, execute: Callable[[threading.Event], None], stop: threading.Event) -> None:
            try:
                execute(stop)
            except ReplacedError as error:
                getLogger("quorum.worker").warning("executor ended", extra={"part": name, "error": str(error)})
            except Exception as error:  # noqa: BLE001 - raised below
                failures.append(error)
                stopping.set()

        def wind_down(_: threading.Event) -> None:
            stopping.wait()
            for stop in stops:  # at once, since they need the longest
                stop.set()

        stops = [threading.Event() for _ in self._executors]
        with Threads(END_S) as threads:
            for (name, execute), stop in zip(self._executors.items(), stops, strict=True):
                threads.start(name, partial(work, name, execute), stop)
            if stops:
                Threads().start("wind-down", wind_down)
            yield
        if failures:
            raise failures[0]

    def run_alerts(self, routes: Path) -> None:
        """Deliver alerts. Unlike other roles, this one starts without Kafka, to report that it is missing."""
        from quorum.streams.hosting.worker_process import Worker
        from quorum.streams.workers.alerts.alerting import PROBE_S

        self.add_alerts(routes)
        deliver = self.parts["alerts"]

        def try_kafka() -> bool:
            try:
                admin.create_topics(self.kafka)
                await_rights(self.kafka, self.acts_as, self.health, stopping)
            except KafkaError as error:  # no failure of this part: the worker must stay healthy to report it
                getLogger("quorum.alerts").warning("waiting for Kafka", extra={"error": str(error)})
                return stopping.wait(PROBE_S)
            return True

        await_kafka = cache(partial(wait_until, try_kafka, inf))

        def deliver_when_ready() -> WorkerService:
            await_kafka()
            return deliver()

        self.parts["alerts"] = deliver_when_ready
        with self.serving() as stopping:
            Worker(self.kafka, self.registry, (), self.health, extra_roles=self.parts).run(stopping)

    def add_alerts(self, path: Path) -> None:
        """Add the parts that deliver alerts. Raises QuorumError if the file is invalid or a secret is missing."""
        from quorum.streams.workers.alerts.worker import alerts_role, kafka_sentinel

        dispatch = self.dispatch_of(path)
        self.acts_as += ["alerts", "operator"] if dispatch.routes.bots else ["alerts"]
        sentinel = kafka_sentinel(self.kafka, dispatch)
        self.health.probe("sentinel", lambda: sentinel.reason)
        self.parts["alerts"] = lambda: alerts_role(self.kafka, dispatch, self.health, self.worker)
        self.parts["sentinel"] = lambda: sentinel

    def add_feeds(self, books: Sequence[Book], plan: FeedPlan) -> None:
        from quorum.streams.workers.feeds.feed_kinds import open_feed

        super().add_feeds(books, plan)
        topics = [TOPIC_OF[kind] for each in plan.feeds(books).items() for kind, _ in open_feed(*each).streams]
        self.acts_as += ["operator", *feed_roles(topics)]
        self.parts["registry"] = lambda: self.registry

    def add_archiver(self, lake: str, every_s: float, topics: tuple[str, ...] = ()) -> None:
        """Add the part that copies these topics, or all, to a lake."""
        from quorum.connectors.store.opening import open_store
        from quorum.lake.archiving.archiver import Archiver

        self.acts_as.append("archiver")
        self.parts["archiver"] = lambda: Archiver(
            self.kafka, open_store(lake), health=self.health, topics=topics, every_s=every_s, worker=self.worker
        )

    def add_processor(
        self, role: WindowRole, start: Literal["earliest", "latest"], per_day_usd: Decimal | None
    ) -> None:
        """Add the part that builds bars or measures sentiment; with a spending cap, also by Amazon Comprehend."""
        from quorum.streams.hosting.agent_services import WindowService
        from quorum.streams.workers.feeds.comprehend import comprehend_windows

        windows = None
        if per_day_usd:
            from quorum.connectors.models.comprehend import Comprehend

            windows = partial(comprehend_windows, self.kafka, Comprehend(), per_day_usd)
        self.acts_as.append(role)
        self.parts[role] = lambda: WindowService(self.kafka, role, worker=self.worker, start=start, windows=windows)


def feed_service(name: str, settings: Kind, worker: str, port: int, host: str) -> Service:
    """Build the `Service` that runs only the feed `name`. `host` and `port` are for its health pages."""
    from quorum.streams.workers.feeds.feed_kinds import open_feed
    from quorum.streams.workers.feeds.feed_runner import FeedRunner

    feed = open_feed(name, settings)
    service = Service(worker, f"feed-{name}", port, host, secrets_of(settings))
    service.acts_as += feed_roles(TOPIC_OF[kind] for kind, _ in feed.streams)
    service.parts[f"feed {name}"] = lambda: FeedRunner(
        service.event_log, name, feed, service.health, stale_s=settings.stale_s
    )
    return service


def _refuse_archived(kafka: Kafka, registry: Registry, files: Sequence[Book], lake: str) -> None:
    """Raise BookError if a book is unknown to Kafka, but the lake has a journal for it.

    Such a book would start from scratch, and its new records would prevent a restore from the lake.
    """
    for name in registry.unknown(files):
        is_new = name not in newest_position(kafka, partition_of(name)).seqs
        with suppress(StoreError):  # trading does not wait for a lake; the archiver reports it
            if is_new and name in open_store(lake).folders(f"{JOURNAL}/"):
                raise BookError(
                    f"{name} has run before, but only the lake has its journal; run `quorum ops lake restore {lake}`"
                    " first, or choose another --lake to start anew (docs/runbook.md#lost-topic)"
                )
