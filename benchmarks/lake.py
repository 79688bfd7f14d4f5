"""Compare the archiver with a bare Kafka consumer: `python -m benchmarks.lake [--events 10000000] [--quick]`.

Starts a local broker and an S3-compatible server (moto, in a separate process). The recorded ticks of
`$QUORUM_DATA/ticks` are written to Kafka repeatedly with new times and ids. A bare consumer reads and discards them;
one archiver writes them to a folder, two share the work for another folder, and one writes them to a bucket. The topics
are then deleted, restored from the bucket and compared, and a replay from each lake must produce the same log. Exits
with status 1 if anything differs.
"""

from __future__ import annotations

import argparse
import io
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
import yaml
from confluent_kafka import Consumer, Producer, TopicPartition
from rich.console import Console
from rich.table import Table

from benchmarks.realdata import REAL_DATA
from deploy.kafka.broker import Broker, free_port
from quorum.connectors.lake.layout import chain_folder
from quorum.connectors.lake.links import Head, Manifest, read_link
from quorum.connectors.lake.verify import verify
from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import Store
from quorum.schemas.base import NS_PER_MIN, market_id
from quorum.schemas.codec import encode
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.schemas.topics import TOPICS
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.kafka.admin import create_topics, delete_topics
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.reading import read_back
from quorum.streams.kafka.settings import Kafka
from quorum.streams.lake.restore import record_of, restore
from tests.connectors.lake.reference import content_sha256
from tests.integration.lakes import PLACES, start_archiver

TICKS = REAL_DATA / "ticks"
EVENTS = 10_000_000
COPY_NS = 12 * NS_PER_MIN
"""Time between two copies of the recording."""
COPY_NUMBERS = 1_000_000_000
OF_TRADE = ("price", "size", "side")
OF_QUOTE = ("bid", "ask", "bid_size", "ask_size")
KEYS = 4
"""Number of instruments per market; the copies are assigned to them in turn."""
PARTITIONS = {topic.name: topic.partitions for topic in TOPICS}["ticks"]
ANSWER_S = 30.0
EVERY_S = 5.0
"""Time after which the archiver writes a segment that is not full."""
BOOK = {"name": "bench", "instruments": [{"id": "BTC0/SPOT@binance"}], "strategy": {"mode": "advisory"}}
OUT = Console(width=130)


class Tick(NamedTuple):
    """A recorded tick. Its values are price, size and side of a trade, or bid, ask and their sizes of a quote."""

    observed_at: int
    occurred_at: int
    market: str
    number: int
    values: tuple[float | str, ...]


def recorded() -> list[Tick]:
    """Return the recorded trades and best bids and offers of both markets, ordered by time."""
    found = []
    for path in sorted(TICKS.glob("binance_*.parquet")):
        if "depth" in path.name:
            continue
        market = "perp" if "usdm" in path.name else "spot"
        of_trade = "trade_id" in pq.read_schema(path).names
        names = OF_TRADE if of_trade else ("bid_px", "ask_px", "bid_sz", "ask_sz")
        for row in pq.read_table(path).to_pylist():
            at = row.get("trade_ns") or row.get("event_ns") or row["recv_ns"]
            number = row["trade_id" if of_trade else "update_id"]
            values = tuple(row[name] for name in names)
            found.append(Tick(max(row["recv_ns"], at), at, market, number, values))
    return sorted(found)


def events(count: int) -> Iterator[TradeTicked | QuoteTicked]:
    """Yield `count` ticks with unique ids by repeating the recording."""
    base = recorded()
    for n in range(count):
        copy, place = divmod(n, len(base))
        at, then, market, number, values = base[place]
        later, number = copy * COPY_NS, number + copy * COPY_NUMBERS
        key = f"BTC{copy % KEYS}/{market.upper()}@binance"
        kind: type[TradeTicked | QuoteTicked]
        if len(values) == len(OF_TRADE):
            kind, fields = TradeTicked, dict(zip(OF_TRADE, values, strict=True))
        else:
            kind, fields = QuoteTicked, dict(zip(OF_QUOTE, values, strict=True))
        name = market_id(key, "trade" if kind is TradeTicked else "quote", number)
        yield kind(id=name, key=key, occurred_at=then + later, observed_at=at + later, **fields)  # type: ignore[arg-type]


def produce_ticks(kafka: Kafka, count: int) -> int:
    """Write the events to their topic, and return their size as JSON lines, in bytes."""
    producer = Producer(
        kafka.producer(compression_type="lz4", queue_buffering_max_messages=500_000) | {"linger.ms": 50}
    )
    size = 0
    for n, event in enumerate(events(count)):
        value = encode(event)
        size += len(value) + 1
        while True:
            try:
                producer.produce(kafka.name("ticks"), value, key_of(event), headers=headers_of(event))
                break
            except BufferError:
                producer.poll(0.1)
        if n % 5_000 == 0:
            producer.poll(0)
    left = producer.flush(ANSWER_S)
    if left:
        raise SystemExit(f"{left:,} events were not accepted by the broker within {ANSWER_S:g} s")
    return size


