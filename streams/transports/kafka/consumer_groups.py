"""Asks the brokers about consumer groups, without joining one. Groups and topics are named without the namespace."""

from collections.abc import Collection

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import ConsumerGroupDescription

from quorum.streams.transports.kafka.cluster import DESCRIBE_TIMEOUT_S, Cluster
from quorum.streams.transports.kafka.permissions import ARCHIVER_GROUP, LAKE_GROUP_PREFIX
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId


def describe_group(kafka: Kafka, cluster: Cluster, group: str) -> ConsumerGroupDescription:
    """Return a group's state and members. Raises KafkaException."""
    answers = cluster.admin.describe_consumer_groups([kafka.name(group)], request_timeout=DESCRIBE_TIMEOUT_S)
    description: ConsumerGroupDescription = answers[kafka.name(group)].result()
    return description


def group_commits(kafka: Kafka, group: str, places: Collection[PartitionId]) -> dict[PartitionId, TopicPartition]:
    """Return what a group has committed in those of these partitions where it has. Raises KafkaException."""
    if not places:
        return {}
    # The admin client has such a request too, but it can crash the process while the group has no coordinator.
    with Reader(kafka, group=group) as reader:
        return {place: commit for place, commit in reader.committed(places).items() if commit.offset >= 0}


def lake_groups(kafka: Kafka, cluster: Cluster) -> list[str]:
    """Return the archivers' groups that Kafka knows, one for each lake. Raises KafkaException."""
    listing = cluster.admin.list_consumer_groups(request_timeout=DESCRIBE_TIMEOUT_S).result()
    if listing.errors:  # each broker lists only the groups that it coordinates
        raise KafkaException(listing.errors[0])
    return sorted(
        group.group_id.removeprefix(kafka.namespace)
        for group in listing.valid
        if group.group_id == kafka.name(ARCHIVER_GROUP) or group.group_id.startswith(kafka.name(LAKE_GROUP_PREFIX))
    )
