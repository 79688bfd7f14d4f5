"""Assembles and runs the process of `quorum live` or `quorum ops worker`."""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal
from functools import cache, partial
from getpass import getuser
from logging import getLogger
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from quorum.cli.options import one_of
from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.topics import Role as User
from quorum.streams import shutdown
from quorum.streams.journal.registry import Registry
from quorum.streams.kafka import admin
from quorum.streams.kafka.denials import await_rights
from quorum.streams.kafka.settings import kafka_from
from quorum.streams.kafkalog import KafkaLog
from quorum.streams.monitoring import logs
from quorum.streams.monitoring.health import Health
from quorum.streams.monitoring.pages import serve
from quorum.streams.supervision import Part

if TYPE_CHECKING:
    from quorum.streams.live import Role
    from quorum.streams.processing.workers import ProcessedRole

_SECRET = re.compile(r"QUORUM_ALERT_.*|.*_(KEY|TOKEN|SECRET|PASSWORD)")
"""Environment variables whose values are kept out of logs, also for books that start later."""


class Service:
    """A process that runs until a signal stops it, serves its health, and keeps secrets out of its logs."""

    def __init__(self, worker: str, default_name: str, port: int, host: str, secrets: Iterable[str] = ()) -> None:
        """Read the Kafka settings and set up the logs. A `worker` name keeps its partitions over a restart."""
        self.kafka, self.worker, self._address = kafka_from(), worker, (port, host)
        self.event_log = KafkaLog(self.kafka)
        variables = (value for name, value in os.environ.items() if _SECRET.fullmatch(name))
        logs.configure(worker or default_name, secrets=[self.kafka.password, *secrets, *variables])
        self.health = Health(worker or default_name)
        self.parts: dict[str, Callable[[], Part]] = {}
        """Factories of the parts to run besides the roles, by name."""
        self.acts_as: list[User] = []
        """The Kafka roles whose rights those parts need."""

    @contextmanager
    def serving(self) -> Iterator[threading.Event]:
        """Serve health and metrics, and yield the event that a signal sets."""
        with shutdown.stop_on_signal() as stopping, serve(self.health, *self._address):
            yield stopping

    def run(
        self,
        roles: Sequence[Role] = (),
        start: Literal["earliest", "latest"] = "latest",
        prepare: Callable[[Registry], None] = lambda _: None,
    ) -> None:
        """Create missing topics, call `prepare`, and run the roles and parts once the cluster grants their rights."""
        from quorum.streams.live import Worker

        admin.create_topics(self.kafka)
        registry = Registry(self.event_log)
        prepare(registry)
        with self.serving() as stopping:
            if await_rights(self.kafka, list(dict.fromkeys([*roles, *self.acts_as])), self.health, stopping):
                worker = Worker(
                    self.kafka, registry, roles, self.health, name=self.worker, start=start, extra_roles=self.parts
                )
                worker.run(stopping)

    def run_alerts(self, routes: Path) -> None:
        """Deliver alerts. Unlike other roles, this one starts without Kafka, to report that it is missing."""
        from quorum.streams.alerts.alerting import PROBE_S
        from quorum.streams.live import Worker

        self.add_alerts(routes)
        deliver = self.parts["alerts"]

        @cache
        def await_kafka() -> None:
            while not stopping.is_set():
                try:
                    admin.create_topics(self.kafka)
                    await_rights(self.kafka, self.acts_as, self.health, stopping)
                    return
                except KafkaError as error:
                    getLogger("quorum.alerts").warning("waiting for Kafka", extra={"error": str(error)})
                    stopping.wait(PROBE_S)

        def deliver_when_ready() -> Part:
            await_kafka()
            return deliver()

        self.parts["alerts"] = deliver_when_ready
        with self.serving() as stopping:
            Worker(self.kafka, Registry(self.event_log), (), self.health, extra_roles=self.parts).run(stopping)

    def add_alerts(self, path: Path) -> None:
        """Add the parts that deliver alerts. Raises QuorumError if the file is invalid or a secret is missing."""
        from quorum.connectors.alerts.channels import open_channels
        from quorum.connectors.alerts.routes import load_routes
        from quorum.connectors.alerts.transports import url_in
        from quorum.streams.alerts.courier import Dispatch
        from quorum.streams.alerts.links import Links
        from quorum.streams.alerts.worker import alerts_role, kafka_sentinel

        routes = load_routes(path)
        heartbeat = url_in(routes.heartbeat_env) if routes.heartbeat_env else ""
        dispatch = Dispatch(routes, open_channels(routes), heartbeat_url=heartbeat)
        self.acts_as.append("alerts")
        if routes.links:
            links = Links(self.event_log, routes.links)
            dispatch = dispatch._replace(link=links.link)
            self.parts["links"] = lambda: links
            self.acts_as.append("operator")
        sentinel = kafka_sentinel(self.kafka, dispatch)
        self.health.probe("sentinel", lambda: sentinel.reason)
        self.parts["alerts"] = lambda: alerts_role(self.kafka, dispatch, self.health, self.worker)
        self.parts["sentinel"] = lambda: sentinel

    def add_archiver(self, lake: str, every_s: float, topics: tuple[str, ...] = ()) -> None:
        """Add the part that copies these topics, or all, to a lake."""
        from quorum.connectors.store.opening import open_store
        from quorum.streams.lake.archiver import Archiver

        self.acts_as.append("archiver")
        self.parts["archiver"] = lambda: Archiver(
            self.kafka, open_store(lake), health=self.health, topics=topics, every_s=every_s, worker=self.worker
        )

    def add_processor(
        self, role: ProcessedRole, start: Literal["earliest", "latest"], per_day_usd: Decimal | None
    ) -> None:
        """Add the part that builds bars or measures sentiment; with a spending cap, also by Amazon Comprehend."""
        from quorum.streams.processing.comprehend import comprehend_windows
        from quorum.streams.processing.workers import ProcessingPart

        windows = None
        if per_day_usd:
            from quorum.connectors.models.comprehend import Comprehend

            windows = partial(comprehend_windows, self.kafka, Comprehend(), per_day_usd)
        self.acts_as.append(role)
        self.parts[role] = lambda: ProcessingPart(self.kafka, role, worker=self.worker, start=start, windows=windows)

    def add_warm_up(self, archive: str, books: list[Book]) -> None:
        """Add the part that gives the books the newest bars of an archive."""
        from quorum.connectors.store.protocol import place_of
        from quorum.storage.archive.history import histories
        from quorum.streams.ops.warmup import WarmUp

        def read() -> Iterator[HistoryGiven]:
            for book in books:
                yield from histories(place_of(archive), book, time.time_ns(), getuser())

        self.parts["warm-up"] = lambda: WarmUp(self.event_log, read)


def feed_service(name: str, path: Path, worker: str, port: int, host: str) -> Service:
    """Return the process of a feed. Raises QuorumError unless the file defines it."""
    from quorum.connectors.feeds.settings import load_feeds, open_feed, secrets_of
    from quorum.schemas.topics import TOPIC_OF
    from quorum.streams.kafka.permissions import feed_roles
    from quorum.streams.processing.feeding import FeedHost

    feeds = load_feeds(path)
    settings = feeds[one_of(sorted(feeds), name, "feed")]
    feed = open_feed(name, settings)
    service = Service(worker, f"feed-{name}", port, host, secrets_of(settings))
    service.acts_as += feed_roles(TOPIC_OF[kind] for kind, _ in feed.streams)
    service.parts[f"feed {name}"] = lambda: FeedHost(
        service.event_log, name, feed, service.health, stale_s=settings.stale_s
    )
    return service
