"""The time from a tick to its order on Kafka, for `benchmarks.speed`. Each role has its own process."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, Producer, TopicPartition
from rich.console import Console

from benchmarks.live_load import FLIPS, WARM_FLIPS, answered_bars, book_file, flip
from benchmarks.live_peers import SOURCES
from deploy.kafka.broker import Broker
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import decode_own
from quorum.schemas.events.operations import JournalProcessed
from quorum.storage.book.files import load_book
from quorum.streams.kafka.admin import create_topics, delete_topics
from quorum.streams.kafka.reading import read_journal
from quorum.streams.kafka.settings import ENVIRONMENT, Kafka, partition_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import request_changes

ROOT = Path(__file__).parents[1]
PATIENCE_S = 240.0
SILENCE_S = 3.0
"""Time without an order after which all are assumed to have arrived."""
WARM_UP_S = 100.0
"""Seconds of load after which the JIT compiler of a new broker is mostly done."""
PACE = 10_000
"""Events per second of the usual latency run."""
ROLES = ("sequencer", "strategy", "desk", "executor")


def worker_environment(kafka: Kafka) -> dict[str, str]:
    """Return the environment that connects a worker to this Kafka."""
    return {
        **os.environ,
        f"{ENVIRONMENT}BOOTSTRAP": kafka.bootstrap,
        f"{ENVIRONMENT}NAMESPACE": kafka.namespace,
        "PYTHONPATH": str(ROOT),
    }


@contextmanager
def running(kafka: Kafka, *commands: list[str]) -> Iterator[None]:
    """Run programs of this project against a namespace, and kill them at the end."""
    environment = worker_environment(kafka)
    with ExitStack() as stack:
        for command in commands:
            worker = subprocess.Popen(  # noqa: S603 - our own programs
                [sys.executable, *command], env=environment, cwd=ROOT, stderr=subprocess.DEVNULL
            )
            stack.callback(worker.wait)
            stack.callback(worker.kill)
        yield


def cpu_seconds(pid: int) -> float:
    """Return the processor time that a process and its running children have used."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    children = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False).stdout.split()  # noqa: S603, S607
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK") + sum(cpu_seconds(int(x)) for x in children)


def _seq(value: bytes) -> int:
    progress = decode_own(value)
    return progress.seq if isinstance(progress, JournalProcessed) else 0


def _wait(kafka: Kafka, topic: str, is_ready: Callable[[bytes], bool]) -> None:
    """Read the book's partition of a topic up to a record that `is_ready`."""
    with closing(Consumer(kafka.consumer("bench"))) as consumer:
        consumer.assign([TopicPartition(kafka.name(topic), partition_of("bench"), OFFSET_BEGINNING)])
        while (message := consumer.poll(PATIENCE_S)) is not None:
            if not message.error() and is_ready(message.value() or b""):
                return
    raise SystemExit(f"nothing arrived on {topic} within {PATIENCE_S:g} s")


def latencies(kafka: Kafka, book: Path, events_per_s: float, seconds: float, *, is_bare: bool) -> list[float]:
    """Send load at a steady rate, with bars in between that each cause an order, to Quorum or to the bare steps.

    Return the seconds from each bar's scheduled time until its order arrives here, except in the first fifth.
    """
    start = {"sequencer": ["--from", "earliest"]}
    workers = [["-m", "quorum.cli", "ops", "worker", role, *start.get(role, [])] for role in ROLES]
    request_changes(KafkaLog(kafka), [load_book(book)], "benchmark")
    with running(kafka, *([["-m", "benchmarks.live_peers", step] for step in SOURCES] if is_bare else workers)):
        _warm_up(kafka, is_bare=is_bare)
        place = TopicPartition(kafka.name("orders"), partition_of(load_book(book).name), OFFSET_END)
        consumer = Consumer(kafka.consumer("bench"))
        consumer.assign([place])
        consumer.poll(1.0)
        sender = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-m", "benchmarks.live_sender", str(events_per_s), str(seconds)],
            env=worker_environment(kafka),
            cwd=ROOT,
            stdout=subprocess.DEVNULL,
        )
        found: list[tuple[int, int]] = []
        read_at: dict[int, dict[str, int]] = {}
        with gc_paused():  # a full collection in this receiver takes over 100 ms, and would count as latency
            while (message := consumer.poll(SILENCE_S)) is not None or sender.poll() is None:
                if message is not None:
                    order, now = decode_own(message.value() or b""), time.time_ns()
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


def tick_to_order(
    bootstrap: str, events_per_s: float = PACE, seconds: float = 30.0, *, is_bare: bool = False
) -> list[float]:
    """Return the latencies at a steady rate, from new workers in a new namespace."""
    with TemporaryDirectory(prefix="quorum-live-") as folder, namespace(bootstrap) as kafka:
        return latencies(kafka, book_file(Path(folder, "bench.yaml")), events_per_s, seconds, is_bare=is_bare)


@contextmanager
def warm_broker() -> Iterator[str]:
    """Start a broker, put it under load for `WARM_UP_S`, and yield its address."""
    with TemporaryDirectory(prefix="quorum-kafka-") as folder, Broker(Path(folder), short_lived=False) as broker:
        Console(stderr=True).print(f"warming up a new broker for {WARM_UP_S:g} s")
        tick_to_order(broker.bootstrap, PACE / 10, WARM_UP_S)  # as many requests, and more time for the compiler
        yield broker.bootstrap
