"""Compare the live path with plain Kafka clients: `python -m benchmarks.live [--bootstrap HOST:PORT]`.

Measures sustained events/s from the broker's timestamps between 10 % and 90 % of the run, for a bare aiokafka loop with
batches, a Faust agent that forwards each event, the same with a table, and Quorum's sequencer and desk in one process
each. Then measures the latency from a tick to its order, with the paper executor running, at fixed rates and at shares
of Quorum's sustained rate. `--only-paces` measures nothing but the latency at the fixed rates. Without --bootstrap it
starts a local broker and warms it up.
"""

from __future__ import annotations

import argparse
import json
import os
import secrets
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import numpy as np
from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition
from rich.console import Console
from rich.table import Table

from benchmarks.live_load import FLIPS, LOAD, WARM_FLIPS, book_file, flip, tick
from deploy.kafka.broker import Broker
from quorum.collector import gc_paused
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import decode_own
from quorum.schemas.events.operations import JournalProcessed
from quorum.storage.book.files import load_book
from quorum.streams.kafka.admin import create_topics, delete_topics
from quorum.streams.kafka.settings import ENVIRONMENT, Kafka, partition_of
from quorum.streams.kafkalog import KafkaLog
from quorum.streams.ops.changes import request_changes

ROOT = Path(__file__).parents[1]
PATIENCE_S = 240.0
SILENCE_S = 3.0
"""Time without an order after which all are assumed to have arrived."""
WARM_UP_S = 100.0
"""Seconds of load after which the JIT compiler of a new broker is mostly done."""
PACE = 10_000
"""Events per second of the usual latency run."""
QUORUM = "Quorum, sequencer and desk"
ROLES = ("sequencer", "desk", "executor")


class Latencies(NamedTuple):
    """The figures of one latency run."""

    ms: np.ndarray
    """Latency of each order after the first fifth, from the scheduled time of its bar to its arrival here."""
    sent_per_s: float
    cores: list[float]
    """Processor time of each of `ROLES` per second of load."""


def fill(kafka: Kafka, events: int) -> None:
    """Write the load to its topic with one producer."""
    producer = Producer(kafka.producer() | {"linger.ms": 20, "queue.buffering.max.messages": 2_000_000})
    for number in range(events):
        producer.produce(kafka.name("ticks"), key=LOAD, value=tick(number, time.time_ns()))
        if number % 10_000 == 0:
            producer.poll(0)
    producer.flush()


def worker_environment(kafka: Kafka) -> dict[str, str]:
    """Return the environment that connects a worker to this Kafka."""
    return {
        **os.environ,
        f"{ENVIRONMENT}BOOTSTRAP": kafka.bootstrap,
        f"{ENVIRONMENT}NAMESPACE": kafka.namespace,
        "PYTHONPATH": str(ROOT),
    }


@contextmanager
def running(kafka: Kafka, *commands: list[str]) -> Iterator[list[int]]:
    """Run programs of this project against a namespace, yield their process ids, and kill them at the end."""
    environment = worker_environment(kafka)
    pids = []
    with ExitStack() as stack:
        for command in commands:
            worker = subprocess.Popen(  # noqa: S603 - our own programs
                [sys.executable, *command], env=environment, cwd=ROOT, stderr=subprocess.DEVNULL
            )
            stack.callback(worker.wait)
            stack.callback(worker.kill)
            pids.append(worker.pid)
        yield pids


