"""Run many books on one worker: `python -m benchmarks.books --books 50 --ticks-per-s 1000 --seconds 60`.

One `quorum live` process runs books with one instrument each, while trades arrive at a steady rate from its start.
Prints the time until every book is ready, and the lag of the books at the end: the age of the last journal entry that
the desk has processed. The clock alone accounts for up to a second.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import yaml
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from benchmarks.live import ROOT, namespace, worker_environment
from deploy.kafka.broker import Broker
from quorum.schemas.base import NS_PER_S, market_id
from quorum.schemas.codec import decode_own, encode
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import PARTITIONS
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import PROGRESS

READY_S = 2.0
"""Maximum lag of a book that counts as ready."""
PAUSE_S = 0.01


def book_file(path: Path, instrument: str) -> Path:
    """Write a book that trades one instrument."""
    book = {
        "name": path.stem,
        "instruments": [{"id": instrument}],
        "strategy": {"mode": "advisory"},
        "venue": {"latency_ms": 1},
    }
    path.write_text(yaml.safe_dump(book), encoding="utf-8")
    return path


def trade(instrument: str, number: int) -> bytes:
    """Encode a trade at the current time, with a price that hardly moves."""
    now, price = time.time_ns(), 100 + number // 500 % 100 / 100
    name = market_id(instrument, "trade", number)
    return encode(TradeTicked(id=name, key=instrument, occurred_at=now, observed_at=now, price=price, size=1.0))


class Progress:
    """Tracks the last journal entry that each book's desk has processed."""

    def __init__(self, kafka: Kafka, books: list[str]) -> None:
        """Start with no entries processed."""
        self._at = dict.fromkeys(books, 0)
        self._consumer = Consumer(kafka.consumer("bench"))
        self._consumer.assign([TopicPartition(kafka.name(PROGRESS), n, OFFSET_BEGINNING) for n in range(PARTITIONS)])

    def behind_s(self) -> list[float]:
        """Return the current lag of each book, in seconds."""
        messages = self._consumer.consume(100_000, 0)
        now = time.time_ns()  # before decoding: a minute of progress takes long enough to pass for lag
        for message in messages:
            book = (message.key() or b"").decode()
            if message.error() is None and book in self._at:
                self._at[book] = decode_own(message.value() or b"").observed_at
        return [(now - at) / NS_PER_S for at in self._at.values()]


def measure(kafka: Kafka, instruments: dict[str, str], per_s: float, seconds: float) -> tuple[float, list[float]]:
    """Send trades for `seconds`. Return the seconds until all books were ready, and the lag of each at the end."""
    producer, progress = Producer(kafka.producer() | {"linger.ms": 5}), Progress(kafka, list(instruments))
    names = list(instruments.values())
    began, sent, ready_s = time.monotonic(), 0, float("nan")
    while (passed := time.monotonic() - began) < seconds:
        for number in range(sent, int(passed * per_s)):
            instrument = names[number % len(names)]
            producer.produce(kafka.name("ticks"), key=instrument, value=trade(instrument, number))
            sent += 1
        producer.poll(0)
        if np.isnan(ready_s) and max(progress.behind_s()) <= READY_S:
            ready_s = passed
        time.sleep(PAUSE_S)
    return ready_s, progress.behind_s()


def main() -> None:
    """Measure and print one line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bootstrap", help="address of a running broker (default: start one)")
    parser.add_argument("--books", type=int, default=50)
    parser.add_argument("--ticks-per-s", type=float, default=1_000.0, help="total rate of all books")
    parser.add_argument("--seconds", type=float, default=60.0)
    arguments = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-books-")))
        instruments = {f"book-{n}": f"B{n}/USD@bench" for n in range(arguments.books)}
        files = [str(book_file(folder / f"{book}.yaml", key)) for book, key in instruments.items()]
        bootstrap = arguments.bootstrap or stack.enter_context(Broker(folder / "kafka", short_lived=False)).bootstrap
        kafka = stack.enter_context(namespace(bootstrap))
        with (folder / "live.log").open("wb") as log:
            live = subprocess.Popen(  # noqa: S603 - our own program
                [sys.executable, "-m", "quorum.cli", "live", *files, "--yes"],
                cwd=ROOT,
                env=worker_environment(kafka),
                stdout=log,
                stderr=log,
            )
        stack.callback(live.wait)
        stack.callback(live.kill)
        ready_s, behind_s = measure(kafka, instruments, arguments.ticks_per_s, arguments.seconds)
        cpu_s = sum(map(int, Path(f"/proc/{live.pid}/stat").read_text().rpartition(")")[2].split()[11:13])) / 100
    sys.stdout.write(
        f"{arguments.books} books, {arguments.ticks_per_s:,.0f} ticks/s in total, {arguments.seconds:g} s: all ready"
        f" after {ready_s:.1f} s; behind at the end {np.median(behind_s):.1f} s (p50), {max(behind_s):.1f} s (max);"
        f" the worker took {cpu_s / arguments.seconds:.2f} cores\n"
    )


if __name__ == "__main__":
    main()
