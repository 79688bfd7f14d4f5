"""Reads the alerts of a cluster."""

from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.transports.kafka.reading import (
    read_events,
)
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import partitions_of
from quorum.streams.workers.alerts.events import kind_of


def alerts(kafka: Kafka) -> list[tuple[str, str, str | None]]:
    found = (x for place in partitions_of([TOPIC_OF[AlertRaised]]) for x in read_events(kafka, *place, AlertRaised))
    return [(each.book, each.severity, kind_of(each)) for each in found]
