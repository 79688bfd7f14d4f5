"""Runs services of a worker in child processes, because the threads of one process share one core's time.

A child is a service like any other: it is restarted if it fails, and its state is on the worker's pages. It leaves
signals to its parent, and exits as soon as the parent is gone. So from outside, a worker is one process.
"""

import faulthandler
import os
import pickle
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from logging import getLogger
from multiprocessing.connection import Connection
from typing import NamedTuple, NoReturn

from prometheus_client import Metric

from quorum.runtime.child_process import ChildProcess, reply
from quorum.runtime.crashes import CRASHED, CRASHES, watch_threads
from quorum.schemas.errors import QuorumError
from quorum.streams.supervisor.monitoring import logs, metrics
from quorum.streams.supervisor.monitoring.health import Health, ServiceStatus
from quorum.streams.supervisor.restart_loop import Threads, Turns, WorkerService, until_stopped
from quorum.streams.supervisor.shutdown import SIGNALS
from quorum.user_code.consent import Handover

REPORT_S = 1.0
POLL_S = 0.1
LATE_S = 10.0
HUNG_S = 30.0
"""Seconds without a report after which a child is not ready, and after which it is killed."""
START_S = 120.0
"""Seconds that a child process may take to send its first report. All children import at once, which is slow."""
log = getLogger("quorum.worker")


class ChildJob(NamedTuple):
    """The work that a child process runs, with its settings for logs and metrics.

    It is pickled into a pipe, so that no secret is in a command line.
    """

    work: Callable[[Health, threading.Event], None]
    """The function that the child runs. It must return when the `threading.Event` passed to it is set."""
    worker: str
    secrets: Sequence[str]
    """Texts to keep out of the logs."""
    has_metrics: bool


class _Report(NamedTuple):
    """What a child sends its parent every `REPORT_S`: its health, the names of what has crashed, and its metrics."""

    services: dict[str, ServiceStatus]
    unready_reasons: dict[str, str]
    crashes: set[str]
    metrics: list[Metric]


class Child(WorkerService):
    """Starts a process, and passes on its health, metrics and crashes."""

    def __init__(self, name: str, job: ChildJob, health: Health) -> None:
        """Add the child's services to the worker's `health`. The process is not started yet."""
        self._name = name
        self._job = job
        self._report = _Report({}, {}, set(), [])
        self._reported_s = -LATE_S  # so long ago that the child is not ready before its first report
        health.include(name, self._reported_state)

    def turns(self) -> Turns:
        """Start the child process and relay its reports. Raises QuorumError if it ends by itself or hangs."""
        with self._started() as process:
            with suppress(EOFError):  # the child has ended
                with until_stopped():
                    yield from self._relay_reports(process)

                # The worker is shutting down. Read on until the child closes its pipe; `shutdown` limits the time.
                process.send("stop")
                while True:
                    self._receive(process)
            exit_code = process.wait()

        # A child that could not start has said why. Any other failure is a crash.
        if exit_code not in (0, QuorumError.exit_code):
            CRASHES.add(self._name)
        if exit_code:
            ending = "signal" if exit_code < 0 else "exit code"
            raise QuorumError(f"its process has ended with {ending} {abs(exit_code)}")

    def _relay_reports(self, process: ChildProcess) -> Turns:
        """Receive the child's reports until the generator is closed. Raises QuorumError if it is silent too long."""
        # The silence is counted in polls and not by the clock, which also runs while both processes are suspended.
        silent_s = 0.0
        has_reported = False
        while silent_s < (HUNG_S if has_reported else START_S):
            yield 0  # the caller may stop the service here, and otherwise waits 0 s
            silent_s += POLL_S
            if self._receive(process):
                silent_s = 0.0
                has_reported = True
        CRASHES.add(self._name)
        raise QuorumError(f"its process has not answered for {silent_s:.0f} s")

    @contextmanager
    def _started(self) -> Iterator[ChildProcess]:
        """Start the child process and send it its job. At the end, close it and forget its health and metrics."""
        # Terminals and systemd signal all processes, but only the parent may react. The child inherits this thread's
        # signal mask, so it ignores them from its first moment.
        previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
        process = ChildProcess(
            self._name, _serve, environment=os.environ, shares_import_path=True, shares_terminal=True
        )
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
        log.info("process started", extra={"part": self._name, "pid": process.pid})
        try:
            process.send(Handover.of_this_process())
            process.send(self._job)
            yield process
        finally:
            process.close()
            self._report = _Report({}, {}, set(), [])
            metrics.OF_CHILDREN.pop(self._name, None)

    def _receive(self, process: ChildProcess) -> bool:
        """Wait briefly for a report and apply it. Return whether one came. Raises EOFError if the child has ended."""
        has_report = process.poll(POLL_S)
        if has_report:
            self._report = pickle.loads(process.receive(bytes))  # noqa: S301 - a service of this worker, with its keys
            self._reported_s = time.monotonic()
            metrics.OF_CHILDREN[self._name] = self._report.metrics
            CRASHES.update(self._report.crashes)
        return has_report

    def _reported_state(self) -> tuple[dict[str, ServiceStatus], dict[str, str]]:
        """Return the child's services and the reasons why it is not ready. A silent child is not ready."""
        if time.monotonic() - self._reported_s >= LATE_S:
            return self._report.services, {"process": "has not reported"}
        return self._report.services, self._report.unready_reasons


def _serve(pipe: Connection) -> NoReturn:
    """Run the `ChildJob` that the parent sends, and exit without joining threads."""
    faulthandler.enable()
    watch_threads()
    stopping = threading.Event()
    threads = Threads()
    exit_code = 0

    # The parent first hands over what this process needs to run the user's code as it would, and then the job.
    pipe.recv().accept()
    job: ChildJob = pipe.recv()
    logs.configure(job.worker, secrets=job.secrets)
    health = Health(job.worker)

    def wait_for_stop(_: threading.Event) -> None:
        """Set `stopping` at the parent's next message, which can only be the request to stop."""
        with suppress(EOFError, OSError):  # without a parent, this process is about to exit
            pipe.recv()
            stopping.set()

    def send_reports(ended: threading.Event) -> None:
        """Send the parent this process's health and metrics every `REPORT_S`, and once more when `ended` is set."""
        is_last = False
        while not is_last:
            is_last = ended.wait(REPORT_S)
            services, unready_reasons = health.state()
            current_metrics = list(metrics.REGISTRY.collect()) if job.has_metrics else []
            report = _Report(services, unready_reasons, set(CRASHES), current_metrics)
            with suppress(OSError):  # without a parent, this process is about to exit
                reply(pipe, pickle.dumps(report))

    threads.start("parent", wait_for_stop)
    threads.start("reports", send_reports)
    try:
        job.work(health, stopping)
    except QuorumError as error:
        log.error("process cannot start", extra={"error": str(error)})  # noqa: TRY400 - one sentence
        exit_code = QuorumError.exit_code
    except BaseException:
        log.critical("process has crashed", exc_info=True)
        exit_code = CRASHED
    threads.stop("reports")  # which sends a last one
    os._exit(exit_code)
