"""Measure `quorum live` on Kafka with a user's rule: from tick to order under load, and the cost of an idle book.

python -m benchmarks.live [--against CHECKOUT] [--rounds 3]

`--against` measures another checkout of Quorum in the same run, with the packages that are installed here.
"""

import argparse
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, Producer, TopicPartition
from rich.console import Console

from benchmarks.live_load import FLIPS, WARM_FLIPS, answered_bars, book_file, flip
from benchmarks.live_peers import SOURCES
from deploy.kafka.broker import Broker
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import decode_trusted
from quorum.schemas.events.operations import JournalProcessed
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.reading import read_journal
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka, partition_of

ROOT = Path(__file__).parents[1]
PATIENCE_S = 240.0
SILENCE_S = 3.0
"""Time without an order after which all are assumed to have arrived."""
WARM_UP_S = 100.0
"""Seconds of load after which the JIT compiler of a new broker is mostly done."""
PACE = 1_000
"""Ticks per second of the usual latency run."""
IDLE_S = 30.0


def worker_environment(kafka: Kafka, root: Path = ROOT) -> dict[str, str]:
    """Return the environment that connects a worker of a checkout to this Kafka."""
    return {
        **os.environ,
        f"{ENVIRONMENT}BOOTSTRAP": kafka.bootstrap,
        f"{ENVIRONMENT}NAMESPACE": kafka.namespace,
        "PYTHONPATH": str(root),
    }


@contextmanager
def running(kafka: Kafka, folder: Path, root: Path, *commands: list[str]) -> Iterator[list[int]]:
    """Run programs of a checkout against a namespace, yield their process ids, and kill them at the end."""
    own_files = {"QUORUM_PAPER_DIR": str(folder / "books"), "QUORUM_TRUST_DIR": str(folder / "trusted")}
    own_files["XDG_STATE_HOME"] = str(folder / "state")
    environment = worker_environment(kafka, root) | own_files
    with ExitStack() as stack:
        pids = []
        for command in commands:
            worker = subprocess.Popen(  # noqa: S603 - our own programs
                [sys.executable, *command],
                env=environment,
                cwd=root,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            stack.callback(worker.wait)
            stack.callback(os.killpg, worker.pid, signal.SIGKILL)
            pids.append(worker.pid)
        yield pids


def _live(folder: Path) -> list[str]:
    """Write the book, and return the arguments of Python that trade it."""
    book = book_file(folder / "bench.yaml", has_own_rule=True)
    return ["-m", "quorum.cli", "live", str(book), "--yes", "--from", "earliest"]


def _children(pid: int) -> list[int]:
    found = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False)  # noqa: S603, S607
    return [int(each) for each in found.stdout.split()]


def cpu_seconds(pid: int) -> float:
    """Return the processor time that a process and its running children have used."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_seconds, _children(pid)))


def threads(pid: int) -> int:
    """Return the number of threads of a process and its children."""
    return len(list(Path(f"/proc/{pid}/task").iterdir())) + sum(map(threads, _children(pid)))


def _seq(value: bytes) -> int:
    progress = decode_trusted(value)
    return progress.seq if isinstance(progress, JournalProcessed) else 0


def _wait(kafka: Kafka, topic: str, is_ready: Callable[[bytes], bool]) -> None:
    """Read the book's partition of a topic up to a record that `is_ready`."""
    with closing(Consumer(kafka.consumer("bench"))) as consumer:
        consumer.assign([TopicPartition(kafka.name(topic), partition_of("bench"), OFFSET_BEGINNING)])
        while (message := consumer.poll(PATIENCE_S)) is not None:
            if not message.error() and is_ready(message.value() or b""):
                return
    raise SystemExit(f"nothing arrived on {topic} within {PATIENCE_S:g} s")