class Usage(NamedTuple):
    """Time and peak memory of a reader."""

    wall_s: float
    cpu_s: float
    peak_mb: float = 0.0


def discard(kafka: Kafka) -> Usage:
    """Read and discard all ticks."""
    consumer = Consumer(kafka.consumer("bare"))
    bounds = bounds_of(kafka, [("ticks", n) for n in range(PARTITIONS)])
    left = sum(high - low for low, high in bounds.values())
    consumer.assign([TopicPartition(kafka.name("ticks"), n, low) for (_, n), (low, _) in bounds.items()])
    began, cpu = time.monotonic(), time.process_time()
    while left:
        left -= len(consumer.consume(5_000, 1.0))
    usages = Usage(time.monotonic() - began, time.process_time() - cpu)
    consumer.close()
    return usages


def end_of(store: Store, partition: int) -> int:
    """Return the next offset of a partition according to its head in the lake.

    It equals the number of archived ticks, because the topic has no gaps.
    """
    key = f"{chain_folder('ticks', partition)}head"
    data = store.get(key)
    if data is None:
        return 0
    name = read_link(store, key, data, Head).manifest
    return read_link(store, name, store.get(name) or b"", Manifest).next


def archive(kafka: Kafka, lake: str, log: Path, rows: int, archivers: int = 1) -> Usage:
    """Archive the ticks with `archivers` workers until all are in the lake; the time includes the workers' start."""
    store, began = open_store(lake), time.monotonic()
    arguments = ("--topics", "ticks", "--every", str(EVERY_S))
    workers = [start_archiver(kafka, lake, log, *arguments) for _ in range(archivers)]
    try:
        while sum(end_of(store, n) for n in range(PARTITIONS)) < rows:
            if any(worker.poll() is not None for worker in workers):
                raise SystemExit(f"an archiver stopped early:\n{log.read_text()[-3000:]}")
            time.sleep(0.25)
        wall_s = time.monotonic() - began
    finally:
        for worker in workers:
            worker.terminate()
        usages = [os.wait4(worker.pid, 0)[2] for worker in workers]
    cpu_s = sum(usage.ru_utime + usage.ru_stime for usage in usages)
    return Usage(wall_s, cpu_s, sum(usage.ru_maxrss for usage in usages) / 1024)


def digests(kafka: Kafka) -> dict[tuple[str, int], str]:
    """Return a digest of the offsets, times, keys, headers and values of every partition."""
    return {
        place: content_sha256(map(record_of, read_back(kafka, *place, low, high)))
        for place, (low, high) in bounds_of(kafka, PLACES).items()
        if high > low
    }


def sizes(store: Store) -> tuple[int, int]:
    """Return the size of a lake's files, and of the same columns written with pyarrow's defaults, in bytes."""
    lake = plain = 0
    for listed in store.list("raw/"):
        data = store.get(listed.key) or b""
        lake += len(data)
        out = io.BytesIO()
        pq.write_table(pq.read_table(pa.BufferReader(data)), out)
        plain += out.tell()
    return lake, plain


def replay(lake: str, folder: Path) -> str:
    """Replay a lake's ticks of one instrument and return the digest of the log."""
    path, out = folder / "book.yaml", folder / "run"
    path.write_text(yaml.safe_dump(BOOK), encoding="utf-8")
    command = [sys.executable, "-m", "quorum.cli", "replay", str(path), "--archive", lake, "--out", str(out)]
    done = subprocess.run([*command, "--force"], capture_output=True, text=True, check=False)  # noqa: S603 - our own program
    if done.returncode:
        raise SystemExit(f"the replay of {lake} failed: {done.stderr[-2000:]}")
    return str(msgspec.json.decode((out / "summary.json").read_bytes())["log_sha256"])


@contextmanager
def s3(folder: Path) -> Iterator[str]:
    """Run moto's server, configure boto3 for it, and yield the URL of a lake in a new bucket."""
    from boto3.session import Session  # noqa: PLC0415 - reads the environment that is set below

    port = free_port()
    with (folder / "moto.log").open("wb") as log:
        server = subprocess.Popen(  # noqa: S603 - a program of our own environment
            [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)], stdout=log, stderr=log
        )
    os.environ |= {
        "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "not-a-secret",
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",
        "QUORUM_CACHE_DIR": str(folder / "cache"),
    }
    try:
        client = Session().client("s3")
        for _ in range(100):
            try:
                client.create_bucket(Bucket="lake")
                break
            except OSError:
                time.sleep(0.2)
            except Exception:  # noqa: BLE001 - boto3 wraps socket errors
                time.sleep(0.2)
        yield "s3://lake/bench"
    finally:
        server.kill()
        server.wait()


