"""Runs a local Apache Kafka broker without Docker, using jars from Maven and the installed JDK.

`make kafka` creates the topics and runs a broker until Ctrl-C, and `make live-kafka` also runs a book on it. Tests
and `make demo-kafka` start their own. It listens only on 127.0.0.1. Every jar must match its checksum in `jars.sha256`.
"""

import argparse
import atexit
import fcntl
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import time
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from string import Template
from types import TracebackType
from typing import IO, Self

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from quorum.schemas.errors import KafkaError, QuorumError
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka

HERE = Path(__file__).parent
CACHE = HERE.parents[1] / ".kafka"
JARS = CACHE / "lib"
PORT = 9092
PORTS = (20_000, 32_000)
"""Below the range of ephemeral ports, so that a broker's port is still free when it restarts."""
START_S = 300.0
STOP_S = 30.0
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
JAVA = ("java", "-Djava.awt.headless=true")
FAST_START = (
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)
"""Shortens the startup: the optimizing compiler pays off only in a long-running broker, and the jars have checksums."""
SHORT_PAUSES = ("-Xmx1g", "-XX:+UseZGC")
"""Collects garbage while the broker runs. Under load, the serial collector stops it for 40 ms every few seconds."""


class Broker:
    """A broker that keeps its data in one folder, so its records survive a restart.

    As a context manager, it stops on exit. `bootstrap` is its address, which stays the same after a restart. `login` is
    the address for authenticated users, if there are any.
    """

    def __init__(
        self,
        folder: Path,
        *,
        port: int = 0,
        settings: Mapping[str, str] | None = None,
        users: Mapping[str, str] | None = None,
        short_lived: bool = True,
    ) -> None:
        """Prepare in `folder`; `port` 0 selects a free one. With `short_lived`, it starts faster but runs slower.

        `settings` override `server.properties`, and may also use `$port`. `users` are created when the storage is
        formatted. They log in with SCRAM-SHA-512 and have only the rights that ACLs grant; `admin` has all rights.
        """
        self.folder = folder
        self.port = port or free_port()
        self.controller_port = free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"
        self._settings = settings or {}
        self._users = users or {}
        self._login_port = free_port()
        self.login = f"127.0.0.1:{self._login_port}"
        self._java = (*JAVA, *(FAST_START if short_lived else SHORT_PAUSES))
        self._process: subprocess.Popen[bytes] | None = None
        self.peers: Sequence[Broker] = [self]
        """All brokers of its cluster, in the order of their ids. They use the first one's `cluster_id`."""
        # The storage tool would take an id that begins with a hyphen for an option.
        self.cluster_id = urlsafe_b64encode(b"Q" + secrets.token_bytes(15)).decode().rstrip("=")

    def __enter__(self) -> Self:
        """Start."""
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop."""
        self.stop()

    @property
    def log(self) -> Path:
        """The file with its warnings and errors since it was last started."""
        return self.folder / "broker.log"

    @property
    def pid(self) -> int:
        """The process id, or 0 if the broker is not running."""
        return self._process.pid if self._process is not None and self._process.poll() is None else 0

    def start(self) -> None:
        """Start the broker and wait until it answers. Raises KafkaError if that fails or the port is in use."""
        jars = fetch_jars()
        if not is_free(self.port):
            raise KafkaError(f"port {self.port} is in use; stop the program that listens there, such as another broker")
        self.folder.mkdir(parents=True, exist_ok=True)
        properties = self._write_properties()
        if not (self.folder / "data" / "meta.properties").exists():
            self._format(jars, properties)
        command = [*self._java, f"-Dlog4j2.configurationFile={HERE / 'log4j2.properties'}", "-cp", f"{jars}/*"]
        with self.log.open("wb") as log:
            # In a separate session, Ctrl-C reaches only the parent, which then shuts the broker down cleanly.
            self._process = subprocess.Popen(
                [*command, "kafka.Kafka", str(properties)], stdout=log, stderr=log, start_new_session=True
            )
        try:
            wait_for_answer(self.bootstrap, self._check_alive)
        except BaseException:
            self.kill()
            raise

    def stop(self) -> None:
        """Shut the broker down cleanly, or kill it if that takes too long. Does nothing if it is not running."""
        if self._process is not None:
            try:
                self._process.terminate()
                with suppress(subprocess.TimeoutExpired):
                    self._process.wait(STOP_S)
            finally:  # also if Ctrl-C interrupts the wait
                self.kill()

    def kill(self) -> None:
        """Kill the broker with SIGKILL, to simulate a crash."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal, such as SIGSTOP to freeze the broker and SIGCONT to let it continue."""
        if self._process is not None:
            self._process.send_signal(number)

    def read(self, name: str) -> str:
        """Return a text file from its storage."""
        return (self.folder / "data" / name).read_text("utf-8")

    def properties(self) -> dict[str, str]:
        """Return its settings, with ports and folder filled in."""
        files = ["server", *(["guarded"] if self._users else []), *(["replicated"] if len(self.peers) > 1 else [])]
        lines = [line for file in files for line in (HERE / f"{file}.properties").read_text("utf-8").splitlines()]
        settings = dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))
        places = {
            "node": self.peers.index(self) + 1,
            "voters": ",".join(f"{n}@127.0.0.1:{peer.controller_port}" for n, peer in enumerate(self.peers, 1)),
            "port": self.port,
            "controller_port": self.controller_port,
            "login_port": self._login_port,
            "data": self.folder / "data",
        }
        return {name: Template(value).substitute(places) for name, value in {**settings, **self._settings}.items()}

    def _write_properties(self) -> Path:
        path = self.folder / "server.properties"
        path.touch(mode=0o600)
        path.write_text("".join(f"{name}={value}\n" for name, value in self.properties().items()), "utf-8")
        return path

    def _format(self, jars: Path, properties: Path) -> None:
        command = [*JAVA, *FAST_START, "-cp", f"{jars}/*", "kafka.tools.StorageTool", "format"]
        command += ["--cluster-id", self.peers[0].cluster_id, "--config", str(properties)]
        for user, password in self._users.items():
            command += ["--add-scram", f"SCRAM-SHA-512=[name={user},password={password}]"]
        made = subprocess.run(command, capture_output=True, text=True, check=False)
        if made.returncode:
            raise KafkaError(f"cannot format the broker's storage in {self.folder}: {_tail(made.stderr)}")

    def _check_alive(self) -> None:
        if self._process is not None and self._process.poll() is not None:
            log_tail = _tail(self.log.read_text("utf-8", errors="replace"))
            raise KafkaError(f"the broker exited during startup with status {self._process.returncode}: {log_tail}")


