"""The desk on a real broker: when killed, it loses no output and repeats only output after its last progress record."""

import json
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest
from confluent_kafka import Producer

from quorum.schemas.book.book import settings_of
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import BOOKS, JOURNAL, PROGRESS, SNAPSHOTS, TOPIC_OF
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.agents.decide_orders import decide_on
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import BY_BOOK, SequencerCheckpoint, frame_headers
from quorum.streams.workers.desk.partition import SNAPSHOTS_AT_ONCE, DeskPartition
from quorum.streams.workers.desk.progress import build_progress_report
from tests.support.agents.builders import clock, make_input
from tests.support.integration.desk import HISTORY, PARTITION, by_topic, expected, outputs, process_all, publish
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.topics_of("desk")

ROOT = Path(__file__).parents[2]
NEIGHBOR = next(name for name in map("b{}".format, range(99)) if partition_of(name) == PARTITION)
CHILD = """
import json, os, signal, sys
from quorum.schemas.events.operations import JournalProcessed
from quorum.streams.agents.decide_orders import decide_on
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.workers.desk import partition as desk
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import read_partition
from quorum.schemas.topics import JOURNAL
from tests.support.replay.market import book_of

arguments = json.loads(sys.argv[1])
desk.SNAPSHOT_EVERY_NS = arguments["snapshot_every_ns"]

class Mortal(KafkaPublisher):
    # Dies before or after it publishes a given progress record, once everything before that is on the broker.
    def send(self, event, *headers, **options):
        is_progress = isinstance(event, JournalProcessed)
        arguments["records"] -= is_progress
        if is_progress and not arguments["records"] and arguments["dies"] == "before":
            os.kill(os.getpid(), signal.SIGKILL)
        super().send(event, *headers, **options)
        if is_progress and not arguments["records"]:
            self.confirm()
            os.kill(os.getpid(), signal.SIGKILL)

kafka = Kafka(bootstrap=arguments["bootstrap"], namespace=arguments["namespace"])
partition = desk.DeskPartition(kafka, arguments["partition"], [book_of()], Mortal(kafka))
for message in read_partition(kafka, JOURNAL, arguments["partition"], arguments["offset"]):
    decide_on(partition, [JournalFrame.of(message)])
"""


def once(found: dict[str, list[bytes]]) -> dict[str, list[bytes]]:
    return {topic: list(dict.fromkeys(lines)) for topic, lines in found.items()}


def duplicates(found: dict[str, list[bytes]]) -> int:
    return sum(count - 1 for lines in found.values() for count in Counter(lines).values())


@pytest.mark.nightly
@pytest.mark.parametrize("snapshot_every_ns", [0, 10**18])
def test_a_killed_desk_repeats_only_outputs_after_its_last_progress(kafka: Kafka, snapshot_every_ns: int) -> None:
    last = publish(kafka, HISTORY, 1)
    rng = Random(2)
    seqs = Counter(event.seq for event in expected() if TOPIC_OF[type(event)] in BY_BOOK)
    at = allowed = 0
    for dies in ("after", "before", "before", "after", "before"):
        records = rng.randint(5, 15)
        arguments: dict[str, object] = {
            "bootstrap": kafka.bootstrap,
            "namespace": kafka.namespace,
            "partition": PARTITION,
        }
        arguments |= {"dies": dies, "records": records, "snapshot_every_ns": snapshot_every_ns}
        arguments["offset"] = max(0, at - rng.randint(0, 4))  # the group's position lags behind what was processed
        child = subprocess.run([sys.executable, "-c", CHILD, json.dumps(arguments)], cwd=ROOT, check=False)
        assert child.returncode == -signal.SIGKILL
        at += records
        if dies == "before":
            at -= 1
            first = last[at - 1] if at else 0
            allowed += sum(seqs[seq] for seq in range(first + 1, last[at] + 1))
    process_all(kafka, at - 3)
    found = outputs(kafka)
    assert once(found) == by_topic(expected())
    assert duplicates(found) == allowed > 0


