"""The process of a book with an embedded log. The host starts first and stops last, because all other parts need it."""

import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from operator import attrgetter

from quorum.runtime.garbage_collection import tune_collector
from quorum.schemas.errors import ReplacedError, UnprotectedError
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Threads, WorkerService, restart_on_failure, supervise, why_failed
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.transports.embedded.gateway import EmbeddedGateway
from quorum.streams.transports.embedded.host import EmbeddedRunner
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.strategy import strategy_on
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import FollowingPart, Registry

HOST = "desk"
SWITCH_S = 0.0001
"""Python's thread switch interval, in seconds.

It is short because the host releases the interpreter lock at each SQL statement, and must get it back quickly.
"""


class EmbeddedWorker:
    """Runs all roles of one book in this process, on its SQLite log. The process must hold the folder's lock."""

    def __init__(self, event_log: EmbeddedLog, registry: Registry, health: Health, clock: SteadyClock) -> None:
        self._log = event_log
        self._registry = registry
        self._health = health
        self._clock = clock
        self._strategy = strategy_on(event_log, clock)
        self._host = EmbeddedRunner(event_log, clock, clock.latest, self._strategy)
        self._replaced: ReplacedError | None = None
        health.probe("clock", clock.reason)

    @contextmanager
    def deciding(self, stopping: threading.Event) -> Iterator[None]:
        """Run the sequencer, the desk and the paper executor (the `EmbeddedRunner`) in a thread during the block.

        That thread sets `stopping` if the book retires or loses its file. Raises ReplacedError in the latter case.
        """
        sys.setswitchinterval(SWITCH_S)
        tune_collector(has_batches=False)
        with Threads(END_S) as threads:
            threads.start(HOST, partial(self._decide, stopping))
            yield
        if self._replaced:
            raise self._replaced

    def _decide(self, stopping: threading.Event, stop: threading.Event) -> None:
        """Run the host, and restart it after a failure. Once it has ended for good, tell the other parts to stop."""

        def work() -> None:
            self._health.running(HOST)
            try:
                self._host.run(stop)
            except ReplacedError as error:
                self._replaced = error

        self._health.starting(HOST)
        restart_on_failure(why_failed, self._health, HOST, work, stop)
        self._host.inbox.close()
        stopping.set()

    def run(self, extra_parts: Mapping[str, Callable[[], WorkerService]], stopping: threading.Event) -> None:
        """Run the strategy, the gateway and further parts until `stopping` is set. Call this while `deciding`.

        Raises an executor's UnprotectedError once all parts have ended.
        """
        registry = self._registry
        clock = self._clock
        registry.load()
        parts: dict[str, Callable[[], WorkerService]] = {
            "registry": lambda: registry,
            "gateway": lambda: FollowingPart(registry, attrgetter("asked"), partial(EmbeddedGateway, self._log, clock)),
            "strategy": lambda: self._strategy,
            **extra_parts,
        }

        dangers: list[str] = []

        def work(name: str, make: Callable[[], WorkerService], stop: threading.Event) -> None:
            try:
                supervise(why_failed, self._health, name, make, stop)
            except UnprotectedError as error:
                dangers.append(str(error))

        with Threads(END_S) as threads:
            for name, make in parts.items():
                threads.start(name, partial(work, name, make))
            stopping.wait()
        if dangers:
            raise UnprotectedError("; ".join(dangers))
