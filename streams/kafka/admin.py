"""Creates the topics of the topic table on a cluster.

Idempotent: existing topics remain as they are, and are rejected if the workers could not use them. Topics in a
namespace keep all records, because rehearsals write old records, which retention would delete immediately.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from concurrent.futures import Future

from confluent_kafka import TopicPartition
from confluent_kafka.admin import (
    AclOperation,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourceType,
)

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import ACCOUNTS, JOURNAL, SNAPSHOTS, STRATEGY_STATES, TOPICS, Topic
from quorum.streams.kafka.cluster import CHANGE_TIMEOUT_S, Cluster
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.permissions import TOPIC, Right, denied
from quorum.streams.kafka.settings import MAX_MESSAGE_BYTES, Kafka
from quorum.streams.kafka.wire import PARTITIONS_OF, places_of

MS_PER_DAY = 86_400_000
MAX_REPLICATION = 3
MIN_COMPACTION_LAG_MS = 3_600_000
"""Minimum age of a record before compaction, in ms.

A desk may restart at a position before the newest snapshot and then needs an older one.
"""
COMPACTED_SEGMENT_BYTES = 64 << 20
"""Segment size of compacted topics, in bytes. Compaction skips the newest segment, which is 1 GiB by default."""


def create_topics(kafka: Kafka, *, replication: int | None = None) -> list[str]:
    """Create the missing topics and return their names once all of them are usable.

    `replication` is the number of brokers that store each record; by default 3, or all brokers if there are fewer.
    Raises KafkaError if no broker answers, if one refuses, or if a topic does not have the table's number of
    partitions: workers would look for books in the wrong partition.
    """
    cluster = Cluster(kafka)
    existing, brokers = cluster.partitions()
    _check_partitions(kafka, existing)
    replicas = replication or min(MAX_REPLICATION, brokers)
    missing = [
        NewTopic(kafka.name(topic.name), topic.partitions, replicas, config=_config(kafka, topic, replicas))
        for topic in cluster.missing(existing)
    ]
    created: list[str] = []
    if missing:
        answers = cluster.admin.create_topics(missing, operation_timeout=CHANGE_TIMEOUT_S)
        created = [name for name, answer in answers.items() if _confirm(kafka, cluster, "create", name, answer)]
        cluster.await_change("topics", lambda: all(map(cluster.partitions()[0].get, answers)))
        existing, _ = cluster.partitions()
        _check_partitions(kafka, existing)  # another worker may have created some meanwhile
    _await_leaders(kafka, existing)
    return created


def delete_topics(kafka: Kafka, topics: Iterable[str] = PARTITIONS_OF) -> list[str]:
    """Delete the namespace's topics, or only `topics`, and return their names once they are gone.

    Raises KafkaError for the live namespace, and if the brokers do not answer or refuse.
    """
    if not kafka.namespace:
        raise KafkaError("live topics, which have no namespace, are never deleted; set a namespace")
    cluster = Cluster(kafka)
    existing, _ = cluster.partitions()
    deleted = [name for name in map(kafka.name, topics) if name in existing]
    if deleted:
        for name, answer in cluster.admin.delete_topics(deleted, operation_timeout=CHANGE_TIMEOUT_S).items():
            _confirm(kafka, cluster, "delete", name, answer)
        cluster.await_change("topics", lambda: cluster.partitions()[0].keys().isdisjoint(deleted))
    return deleted


def _confirm(kafka: Kafka, cluster: Cluster, verb: str, name: str, answer: Future[None]) -> bool:
    """Return whether this call has changed a topic. Another worker that starts at the same time may have been first."""
    denial = denied(kafka, [Right(TOPIC, name, AclOperation[verb.upper()])])
    harmless = {"TOPIC_ALREADY_EXISTS": "", "UNKNOWN_TOPIC_OR_PART": ""}
    return cluster.confirm(f"{verb} topic {name}", answer, TOPIC_AUTHORIZATION_FAILED=denial, **harmless)


def deployment(kafka: Kafka) -> str:
    """Return the unique name of a cluster and a namespace in it."""
    return f"{Cluster(kafka).metadata().cluster_id}/{kafka.namespace}"


def disable_retention(kafka: Kafka, topics: Sequence[str]) -> None:
    """Turn off time-based retention for topics. Raises KafkaError if the brokers refuse."""
    unlimited = [ConfigEntry("retention.ms", "-1", incremental_operation=AlterConfigOpType.SET)]
    resources = [
        ConfigResource(ResourceType.TOPIC, kafka.name(topic), incremental_configs=unlimited) for topic in topics
    ]
    cluster = Cluster(kafka)  # must outlive the answers: a client that is freed cancels its requests
    answers = cluster.admin.incremental_alter_configs(resources) if resources else {}
    for resource, answer in answers.items():
        cluster.confirm(f"change topic {resource.name}", answer)


def trim(kafka: Kafka, topic: str, partition: int, offset: int) -> None:
    """Delete a partition's records before an offset. Raises KafkaError if the brokers refuse."""
    place, cluster = TopicPartition(kafka.name(topic), partition, offset), Cluster(kafka)
    for answer in cluster.admin.delete_records([place]).values():
        cluster.confirm(f"trim {place.topic}/{partition}", answer)


def _config(kafka: Kafka, topic: Topic, replicas: int) -> dict[str, str]:
    is_unlimited = topic.retention_days < 0 or bool(kafka.namespace)
    config = {
        "retention.ms": "-1" if is_unlimited else str(topic.retention_days * MS_PER_DAY),
        "min.insync.replicas": str(max(1, replicas - 1)),
        # A broker accepts compressed batches that no client of ours can unpack, and that would block their partition
        # for good. It repacks those of another codec than this, and then applies its limit on size.
        "compression.type": "lz4" if topic.name == JOURNAL else "uncompressed",
    }
    if topic.compacted:
        config |= {
            "cleanup.policy": "compact",
            "min.compaction.lag.ms": str(MIN_COMPACTION_LAG_MS),
            "segment.bytes": str(COMPACTED_SEGMENT_BYTES),
        }
    if topic.name in {JOURNAL, SNAPSHOTS, STRATEGY_STATES, ACCOUNTS}:
        config["max.message.bytes"] = str(MAX_MESSAGE_BYTES)
    return config


def _await_leaders(kafka: Kafka, existing: Container[str]) -> None:
    """Wait until every partition accepts records. Raises KafkaError if one does not in time.

    A new partition rejects records for a moment. If a producer has several in flight and a later one is accepted first,
    the broker treats the earlier ones as duplicates when they are retried: they are lost, but reported as delivered.
    """
    bounds_of(kafka, places_of(topic for topic in PARTITIONS_OF if kafka.name(topic) in existing), CHANGE_TIMEOUT_S)


def _check_partitions(kafka: Kafka, existing: Mapping[str, int]) -> None:
    wrong = [
        f"{name} has {existing[name]}, not {topic.partitions}"
        for topic in TOPICS
        if existing.get(name := kafka.name(topic.name), topic.partitions) != topic.partitions
    ]
    if wrong:
        raise KafkaError(
            f"topics have the wrong number of partitions ({'; '.join(wrong)}); delete them "
            "if you do not need their records, or choose another QUORUM_KAFKA_NAMESPACE"
        )