def cpu_seconds(pid: int) -> float:
    """Return the processor time that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def rate(points: list[tuple[int, int]], events: int) -> float:
    """Return the events/s between 10 % and 90 % of `events`; points are (events so far, time in ms)."""
    low = next(point for point in points if point[0] >= events / 10)
    high = next(point for point in points if point[0] >= events * 9 / 10)
    return (high[0] - low[0]) / max(high[1] - low[1], 1) * 1000


def peer_rate(kafka: Kafka, events: int, program: str) -> float:
    """Return the rate at which a peer forwards `events` to the topic `signals`."""
    with running(kafka, ["-m", "benchmarks.live_peers", program]):
        places = [TopicPartition(kafka.name("signals"), n, 0) for n in range(8)]
        points = follow(kafka, places, events, lambda count, _message: count)
    return rate(points, events)


def quorum_rate(kafka: Kafka, events: int, book: Path) -> float:
    """Return the rate at which sequencer and desk process `events`."""
    worker = ["-m", "quorum.cli", "ops", "worker"]
    name = load_book(book).name
    request_changes(KafkaLog(kafka), [load_book(book)], "benchmark")
    with running(kafka, [*worker, "sequencer", "--from", "earliest"], [*worker, "desk"]):
        places = [TopicPartition(kafka.name("progress"), partition_of(name), 0)]
        points = follow(kafka, places, events, lambda _count, message: _seq(message.value()))
    return rate(points, events)


def _seq(value: bytes) -> int:
    progress = decode_own(value)
    return progress.seq if isinstance(progress, JournalProcessed) else 0


def follow(
    kafka: Kafka, places: list[TopicPartition], events: int, reached: Callable[[int, Any], int]
) -> list[tuple[int, int]]:
    """Read a topic until `events` are reached; return the number of events so far and the time in ms per record."""
    consumer = Consumer(kafka.consumer("bench") | {"auto.offset.reset": "earliest"})
    consumer.assign(places)
    points: list[tuple[int, int]] = []
    count, end = 0, time.monotonic() + PATIENCE_S
    try:
        while not points or points[-1][0] < events:
            if time.monotonic() > end:
                raise SystemExit(
                    f"live: {points[-1] if points else 0} of {events:,} events arrived within {PATIENCE_S:g} s"
                )
            for message in consumer.consume(1000, 0.2):
                count += 1
                points.append((reached(count, message), message.timestamp()[1]))
    finally:
        consumer.close()
    return points


def latencies(kafka: Kafka, book: Path, events_per_s: float, seconds: float) -> Latencies:
    """Send load at a steady rate, with bars in between that each cause an order, and measure."""
    worker = ["-m", "quorum.cli", "ops", "worker"]
    start = {"sequencer": ["--from", "earliest"]}
    request_changes(KafkaLog(kafka), [load_book(book)], "benchmark")
    with running(kafka, *([*worker, role, *start.get(role, [])] for role in ROLES)) as pids:
        _warm_up(kafka, book)
        place = TopicPartition(kafka.name("orders"), partition_of(load_book(book).name), OFFSET_END)
        consumer = Consumer(kafka.consumer("bench"))
        consumer.assign([place])
        consumer.poll(1.0)
        cpu_s = {pid: cpu_seconds(pid) for pid in pids}
        sender = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-m", "benchmarks.live_sender", str(events_per_s), str(seconds)],
            env=worker_environment(kafka),
            cwd=ROOT,
            stdout=subprocess.PIPE,
        )
        found: list[tuple[int, int]] = []
        with gc_paused():  # a full collection in this receiver takes over 100 ms, and would count as latency
            while (message := consumer.poll(SILENCE_S)) is not None or sender.poll() is None:
                if message is not None:
                    found.append((decode_own(message.value() or b"").observed_at, time.time_ns()))
        consumer.close()
        sent = int(sender.communicate()[0])
        cores = [(cpu_seconds(pid) - cpu_s[pid]) / seconds for pid in pids]
    began = found[0][0] + seconds / 5 * NS_PER_S
    return Latencies(np.array([(arrived - due) / 1e6 for due, arrived in found if due > began]), sent / seconds, cores)


def _warm_up(kafka: Kafka, book: Path) -> None:
    """Send some bars of each instrument and wait until the desk has processed them."""
    producer = Producer(kafka.producer())
    for number in range(WARM_FLIPS):
        for instrument in FLIPS:
            producer.produce(kafka.name("bars"), key=instrument, value=flip(instrument, number, time.time_ns()))
        producer.flush()
        time.sleep(0.3)
    places = [TopicPartition(kafka.name("progress"), partition_of(load_book(book).name), 0)]
    follow(kafka, places, WARM_FLIPS * len(FLIPS), lambda _count, message: _seq(message.value()))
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


def tick_to_order(bootstrap: str, events_per_s: float = PACE, seconds: float = 30.0) -> Latencies:
    """Return the latencies at a steady rate, from new workers in a new namespace."""
    with TemporaryDirectory(prefix="quorum-live-") as folder, namespace(bootstrap) as kafka:
        return latencies(kafka, book_file(Path(folder, "bench.yaml")), events_per_s, seconds)


@contextmanager
def warm_broker() -> Iterator[str]:
    """Start a broker, put it under load for `WARM_UP_S`, and yield its address."""
    with TemporaryDirectory(prefix="quorum-kafka-") as folder, Broker(Path(folder), short_lived=False) as broker:
        Console(stderr=True).print(f"warming up a new broker for {WARM_UP_S:g} s")
        tick_to_order(broker.bootstrap, PACE / 10, WARM_UP_S)  # as many requests, and more time for the compiler
        yield broker.bootstrap


def main() -> None:
    """Measure and print the tables."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bootstrap", help="address of a running broker (default: start one)")
    parser.add_argument("--events", type=int, default=500_000, help="events per run; Faust gets a tenth")
    parser.add_argument("--seconds", type=float, default=30.0, help="length of each latency run")
    parser.add_argument(
        "--paces",
        type=float,
        nargs="*",
        default=[PACE, 25_000, 50_000],
        help="further rates at which to measure latency, in events/s",
    )
    parser.add_argument("--only-paces", action="store_true", help="skip the sustained rates and their shares")
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()
    console = Console(stderr=True)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-live-")))
        bootstrap = arguments.bootstrap or stack.enter_context(warm_broker())
        paces = {f"{pace:,.0f}/s": pace for pace in arguments.paces}
        rates: dict[str, float] = {}
        if not arguments.only_paces:
            rates = _rates(bootstrap, book_file(folder / "bench.yaml"), arguments.events, console)
            paces |= {f"{share:.0%}": share * rates[QUORUM] for share in (0.1, 0.5, 0.9)}
        shares: dict[str, Latencies] = {}
        for load, pace in paces.items():
            console.print(f"latency at {load}")
            shares[load] = tick_to_order(bootstrap, pace, arguments.seconds)
    _show(rates, shares, arguments.json)


