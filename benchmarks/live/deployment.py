"""Runs the roles of a checkout as separate processes, through its command line alone."""

import logging
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.live.cluster import expect, namespace, worker_environment
from benchmarks.live.observer import Observer, observing
from benchmarks.live.sender import ToKafka
from benchmarks.live.usage import cpu_seconds
from deploy.kafka.broker import free_port, running
from quorum.streams.transports.kafka.settings import Kafka

ROLES = ("sequencer", "desk", "strategy", "executor")
QUIET_CORES = 0.15
"""Share of a core below which a role has nothing left to do."""
QUIET_WINDOW_S = 1.0
LOG_TAIL_LINES = 8
PY_SPY = ("py-spy", "record", "--subprocesses", "--gil", "--nonblocking", "--format", "raw")

log = logging.getLogger("benchmarks.live")

type SecondsByRole = dict[str, float]


class Setup(NamedTuple):
    """What is measured, and on which broker."""

    bootstrap: str
    python: str
    """The interpreter of the checkout."""
    profiles: Path | None = None
    """The folder for py-spy's profiles, if they are wanted."""


def local_page(port: int, path: str, **headers: str) -> str | None:
    """Return a page of a server on this machine; None if it does not answer with success."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=10)) as connection, suppress(OSError):
        connection.request("GET", f"/{path}", headers=headers)
        response = connection.getresponse()
        if response.status == HTTPStatus.OK:
            return response.read().decode()
    return None


class Deployment:
    """The processes of one checkout in one namespace."""

    def __init__(self, setup: Setup, kafka: Kafka, folder: Path, observer: Observer) -> None:
        """Prepare to run in `folder`, apart from the user's own books, tokens and trusted files."""
        self.setup = setup
        self.kafka = kafka
        self.folder = folder
        self.observer = observer
        self.topics = ToKafka(kafka.bootstrap, kafka.namespace)
        self.environment = worker_environment(kafka) | {
            "QUORUM_PAPER_DIR": str(folder / "books"),
            "QUORUM_TRUST_DIR": str(folder / "trusted"),
            "XDG_STATE_HOME": str(folder / "state"),
            "TMPDIR": str(folder),  # a killed worker leaves its temporary files behind
            "QUORUM_TOKEN_DIR": str(folder / "tokens"),
        }
        self.metrics_ports: dict[str, int] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._cleanups: dict[str, ExitStack] = {}

    def command(self, *words: object) -> list[str]:
        """Return the command line of the checkout's `quorum`. `-P` keeps the current folder's Quorum out of it."""
        return [self.setup.python, "-P", "-m", "quorum.cli", *map(str, words)]

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Run a command of `quorum` to its end."""
        command = self.command(*words)
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)  # noqa: S603

    def start(self, role: str, *words: object) -> None:
        """Start a command of `quorum` that runs until it is stopped."""
        cleanup = self._cleanups[role] = ExitStack()
        output = cleanup.enter_context((self.folder / f"{role}.log").open("ab"))
        self.processes[role] = cleanup.enter_context(running(self.command(*words), output, self.environment))

    def start_worker(self, role: str, *options: object) -> None:
        """Start `quorum ops worker` with metrics, as it would be deployed."""
        self.metrics_ports[role] = free_port()
        self.start(role, "ops", "worker", role, "--metrics-port", self.metrics_ports[role], *options)

    def stop(self, role: str) -> None:
        """Stop a role cleanly."""
        del self.processes[role]
        self.metrics_ports.pop(role, None)
        self._cleanups.pop(role).close()

    def stop_all(self) -> None:
        """Stop the sequencer, and end the other roles once they have answered all that it wrote."""
        self.stop("sequencer")
        self.expect("the roles to finish", self.is_quiet)
        self.kill_all()

    def kill_all(self) -> None:
        """End all roles at once."""
        for role, process in [*self.processes.items()]:
            process.kill()
            self.stop(role)

    def apply(self, books: Sequence[Path]) -> None:
        """Start books, and wait until a desk runs each."""
        applied = self.run("books", "apply", *books, "--yes", "--wait", 120)
        if applied.returncode:
            raise SystemExit(f"the books did not start: {applied.stderr}")
        self.expect("the books' start", lambda: len(self.observer.processed_seqs) == len(books))

    def expect(self, what: str, is_there: Callable[[], bool]) -> None:
        """Wait for a condition. End the benchmark if it does not come, or if a role exits."""

        def is_there_with_all_roles() -> bool:
            for role, process in self.processes.items():
                if process.poll() is not None:
                    log_lines = (self.folder / f"{role}.log").read_text(encoding="utf-8").splitlines()
                    raise SystemExit("\n".join([f"the {role} exited:", *log_lines[-LOG_TAIL_LINES:]]))
            return is_there()

        began = time.monotonic()
        try:
            expect(what, is_there_with_all_roles)
        finally:
            waited_s = time.monotonic() - began
            log.info("waited %.1f s for %s; the journal has %d prices", waited_s, what, self.observer.prices)

    def cpu_seconds(self, since: SecondsByRole | None = None) -> SecondsByRole:
        """Return each role's processor time, without what it had used at an earlier call."""
        earlier = since or {}
        return {role: cpu_seconds(process.pid) - earlier.get(role, 0) for role, process in self.processes.items()}

    def page(self, role: str, path: str) -> str | None:
        """Return a worker's `metrics` or `readyz`; None if it does not answer with success."""
        return local_page(self.metrics_ports[role], path)

    def is_ready(self) -> bool:
        """Return whether every worker says that it is ready."""
        return all(self.page(role, "readyz") is not None for role in self.metrics_ports)

    def is_quiet(self) -> bool:
        """Watch the roles for a moment, and return whether none of them was busy."""
        before = self.cpu_seconds()
        time.sleep(QUIET_WINDOW_S)
        return max(self.cpu_seconds(before).values(), default=0) < QUIET_CORES * QUIET_WINDOW_S

    @contextmanager
    def profiled(self, case: str) -> Iterator[None]:
        """Record each role's stacks in `CASE-ROLE.stacks` until the block ends, if profiles are wanted."""
        with ExitStack() as stack:
            for role, process in self.processes.items() if self.setup.profiles else ():
                command = [*self.profiler(f"{case}-{role}"), "--pid", str(process.pid)]
                profiler = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))  # noqa: S603
                stack.callback(profiler.send_signal, signal.SIGINT)
            yield

    def profiler(self, name: str) -> list[str]:
        """Return the beginning of the command that records a profile."""
        folder = self.setup.profiles or self.folder
        folder.mkdir(parents=True, exist_ok=True)
        return [*PY_SPY, "--output", str(folder / f"{name}.stacks")]


@contextmanager
def deployed(setup: Setup, write_books: Callable[[Path], list[Path]], *more_roles: str) -> Iterator[Deployment]:
    """Start the roles in a new namespace, and yield them once they run the books."""
    with (
        TemporaryDirectory(prefix="quorum-live-") as folder,
        namespace(setup.bootstrap) as kafka,
        observing(kafka) as observer,
    ):
        deployment = Deployment(setup, kafka, Path(folder), observer)
        try:
            books = write_books(deployment.folder)
            for role in *ROLES, *more_roles:
                deployment.start_worker(role)
            deployment.expect("the workers' start", deployment.is_ready)
            deployment.apply(books)
            yield deployment
        finally:
            deployment.kill_all()