def wait_for_answer(bootstrap: str, check_alive: Callable[[], None]) -> None:
    """Wait until a broker answers; `check_alive` raises if it has exited. Raises KafkaError after `START_S`."""
    until = time.monotonic() + START_S
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200})
    while time.monotonic() < until:
        check_alive()
        try:
            if admin.list_topics(timeout=0.5).brokers:
                return
        except KafkaException:
            time.sleep(0.05)
    raise KafkaError(f"the broker at {bootstrap} did not answer within {START_S:g} s")


def what_is_missing() -> str:
    """Return a sentence that names what this machine lacks to run a broker, if anything."""
    needed = ["java"] if _digests(JARS) == _expected_digests() else ["java", "mvn"]
    missing = [name for name in needed if shutil.which(name) is None]
    return f"{' and '.join(missing)} not found; install a JDK (17 or newer) and Maven" if missing else ""


def fetch_jars() -> Path:
    """Return the folder with the broker's jars, fetched by Maven if necessary and checked against `jars.sha256`.

    Raises KafkaError if they cannot be fetched or a checksum differs.
    """
    CACHE.mkdir(exist_ok=True)
    with _alone():
        expected = _expected_digests()
        if _digests(JARS) == expected:
            return JARS
        if missing := what_is_missing():
            raise KafkaError(missing)
        shutil.rmtree(JARS, ignore_errors=True)
        command = ["mvn", "-B", "-q", "-f", str(HERE / "pom.xml"), "dependency:copy-dependencies"]
        made = subprocess.run(
            [*command, "-DincludeScope=runtime", f"-DoutputDirectory={JARS}"],
            capture_output=True,
            text=True,
            check=False,
        )
        if made.returncode:
            raise KafkaError(f"Maven could not fetch the broker's jars: {_tail(made.stdout + made.stderr)}")
        found = _digests(JARS)
        if wrong := sorted(name for name in found.keys() | expected.keys() if found.get(name) != expected.get(name)):
            raise KafkaError(
                f"{', '.join(wrong)} in {JARS} differ from deploy/kafka/jars.sha256, so the broker was not started; "
                "if you changed deploy/kafka/pom.xml, run `make kafka-jars`"
            )
        return JARS


