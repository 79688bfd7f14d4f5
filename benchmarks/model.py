"""Measure examples/model in a replay and live: `python -m benchmarks.model`. Needs scikit-learn.

Trains the example, replays a synthetic year of minute bars, and then sends bars to `quorum live` on a local broker.
"""

from __future__ import annotations

import os
import runpy
import time
import warnings
from contextlib import chdir
from pathlib import Path
from shutil import copytree, rmtree
from tempfile import TemporaryDirectory

import numpy as np
from confluent_kafka import Consumer, Producer, TopicPartition

import quorum
from benchmarks.live import PATIENCE_S, ROOT, namespace, running
from benchmarks.live_load import flip
from deploy.kafka.broker import Broker
from quorum.replay.synthetic import Scenario, write_archive
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.predictions import PositionPredicted, PredictionFailed
from quorum.streams.kafka.records import entries_of
from quorum.streams.kafka.settings import Kafka, partition_of

INSTRUMENT = "BTC/USD@synthetic"
WARM_BARS, BARS = 300, 300


def replay_year(book: Path) -> None:
    """Print the processor time of a year's replay, once its kernels are compiled."""
    write_archive(Path("year"), Scenario((INSTRUMENT,), 365))
    for texts in ("news", "tweets"):
        rmtree(Path("year", texts))
    quorum.features(book, archive="year")
    for sure in (1.0, 0.6):  # the first asks the model for every bar too, but never trades
        began = time.process_time()
        run = quorum.replay(book, archive="year", params={"sure": sure}, report=False)
        print(f"a year of minutes: {time.process_time() - began:.1f} CPU s, {len(run.orders):,} orders, full log")


def trade_live(kafka: Kafka, book: Path) -> None:
    """Print the time from sending a bar until its answer is computed, and until it is read from the journal."""
    producer, consumer = Producer(kafka.producer()), Consumer(kafka.consumer("bench"))
    consumer.assign([TopicPartition(kafka.name("journal"), partition_of("up"), 0)])

    def next_entry(kind: type[Event]) -> Event:
        until = time.monotonic() + PATIENCE_S
        while time.monotonic() < until:
            message = consumer.poll(1.0)
            for entry in entries_of(message) if message else ():
                if type(entry) is kind:
                    return entry
                if type(entry) is PredictionFailed:
                    raise SystemExit(f"model: {entry.error}")
        raise SystemExit(f"model: no {kind.__name__} within {PATIENCE_S:g} s")

    times = []
    with running(kafka, ["-m", "quorum.cli", "live", str(book), "--yes", "--from", "earliest"]):
        for _ in range(5):
            next_entry(ClockTicked)
        for number in range(WARM_BARS + BARS):
            time.sleep(0.05)
            sent = time.time_ns()
            producer.produce(kafka.name("bars"), key=INSTRUMENT, value=flip(INSTRUMENT, number, sent))
            times.append((next_entry(PositionPredicted).observed_at - sent, time.time_ns() - sent))
    consumer.close()
    print(f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    for name, ms in zip(("answer", "journaled answer"), np.transpose(times[WARM_BARS:]) / NS_PER_MS, strict=True):
        print(f"bar to {name}: p50 {np.median(ms):.1f} ms, p99 {np.quantile(ms, 0.99):.1f} ms")


def main() -> None:
    """Measure and print."""
    warnings.simplefilter("ignore", quorum.CaveatWarning)
    with TemporaryDirectory(prefix="quorum-model-") as folder, chdir(folder):
        os.environ["QUORUM_TRUST_DIR"] = f"{folder}/trusted"
        for part in ("model", "archive"):
            copytree(ROOT / "examples" / part, part)
        runpy.run_path("model/train.py")
        book = Path(folder, "model", "up.yaml")
        replay_year(book)
        with Broker(Path(folder, "kafka"), short_lived=False) as broker, namespace(broker.bootstrap) as kafka:
            trade_live(kafka, book)


if __name__ == "__main__":
    main()
