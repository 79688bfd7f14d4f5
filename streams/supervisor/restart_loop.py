"""The worker loop. It runs each service of a worker until shutdown, and restarts a service that fails.

A service keeps nothing that it cannot read back from the log, so a restart is the same as a first start.
"""

import threading
import time
from abc import ABC, abstractmethod
from asyncio import CancelledError
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from logging import getLogger
from typing import Self

from quorum.runtime.crashes import note_crash
from quorum.runtime.garbage_collection import tune_garbage_collector
from quorum.schemas.errors import OutageError, QuorumError, UnprotectedError
from quorum.streams.supervisor.monitoring.health import Health, NextOffsets

Turns = Generator[float]
Explain = Callable[[str, BaseException], str]
"""Returns why the service of this name has ended with an error, or an empty string if it has crashed."""
log = getLogger("quorum.worker")


def tune_interpreter() -> None:
    """Make the garbage collector pause a worker process less often. The command line calls this once."""
    tune_garbage_collector(has_batches=True)


class WorkerService(ABC):
    """A component of a worker that runs in a separate thread, such as a feed or one partition's sequencer."""

    @abstractmethod
    def turns(self) -> Turns:
        """Connect and recover, then work in short turns. Before each, yield the seconds to wait.

        The generator is closed when the service has to stop, so it stops only between two turns.
        """

    def next_offsets(self) -> NextOffsets:
        """Return where this service reads next on Kafka, from which its lag is measured. Any thread may call this."""
        return {}

    def run(self, stopping: threading.Event) -> None:
        """Work until `stopping` is set or the work is done. Raises what a turn raises."""
        with closing(self.turns()) as turns:
            for pause_s in turns:
                is_stopping = stopping.wait(pause_s) if pause_s else stopping.is_set()
                if is_stopping:
                    return


def until_stopped() -> suppress:
    """Return a context manager to put around the loop in `WorkerService.turns`.

    The code after the block runs on a normal shutdown, but not after an error.
    """
    return suppress(GeneratorExit)


class Probe(WorkerService):
    """Repeats a check that is too slow for a health page, and keeps its result."""

    def __init__(self, check: Callable[[], str], every_s: float) -> None:
        """`check` returns what is wrong, or an empty string."""
        self._check = check
        self._every_s = every_s
        self.reason = ""
        """The last result. Any thread may read it."""

    def turns(self) -> Turns:
        """Run the check at its interval, and keep the latest result in `reason`. Each yield is a wait in seconds."""
        while True:
            yield self._every_s
            self.reason = self._check()


class Threads:
    """Threads that are stopped one by one, or all at the end of a `with` block. One thread owns them."""

    def __init__(self, stop_timeout_s: float | None = None) -> None:
        """`stop_timeout_s` is how long to wait for threads to stop; without it, as long as they take."""
        self._stop_timeout_s = stop_timeout_s
        self.running: dict[str, tuple[threading.Thread, threading.Event]] = {}
        self.failures: dict[str, BaseException] = {}
        """What has ended the services of `run_once`, by name."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Stop all threads that are still running, and wait for them."""
        self.stop(*self.running)

    def start(self, name: str, work: Callable[[threading.Event], None], stop: threading.Event | None = None) -> None:
        """Call `work` in a new thread, with the event that stops it."""
        stop = stop or threading.Event()
        thread = threading.Thread(target=work, args=(stop,), name=name, daemon=True)
        self.running[name] = thread, stop
        thread.start()

    def run_once(self, name: str, service: WorkerService) -> None:
        """Run a service in a new thread without restarts. Its error is stored in `failures` for the caller to raise."""

        def work(stop: threading.Event) -> None:
            try:
                service.run(stop)
            except BaseException as error:  # noqa: BLE001 - the owner raises it
                self.failures[name] = error

        self.start(name, work)

    def stop(self, *names: str, wait: bool = True) -> None:
        """Tell the named threads to stop, all at once. With `wait`, wait until they end or the timeout passes."""
        stopping_threads = [self.running.pop(name) for name in names if name in self.running]
        for _, stop in stopping_threads:
            stop.set()
        if not wait:
            return

        began_s = time.monotonic()
        for thread, _ in stopping_threads:
            if self._stop_timeout_s is None:
                thread.join()
            else:  # the timeout is for all threads together
                thread.join(max(0.0, began_s + self._stop_timeout_s - time.monotonic()))


def explain_expected_error(_service: str, error: BaseException) -> str:
    """Return the message of an expected error (QuorumError or OSError), or an empty string for any other: a crash."""
    if isinstance(error, QuorumError | OSError):
        return str(error) or type(error).__name__
    return ""


def supervise(
    explain: Explain, health: Health, name: str, build_service: Callable[[], WorkerService], stopping: threading.Event
) -> None:
    """Build a service, and run it until `stopping` is set. After a failure, wait and build a new one.

    The service's state is reported to `health` under `name`. `explain` returns the message for an expected error.
    """

    def work() -> None:
        service = build_service()
        health.follow_offsets(name, service.next_offsets)  # it outlasts a failure, during which the lag grows
        health.running(name)
        service.run(stopping)

    health.starting(name)
    restart_on_failure(explain, health, name, work, stopping)


def restart_on_failure(
    explain: Explain,
    health: Health,
    name: str,
    work: Callable[[], None],
    stopping: threading.Event,
    *,
    only: tuple[type[BaseException], ...] = (Exception, SystemExit, CancelledError),
    on_failure: Callable[[str], None] = lambda _: None,
) -> None:
    """Call `work` until it returns or `stopping` is set, with a growing pause after each failure.

    Errors that are not in `only` are raised; `on_failure` receives the reason for the others. One that `explain` does
    not know is a crash: it is logged with its traceback, and the process will not exit with 0.
    """
    while not stopping.is_set():
        try:
            work()
        except UnprotectedError:  # the result of a shutdown, which decides the exit code
            raise
        except only as error:
            # Somebody else's outage leaves the worker healthy, because a new process would fare no better.
            report_failure = health.waiting if isinstance(error, OutageError) else health.restarting
            reason = explain(name, error)
            if reason:
                log.warning("restarting after a failure", extra={"part": name, "error": reason})
            else:
                reason = f"crashed with {type(error).__name__}"  # its text may quote a secret, which only the log hides
                note_crash(name)
        else:
            return
        on_failure(reason)
        pause_s = report_failure(name, reason)
        stopping.wait(pause_s)
