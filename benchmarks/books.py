"""Run many books on one worker: `python -m benchmarks.books --books 1 10 50 200 500`.

One `quorum live` runs books with one instrument each, while trades arrive at a steady rate from its start. Once
every book is ready, this measures the worker's processor time per journal record, and the lag of the slowest book: the
age of the last entry that its desk has processed. The lag includes the time between two trades.
"""

import argparse
import math
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import numpy as np
import yaml
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from rich.console import Console
from rich.table import Table

from benchmarks.live.cluster import local_broker, namespace, worker_environment
from benchmarks.live.usage import cpu_seconds
from quorum.schemas.base import NS_PER_S, market_id
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import PARTITIONS, PROGRESS
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.pinned import pinned

READY_S = 2.0
"""Maximum lag of a book that counts as ready."""
SETTLE_S = 3.0
"""Seconds between being ready and the measurement, in which the worker catches up with the rest."""
PAUSE_S = 0.01
TICKS_PER_S = 50.0
SECONDS = 30.0
"""Length of a measurement: it includes a round of snapshots."""
PATIENCE_S = 60.0


class Result(NamedTuple):
    """The figures of one run. `ready_s` is NaN if the books were not ready in time."""

    books: int
    ready_s: float
    lags_s: list[float]
    entries_per_s: float
    cores: float

    @property
    def us_per_entry(self) -> float:
        """The worker's processor time per journal record, in µs."""
        return self.cores / max(self.entries_per_s, 1) * 1e6


def book_file(path: Path, instrument: str) -> Path:
    """Write a book that trades one instrument."""
    book = {
        "name": path.stem,
        "instruments": [{"id": instrument}],
        "strategy": {"mode": "advisory"},
        "venue": {"latency_ms": 1},
    }
    path.write_text(yaml.safe_dump(pinned(book)), encoding="utf-8")
    return path


def trade(instrument: str, number: int) -> bytes:
    """Encode a trade at the current time, with a price that hardly moves."""
    now = time.time_ns()
    price = 100 + number // 500 % 100 / 100
    name = market_id(instrument, "trade", number)
    return encode(TradeTicked(id=name, key=instrument, occurred_at=now, observed_at=now, price=price, size=1.0))


class Progress:
    """Tracks the last journal record that each book's desk has processed."""

    def __init__(self, kafka: Kafka, books: list[str]) -> None:
        """Start with no entries processed."""
        self._at = dict.fromkeys(books, time.time_ns() - int(READY_S * NS_PER_S))
        self._seqs = dict.fromkeys(books, 0)
        self._consumer = Consumer(kafka.consumer("bench"))
        self._consumer.assign([TopicPartition(kafka.name(PROGRESS), n, OFFSET_BEGINNING) for n in range(PARTITIONS)])

    @property
    def entries(self) -> int:
        """The number of entries that all desks have processed."""
        return sum(self._seqs.values())

    def lag_s(self) -> float:
        """Return the current lag of the slowest book, in seconds."""
        messages = self._consumer.consume(100_000, 0)
        now = time.time_ns()
        for message in messages:
            book = (message.key() or b"").decode()
            if message.error() is None and book in self._at:
                progress = decode_trusted(message.value() or b"")
                self._at[book] = progress.observed_at
                self._seqs[book] = progress.seq
        return (now - min(self._at.values())) / NS_PER_S

    def close(self) -> None:
        """Disconnect."""
        self._consumer.close()


def sending(kafka: Kafka, instruments: Sequence[str], per_s: float) -> Iterator[float]:
    """Send trades for the instruments in turn, and yield the seconds since the start after each step."""
    producer = Producer(kafka.producer() | {"linger.ms": 5})
    began = time.monotonic()
    sent = 0
    while True:
        passed = time.monotonic() - began
        for number in range(sent, int(passed * per_s)):
            instrument = instruments[number % len(instruments)]
            producer.produce(kafka.name("ticks"), key=instrument, value=trade(instrument, number))
            sent += 1
        producer.poll(0)
        yield passed
        time.sleep(PAUSE_S)


def measure(
    bootstrap: str,
    books: int = 200,
    ticks_per_s: float = TICKS_PER_S,
    seconds: float = SECONDS,
    patience_s: float = PATIENCE_S,
) -> Result:
    """Start a worker with this many books, wait until they are ready, and measure."""
    instruments = {f"book-{n}": f"B{n}/USD@bench" for n in range(books)}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-books-")))
        files = [str(book_file(folder / f"{book}.yaml", key)) for book, key in instruments.items()]
        kafka = stack.enter_context(namespace(bootstrap))
        log = stack.enter_context((folder / "live.log").open("wb"))
        live = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-m", "quorum.cli", "live", *files, "--yes"],
            env=worker_environment(kafka),
            stdout=log,
            stderr=log,
        )
        stack.callback(live.wait)
        stack.callback(live.kill)
        progress = Progress(kafka, list(instruments))
        stack.callback(progress.close)
        steps = sending(kafka, list(instruments.values()), books * ticks_per_s)
        ready_s = next(at for at in steps if progress.lag_s() <= READY_S or at > patience_s)
        began = next(at for at in steps if progress.lag_s() and at > ready_s + SETTLE_S)
        entries = progress.entries
        cpu_s = cpu_seconds(live.pid)
        lags_s = []
        while (passed_s := next(steps) - began) < seconds:
            lags_s.append(progress.lag_s())
        cores = (cpu_seconds(live.pid) - cpu_s) / passed_s
    ready_s = ready_s if ready_s <= patience_s else math.nan
    return Result(books, ready_s, lags_s, (progress.entries - entries) / passed_s, cores)


def _print(results: Sequence[Result], ticks_per_s: float) -> None:
    table = Table(title=f"one worker, {ticks_per_s:g} ticks/s per book")
    for column in ("books", "ready after, s", "entries/s", "lag p50, ms", "p99", "cores", "µs per entry"):
        table.add_column(column, justify="right")
    for result in results:
        table.add_row(
            str(result.books),
            "never" if math.isnan(result.ready_s) else f"{result.ready_s:.0f}",
            f"{result.entries_per_s:,.0f}",
            *(f"{lag_s * 1000:,.0f}" for lag_s in np.quantile(result.lags_s, [0.5, 0.99])),
            f"{result.cores:.2f}",
            f"{result.us_per_entry:,.0f}",
        )
    Console(width=100).print(table)


def main() -> None:
    """Measure and print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bootstrap", help="address of a running broker (default: start one)")
    parser.add_argument("--books", type=int, nargs="+", default=[1, 10, 50, 200, 500], help="one run for each number")
    parser.add_argument("--ticks-per-s", type=float, default=TICKS_PER_S, help="rate of each book")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="length of each measurement")
    parser.add_argument("--patience", type=float, default=PATIENCE_S, help="seconds to wait for the books to be ready")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        bootstrap = arguments.bootstrap or stack.enter_context(local_broker())
        load = arguments.ticks_per_s, arguments.seconds, arguments.patience
        results = [measure(bootstrap, books, *load) for books in sorted(arguments.books)]
    _print(results, arguments.ticks_per_s)


if __name__ == "__main__":
    main()
