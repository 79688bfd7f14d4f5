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
from quorum.schemas.topics import Role as KafkaRole
from quorum.streams.hosting.process import Process, model_api_keys
from quorum.streams.hosting.recovery import starts_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import Start
from quorum.streams.supervisor.restart_loop import Threads, WorkerService, supervise
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.transports.kafka import admin, topic_check
from quorum.streams.transports.kafka.access_errors import await_rights
from quorum.streams.transports.kafka.cluster import wait_until
from quorum.streams.transports.kafka.lag_probe import LagProbe
from quorum.streams.transports.kafka.permissions import feed_roles
from quorum.streams.transports.kafka.reading import newest_checkpoint
from quorum.streams.transports.kafka.settings import Kafka, kafka_from, partition_of
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import Registry

if TYPE_CHECKING:
    from quorum.connectors.venues.credentials import Credentials
    from quorum.streams.hosting.worker_process import Role
    from quorum.streams.workers.feeds.book_feeds import FeedPlan
    from quorum.streams.workers.feeds.window_processor import WindowRole


class KafkaProcess(Process):
    """A long-running process whose event log is on Kafka."""

    def __init__(self, worker: str, default_name: str, port: int, host: str, secrets: Iterable[str] = ()) -> None:
        """Read the Kafka settings. A `worker` name keeps its partitions over a restart."""
        self.kafka = kafka_from()
        self.worker = worker
        super().__init__(KafkaLog(self.kafka), worker or default_name, port, host, [self.kafka.password, *secrets])
        self.kafka_roles_needed: list[KafkaRole] = []
        """The Kafka roles whose rights its services need."""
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

        # A new book is refused if the topics' settings can lose records.
        self.event_log.admit(registry.unknown(files))
        starts = starts_of(self.event_log, registry, files)

        # Settings from the log may use other models than the files do, whose keys must stay out of the logs too.
        self.hide(model_api_keys([start.book for start in starts if start.book != start.file]))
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
        from quorum.streams.hosting.worker_process import Worker, spread

        admin.create_topics(self.kafka)
        if not books:  # with books, the topics were checked when their start was planned, in `self.starts`
            topic_check.refuse_first_start(self.kafka)
        for preparation in prepare:
            preparation()

        with self, self.serving() as stopping:
            kafka_roles = list(dict.fromkeys([*roles, *self.kafka_roles_needed]))
            if not await_rights(self.kafka, kafka_roles, self.health, stopping):
                return  # stopped while it waited

            if processes is None:
                processes = self._useful_process_count(roles, books)
            main_roles, children = spread(roles, processes)

            # A child whose name has a suffix repeats a role. Desks then share the partitions, and one may get none.
            options: dict[str, Any] = {"start": start, "may_idle": any(suffix for _, suffix in children)}
            for child_roles, name_suffix in children:
                self._add_child_process(child_roles, name_suffix, options)

            options |= {"name": self.worker, "extra_services": self.services}
            freeze()  # or a garbage collection that scans all modules would stop every role for over 100 ms
            with self._running_venue_executors(stopping):
                Worker(self.kafka, self.registry, main_roles, self.health, **options).run(stopping)

    def _useful_process_count(self, roles: Sequence[Role], starting_books: Sequence[Book]) -> int:
        """Return how many processes these roles can use, given the cores and the books that run or will start."""
        from loky import cpu_count

        from quorum.streams.hosting.worker_process import useful_processes

        self.registry.load()
        book_names = {book.name for book in (*self.registry.books, *starting_books)}
        return useful_processes(roles, len(book_names), cpu_count())

    def _add_child_process(self, roles: tuple[Role, ...], name_suffix: str, options: dict[str, Any]) -> None:
        """Add a service that runs `roles` in a child process. `name_suffix` tells apart children with equal roles."""
        from quorum.streams.hosting.worker_process import run_roles
        from quorum.streams.supervisor.child_processes import Child, ChildJob

        worker_name = self.worker + name_suffix if self.worker else ""
        work = partial(run_roles, self.kafka, roles, name=worker_name, **options)
        job = ChildJob(work, self._name, self._secrets, has_metrics=bool(self._health_port))
        child_name = roles[0] + name_suffix
        self.services[child_name] = partial(Child, child_name, job, self.health)

    def add_executor(self, book: Book, name: str, url: str, keys: Credentials, *, cannot_withdraw: bool) -> None:
        """Add the executor of the real account `name`, after checking that its API key and settings are safe.

        Raises VenueError if they are not. If the venue is down, the executor checks as soon as it is back.
        `cannot_withdraw` is the operator's assurance that the key cannot withdraw funds.
        """
        from quorum.connectors.venues.adapter_choice import open_venue
        from quorum.connectors.venues.credentials import signing_secret
        from quorum.streams.workers.executor.live_executor import await_venue, outage_during, require_safe
        from quorum.streams.workers.executor.worker import VenueExecutor

        self.hide(keys.secrets)
        clock = SteadyClock()
        secret = signing_secret(book.accounts[name], keys)
        venue = self.opened.enter_context(closing(open_venue(book, name, keys, url, clock)))

        # The check has to pass only once, hence the cache. Trying it now refuses an unsafe key before anything starts.
        check_safety = cache(partial(require_safe, venue, cannot_withdraw=cannot_withdraw))
        outage_during(check_safety)  # only logs an outage of the venue, and raises any other failure

        def execute(stop: threading.Event) -> None:
            if await_venue(check_safety, self.health, stop):
                VenueExecutor(self.kafka, book, name, venue, self.health, clock, secret).run(stop)

        self.kafka_roles_needed.append("venue")
        self._executors[f"{book.name}@{name}"] = execute

    @contextmanager
    def _running_venue_executors(self, stopping: threading.Event) -> Iterator[None]:
        """Run the executors of real accounts during the block. A failure sets `stopping`, and is raised at the end.

        An executor that another worker has replaced just ends. If it restarted, the two would take the account from
        each other in turn.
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
            for stop in executor_stops:  # as soon as the signal comes, since executors take longest to end
                stop.set()

        executor_stops = [threading.Event() for _ in self._executors]
        with Threads(stop_timeout_s=END_S) as threads:
            for (name, execute), stop in zip(self._executors.items(), executor_stops, strict=True):
                threads.start(name, partial(work, name, execute), stop)
            if executor_stops:
                Threads().start("wind-down", wind_down)
            yield
        if failures:
            raise failures[0]

    @contextmanager
    def measuring_lag(self) -> Iterator[None]:
        """Measure the lag of this process's services during the block. `run` does that by itself."""
        probe = LagProbe(self.kafka, self.health)
        with Threads(stop_timeout_s=0) as threads:  # a request that hangs must not delay the exit
            threads.start("lag", partial(supervise, self.event_log.why_failed, self.health, "lag", lambda: probe))
            yield

    def run_alerts(self, routes: Path) -> None:
        """Deliver alerts. Unlike other roles, this one starts without Kafka, to report that it is missing."""
        from quorum.streams.hosting.worker_process import Worker
        from quorum.streams.workers.alerts.alerting import PROBE_S

        self.add_alerts(routes)
        build_alerts_service = self.services["alerts"]

        def try_kafka() -> bool:
            """Return whether the wait is over: Kafka has answered, or the process is stopping."""
            try:
                admin.create_topics(self.kafka)
                await_rights(self.kafka, self.kafka_roles_needed, self.health, stopping)
            except KafkaError as error:  # no failure of this process: the worker must stay healthy to report it
                getLogger("quorum.alerts").warning("waiting for Kafka", extra={"error": str(error)})
                return stopping.wait(PROBE_S)
            return True

        # Only the service's first start waits for Kafka. Thanks to the cache, a restart does not.
        await_kafka = cache(partial(wait_until, try_kafka, inf))

        def build_when_kafka_is_up() -> WorkerService:
            await_kafka()
            return build_alerts_service()

        self.services["alerts"] = build_when_kafka_is_up
        with self.serving() as stopping:
            Worker(self.kafka, self.registry, (), self.health, extra_services=self.services).run(stopping)

    def add_alerts(self, path: Path) -> None:
        """Add the services that deliver alerts. Raises QuorumError if the file is invalid or a secret is missing."""
        from quorum.streams.workers.alerts.worker import alerts_role, kafka_sentinel

        dispatch = self.load_dispatch(path)
        # A chat bot sends the user's replies as commands, which takes an operator's rights.
        self.kafka_roles_needed += ["alerts", "operator"] if dispatch.routes.bots else ["alerts"]

        # The sentinel reports an outage of Kafka itself, which no event on Kafka could.
        sentinel = kafka_sentinel(self.kafka, dispatch)
        self.health.probe("sentinel", lambda: sentinel.reason)
        self.services["alerts"] = lambda: alerts_role(self.kafka, dispatch, self.health, self.worker)
        self.services["sentinel"] = lambda: sentinel

    def add_feeds(self, books: Sequence[Book], plan: FeedPlan) -> None:
        """Add the feeds of the books, and ask for the Kafka rights to write the topics that they publish to."""
        from quorum.streams.workers.feeds.feed_kinds import open_feed

        super().add_feeds(books, plan)
        feeds = [open_feed(name, settings) for name, settings in plan.feeds(books).items()]
        topics = [TOPIC_OF[kind] for feed in feeds for kind, _ in feed.streams]

        # The feeds also send each book the price history that warms it up, which takes an operator's rights.
        self.kafka_roles_needed += ["operator", *feed_roles(topics)]

        # The feeds follow changes to the books' settings, so the registry must keep reading those, as a service.
        self.services["registry"] = lambda: self.registry

    def add_archiver(self, lake: str, every_s: float, topics: tuple[str, ...] = ()) -> None:
        """Add the service that copies these topics, or all, to a lake."""
        from quorum.connectors.store.opening import open_store
        from quorum.lake.archiving.archiver import Archiver

        self.kafka_roles_needed.append("archiver")
        self.services["archiver"] = lambda: Archiver(
            self.kafka, open_store(lake), health=self.health, topics=topics, every_s=every_s, worker=self.worker
        )

    def add_processor(
        self, role: WindowRole, start: Literal["earliest", "latest"], per_day_usd: Decimal | None
    ) -> None:
        """Add the service that builds bars or measures sentiment; with a spending cap, also by Amazon Comprehend."""
        from quorum.streams.hosting.agent_services import WindowService
        from quorum.streams.workers.feeds.comprehend import comprehend_windows

        windows = None
        if per_day_usd:
            from quorum.connectors.models.comprehend import Comprehend

            windows = partial(comprehend_windows, self.kafka, Comprehend(), per_day_usd)
        self.kafka_roles_needed.append(role)
        self.services[role] = lambda: WindowService(self.kafka, role, worker=self.worker, start=start, windows=windows)


