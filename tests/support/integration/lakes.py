"""Helpers for archiver tests: produce records of every kind, run archivers, and compare Kafka with the lake."""

import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

from confluent_kafka import Producer

from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import Store
from quorum.lake.archiving.archiver import Archiver
from quorum.lake.format.chain_elements import SegmentManifest, read_link
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.layout import chain_folder
from quorum.lake.format.verify import verify
from quorum.lake.restoring.restore import record_of
from quorum.schemas.base import NS_PER_MS, Event, market_id
from quorum.schemas.codec import encode
from quorum.schemas.errors import RecreatedError
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import TOPIC_OF, TOPICS
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import bounds, read_partition
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from tests.support.integration.commits import wait_for_commits
from tests.support.lake.reference import records_of
from tests.support.patience import PATIENCE_S, is_reached

ROOT = Path(__file__).parents[3]
PARTITIONS = {topic.name: topic.partitions for topic in TOPICS}
PLACES = [(topic.name, n) for topic in TOPICS for n in range(topic.partitions)]
T0 = 1_700_000_000_000_000_000


def tick(number: int, key: str = "BTC/USDT@binance") -> TradeTicked:
    at = T0 + number * 7 * NS_PER_MS
    price = 40_000 + number % 997 / 10
    return TradeTicked(
        id=market_id(key, "trade", number), key=key, occurred_at=at, observed_at=at, price=price, size=0.25, side="buy"
    )


RawRecord = tuple[bytes | None, bytes | None, list[tuple[str, str | bytes | None]]]
MALFORMED: list[RawRecord] = [
    (b"", b"", []),
    (b"\xff\x00", b"\xff{", [("", None), ("a", b""), ("a", b"\xff")]),
    (b"k", encode(tick(1)).replace(b'"size":0.25', b'"size":2.5e-1'), [("type", b"TradeTicked")]),
    (b"k", None, [("id", b"x")]),
]
WITHOUT_KEY: list[RawRecord] = [(None, None, []), (None, b"x", [])]
COMPACTED = frozenset(topic.name for topic in TOPICS if topic.compacted)


class TextPublisher:
    """Produces valid events and malformed records to the topics of a namespace."""

    def __init__(self, kafka: Kafka, rng: Random) -> None:
        self._kafka = kafka
        self._rng = rng
        self._plain = Producer(kafka.producer())
        self._number = 0

    def ticks(self, count: int, partition: int | None = None) -> None:
        for _ in range(count):
            self._number += 1
            event = tick(self._number)
            self._send(self._plain, "ticks", partition, event)
        self._plain.flush()

    def malformed(self, topic: str = "ticks") -> None:
        """Write records that Kafka accepts but Quorum never writes: nulls, bad JSON, odd headers, random timestamps."""
        name = self._kafka.name(topic)
        partition = self._rng.randrange(PARTITIONS[topic])
        records = MALFORMED + ([] if topic in COMPACTED else WITHOUT_KEY)
        for key, value, headers in records:
            at_ms = self._rng.randrange(1, 10**12)
            self._plain.produce(name, value, key, partition, headers=headers, timestamp=at_ms)
        self._plain.flush()

    def transactions(self, topic: str = "ticks", count: int = 3) -> None:
        """Write records in transactions and abort every other one, which leaves gaps in the offsets."""
        name = self._kafka.name(f"teller-{self._rng.random()}")
        producer = Producer(self._kafka.producer(transactional_id=name))
        producer.init_transactions(PATIENCE_S)
        for n in range(count):
            producer.begin_transaction()
            for _ in range(self._rng.randrange(1, 5)):
                self._number += 1
                self._send(producer, topic, self._rng.randrange(PARTITIONS[topic]), tick(self._number))
            producer.flush()
            if n % 2:
                producer.abort_transaction(PATIENCE_S)
            else:
                producer.commit_transaction(PATIENCE_S)
        wait_for_commits(self._kafka, topic)

    def publish(self, events: Iterable[Event]) -> None:
        """Write events unchanged, each to the partition of its key."""
        for event in events:
            self._send(self._plain, TOPIC_OF[type(event)], -1, event)
        self._plain.flush()

    def _send(self, producer: Producer, topic: str, partition: int | None, event: Event) -> None:
        where = self._rng.randrange(PARTITIONS[topic]) if partition is None else partition
        producer.produce(self._kafka.name(topic), encode(event), key_of(event), where, headers=headers_of(event))
        producer.poll(0)


