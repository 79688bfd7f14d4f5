"""Run a long soak test: `python -m benchmarks.soak --minutes 30 --events 1000000`.

One `quorum live` process with its own broker receives events at a steady rate. Every 30 s, its resident memory and the
desk's lag in journal entries are sampled. At the end they are checked against their limits, and the live log is
exported and audited. Exits with status 1 if memory or lag grew too much, or if the log contains an error.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import numpy as np
from confluent_kafka import Producer
from rich.console import Console
from rich.table import Table

from benchmarks.live import namespace, worker_environment
from benchmarks.live_load import FLIPS, LOAD, book_file, flip, tick
from deploy.kafka.broker import Broker
from quorum.replay.audit.run import audit
from quorum.schemas.codec import decode_own
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import PROGRESS
from quorum.storage.book.files import load_book
from quorum.streams.kafka.reading import newest_first, newest_position
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafkalog import KafkaLog
from quorum.streams.ops.export import export

ROOT = Path(__file__).parents[1]
SAMPLE_S = 30.0
MAX_GROWTH = 1.15
"""Maximum ratio of the memory at the end to that after the first quarter."""
MAX_BEHIND_S = 5.0
"""Maximum lag of the desk, as the time in which that many events are sent."""
FLIP_EVERY = 200
"""One event in `FLIP_EVERY` makes the averages cross and so causes an order."""


class Sample(NamedTuple):
    """Measurements at one time; `behind` is the desk's lag in journal entries."""

    minute: float
    sent: int
    rss_mb: float
    behind: int


def rss_mb(pid: int) -> float:
    """Return the resident memory of a process, in MB (10^6 bytes)."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * 4096 / 1e6


def behind(kafka: Kafka, book: str) -> int:
    """Return the number of journal entries that the desk has not yet processed."""
    partition = partition_of(book)
    sequenced, processed = newest_position(kafka, partition).seqs[book], 0
    for block in newest_first(kafka, PROGRESS, partition):
        events = [decode_own(message.value() or b"") for message in block if message.key() == book.encode()]
        if events and isinstance(events[-1], JournalProcessed):
            processed = events[-1].seq
            break
    return max(0, sequenced - processed)  # may be negative, because the journal was read first


def feed(kafka: Kafka, book: str, pid: int, events: int, seconds: float, console: Console) -> list[Sample]:
    """Send events at a steady rate and return the samples."""
    producer = Producer(kafka.producer())
    samples: list[Sample] = []
    began, sent = time.monotonic(), 0
    while sent < events:
        passed = time.monotonic() - began
        while sent < min(events, passed / seconds * events):
            now = time.time_ns()
            if sent % FLIP_EVERY:
                producer.produce(kafka.name("ticks"), key=LOAD, value=tick(sent, now))
            else:
                number = sent // FLIP_EVERY
                instrument = FLIPS[number % len(FLIPS)]
                value = flip(instrument, number // len(FLIPS), now)
                producer.produce(kafka.name("bars"), key=instrument, value=value)
            sent += 1
        producer.poll(0)
        if passed > len(samples) * SAMPLE_S + SAMPLE_S:
            samples.append(Sample(passed / 60, sent, rss_mb(pid), behind(kafka, book)))
            console.print(samples[-1])
        time.sleep(0.02)
    producer.flush()
    return samples


def judge(samples: list[Sample], errors: list[str], events_per_s: float) -> list[str]:
    """Return one sentence for each exceeded limit and for the first errors in the log."""
    broken = [f"the log holds an error: {line[:300]}" for line in errors[:3]]
    later = samples[len(samples) // 4 :]
    growth = float(np.mean([each.rss_mb for each in later[-4:]])) / later[0].rss_mb
    if growth > MAX_GROWTH:
        broken.append(f"memory grew by {growth - 1:.0%} after the first quarter")
    worst = max(each.behind for each in later)
    if worst > MAX_BEHIND_S * events_per_s:
        broken.append(f"the desk was {worst:,} entries behind")
    return broken


def main() -> None:
    """Run the test, print a table, and exit with status 1 if a limit was exceeded."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=30.0)
    parser.add_argument("--events", type=int, default=1_000_000)
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()
    console = Console(stderr=True)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-soak-")))
        book = load_book(book_file(folder / "bench.yaml"))
        kafka = stack.enter_context(
            namespace(stack.enter_context(Broker(folder / "kafka", short_lived=False)).bootstrap)
        )
        log = folder / "live.log"
        command = [
            sys.executable,
            "-m",
            "quorum.cli",
            "live",
            str(folder / "bench.yaml"),
            "--yes",
            "--from",
            "earliest",
        ]
        with log.open("wb") as out:
            live = subprocess.Popen(command, cwd=ROOT, env=worker_environment(kafka), stdout=out, stderr=out)  # noqa: S603 - ours
        stack.callback(live.wait)
        stack.callback(live.kill)
        time.sleep(10)
        samples = feed(kafka, book.name, live.pid, arguments.events, arguments.minutes * 60, console)
        time.sleep(10)
        lines = [line for line in log.read_text().splitlines() if line.startswith("{")]
        errors = [line for line in lines if json.loads(line)["level"] in ("error", "critical")]
        broken = judge(samples, errors, arguments.events / arguments.minutes / 60)
        exported = export(KafkaLog(kafka), book.name, folder / "run")
        audited = audit(folder / "run")
    table = Table(title=f"{arguments.events:,} events in {arguments.minutes:g} minutes")
    for column in Sample._fields:
        table.add_column(column, justify="right")
    for each in samples[:: max(1, len(samples) // 15)]:
        table.add_row(f"{each.minute:.1f}", f"{each.sent:,}", f"{each.rss_mb:.0f}", f"{each.behind:,}")
    Console(width=100).print(table)
    sys.stdout.write(
        f"{exported.journal_entries:,} journal entries, {audited.derived_events:,} derived events rebuilt,"
        f" {len(errors)} errors and {len(lines)} lines in the log\n"
    )
    if arguments.json is not None:
        arguments.json.write_text(json.dumps([each._asdict() for each in samples], indent=2))
    for sentence in broken:
        sys.stderr.write(f"soak: {sentence}\n")
    sys.exit(1 if broken else 0)


if __name__ == "__main__":
    main()
