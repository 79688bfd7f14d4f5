"""Events of the example producer enter the journal; duplicates count once and go to the dead letters."""

import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from confluent_kafka import Message, Producer

from quorum.schemas.codec import decode, decode_trusted
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.refusals import DUPLICATE
from quorum.schemas.topics import DEAD_LETTERS, JOURNAL, PARTITIONS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka, partition_of
from quorum.streams.transports.kafka.wire import unpack
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from tests.support.integration.commits import wait_for_commits
from tests.support.integration.session import ROOT, write_live_book
from tests.support.patience import is_reached

pytestmark = pytest.mark.nightly

INSTRUMENT = "BTC/USD@synthetic"
COUNT = 8


def produce(kafka: Kafka, *arguments: str) -> None:
    connection = {"BOOTSTRAP": kafka.bootstrap, "NAMESPACE": kafka.namespace}
    command = [sys.executable, "examples/produce_ticks.py", INSTRUMENT, *arguments]
    environment = {**os.environ, **{ENVIRONMENT + name: value for name, value in connection.items()}}
    subprocess.run(command, cwd=ROOT, env=environment, check=True)


def written(kafka: Kafka, topic: str) -> list[Message]:
    return [message for n in range(PARTITIONS) for message in read_partition(kafka, topic, n, 0)]


def letters(kafka: Kafka) -> list[RecordRefused]:
    found = [decode(message.value() or b"") for message in read_partition(kafka, DEAD_LETTERS, 0, 0)]
    return [letter for letter in found if isinstance(letter, RecordRefused)]


@pytest.mark.parametrize(
    ("topic", "kind", "arguments"),
    [("ticks", "TradeTicked", (f"{COUNT}",)), ("bars", "BarClosed", ("2", "--bars", "1"))],
)
def test_events_of_the_example_producer_enter_the_journal_once(
    kafka: Kafka, tmp_path: Path, topic: str, kind: str, arguments: tuple[str, ...]
) -> None:
    produce(kafka, *arguments)
    sent = written(kafka, topic)
    assert len(sent) == int(arguments[0])
    assert len({message.partition() for message in sent}) == 1
    assert {message.key() for message in sent} == {INSTRUMENT.encode()}
    producer = Producer(kafka.producer())
    producer.produce(kafka.name(topic), key=sent[0].key(), value=sent[0].value())
    producer.flush()

    book = write_live_book(tmp_path / "b.yaml", "alpha", [INSTRUMENT])
    sequencer = Sequencer(kafka, partition_of(book.name), Registry(KafkaLog(kafka), [book]), start="earliest")
    stop = threading.Event()
    running = threading.Thread(target=sequencer.run, args=(stop,))
    running.start()
    is_reached(lambda: sequencer.refused_count > 0)
    stop.set()
    running.join()
    wait_for_commits(kafka, JOURNAL, DEAD_LETTERS)
    journal = read_partition(kafka, JOURNAL, partition_of(book.name), 0)
    entries = [decode_trusted(line) for record in journal for line in unpack(record.value() or b"")]
    assert [entry.id for entry in entries if type(entry).__name__ == kind] == [
        decode(message.value() or b"").id for message in sent
    ]
    (letter,) = letters(kafka)
    assert letter.code == DUPLICATE
    assert letter.payload == sent[0].value()