def rows_of(count: int, usages: dict[str, Usage]) -> Iterator[tuple[str, ...]]:
    """Yield table rows with the rates, also relative to the bare consumer."""
    bare = usages["a bare consumer that discards"]
    for name, each in usages.items():
        yield (
            name,
            f"{each.wall_s:,.1f}",
            f"{count / each.wall_s:,.0f}",
            f"{bare.wall_s / each.wall_s:.2f}",
            f"{each.cpu_s:,.1f}" if each.cpu_s else "",
            f"{count / each.cpu_s:,.0f}" if each.cpu_s else "",
            f"{each.peak_mb:,.0f}" if each.peak_mb else "",
        )


def compared(kafka: Kafka, bucket: str, folder: Path, count: int, usages: dict[str, Usage]) -> dict[str, bool]:
    """Archive the ticks in two more ways and restore them. Add the times to `usages`, and return the checks."""
    local, shared = str(folder / "lake"), str(folder / "shared")
    usages["two archivers, into a folder"] = archive(kafka, shared, folder / "shared.log", count, 2)
    usages["the archiver, into a bucket"] = archive(kafka, bucket, folder / "s3.log", count)
    OUT.print("archived three times")
    before = digests(kafka)
    delete_topics(kafka)
    began, cpu = time.monotonic(), time.process_time()
    restore(kafka, open_store(bucket), ["ticks"])
    usages["restored from the bucket"] = Usage(time.monotonic() - began, time.process_time() - cpu)
    OUT.print("restored")
    return {
        "restored topic equals the archived one": digests(kafka) == before,
        "verify --deep of the folder": not verify(open_store(local), deep=True).faults,
        "verify --deep of the folder with two archivers": not verify(open_store(shared), deep=True).faults,
        "verify --deep of the bucket": not verify(open_store(bucket), deep=True).faults,
        "replays from all three give one log": len({replay(lake, folder) for lake in (bucket, local, shared)}) == 1,
    }


def measured(kafka: Kafka, folder: Path, count: int, *, quick: bool) -> bool:
    """Run the steps, print the results, and return whether all checks passed."""
    local = str(folder / "lake")
    began = time.monotonic()
    json_bytes = produce_ticks(kafka, count)
    OUT.print(f"{count:,} ticks produced in {time.monotonic() - began:,.0f} s")
    usages = {"a bare consumer that discards": discard(kafka)}
    usages["the archiver, into a folder"] = archive(kafka, local, folder / "local.log", count)
    checks = {"verify of the folder": not verify(open_store(local)).faults}
    if not quick:
        with s3(folder) as bucket:
            checks |= compared(kafka, bucket, folder, count, usages)
    lake_bytes, plain_bytes = sizes(open_store(local))
    table = Table("", "s", "events/s", "to bare", "CPU s", "events/CPU s", "peak MB", title=f"{count:,} ticks")
    for row in rows_of(count, usages):
        table.add_row(*row)
    OUT.print(table)
    sizes_table = Table("", "bytes", "a tick", "times the lake's")
    for name, size in {"JSON lines": json_bytes, "pyarrow unasked": plain_bytes, "the lake": lake_bytes}.items():
        sizes_table.add_row(name, f"{size:,}", f"{size / count:.1f}", f"{size / lake_bytes:.1f}")
    OUT.print(sizes_table)
    for name, holds in checks.items():
        OUT.print(f"{name}: {'yes' if holds else 'NO'}")
    return all(checks.values())


def events_per_s(count: int = EVENTS) -> tuple[float, float]:
    """Return the ticks that one archiver writes to a folder per second, and per second of its processor time.

    The first includes the archiver's start and the wait for its last segments. Exits if the lake is damaged.
    """
    with _broker(None) as (kafka, folder):
        produce_ticks(kafka, count)
        usage = archive(kafka, str(folder / "lake"), folder / "local.log", count)
        if faults := verify(open_store(str(folder / "lake"))).faults:
            raise SystemExit(f"the lake is damaged: {faults[0]}")
    return count / usage.wall_s, count / usage.cpu_s


@contextmanager
def _broker(parent: Path | None) -> Iterator[tuple[Kafka, Path]]:
    """Yield a new broker with the topics, and a temporary folder."""
    if not TICKS.is_dir():
        raise SystemExit(f"{TICKS} not found: this benchmark needs the recorded ticks")
    with (
        TemporaryDirectory(prefix="quorum-lake-", dir=parent) as folder,
        Broker(Path(folder) / "kafka", short_lived=False) as broker,
    ):
        kafka = Kafka(bootstrap=broker.bootstrap, namespace="lake.")
        create_topics(kafka)
        yield kafka, Path(folder)


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, default=EVENTS)
    parser.add_argument("--quick", action="store_true", help="stop after the first archiver")
    parser.add_argument("--folder", type=Path, help="folder for temporary files, about 500 bytes per event")
    arguments = parser.parse_args()
    with _broker(arguments.folder) as (kafka, folder):
        if not measured(kafka, folder, arguments.events, quick=arguments.quick):
            raise SystemExit(1)


if __name__ == "__main__":
    main()
