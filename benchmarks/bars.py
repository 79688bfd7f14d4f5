"""Measure the cost of building bars in a Faust agent: `python -m benchmarks.bars [--bootstrap HOST:PORT]`.

A plain confluent-kafka loop, `quorum ops worker bars` and a Faust agent that takes single records build the same bars
from the same ticks. Ticks/s come from the broker's timestamps of the bars, between 10 % and 90 % of the run, and mean
little on a busy machine. The ratio compares ticks per second of the worker's processor time, from its first bar to its
last. Programs take turns, and medians are printed.
"""

from __future__ import annotations

import argparse
import asyncio
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import faust
from confluent_kafka import Consumer, Producer, TopicPartition
from rich.console import Console
from rich.table import Table

from benchmarks.live import cpu_seconds, follow, namespace, rate, running
from benchmarks.live_peers import run_app
from deploy.kafka.broker import Broker
from quorum.connectors.processed.bars import INTERVALS
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, market_id
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import PARTITIONS
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.settings import Kafka, kafka_from
from quorum.streams.processing.windows import Windows, bar_windows

INSTRUMENTS = 8
STEP_NS = 20_000_000
"""Time between two ticks."""
TICKS_A_BAR = 1 / (INSTRUMENTS * STEP_NS * sum(1 / each for each in INTERVALS.values()))
FIRST_NS = 1_700_000_000 * NS_PER_S // NS_PER_MIN * NS_PER_MIN
LOOP, ONE_BY_ONE = "a plain loop", "a Faust agent, record by record"
PROGRAMS = {
    LOOP: ["-m", "benchmarks.bars", "--worker", "loop"],
    "quorum ops worker bars": ["-m", "quorum.cli", "ops", "worker", "bars", "--from", "earliest"],
    ONE_BY_ONE: ["-m", "benchmarks.bars", "--worker", "agent"],
}


class Builder:
    """Builds bars from records without storing its position, so it cannot recover after a crash."""

    def __init__(self, kafka: Kafka) -> None:
        self._publisher = Publisher(kafka)
        self._windows: dict[int, Windows] = {}

    def process(self, partition: int, offset: int, value: bytes) -> None:
        """Process a record."""
        windows = self._windows.get(partition) or self._windows.setdefault(partition, bar_windows())
        event = decode(value)
        for bar in windows.emit(event.observed_at):
            self._publisher.send(bar)
        windows.add(event, ("ticks", partition), offset)


def loop(kafka: Kafka) -> None:
    """Build bars with a plain consumer until the process is killed."""
    consumer, builder = Consumer(kafka.consumer("loop")), Builder(kafka)
    consumer.assign([TopicPartition(kafka.name("ticks"), n, 0) for n in range(PARTITIONS)])
    while True:
        for message in consumer.consume(5_000, 0.2):
            builder.process(message.partition() or 0, message.offset() or 0, message.value() or b"")


def agent(kafka: Kafka, folder: Path) -> faust.App:
    """Return a plain Faust application with default settings."""
    app = faust.App(
        kafka.name("agent"),
        broker=f"aiokafka://{kafka.bootstrap}",
        datadir=folder,
        topic_partitions=PARTITIONS,
        consumer_auto_offset_reset="earliest",
        web_enabled=False,
    )
    builder = Builder(kafka)

    @app.agent(app.topic(kafka.name("ticks"), value_type=bytes, value_serializer="raw"))
    async def build(stream: faust.StreamT[bytes]) -> None:
        async for event in stream.events():
            builder.process(event.message.partition, event.message.offset, event.value)

    return app


def fill(kafka: Kafka, ticks: int) -> None:
    """Write ticks to their topic."""
    producer = Producer(kafka.producer() | {"linger.ms": 20, "queue.buffering.max.messages": 2_000_000})
    for number in range(ticks):
        key, at = f"K{number % INSTRUMENTS}/USD@bench", FIRST_NS + number * STEP_NS
        price = 100.0 + number % 7
        event = TradeTicked(
            id=market_id(key, "trade", number), key=key, occurred_at=at, observed_at=at, price=price, size=1.0
        )
        producer.produce(kafka.name("ticks"), key=key, value=encode(event))
        if number % 10_000 == 0:
            producer.poll(0)
    producer.flush()


def measure(bootstrap: str, ticks: int, command: list[str]) -> tuple[float, float]:
    """Return the ticks that a program processes per second, and per second of its processor time."""
    with namespace(bootstrap) as kafka:
        fill(kafka, ticks)
        places = [TopicPartition(kafka.name("bars"), n, 0) for n in range(PARTITIONS)]
        used: list[tuple[int, float]] = []

        with running(kafka, command) as (pid,):

            def reached(bars: int, _message: object) -> int:
                done = int(bars * TICKS_A_BAR)
                used.append((done, cpu_seconds(pid)))
                return done

            found = follow(kafka, places, int(ticks * 0.7), reached)
    cpu_s = used[-1][1] - used[0][1]
    return rate(found, found[-1][0]), (used[-1][0] - used[0][0]) / cpu_s


def main() -> None:
    """Measure and print a table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bootstrap", help="address of a running broker (default: start one)")
    parser.add_argument("--ticks", type=int, default=1_000_000, help="ticks per run; the Faust agent gets a tenth")
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument("--worker", choices=["loop", "agent"], help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-bars-")))
        if arguments.worker == "loop":
            loop(kafka_from())
        if arguments.worker == "agent":
            asyncio.run(run_app(agent(kafka_from(), folder)))
        bootstrap = arguments.bootstrap or stack.enter_context(Broker(folder / "kafka", short_lived=False)).bootstrap
        found: dict[str, list[tuple[float, float]]] = {name: [] for name in PROGRAMS}
        for name in list(PROGRAMS) * arguments.repeat:
            ticks = arguments.ticks // 10 if name == ONE_BY_ONE else arguments.ticks
            found[name].append(measure(bootstrap, ticks, PROGRAMS[name]))
    table = Table("", "ticks/s", "ticks/s of processor time", "ratio")
    best = median(per_cpu_s for _, per_cpu_s in found[LOOP])
    for name, runs in found.items():
        per_s, per_cpu_s = (median(figures) for figures in zip(*runs, strict=True))
        table.add_row(name, f"{per_s:,.0f}", f"{per_cpu_s:,.0f}", f"{per_cpu_s / best:.2f}")
    Console(width=100).print(table)


if __name__ == "__main__":
    main()
