"""Restore the lake of a live session: `python -m benchmarks.restore [--records 565000] [--hours 3] [--compact]`.

Such a lake has many small segments, and each record of its journal is followed by a transaction marker. The benchmark
writes one from the recorded ticks of `$QUORUM_DATA/ticks`, starts a local broker and restores the lake. Exits with
status 1 if the restored records differ from the lake's.
"""

from __future__ import annotations

import argparse
import time
from collections import defaultdict
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec.structs import replace

from benchmarks.lake import PARTITIONS, TICKS, digests, events
from deploy.kafka.broker import Broker
from quorum.connectors.lake.chains import partitions_of, read_partition
from quorum.connectors.lake.compact import compact
from quorum.connectors.lake.kept import KafkaRecord, packed
from quorum.connectors.lake.manifests import Chain
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.replay.synthetic.walk import START_NS
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.checks import LATEST_NS
from quorum.schemas.codec import encode
from quorum.schemas.topics import JOURNAL
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.kafka.admin import create_topics
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import Position, frame_headers, pack
from quorum.streams.lake.restore import restore
from tests.connectors.lake.reference import content_sha256

BOOK = "bench"
RECORDS, HOURS, EVERY_S = 565_000, 3.0, 10
Partitions = dict[tuple[str, int], list[KafkaRecord]]


def ticks(count: int, seconds: int) -> Iterator[Event]:
    """Yield the recorded ticks at an even pace."""
    for n, event in enumerate(events(count)):
        at = START_NS + n * seconds * NS_PER_S // count
        yield replace(event, occurred_at=at, observed_at=at)


def session(records: int, seconds: int) -> Partitions:
    """Return the records of a session: ticks, and each second one journal record that contains them."""
    found: Partitions = defaultdict(list)
    partitions: dict[str, int] = {}
    seq = 0
    for second, group in groupby(ticks(records - seconds, seconds), lambda tick: tick.observed_at // NS_PER_S):
        lines = []
        for tick in group:
            own = found["ticks", partitions.setdefault(tick.key, len(partitions) % PARTITIONS)]
            at_ms, seq = tick.observed_at // NS_PER_MS, seq + 1
            own.append(KafkaRecord(len(own), at_ms, 1, key_of(tick), packed(headers_of(tick)), encode(tick)))
            lines.append(encode(replace(tick, book=BOOK, seq=seq)))
        journal, headers = found[JOURNAL, 0], packed(frame_headers(Position({BOOK: seq}), len(lines)))
        journal.append(KafkaRecord(2 * len(journal), (second + 1) * 1_000, 1, None, headers, pack(lines)))
    return found


def write(store: Store, partitions: Partitions, every_s: int) -> int:
    """Archive the records in segments of `every_s` seconds, and return the number of segments."""
    segments = 0
    for place, records in partitions.items():
        chain, first = Chain(store, *place), 0
        for _, group in groupby(records, lambda record: record.timestamp_ms // (every_s * 1_000)):
            segment = list(group)
            first = chain.commit(first, segment[-1].offset + 1, segment).next
            segments += 1
    return segments


def compact_all(store: Store) -> None:
    """Merge the files of every hour."""
    for place in partitions_of(store):
        compact(store, *place, [link.manifest for link in read_partition(store, *place).links], LATEST_NS)


class Measured(NamedTuple):
    """Size of a lake, and the time that its restore took."""

    records: int
    segments: int
    transactions: int
    wall_s: float
    cpu_s: float


def measure(
    records: int = RECORDS, hours: float = HOURS, every_s: int = EVERY_S, *, compacted: bool = False
) -> Measured:
    """Write a session's lake, restore it to a new broker, and return the time. Exits if the records differ."""
    if not TICKS.is_dir():
        raise SystemExit(f"{TICKS} not found: this benchmark needs the recorded ticks")
    with TemporaryDirectory(prefix="quorum-restore-") as folder:
        store = FolderStore(Path(folder) / "lake")
        partitions = session(records, round(hours * 3_600))
        segments = write(store, partitions, every_s)
        if compacted:
            compact_all(store)
        with Broker(Path(folder) / "kafka", short_lived=False) as broker:
            kafka = Kafka(bootstrap=broker.bootstrap, namespace="restored.")
            create_topics(kafka)
            began, cpu = time.monotonic(), time.process_time()
            restored = sum(partition.records for partition in restore(kafka, store))
            wall_s, cpu_s = time.monotonic() - began, time.process_time() - cpu
            if digests(kafka) != {place: content_sha256(found) for place, found in partitions.items()}:
                raise SystemExit("the restored records differ from the lake's")
    return Measured(restored, segments, len(partitions[JOURNAL, 0]), wall_s, cpu_s)


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=RECORDS)
    parser.add_argument("--hours", type=float, default=HOURS, help="length of the session")
    parser.add_argument("--every", type=int, default=EVERY_S, help="seconds in a segment")
    parser.add_argument("--compact", action="store_true", help="compact the lake first")
    arguments = parser.parse_args()
    found = measure(arguments.records, arguments.hours, arguments.every, compacted=arguments.compact)
    print(f"{found.records:,} records in {found.segments:,} segments, with {found.transactions:,} transactions")
    print(f"restored in {found.wall_s:.1f} s, {found.cpu_s:.1f} s of processor time; equal to the lake")


if __name__ == "__main__":
    main()
