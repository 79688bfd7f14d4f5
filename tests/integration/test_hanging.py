"""Apache Kafka lets a new writer end its predecessor's hanging transaction, as the simulated cluster does."""

import time
from contextlib import closing

from confluent_kafka.admin import NewTopic

from deploy.kafka.broker import Broker
from quorum.schemas.topics import JOURNAL, PARTITIONS
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.hanging import end_hanging_transactions
from quorum.streams.transports.kafka.reading import await_commits, read_hidden, read_journal, read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.workers.sequencer.writer import Journal

BOOK = "alpha"
KEPT = partition_of(BOOK)
DROPPED = (KEPT + 1) % PARTITIONS
MARKER_BYTES = 78


def lose_last_marker(broker: Broker, partition: int) -> None:
    """Cut the last marker off a stopped broker's partition, and delete what the broker has derived from the log."""
    folder = broker.folder / "data" / f"{JOURNAL}-{partition}"
    [segment] = folder.glob("*.log")
    segment.write_bytes(segment.read_bytes()[:-MARKER_BYTES])
    for derived in [*folder.glob("*.snapshot"), *folder.glob("*index")]:
        derived.unlink()


def write_clock_events(kafka: Kafka, how_many: int) -> None:
    with closing(Journal(kafka, KEPT)) as journal:
        journal.open()
        for _ in range(how_many):
            journal.write([journal.next_record(journal.clock_event(BOOK, time.time_ns()), BOOK)])
    await_commits(kafka, JOURNAL, KEPT)


def test_a_new_writer_commits_or_aborts_what_a_restart_has_left_hanging(make_broker, monkeypatch) -> None:
    broker = make_broker()
    kafka = Kafka(bootstrap=broker.bootstrap)
    cluster = Cluster(kafka)
    cluster.admin.create_topics([NewTopic(JOURNAL, PARTITIONS, 1)])[JOURNAL].result()
    write_clock_events(kafka, 2)
    with transaction(open_transactions(kafka, "other")) as producer:
        producer.produce(JOURNAL, b"dropped", partition=DROPPED)
    open_transactions(kafka, "other")  # waits until the coordinator has finished the transaction

    broker.stop()
    lose_last_marker(broker, KEPT)
    lose_last_marker(broker, DROPPED)
    broker.start()
    assert [len(list(read_hidden(kafka, JOURNAL, partition))) for partition in (KEPT, DROPPED)] == [1, 1]

    monkeypatch.setattr("quorum.streams.transports.kafka.hanging.HANGING_S", 0.5)  # both are known to hang
    write_clock_events(kafka, 1)
    assert [record.seq for records in read_journal(kafka, BOOK) for record in records] == [1, 2, 3]

    successor = open_transactions(kafka, "other")
    end_hanging_transactions(kafka, [successor], JOURNAL, DROPPED, should_commit=lambda: False)
    assert list(read_partition(kafka, JOURNAL, DROPPED, 0)) == list(read_hidden(kafka, JOURNAL, DROPPED)) == []
