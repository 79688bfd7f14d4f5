"""Runs parts of a worker in child processes, because the threads of one process share one core's time.

A child is a part like any other: it is restarted if it fails, and its state is on the worker's pages. It leaves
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
from quorum.streams.supervisor.monitoring.health import Health, PartStatus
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
    parts: dict[str, PartStatus]
    reasons: dict[str, str]
    crashes: set[str]
    metrics: list[Metric]


class Child(WorkerService):
    """Starts a process, and passes on its health, metrics and crashes."""

    def __init__(self, name: str, job: ChildJob, health: Health) -> None:
        self._name = name
        self._job = job
        self._report = _Report({}, {}, set(), [])
        self._reported_s = -LATE_S
        health.include(name, self._state)

    def turns(self) -> Turns:
        """Start the child process and relay its reports. Raises QuorumError if it ends by itself or hangs."""
        with self._started() as process:
            with suppress(EOFError):
                with until_stopped():
                    silent_s = 0.0  # counted, because time also passes while both processes are suspended
                    has_begun = False
                    while silent_s < (HUNG_S if has_begun else START_S):
                        yield 0
                        silent_s += POLL_S
                        if self._receive(process):
                            silent_s = 0.0
                            has_begun = True
                    CRASHES.add(self._name)
                    raise QuorumError(f"its process has not answered for {silent_s:.0f} s")
                process.send("stop")
                while True:  # until it closes the pipe; `shutdown` limits the time
                    self._receive(process)
            code = process.wait()
        if code not in (0, QuorumError.exit_code):
            CRASHES.add(self._name)
        if code:
            raise QuorumError(f"its process has ended with {'signal' if code < 0 else 'exit code'} {abs(code)}")

    @contextmanager
    def _started(self) -> Iterator[ChildProcess]:
        # Terminals and systemd signal all processes. The child inherits this thread's mask, from its first moment.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
        process = ChildProcess(
            self._name, _serve, environment=os.environ, shares_import_path=True, shares_terminal=True
        )
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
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
        """Take a report, and return whether there was one. Raises EOFError if the child has ended."""
        if has_report := process.poll(POLL_S):
            self._report = pickle.loads(process.receive(bytes))  # noqa: S301 - a part of this worker, with its keys
            self._reported_s = time.monotonic()
            metrics.OF_CHILDREN[self._name] = self._report.metrics
            CRASHES.update(self._report.crashes)
        return has_report

    def _state(self) -> tuple[dict[str, PartStatus], dict[str, str]]:
        is_late = time.monotonic() - self._reported_s >= LATE_S
        return self._report.parts, {"process": "has not reported"} if is_late else self._report.reasons


def _serve(pipe: Connection) -> NoReturn:
    """Run the `ChildJob` that the parent sends, and exit without joining threads."""
    faulthandler.enable()
    watch_threads()
    stopping = threading.Event()
    threads = Threads()
    code = 0
    pipe.recv().accept()
    job: ChildJob = pipe.recv()
    logs.configure(job.worker, secrets=job.secrets)
    health = Health(job.worker)

    def listen(_: threading.Event) -> None:
        with suppress(EOFError, OSError):  # without a parent, this process is about to exit
            pipe.recv()
            stopping.set()

    def report(ended: threading.Event) -> None:
        is_last = False
        while not is_last:
            is_last = ended.wait(REPORT_S)
            state = _Report(*health.state(), set(CRASHES), list(metrics.REGISTRY.collect()) if job.has_metrics else [])
            with suppress(OSError):  # likewise
                reply(pipe, pickle.dumps(state))

    threads.start("parent", listen)
    threads.start("reports", report)
    try:
        job.work(health, stopping)
    except QuorumError as error:
        log.error("process cannot start", extra={"error": str(error)})  # noqa: TRY400 - one sentence
        code = QuorumError.exit_code
    except BaseException:
        log.critical("process has crashed", exc_info=True)
        code = CRASHED
    threads.stop("reports")
    os._exit(code)
