"""Lets readers continue at the end of restored topics, where they would otherwise start again at the first record."""

import time
from collections import deque
from collections.abc import Collection
from contextlib import closing

from confluent_kafka import KafkaException, TopicPartition

from quorum.lake.restoring.writer import MIN_GAP, Writer
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import ACCOUNTS, CONTROL, FILLS, JOURNAL, PAPER_FILLS, REQUESTS
from quorum.streams.transports.kafka.admin import add_partitions
from quorum.streams.transports.kafka.cluster import wait_until
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.permissions import GROUPS
from quorum.streams.transports.kafka.reading import Reader, newest_checkpoint
from quorum.streams.transports.kafka.settings import SESSION_MS, Kafka
from quorum.streams.transports.kafka.wire import PartitionId, partitions_of
from quorum.streams.workers.sequencer.intake import PUBLIC

OPEN_NS = 5 * NS_PER_MIN
"""Age in ns up to which a question for the models is asked again after a restore."""


def move_readers(kafka: Kafka, topics: Collection[str]) -> None:
    """Prepare topics that were restored from a lake, so that their readers do not start again at the first record.

    Input topics are padded up to the offsets that the sequencers had reached, except those whose loss must be noticed,
    such as `fills` and `control`. Gateways are moved past old questions. Raises KafkaError if Kafka refuses.
    """
    _extend_inputs(kafka, topics)
    if REQUESTS in topics:
        _skip_old_questions(kafka)


def _extend_inputs(kafka: Kafka, topics: Collection[str]) -> None:
    """Extend the restored `topics` with a gap, up to where the journal has read them. It has what the lake lacks.

    Executors and operators must learn that `fills` or `control` has lost records, so those stay short. So does
    `paper-fills` if the accounts have survived.
    """
    extended = set(topics) - {FILLS, CONTROL} - (set() if ACCOUNTS in topics else {PAPER_FILLS})
    read: dict[PartitionId, int] = {}
    journals = [n for (_, n), (_, high) in bounds_of(kafka, partitions_of([JOURNAL])).items() if high]
    for position in (newest_checkpoint(kafka, n) for n in journals):
        for topic in extended.intersection(position.offsets):
            for n, offset in position.offsets[topic].items():
                read[topic, int(n)] = max(offset, read.get((topic, int(n)), 0))
    add_partitions(kafka, read)
    for place, (_, high) in bounds_of(kafka, read).items() if read else ():
        if high < read[place] and place[0] not in PUBLIC:  # there, a sequencer goes to the end by itself
            with closing(Writer(kafka, *place, high)) as writer:
                deque(writer.write([], max(read[place], high + MIN_GAP)), 0)


def _skip_old_questions(kafka: Kafka) -> None:
    """Move the gateways past the questions that no book waits for."""
    starts = {place: high for place, (_, high) in bounds_of(kafka, partitions_of([REQUESTS])).items() if high}
    if not starts:
        return
    (group,) = GROUPS["gateway"]
    refusals = list[str]()
    with Reader(kafka, group=group) as reader:
        starts |= reader.offsets_at(dict.fromkeys(starts, (time.time_ns() - OPEN_NS) // NS_PER_MS))
        offsets = [TopicPartition(kafka.name(topic), n, at) for (topic, n), at in starts.items()]

        def commit() -> bool:
            try:
                reader.client.commit(offsets=offsets, asynchronous=False)
            except KafkaException as error:
                refusals.append(error.args[0].str())
                return False
            return True

        if not wait_until(commit, 2 * SESSION_MS / 1000):  # a gateway that has just stopped is still a member
            raise KafkaError(
                f"the offsets of group {kafka.name(group)} cannot be set ({refusals[-1]}); stop all gateways, and"
                " repeat the command as the cluster's administrator"
            )
