"""The sequencer's reader of inputs, on a real broker."""

from contextlib import closing

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import PAPER_FILLS, TOPICS
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.sequencer import inputs
from quorum.streams.workers.sequencer.inputs import InputPartitions
from tests.support.integration.forging import forge
from tests.support.patience import PATIENCE_S, wait_for


def test_a_deleted_topic_is_noticed_and_read_again_from_its_start(
    kafka: Kafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inputs, "CHECK_EVERY_S", 0.2)
    topics = [topic for topic in TOPICS if topic.name == PAPER_FILLS]
    values = list[bytes | None]()

    def has_read(reader: InputPartitions, value: bytes) -> bool:
        values.extend(record.value for record in reader.poll(0.1))
        return value in values

    forge(kafka, PAPER_FILLS, 0, b"1", b"2", b"3")
    with closing(InputPartitions(kafka, topics, {}, "earliest")) as reader:
        wait_for(lambda: has_read(reader, b"3"))
        admin = AdminClient(kafka.client())
        name = kafka.name(PAPER_FILLS)
        admin.delete_topics([name])[name].result(PATIENCE_S)
        with pytest.raises((KafkaError, KafkaException)):  # the sequencer then starts again
            wait_for(lambda: has_read(reader, b"new"))
    wait_for(lambda: bool(create_topics(kafka)))
    forge(kafka, PAPER_FILLS, 0, b"new")
    with closing(InputPartitions(kafka, topics, {PAPER_FILLS: {"0": 3}}, "earliest")) as reader:
        wait_for(lambda: has_read(reader, b"new"))