def on_kafka(kafka: Kafka, topic: str, partition: int) -> list[KafkaRecord]:
    return [record_of(each) for each in read_partition(kafka, topic, partition, bounds(kafka, topic, partition)[0])]


def all_records(kafka: Kafka) -> dict[tuple[str, int], list[KafkaRecord]]:
    """Return the records of all topics."""
    return {
        place: list(map(record_of, read_partition(kafka, *place, low, high))) if high > low else []
        for place, (low, high) in bounds_of(kafka, PLACES).items()
    }


def manifests_of(store: Store, topic: str, partition: int) -> list[SegmentManifest]:
    keys = [each.key for each in store.list(chain_folder(topic, partition)) if each.key.endswith(".json")]
    return [read_link(store, key, store.get(key) or b"", SegmentManifest) for key in keys]


def in_lake(store: Store, topic: str, partition: int) -> list[KafkaRecord]:
    """Return a partition's archived records; assert that its segments are contiguous and match their manifests."""
    found: list[KafkaRecord] = []
    end = None
    for manifest in manifests_of(store, topic, partition):
        assert end in (None, manifest.first), "segments join"
        end = manifest.next
        records = list(records_of(store, manifest, {}))
        assert len(records) == manifest.rows
        assert all(manifest.first <= each.offset < manifest.next for each in records)
        found += records
    return found


def behind(kafka: Kafka, where: str) -> list[str]:
    """Return the partitions whose newest record is not yet in the lake."""
    store = open_store(where)
    late = []
    for (topic, partition), (low, high) in bounds_of(kafka, PLACES).items():
        if high == low:
            continue
        ends = [manifest.next for manifest in manifests_of(store, topic, partition)] or [low]
        if high > ends[-1] and any(True for _ in read_partition(kafka, topic, partition, ends[-1], high)):
            late.append(f"{topic}/{partition}")
    return late


def wait_for(what: str, done: Callable[[], bool]) -> None:
    assert is_reached(done), f"{what}: not within {PATIENCE_S:g} s"


def assert_same(kafka: Kafka, where: str) -> int:
    """Assert that the lake is intact and contains every record once and unchanged; return the number of records."""
    store = open_store(where)
    count = 0
    faults = verify(store, deep=True).faults
    assert not faults, "; ".join(map(str, faults[:5]))
    for place, source in all_records(kafka).items():
        assert in_lake(store, *place) == source, place
        count += len(source)
    return count


@contextmanager
def archiving(kafka: Kafka, store: Store, every_s: float = 0.2, topics: tuple[str, ...] = ()) -> Iterator[Health]:
    """Run an archiver in this process."""
    health = Health("test")
    stopping = threading.Event()
    failed = []
    health.running("archiver")

    def run() -> None:
        try:
            while not stopping.is_set():
                with suppress(RecreatedError):  # a worker starts it again too
                    Archiver(kafka, store, health=health, topics=topics, every_s=every_s).run(stopping)
        except BaseException as error:  # noqa: BLE001 - asserted below
            failed.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield health
    finally:
        stopping.set()
        thread.join(PATIENCE_S)
    assert not failed, failed


def start_archiver(kafka: Kafka, where: str, log: Path, *arguments: str, **environment: str) -> subprocess.Popen[bytes]:
    """Start `quorum ops worker archiver` in its own process."""
    connection = {ENVIRONMENT + "BOOTSTRAP": kafka.bootstrap, ENVIRONMENT + "NAMESPACE": kafka.namespace}
    command = [sys.executable, "-m", "quorum.cli", "ops", "worker", "archiver", "--lake", where, *arguments]
    with log.open("ab") as output:
        return subprocess.Popen(
            command, cwd=ROOT, env={**os.environ, **connection, **environment}, stdout=output, stderr=output
        )