@contextmanager
def _alone() -> Iterator[None]:
    """Prevent concurrent starts from downloading into the same folder."""
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _expected_digests() -> dict[str, str]:
    lines = (HERE / "jars.sha256").read_text("utf-8").splitlines()
    return {name: digest for digest, name in (line.split() for line in lines)}


def _digests(folder: Path) -> dict[str, str]:
    return {path.name: sha256(path.read_bytes()).hexdigest() for path in folder.glob("*.jar")}


def _tail(text: str) -> str:
    """Join the last lines of a program's output, without stack frames."""
    lines = [line.strip() for line in text.splitlines() if line.strip() and not line.lstrip().startswith("at ")]
    return " | ".join(lines[-4:]) or "no output"


def is_free(port: int) -> bool:
    """Return whether nothing listens on a port of 127.0.0.1."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def free_port() -> int:
    """Return a port of 127.0.0.1 that nothing listens on, and that no other caller gets while this process lives."""
    low, high = PORTS
    while True:
        port = low + secrets.randbelow(high - low)
        if _reserve(port) and is_free(port):
            return port


def _reserve(port: int) -> bool:
    """Claim a port among all processes that call `free_port`, and return False if another has done so.

    Many seconds may pass until a server listens on its port. Holding the UDP port of the same number bridges that time,
    and does not stand in the server's way.
    """
    claim = socket.socket(type=socket.SOCK_DGRAM)
    try:
        claim.bind(("127.0.0.1", port))
    except OSError:
        claim.close()
        return False
    atexit.register(claim.close)
    return True


def interrupt_on_signals() -> None:
    """Raise KeyboardInterrupt at Ctrl-C, at SIGTERM and when the terminal closes."""
    for each in SIGNALS:
        signal.signal(each, _interrupt)


def _interrupt(_number: int, _frame: object) -> None:
    """Begin to stop, once: make forwards a signal, so it may arrive twice, and stopping is bounded."""
    for each in SIGNALS:
        signal.signal(each, signal.SIG_IGN)
    raise KeyboardInterrupt


@contextmanager
def running(
    command: Sequence[str], output: IO[bytes] | None = None, environment: Mapping[str, str] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command until the block ends. In its own session, it gets one signal, and ends before the broker does."""
    with subprocess.Popen(command, stdout=output, stderr=output, env=environment, start_new_session=True) as process:
        try:
            yield process
        finally:
            try:
                process.terminate()
                with suppress(subprocess.TimeoutExpired):
                    process.wait(STOP_S)
            finally:  # also if Ctrl-C interrupts the wait
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


def main(command: Sequence[str] = ()) -> int:
    """Run a broker on port 9092 until Ctrl-C or SIGTERM, or until a command ends. Its data stays in `.kafka/broker`."""
    interrupt_on_signals()
    try:
        with Broker(CACHE / "broker", port=PORT, short_lived=False) as broker, ExitStack() as stack:
            created = create_topics(Kafka(bootstrap=broker.bootstrap))
            print(
                f"kafka: running at {broker.bootstrap}, {len(created)} topics created; data and log in {broker.folder}"
            )
            print("kafka: press Ctrl-C to stop", flush=True)
            os.environ[f"{ENVIRONMENT}BOOTSTRAP"] = broker.bootstrap
            process = stack.enter_context(running(command)) if command else None
            while broker.pid:
                if process and (code := process.poll()) is not None:
                    return code
                time.sleep(0.5)
            print(f"kafka: the broker stopped unexpectedly; see {broker.log}", file=sys.stderr)
            return 1
    except KeyboardInterrupt:
        return 0
    except QuorumError as error:
        print(f"kafka: {error}", file=sys.stderr)
        return error.exit_code


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("command", nargs=argparse.REMAINDER, help="to run once the broker answers")
    sys.exit(main(parser.parse_args().command))