def _rates(bootstrap: str, book: Path, events: int, console: Console) -> dict[str, float]:
    """Return the sustained events/s of each program."""
    rates: dict[str, float] = {}
    for name, count, program in (
        ("aiokafka, batches", events, "aiokafka"),
        ("Faust agent", events // 10, "faust"),
        ("Faust agent with a table", events // 20, "faust-table"),
        (QUORUM, events, ""),
    ):
        console.print(f"{name}: {count:,} events")
        with namespace(bootstrap) as kafka:
            fill(kafka, count)
            rates[name] = peer_rate(kafka, count, program) if program else quorum_rate(kafka, count, book)
    return rates


def _show(rates: dict[str, float], shares: dict[str, Latencies], path: Path | None) -> None:
    table = Table(title="sustained")
    for column in ("", "events/s", "ratio to the Faust agent"):
        table.add_column(column, justify="right" if column else "left")
    for name, per_s in rates.items():
        table.add_row(name, f"{per_s:,.0f}", f"{per_s / rates['Faust agent']:.1f}")
    delays = Table(title="tick to order, ms")
    for column in ("load", "events/s sent", "orders", "p50", "p99", "p99.9", f"cores: {', '.join(ROLES)}"):
        delays.add_column(column, justify="right")
    figures = {}
    for share, (found, sent, cores) in shares.items():
        quantiles = [float(np.quantile(found, q)) if len(found) else float("nan") for q in (0.5, 0.99, 0.999)]
        figures[share] = {
            "events_per_s": sent,
            "orders": len(found),
            "p50": quantiles[0],
            "p99": quantiles[1],
            "p99.9": quantiles[2],
        }
        used = ", ".join(f"{each:.2f}" for each in cores)
        delays.add_row(share, f"{sent:,.0f}", f"{len(found):,}", *(f"{value:.1f}" for value in quantiles), used)
    Console(width=100).print(*([table] if rates else []), delays)
    if path is not None:
        path.write_text(json.dumps({"events_per_s": rates, "tick_to_order_ms": figures}, indent=2))


if __name__ == "__main__":
    main()
