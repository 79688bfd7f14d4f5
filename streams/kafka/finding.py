"""Finds events on Kafka by reading topics backwards from the newest record, up to a limit of time or records."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeVar

from quorum.reports.explain.finding import Marks, Span
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.reading import newest_first
from quorum.streams.kafka.records import read_own
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.wire import places_of

E = TypeVar("E", bound=Event)
MAX_RECORDS = 500_000
"""Maximum number of records read back per partition. Older ones are looked up in the lake."""
MAX_DISORDER_NS = 10 * NS_PER_MIN
"""Maximum time in ns by which records of a partition are out of order."""


class OfKafka:
    """Finds events in the topics of a cluster."""

    where = "the cluster"

    def __init__(self, kafka: Kafka) -> None:
        """Check the connection. Raises KafkaError if the cluster does not answer."""
        self._kafka = kafka
        bounds_of(kafka, [("verdicts", 0)])

    def find(self, marks: Marks, span: Span | None, *types: type[E]) -> Iterator[E]:
        """Yield the events of these types that contain one of the marks, by partition, newest first."""
        for place in places_of([TOPIC_OF[types[0]]]):
            read = 0
            for block in newest_first(self._kafka, *place):
                marked = (each for each in reversed(block) if any(mark in (each.value() or b"") for mark in marks))
                yield from (event for each in marked if isinstance(event := read_own(each, Event), types))
                read += len(block)
                is_past = block and span is not None and block[0].timestamp()[1] * NS_PER_MS < span.lo - MAX_DISORDER_NS
                if read >= MAX_RECORDS or is_past:
                    break
