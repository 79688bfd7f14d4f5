"""Creates the topics of the topic table on a cluster.

Idempotent: existing topics remain as they are, and are rejected if the workers could not use them. Topics in a
namespace keep all records, because rehearsals write old records, which retention would delete immediately.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Container, Mapping, Sequence
from concurrent.futures import Future

from confluent_kafka import KafkaError as Code
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclOperation,
    AlterConfigOpType,
    ClusterMetadata,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourceType,
)

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import TOPICS, Topic
from quorum.streams.kafka.denials import denied
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.permissions import TOPIC, Right
from quorum.streams.kafka.settings import MAX_MESSAGE_BYTES, Kafka
from quorum.streams.kafka.unreachable import AdminConnection
from quorum.streams.kafka.wire import ACCOUNTS, JOURNAL, SNAPSHOTS

MS_PER_DAY = 86_400_000
MAX_REPLICATION = 3
MIN_COMPACTION_LAG_MS = 3_600_000
"""Minimum age of a record before compaction, in ms.

A desk may restart at a position before the newest snapshot and then needs an older one.
"""
COMPACTED_SEGMENT_BYTES = 64 << 20
"""Segment size of compacted topics, in bytes. Compaction skips the newest segment, which is 1 GiB by default."""
REQUEST_TIMEOUT_S = 15.0
CHANGE_TIMEOUT_S = 60.0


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
        NewTopic(
            kafka.name(topic.name),
            num_partitions=topic.partitions,
            replication_factor=replicas,
            config=_config(kafka, topic, replicas),
        )
        for topic in cluster.missing(existing)
    ]
    created: list[str] = []
    if missing:
        created = cluster.finish("create", cluster.admin.create_topics(missing, operation_timeout=CHANGE_TIMEOUT_S))
        cluster.wait_until(lambda now: all(now.get(new.topic) for new in missing))
        existing, _ = cluster.partitions()
        _check_partitions(kafka, existing)  # another worker may have created some meanwhile
    _await_leaders(kafka, existing)
    return created


def delete_topics(kafka: Kafka) -> list[str]:
    """Delete the namespace's topics with all their records, and return their names once they are gone.

    Raises KafkaError for the live namespace, and if the brokers do not answer or refuse.
    """
    if not kafka.namespace:
        raise KafkaError("live topics, which have no namespace, are never deleted; set a namespace")
    cluster = Cluster(kafka)
    existing, _ = cluster.partitions()
    deleted = [name for topic in TOPICS if (name := kafka.name(topic.name)) in existing]
    if deleted:
        cluster.finish("delete", cluster.admin.delete_topics(deleted, operation_timeout=CHANGE_TIMEOUT_S))
        cluster.wait_until(lambda now: now.keys().isdisjoint(deleted))
    return deleted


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
        try:
            answer.result(CHANGE_TIMEOUT_S)
        except KafkaException as error:
            raise KafkaError(f"Kafka did not change topic {resource.name}: {error.args[0].str()}") from None


def trim(kafka: Kafka, topic: str, partition: int, offset: int) -> None:
    """Delete a partition's records before an offset. Raises KafkaError if the brokers refuse."""
    place, cluster = TopicPartition(kafka.name(topic), partition, offset), Cluster(kafka)
    for answer in cluster.admin.delete_records([place]).values():
        try:
            answer.result(CHANGE_TIMEOUT_S)
        except KafkaException as error:
            raise KafkaError(f"Kafka did not trim {place.topic}/{partition}: {error.args[0].str()}") from None


class Cluster:
    """An admin client that reports each problem in one sentence."""

    def __init__(self, kafka: Kafka) -> None:
        """Create the client; it connects with the first request."""
        self._kafka, self._connection = kafka, AdminConnection(kafka)
        self.admin = self._connection.admin

    def partitions(self) -> tuple[dict[str, int], int]:
        """Return the number of partitions of each topic, and the number of brokers."""
        found = self.metadata()
        return {name: len(topic.partitions) for name, topic in found.topics.items()}, len(found.brokers)

    def metadata(self) -> ClusterMetadata:
        """Return the cluster's metadata. Raises KafkaError if the cluster does not answer or refuses."""
        try:
            return self.admin.list_topics(timeout=REQUEST_TIMEOUT_S)
        except KafkaException as error:
            if refusal := self._connection.refusal():
                raise KafkaError(refusal) from None
            reason = self._connection.first_error() or error.args[0].str()
            raise KafkaError(
                f"no Kafka broker answers at {self._kafka.bootstrap} ({reason}); start one (`make kafka`), or check "
                "QUORUM_KAFKA_BOOTSTRAP and QUORUM_KAFKA_SECURITY"
            ) from None

    def missing(self, existing: Container[str]) -> list[Topic]:
        """Return the topics of the table that are not in `existing`, except those that this user may not see."""
        absent = {name: topic for topic in TOPICS if (name := self._kafka.name(topic.name)) not in existing}
        hidden = self._connection.hidden(absent) if absent else ()
        return [topic for name, topic in absent.items() if name not in hidden]

    def finish(self, verb: str, futures: Mapping[str, Future[None]]) -> list[str]:
        """Wait until a change of topics is confirmed. Return the names of the topics that this call has changed."""
        changed = []
        for name, future in futures.items():
            try:
                future.result()
                changed.append(name)
            except KafkaException as error:
                reason = error.args[0]
                # Another worker that starts at the same time may have made the same change.
                if reason.code() == Code.TOPIC_AUTHORIZATION_FAILED:
                    raise KafkaError(denied(self._kafka, [Right(TOPIC, name, AclOperation[verb.upper()])])) from None
                if reason.name() not in {"TOPIC_ALREADY_EXISTS", "UNKNOWN_TOPIC_OR_PART"}:
                    where = f"Kafka at {self._kafka.bootstrap}"
                    raise KafkaError(f"{where} did not {verb} topic {name}: {reason.str()}") from None
        return changed

    def wait_until(self, done: Callable[[Mapping[str, int]], bool]) -> None:
        """Wait until the brokers' metadata reflects the controller's changes."""
        until = time.monotonic() + CHANGE_TIMEOUT_S
        while not done(self.partitions()[0]):
            if time.monotonic() > until:
                raise KafkaError(
                    f"Kafka at {self._kafka.bootstrap} did not finish changing topics in {CHANGE_TIMEOUT_S:g} s"
                )
            time.sleep(0.05)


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
    if topic.name in {JOURNAL, SNAPSHOTS, ACCOUNTS}:
        config["max.message.bytes"] = str(MAX_MESSAGE_BYTES)
    return config


def _await_leaders(kafka: Kafka, existing: Container[str]) -> None:
    """Wait until every partition accepts records. Raises KafkaError if one does not in time.

    A new partition rejects records for a moment. If a producer has several in flight and a later one is accepted first,
    the broker treats the earlier ones as duplicates when they are retried: they are lost, but reported as delivered.
    """
    topics = [topic for topic in TOPICS if kafka.name(topic.name) in existing]
    bounds_of(kafka, [(topic.name, n) for topic in topics for n in range(topic.partitions)], CHANGE_TIMEOUT_S)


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