def feed_process(name: str, settings: Kind, worker: str, port: int, host: str) -> KafkaProcess:
    """Build the `KafkaProcess` that runs only the feed `name`. `host` and `port` are for its health pages."""
    from quorum.streams.workers.feeds.feed_kinds import open_feed
    from quorum.streams.workers.feeds.feed_runner import FeedRunner

    feed = open_feed(name, settings)
    process = KafkaProcess(worker, f"feed-{name}", port, host, secrets_of(settings))
    process.kafka_roles_needed += feed_roles(TOPIC_OF[kind] for kind, _ in feed.streams)
    process.services[f"feed {name}"] = lambda: FeedRunner(
        process.event_log, name, feed, process.health, stale_s=settings.stale_s
    )
    return process


def _refuse_archived(kafka: Kafka, registry: Registry, files: Sequence[Book], lake: str) -> None:
    """Raise BookError if a book is unknown to Kafka, but the lake has a journal for it.

    Such a book would start from scratch, and its new records would prevent a restore from the lake.
    """
    for name in registry.unknown(files):
        is_new = name not in newest_checkpoint(kafka, partition_of(name)).seqs
        with suppress(StoreError):  # trading does not wait for a lake; the archiver reports it
            if is_new and name in open_store(lake).folders(f"{JOURNAL}/"):
                raise BookError(
                    f"{name} has run before, but only the lake has its journal; run `quorum ops lake restore {lake}`"
                    " first, or choose another --lake to start anew (docs/runbook.md#lost-topic)"
                )
