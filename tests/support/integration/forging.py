"""Writes records that no role has sent."""

from confluent_kafka import Producer

from quorum.streams.transports.kafka.settings import Kafka


def forge(kafka: Kafka, topic: str, partition: int, *values: bytes) -> None:
    """Write raw records, as any producer can."""
    producer = Producer(kafka.producer())
    for value in values:
        producer.produce(kafka.name(topic), value=value, partition=partition)
    producer.flush()
