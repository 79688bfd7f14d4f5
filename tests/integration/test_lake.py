"""Archiving and restoring topics on a real Kafka: every record returns to its original offset."""

import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from msgspec import structs

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format import records as lake_records
from quorum.lake.format.kafka_record import KafkaRecord, unpacked
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.restoring.restore import record_of, restore
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.errors import KafkaError, StoreError
from quorum.schemas.wire import Headers, headers_of, key_of
from quorum.streams.transports.kafka.admin import create_topics, delete_topics, trim
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.transactions import open_transactions
from quorum.streams.transports.kafka.wire import unpack
from quorum.streams.workers.sequencer.writer import transactional_id
from tests.support.integration.commits import wait_for_commits
from tests.support.lake.lakes import fill, frame, segments, tick
from tests.support.patience import PATIENCE_S, wait_for

SEGMENT = 25
PLACES = [("ticks", 3), ("journal", 1), ("control", 0)]


@pytest.fixture
def target(kafka: Kafka) -> Iterator[Kafka]:
    """Another namespace on the same broker."""
    other = structs.replace(kafka, namespace=f"test-{secrets.token_hex(4)}.")
    yield other
    delete_topics(other)


def produce_ticks(kafka: Kafka) -> None:
    """Write regular ticks and records of every odd kind to ticks/3."""
    producer = Producer(kafka.producer())
    name = kafka.name("ticks")
    for number in range(60):
        event = tick(number)
        at = event.observed_at // NS_PER_MS
        headers = headers_of(event) if number % 2 else []
        producer.produce(name, partition=3, key=key_of(event), value=encode(event), headers=list(headers), timestamp=at)
    odds: list[Headers] = [[], [("a", None), ("a", b""), ("b", b"\xff")]]
    for key in (None, b"", b"k"):
        for value in (None, b"", b"no event", b"\xff\x00"):
            for odd in odds:
                producer.produce(name, partition=3, key=key, value=value, headers=odd, timestamp=1_700_000_000_000)
    assert not producer.flush(PATIENCE_S)


def produce_journal(kafka: Kafka) -> None:
    """Write the journal like a sequencer: one or more frames per transaction, some transactions aborted."""
    producer = Producer(kafka.producer(transactional_id=kafka.name("journal-of-test")))
    producer.init_transactions(PATIENCE_S)
    offset = 0
    for turn in range(24):
        producer.begin_transaction()
        for _ in range(1 + turn % 3):
            record = frame(offset, offset)
            producer.produce(
                kafka.name("journal"),
                partition=1,
                value=record.value,
                headers=unpacked(record.headers),
                timestamp=record.timestamp_ms,
            )
            offset += 1
        producer.flush(PATIENCE_S)
        if turn % 5 == 4:
            producer.abort_transaction(PATIENCE_S)
        else:
            producer.commit_transaction(PATIENCE_S)
    wait_for_commits(kafka, "journal")


def held(kafka: Kafka, topic: str, partition: int) -> list[KafkaRecord]:
    return [
        record_of(message)
        for message in read_partition(
            kafka, topic, partition, bounds_of(kafka, [(topic, partition)])[topic, partition][0]
        )
    ]


def archive(kafka: Kafka, store: FolderStore) -> dict[tuple[str, int], list[KafkaRecord]]:
    """Archive the records of `PLACES` in one pass and return them."""
    found = {}
    for (topic, partition), (low, high) in bounds_of(kafka, PLACES).items():
        records = found[topic, partition] = held(kafka, topic, partition)
        chain = ManifestChain(store, topic, partition)
        for first in range(low, high, SEGMENT):
            next_ = chain.plan(first, min(high, first + SEGMENT))
            chain.commit(first, next_, [record for record in records if first <= record.offset < next_])
    return found


@pytest.fixture
def archived(kafka: Kafka, tmp_path: Path) -> tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]]:
    produce_ticks(kafka)
    produce_journal(kafka)
    store = FolderStore(tmp_path / "lake")
    return kafka, store, archive(kafka, store)


def test_restores_topics_byte_for_byte_at_their_offsets(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]], target: Kafka
) -> None:
    kafka, store, records = archived
    assert len(records["ticks", 3]) == 84
    assert len(records["journal", 1]) < bounds_of(kafka, [("journal", 1)])["journal", 1][1] - 20
    done = restore(target, store)
    assert {(each.topic, each.partition): each.records for each in done} == {
        place: len(found) for place, found in records.items() if found
    }
    for place, found in records.items():
        assert held(target, *place) == found
    assert bounds_of(target, PLACES) == bounds_of(kafka, PLACES)
    again = restore(target, store)
    last = decode_trusted(unpack(records["journal", 1][-1].value or b"")[-1])
    assert {each.ends_at for each in (*done, *again) if each.topic == "journal"} == {last.observed_at}
    assert [(each.records, each.there) for each in again] == [(0, each.records) for each in done]
    for place, found in records.items():
        assert held(target, *place) == found


def test_a_transaction_that_was_open_when_the_journal_was_deleted_takes_no_offset(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]],
) -> None:
    kafka, store, _ = archived
    before = bounds_of(kafka, PLACES)
    name = transactional_id(1, 0)
    sequencer = open_transactions(kafka, name)
    sequencer.begin_transaction()
    sequencer.produce(kafka.name("journal"), b"", partition=1)
    assert not sequencer.flush(PATIENCE_S)
    delete_topics(kafka, ["journal"])
    restore(kafka, store, ["journal"])
    open_transactions(kafka, name)  # aborts what is still open, as its timeout would
    open_transactions(kafka, name)  # waits for the markers
    assert bounds_of(kafka, PLACES) == before


