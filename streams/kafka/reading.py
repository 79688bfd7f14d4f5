"""Reads records back from a topic: a range of offsets, or the newest records."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from logging import getLogger
from typing import cast

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition
from confluent_kafka import KafkaError as Code

from quorum.schemas.errors import KafkaError
from quorum.schemas.events.operations import JournalProcessed
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.records import position_of, read_own
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import JOURNAL, PROGRESS, Position

TIMEOUT_S = 30.0
SILENCE_S = 15.0
RETRY_S = 0.1
LEADERLESS = (Code.NOT_LEADER_FOR_PARTITION, Code.LEADER_NOT_AVAILABLE, Code.UNKNOWN_TOPIC_OR_PART)
MIN_BLOCK_OFFSETS = 64
"""Offsets searched first for the newest record. Each further block is eight times larger, up to `MAX_BLOCK_OFFSETS`."""
MAX_BLOCK_OFFSETS = 4096
"""Maximum number of offsets per block. A whole block is held in memory."""
log = getLogger("quorum.reading")


def blocked(topic: str, partition: int, offset: int) -> str:
    """Return the sentence about a partition that has records and delivers none."""
    advice = "check the broker and, if it works, see docs/runbook/lost-topic.md"
    return f"no records from {topic}/{partition} after offset {offset}; {advice}"


def read_to_end(kafka: Kafka, consumer: Consumer, starts: Mapping[tuple[str, int], int]) -> Iterator[list[Message]]:
    """Assign partitions at these offsets, and yield the consumer's records until each has been read to its end.

    The consumer must report the ends of partitions. A partition that stays silent although the broker answers is
    logged and left behind, so that it hides no other. Raises KafkaError if the cluster fails.
    """
    unfinished = {(kafka.name(topic), n): at for (topic, n), at in starts.items()}
    consumer.incremental_assign([TopicPartition(*place, at) for place, at in unfinished.items()])
    until = time.monotonic() + SILENCE_S
    while unfinished:
        messages, before = consumer.consume(1_000, RETRY_S / 2), dict(unfinished)
        for message in messages:
            place, error = (message.topic() or "", message.partition() or 0), message.error()
            if error is not None and error.code() != Code._PARTITION_EOF:  # noqa: SLF001 - the binding's own name
                raise KafkaError(f"Kafka at {kafka.bootstrap}: {place[0]}/{place[1]}: {error.str()}")
            if error is not None:
                unfinished.pop(place, None)
            elif place in unfinished:
                unfinished[place] = max(unfinished[place], (message.offset() or 0) + 1)
        yield [message for message in messages if message.error() is None]
        if unfinished != before:
            until = time.monotonic() + SILENCE_S
        elif time.monotonic() > until:
            bounds_of(kafka, starts)  # raises if the broker is at fault
            for place, at in unfinished.items():
                log.warning(blocked(*place, at))
            return


def read_back(kafka: Kafka, topic: str, partition: int, start: int, end: int | None = None) -> Iterator[Message]:
    """Yield the committed records in [start, end), or up to the current end. Raises KafkaError if none arrive."""
    consumer = Consumer(kafka.consumer("reader", enable_partition_eof=True) | {"auto.offset.reset": "earliest"})
    try:
        consumer.assign([TopicPartition(kafka.name(topic), partition, start)])
        while end is None or start < end:
            message = consumer.poll(TIMEOUT_S)
            if message is None:
                raise KafkaError(blocked(kafka.name(topic), partition, start))
            error = message.error()
            if error is not None:
                if error.code() == Code._PARTITION_EOF:  # noqa: SLF001 - the binding's own name for it
                    return
                raise KafkaException(error)
            start = cast("int", message.offset()) + 1
            if end is None or start <= end:
                yield message
    finally:
        consumer.close()


def bounds(kafka: Kafka, topic: str, partition: int) -> tuple[int, int]:
    """Return the first available offset and the next one to be written."""
    consumer = Consumer(kafka.consumer("reader"))
    end = time.monotonic() + TIMEOUT_S
    try:
        while True:
            try:
                return consumer.get_watermark_offsets(TopicPartition(kafka.name(topic), partition), TIMEOUT_S)
            except KafkaException as error:  # a new topic has no leader yet
                if error.args[0].code() not in LEADERLESS or time.monotonic() > end:
                    raise
            time.sleep(RETRY_S)
    finally:
        consumer.close()


def newest_position(kafka: Kafka, partition: int) -> Position:
    """Return how far a journal partition has come, according to its sequencer's newest record."""
    for block in newest_first(kafka, JOURNAL, partition):
        for message in reversed(block):
            if (position := position_of(message)) is not None:
                return position
    return Position()


def newest_first(kafka: Kafka, topic: str, partition: int, end: int | None = None) -> Iterator[list[Message]]:
    """Yield the committed records before `end` in blocks, newest block first. Records within a block are in order."""
    low, high = bounds(kafka, topic, partition)
    high = high if end is None else min(high, end)
    size = MIN_BLOCK_OFFSETS
    while high > low:
        start = max(low, high - size)
        yield list(read_back(kafka, topic, partition, start, high))
        high, size = start, min(size * 8, MAX_BLOCK_OFFSETS)


MAX_PROGRESS_BLOCKS = 4
"""Number of blocks of progress records, about 8,800 offsets, searched for a book's newest one."""


def newest_progress(kafka: Kafka, partition: int, books: Iterable[str]) -> dict[str, JournalProcessed]:
    """Return the desk's newest progress for each book. Books without recent progress are left out."""
    missing = set(books)
    newest: dict[str, JournalProcessed] = {}
    for block in islice(newest_first(kafka, PROGRESS, partition), MAX_PROGRESS_BLOCKS):
        for message in reversed(block):
            progress = read_own(message, JournalProcessed)
            if progress is not None and progress.key in missing:  # only the desk uses the book's name as key
                newest[progress.key] = progress
                missing.remove(progress.key)
        if not missing:
            break
    return newest
