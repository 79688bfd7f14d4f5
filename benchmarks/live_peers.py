"""The baseline of the live path: two bare steps that consume and produce in transactions, and decide nothing.

`python -m benchmarks.live_peers journal` copies ticks and bars to the journal, and `orders` copies its bars on.
A producer that begins right after its last commit is told to retry, by default after 100 ms. So the steps take turns
with as many producers as the sequencer does, and retry at once.
"""

import sys
from itertools import cycle

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from benchmarks.live_load import LOAD
from quorum.schemas.topics import PARTITIONS
from quorum.streams.transports.kafka.settings import kafka_from, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions
from quorum.streams.workers.sequencer.writer import PRODUCERS

SOURCES = {"journal": ("ticks", "bars"), "orders": ("journal",)}


def forward(target: str) -> None:
    """Commit what has arrived together with its offsets, until the process is killed."""
    kafka = kafka_from()
    dropped = LOAD.encode() if target == "orders" else None
    topic = kafka.name(target)
    partition = partition_of("bench")
    consumer = Consumer(kafka.consumer(target))
    producers = cycle([open_transactions(kafka, f"{target}-{n}", retry_backoff_ms=1) for n in range(PRODUCERS)])
    places = [
        TopicPartition(kafka.name(each), n, OFFSET_BEGINNING) for each in SOURCES[target] for n in range(PARTITIONS)
    ]
    consumer.assign(places)
    while True:
        if (first := consumer.poll(1.0)) is None or first.error():
            continue
        producer = next(producers)
        producer.begin_transaction()
        for message in (first, *consumer.consume(10_000, 0)):
            if message.key() != dropped:
                producer.produce(topic, key=message.key(), value=message.value(), partition=partition)
        producer.send_offsets_to_transaction(consumer.position(places), consumer.consumer_group_metadata())
        producer.commit_transaction()


if __name__ == "__main__":
    forward(sys.argv[1])