@pytest.mark.nightly
def test_resumes_a_partial_restore(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]], target: Kafka
) -> None:
    _, store, records = archived
    create_topics(target)
    producer = Producer(target.producer())
    for record in records["ticks", 3][:31]:
        producer.produce(
            target.name("ticks"),
            partition=3,
            key=record.key,
            value=record.value,
            headers=unpacked(record.headers),
            timestamp=record.timestamp_ms,
        )
    assert not producer.flush(PATIENCE_S)
    done = {each.topic: each for each in restore(target, store)}
    assert (done["ticks"].there, done["ticks"].records) == (31, 53)
    assert held(target, "ticks", 3) == records["ticks", 3]


@pytest.mark.nightly
def test_an_interrupted_restore_can_be_resumed(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]],
    target: Kafka,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    _, store, records = archived
    monkeypatch.setattr(lake_records, "BATCH_ROWS", 1)
    calls = 0

    def interrupt(_done: int, _total: int) -> None:
        nonlocal calls
        calls += 1
        if calls == 2:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        restore(target, store, progress=interrupt)
    written = sum(len(held(target, *place)) for place in PLACES)
    done = restore(target, store)
    assert sum(each.there for each in done) == written > 0
    assert sum(each.records for each in done) > 0
    for place, found in records.items():
        assert held(target, *place) == found


@pytest.mark.nightly
def test_other_programs_see_no_filler_in_a_public_topic(target: Kafka, tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    found = segments("ticks", 3)
    fill(store, "ticks", 0, found)
    restore(target, store)
    offsets = [record.offset for _, _, records in found for record in records]
    consumer = Consumer(target.consumer("reader"))
    consumer.assign([TopicPartition(target.name("ticks"), 0, 0)])
    seen = [message.offset() for message in consumer.consume(len(offsets), PATIENCE_S)]
    consumer.close()
    assert seen == offsets


def test_refuses_to_restore_over_other_records(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]], target: Kafka
) -> None:
    _, store, _ = archived
    create_topics(target)
    producer = Producer(target.producer())
    producer.produce(target.name("ticks"), partition=3, value=b"mine")
    assert not producer.flush(PATIENCE_S)
    with pytest.raises(KafkaError, match=r"ticks differ from the lake's"):
        restore(target, store)
    assert [record.value for record in held(target, "ticks", 3)] == [b"mine"]
    assert held(target, "journal", 1) == []


def test_says_how_to_restore_a_topic_that_retention_has_emptied(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]],
) -> None:
    kafka, store, records = archived
    _, end = bounds_of(kafka, [("journal", 1)])["journal", 1]

    trim(kafka, "ticks", 3, 10)
    with pytest.raises(KafkaError, match=r"retention has deleted .*ticks without the first records"):
        restore(kafka, store, ["ticks"])

    # Ticks are meant to expire, so nobody is told to delete them along with the journal.
    trim(kafka, "journal", 1, 10)
    with pytest.raises(KafkaError, match=r"left \S+journal without the first .*back, stop all .* --topic journal \("):
        restore(kafka, store)

    trim(kafka, "journal", 1, end)
    with pytest.raises(KafkaError, match=r"retention has deleted .*journal empty.*delete the topic and repeat"):
        restore(kafka, store, ["journal"])

    producer = Producer(kafka.producer())
    producer.produce(kafka.name("journal"), partition=2, value=b"of another book")
    assert not producer.flush(PATIENCE_S)
    with pytest.raises(KafkaError, match=r"lacks the newest records of journal/2, so archive those first"):
        restore(kafka, store, ["journal"])

    cluster = Cluster(kafka)
    cluster.admin.delete_topics([kafka.name("journal")])[kafka.name("journal")].result()
    wait_for(lambda: kafka.name("journal") not in cluster.partition_counts())
    restore(kafka, store, ["journal"])
    assert held(kafka, "journal", 1) == records["journal", 1]


@pytest.mark.nightly
def test_restores_a_lake_that_starts_after_offset_zero(kafka: Kafka, target: Kafka, tmp_path: Path) -> None:
    produce_ticks(kafka)
    produce_journal(kafka)
    trim(kafka, "ticks", 3, 7)
    trim(kafka, "journal", 1, 1)
    store = FolderStore(tmp_path / "lake")
    records = archive(kafka, store)
    assert records["ticks", 3][0].offset == 7
    restore(target, store)
    for place, found in records.items():
        assert held(target, *place) == found
    assert bounds_of(target, PLACES) == bounds_of(kafka, PLACES)


def test_refuses_to_restore_an_incomplete_lake(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]], target: Kafka
) -> None:
    _, store, _ = archived
    store.delete("manifests/ticks/0003/00000000000000000025.json")
    with pytest.raises(StoreError, match=r"is damaged: ticks/3 \[25, 50\): is missing.*nothing was restored"):
        restore(target, store)


def test_a_restore_ends_and_says_why_if_kafka_does_not_end_the_open_transactions(
    archived: tuple[Kafka, FolderStore, dict[tuple[str, int], list[KafkaRecord]]], monkeypatch: pytest.MonkeyPatch
) -> None:
    kafka, store, _ = archived
    delete_topics(kafka, ["journal"])
    module = "quorum.streams.transports.kafka.transactions"
    monkeypatch.setattr(f"{module}.TIMEOUT_S", 0.1)
    monkeypatch.setattr(f"{module}.Producer", lambda config: Producer(config | {"bootstrap.servers": "127.0.0.1:1"}))
    with pytest.raises(KafkaError, match=r"has not ended the sequencers' transactions.*nothing was restored"):
        restore(kafka, store, ["journal"])