@pytest.mark.nightly
def test_a_desk_that_is_behind_reports_its_progress_once_for_all_records_of_a_fetch(kafka: Kafka) -> None:
    last = publish(kafka, HISTORY, 8)
    publisher = KafkaPublisher(kafka)
    records = [JournalFrame.of(message) for message in read_partition(kafka, JOURNAL, PARTITION, 0)]
    desk = DeskPartition(kafka, PARTITION, [HISTORY.book], publisher)
    decide_on(desk, records[:10])
    decide_on(desk, records[10:])
    assert outputs(kafka) == by_topic(expected())
    publisher.confirm()
    reported = [decode_trusted(message.value() or b"").seq for message in read_partition(kafka, PROGRESS, PARTITION, 0)]
    assert reported == [last[9], last[-1]]
    process_all(kafka, 5)
    assert duplicates(outputs(kafka)) == 0


def test_a_restarted_desk_resends_nothing_covered_by_its_progress(kafka: Kafka) -> None:
    last = publish(kafka, HISTORY, 3)
    process_all(kafka)
    before = outputs(kafka)
    assert before == by_topic(expected())
    desk = process_all(kafka, len(last) // 2)
    assert desk.runners[HISTORY.book.name].seq == last[-1]
    assert outputs(kafka) == before


@pytest.mark.sample(3)
@pytest.mark.parametrize("other", ["another version", "an older version", "damaged", "another journal"])
def test_a_desk_resends_all_outputs_if_the_progress_record_differs(kafka: Kafka, other: str) -> None:
    publish(kafka, HISTORY, 4)
    process_all(kafka)
    (*_, newest) = read_partition(kafka, PROGRESS, PARTITION, 0)
    progress = decode_trusted(newest.value() or b"")
    assert isinstance(progress, JournalProcessed)
    odd: dict[str, dict[str, Any]] = {
        "another version": {"orders": progress.orders + 1},
        "an older version": {"id": "the book and the entry alone"},
        "another journal": {"seq": progress.seq + 7},
    }
    value = encode(msgspec.structs.replace(progress, **odd[other])) if other in odd else b"{"
    producer = Producer(kafka.producer())
    producer.produce(kafka.name(PROGRESS), partition=PARTITION, key=newest.key(), value=value)
    producer.flush()
    process_all(kafka, 5)
    found = outputs(kafka)
    assert once(found) == by_topic(expected())
    again = sum(map(len, by_topic(expected()).values()))
    assert duplicates(found) == (0 if other == "damaged" else again)


def test_a_desk_ignores_the_progress_of_an_executor(kafka: Kafka) -> None:
    publish(kafka, HISTORY, 5)
    process_all(kafka)
    before = outputs(kafka)
    progress = build_progress_report("t", HISTORY.book.name, 1, HISTORY.journal[0].observed_at, role="executor")
    producer = Producer(kafka.producer())
    producer.produce(
        kafka.name(PROGRESS),
        partition=PARTITION,
        key=key_of(progress),
        value=encode(progress),
        headers=headers_of(progress),
    )
    producer.flush()
    process_all(kafka, 5)
    assert outputs(kafka) == before


def test_a_changed_book_publishes_its_new_decisions(kafka: Kafka) -> None:
    publish(kafka, HISTORY, 6)
    process_all(kafka)
    before = outputs(kafka)
    process_all(kafka, 5, mark_every_min=HISTORY.book.mark_every_min * 2)
    after = outputs(kafka)
    assert {topic: lines[: len(before[topic])] for topic, lines in after.items()} == before
    assert sum(map(len, after.values())) > sum(map(len, before.values()))


def test_a_new_desk_resumes_from_the_newest_snapshot(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    last = publish(kafka, HISTORY, 7)
    monkeypatch.setattr("quorum.streams.workers.desk.partition.SNAPSHOT_EVERY_NS", 0)
    producer = process_all(kafka).snapshots._producer
    assert producer is not None
    assert not producer.flush(PATIENCE_S)  # the desk does not wait for snapshots
    saved = [message.value() for message in read_partition(kafka, SNAPSHOTS, PARTITION, 0)]
    assert len(saved) > len(last) // 2
    reads: list[tuple[str, int]] = []

    def record_reads(kafka: Kafka, topic: str, partition: int, start: int, end: int | None = None) -> object:
        reads.append((topic, start))
        return read_partition(kafka, topic, partition, start, end)

    monkeypatch.setattr("quorum.streams.workers.desk.recovery.read_partition", record_reads)
    assert process_all(kafka).next_offset == len(last)
    assert [start for topic, start in reads if topic == JOURNAL] == [len(last)]
    assert duplicates(outputs(kafka)) == 0


@pytest.mark.nightly
def test_a_round_of_snapshots_reaches_every_book_a_few_at_a_time(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.streams.workers.desk.partition.SNAPSHOT_EVERY_NS", 0)
    names = [name for name in map("b{}".format, range(99)) if partition_of(name) == PARTITION][: SNAPSHOTS_AT_ONCE + 1]
    books = [msgspec.structs.replace(HISTORY.book, name=name) for name in names]
    desk = DeskPartition(kafka, PARTITION, books, KafkaPublisher(kafka))
    for offset in range(2):
        decide_on(desk, [JournalFrame(PARTITION, offset, b"", frame_headers(SequencerCheckpoint(), 0))])
    desk.snapshots.finish()
    assert [(each.key() or b"").decode() for each in read_partition(kafka, SNAPSHOTS, PARTITION, 0)] == sorted(names)


def test_a_new_desk_does_not_restart_a_retired_book(kafka: Kafka) -> None:
    settings = settings_of(msgspec.structs.replace(HISTORY.book, name=NEIGHBOR))
    begin = make_input(BookChangeRequested, 0, NEIGHBOR, operator="ann", settings=settings)
    producer = Producer(kafka.producer())
    line = encode(msgspec.structs.replace(begin, book=NEIGHBOR, seq=1))
    headers = frame_headers(SequencerCheckpoint({NEIGHBOR: 1}, {}), 1)
    producer.produce(kafka.name(JOURNAL), partition=PARTITION, value=line, headers=headers)
    producer.flush()
    last = publish(kafka, HISTORY, 1)
    desk = process_all(kafka, start=len(last))
    assert desk.runners.keys() == {HISTORY.book.name}
    assert list(read_partition(kafka, BOOKS, PARTITION, 0)) == []


def test_a_desk_that_regains_a_partition_takes_over_its_new_books(kafka: Kafka) -> None:
    settings = settings_of(msgspec.structs.replace(HISTORY.book, name=NEIGHBOR))
    begin = make_input(BookChangeRequested, 0, NEIGHBOR, operator="ann", settings=settings)
    events = [begin, *map(clock, range(1, 5))]
    entries = [msgspec.structs.replace(event, book=NEIGHBOR, seq=seq) for seq, event in enumerate(events, start=1)]
    producer = Producer(kafka.producer())
    first, second = (DeskPartition(kafka, PARTITION, (), KafkaPublisher(kafka)) for _ in range(2))
    desks = [first, second, second, second, first, first]
    for seq, line in enumerate([b"", *map(encode, entries)]):  # the first record contains only a refusal's position
        headers = frame_headers(SequencerCheckpoint({NEIGHBOR: seq} if seq else {}, {}), int(bool(line)))
        producer.produce(kafka.name(JOURNAL), partition=PARTITION, value=line, headers=headers)
        producer.flush()
        decide_on(desks[seq], [JournalFrame(PARTITION, seq, line, headers)])
    assert first.runners[NEIGHBOR].seq == len(entries)