def latencies(kafka: Kafka, folder: Path, seconds: float, root: Path | None) -> list[float]:
    """Send ticks at a steady rate, and bars that each cause an order, to a checkout, or for None to the bare steps.

    Return the seconds from each bar's scheduled time until its order arrives here, except in the first fifth.
    """
    is_bare = root is None
    commands = [["-m", "benchmarks.live_peers", step] for step in SOURCES] if is_bare else [_live(folder)]
    with running(kafka, folder, root or ROOT, *commands):
        _warm_up(kafka, is_bare=is_bare)
        place = TopicPartition(kafka.name("orders"), partition_of("bench"), OFFSET_END)
        consumer = Consumer(kafka.consumer("bench"))
        consumer.assign([place])
        consumer.poll(1.0)
        sender = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-m", "benchmarks.live_sender", str(PACE), str(seconds)],
            env=worker_environment(kafka),
            cwd=ROOT,
            stdout=subprocess.DEVNULL,
        )
        found: list[tuple[int, int]] = []
        read_at: dict[int, dict[str, int]] = {}
        with gc_paused():  # a full collection in this receiver takes over 100 ms, and would count as latency
            while (message := consumer.poll(SILENCE_S)) is not None or sender.poll() is None:
                if message is not None:
                    order = decode_trusted(message.value() or b"")
                    now = time.time_ns()
                    found.append((order.observed_at, now))
                    read_at.setdefault(order.seq, {}).setdefault(order.key, now)
        consumer.close()
    began = found[0][0] + seconds / 5 * NS_PER_S if found else 0
    if not is_bare:  # the bare steps pass on the bar itself
        found = [*answered_bars(chain.from_iterable(read_journal(kafka, "bench")), read_at)]
    if sender.returncode or all(due <= began for due, _ in found):
        raise SystemExit("the sender failed, or the orders stopped arriving; measure on an idle machine")
    return [(arrived - due) / NS_PER_S for due, arrived in found if due > began]


def _warm_up(kafka: Kafka, *, is_bare: bool) -> None:
    """Send some bars of each instrument and wait until the desk has processed them."""
    if not is_bare:
        _wait(kafka, "progress", lambda value: _seq(value) > 0)
    producer = Producer(kafka.producer())
    for number in range(WARM_FLIPS):
        for instrument in FLIPS:
            producer.produce(kafka.name("bars"), key=instrument, value=flip(instrument, number, time.time_ns()))
        producer.flush()
        time.sleep(0.3)
    if is_bare:
        _wait(kafka, "orders", bool)
    else:
        _wait(kafka, "progress", lambda value: _seq(value) >= WARM_FLIPS * len(FLIPS))
    time.sleep(3)


@contextmanager
def namespace(bootstrap: str) -> Iterator[Kafka]:
    """Create the topics of a new namespace, yield its settings, and delete the topics at the end."""
    kafka = Kafka(bootstrap=bootstrap, namespace=f"bench-{secrets.token_hex(3)}.")
    create_topics(kafka)
    try:
        yield kafka
    finally:
        delete_topics(kafka)


def tick_to_order(bootstrap: str, root: Path | None = ROOT, seconds: float = 30.0) -> list[float]:
    """Return the latencies, in seconds, of a checkout or of the bare steps, in a new namespace."""
    with TemporaryDirectory(prefix="quorum-live-") as folder, namespace(bootstrap) as kafka:
        return latencies(kafka, Path(folder), seconds, root)


def idle_cost(bootstrap: str, root: Path) -> tuple[int, float]:
    """Return the threads of a checkout that runs one book without prices, and the share of a core that it takes."""
    with TemporaryDirectory(prefix="quorum-live-") as name, namespace(bootstrap) as kafka:
        folder = Path(name)
        with running(kafka, folder, root, _live(folder)) as (pid,):
            _warm_up(kafka, is_bare=False)
            time.sleep(IDLE_S / 2)
            before = cpu_seconds(pid)
            time.sleep(IDLE_S)
            return threads(pid), (cpu_seconds(pid) - before) / IDLE_S


@contextmanager
def warm_broker() -> Iterator[str]:
    """Start a broker, put it under load for `WARM_UP_S`, and yield its address."""
    with TemporaryDirectory(prefix="quorum-kafka-") as folder, Broker(Path(folder), short_lived=False) as broker:
        Console(stderr=True).print(f"warming up a new broker for {WARM_UP_S:g} s")
        tick_to_order(broker.bootstrap, seconds=WARM_UP_S)
        yield broker.bootstrap


def main() -> None:
    """Print the figures of each checkout. They take turns, so that a change in the machine's speed affects all."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    checkouts = {"this checkout": ROOT}
    if options.against:
        checkouts[str(options.against)] = options.against.resolve()

    with warm_broker() as bootstrap:
        for _ in range(options.rounds):
            for name, root in {**checkouts, "two bare steps": None}.items():
                median, p99 = np.percentile(tick_to_order(bootstrap, root), [50, 99]) * 1e3
                print(f"{name}, tick to order: median {median:.0f} ms, p99 {p99:.0f} ms", flush=True)
        for name, root in checkouts.items():
            count, cores = idle_cost(bootstrap, root)
            print(f"{name}, one idle book: {count} threads, {cores:.1%} of a core", flush=True)


if __name__ == "__main__":
    main()
