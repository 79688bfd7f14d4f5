"""A commit returns before the broker has written its markers, so its records become readable a moment later."""

from confluent_kafka import IsolationLevel

from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.patience import PATIENCE_S, wait_for


def wait_for_commits(kafka: Kafka, *topics: str) -> None:
    """Wait until every transaction that has written to these topics so far has ended for readers too."""
    places = [(topic.name, n) for topic in TOPICS if topic.name in topics for n in range(topic.partitions)]
    written = bounds_of(kafka, places, PATIENCE_S, IsolationLevel.READ_UNCOMMITTED)
    wait_for(lambda: all(end >= written[place][1] for place, (_, end) in bounds_of(kafka, places, PATIENCE_S).items()))
