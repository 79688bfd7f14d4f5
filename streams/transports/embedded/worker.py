"""The process of a book with an embedded log. Its runner starts first and stops last, because all services need it."""

import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from operator import attrgetter

from quorum.runtime.garbage_collection import tune_garbage_collector
from quorum.schemas.errors import ReplacedError, UnprotectedError
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import (
    Threads,
    WorkerService,
    explain_expected_error,
    restart_on_failure,
    supervise,
)
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.transports.embedded.gateway import EmbeddedGateway
from quorum.streams.transports.embedded.host import EmbeddedRunner
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.strategy import strategy_on
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import Registry, ServiceForBooks

RUNNER_NAME = "desk"
SWITCH_S = 0.0001
"""Python's thread switch interval, in seconds.

It is short because the runner releases the interpreter lock at each SQL statement, and must get it back quickly.
"""


class EmbeddedWorker:
    """Runs all roles of one book in this process, on its SQLite log. The process must hold the folder's lock."""

    def __init__(self, event_log: EmbeddedLog, registry: Registry, health: Health, clock: SteadyClock) -> None:
        self._log = event_log
        self._registry = registry
        self._health = health
        self._clock = clock
        self._strategy = strategy_on(event_log, clock)
        self._runner = EmbeddedRunner(event_log, clock, clock.latest, self._strategy)
        self._replaced_error: ReplacedError | None = None
        health.probe("clock", clock.reason)

    @contextmanager
    def deciding(self, stopping: threading.Event) -> Iterator[None]:
        """Run the sequencer, the desk and the paper executor (the `EmbeddedRunner`) in a thread during the block.

        That thread sets `stopping` if the book retires, or if its SQLite files are deleted or replaced on disk. The
        latter raises ReplacedError, because another process may run the book by then.
        """
        sys.setswitchinterval(SWITCH_S)
        tune_garbage_collector(has_batches=False)
        with Threads(stop_timeout_s=END_S) as threads:
            threads.start(RUNNER_NAME, partial(self._supervise_runner, stopping))
            yield
        if self._replaced_error:
            raise self._replaced_error

    def _supervise_runner(self, process_stopping: threading.Event, thread_stop: threading.Event) -> None:
        """Run the sequencer, desk and paper executor until `thread_stop` is set, and restart them after a failure.

        Once they have ended for good, set `process_stopping`, because no other service can work without them.
        """

        def run_once() -> None:
            self._health.running(RUNNER_NAME)
            try:
                self._runner.run(thread_stop)
            except ReplacedError as error:
                self._replaced_error = error  # no restart, because another process may run the book by now

        self._health.starting(RUNNER_NAME)
        restart_on_failure(explain_expected_error, self._health, RUNNER_NAME, run_once, thread_stop)
        self._runner.inbox.close()
        process_stopping.set()

    def run(self, extra_services: Mapping[str, Callable[[], WorkerService]], stopping: threading.Event) -> None:
        """Run the strategy, the gateway and `extra_services`, each in a thread, until `stopping` is set.

        Call this inside the block of `deciding`. If an executor has stopped and left a position without protection,
        raise its UnprotectedError once all services have ended.
        """
        registry = self._registry
        clock = self._clock
        registry.load()
        asks_models = attrgetter("asked")  # the gateway runs only while the book has models to ask
        services: dict[str, Callable[[], WorkerService]] = {
            "registry": lambda: registry,
            "gateway": lambda: ServiceForBooks(registry, asks_models, partial(EmbeddedGateway, self._log, clock)),
            "strategy": lambda: self._strategy,
            **extra_services,
        }

        unprotected_reasons: list[str] = []

        def supervise_service(name: str, make_service: Callable[[], WorkerService], stop: threading.Event) -> None:
            try:
                supervise(explain_expected_error, self._health, name, make_service, stop)
            except UnprotectedError as error:
                unprotected_reasons.append(str(error))

        with Threads(stop_timeout_s=END_S) as threads:
            for name, make_service in services.items():
                threads.start(name, partial(supervise_service, name, make_service))
            stopping.wait()
        if unprotected_reasons:
            raise UnprotectedError("; ".join(unprotected_reasons))
