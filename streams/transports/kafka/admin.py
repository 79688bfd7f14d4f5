"""Creates the topics of the topic table on a cluster.

Idempotent: existing topics remain as they are, and are rejected if the workers could not use them.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from concurrent.futures import Future
from logging import INFO, WARNING, getLogger

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclOperation,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourceType,
)

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.cluster import CHANGE_TIMEOUT_S, Cluster
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.permissions import TOPIC, Right, denied
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from quorum.streams.transports.kafka.topic_check import wanted_replicas
from quorum.streams.transports.kafka.topic_rules import REPLICAS, planned
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, PartitionId

log = getLogger("quorum.topics")


def create_topics(kafka: Kafka) -> list[str]:
    """Create the missing topics and return their names once all of them are usable.

    Raises KafkaError if no broker answers, if one refuses, or if a topic lacks partitions that books are
    assigned to.
    """
    cluster = Cluster(kafka)
    existing, brokers = cluster.partitions()
    _check_partitions(kafka, existing)
    created: list[str] = []
    if absent := cluster.missing(existing):
        replicas = _replicas(kafka, cluster, brokers, kafka.name(absent[0].name))
        plans = [planned(kafka, topic, replicas) for topic in absent]
        missing = [NewTopic(each.name, each.partitions, replicas, config=each.config) for each in plans]
        answers = cluster.admin.create_topics(missing, operation_timeout=CHANGE_TIMEOUT_S)
        created = [name for name, answer in answers.items() if _confirm(kafka, cluster, "create", name, answer)]
        cluster.await_change("topics", lambda: all(map(cluster.partitions()[0].get, answers)))
        existing, _ = cluster.partitions()
        _check_partitions(kafka, existing)  # another worker may have created some meanwhile
    _await_leaders(kafka, existing)
    return created


def _replicas(kafka: Kafka, cluster: Cluster, brokers: int, absent: str) -> int:
    """Return the number of replicas for new topics. Brokers that are down count, and get their copies later.

    Clients see only the brokers that are up, so a trial with the name of an `absent` topic shows if there are others.
    """
    replicas = wanted_replicas(kafka, brokers)
    if kafka.replicas or replicas > 1:
        return replicas
    error = cluster.admin.create_topics([NewTopic(absent, 1, 2)], validate_only=True)[absent].exception()
    if error is None:
        return REPLICAS
    level = INFO if kafka.brokers[0].startswith(("127.", "localhost:")) else WARNING
    log.log(level, "the cluster has a single broker, so new topics get one replica, and are lost with its disk")
    return 1


def add_partitions(kafka: Kafka, places: Iterable[PartitionId]) -> None:
    """Enlarge existing topics until they have these partitions. Raises KafkaError if the brokers refuse."""
    cluster = Cluster(kafka)
    existing, _ = cluster.partitions()
    last = {topic: n for topic, n in sorted(places) if n >= existing[kafka.name(topic)]}
    if not last:
        return
    counts = {kafka.name(topic): n + 1 for topic, n in last.items()}
    wanted = [NewPartitions(name, count) for name, count in counts.items()]
    for name, answer in cluster.admin.create_partitions(wanted, operation_timeout=CHANGE_TIMEOUT_S).items():
        cluster.confirm(f"raise topic {name} to {counts[name]} partitions", answer)
    cluster.await_change("topics", lambda: counts.items() <= cluster.partitions()[0].items())
    bounds_of(kafka, [(topic, n) for topic in last for n in range(last[topic] + 1)], CHANGE_TIMEOUT_S)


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
    meanings = {"TOPIC_AUTHORIZATION_FAILED": denial, "TOPIC_ALREADY_EXISTS": "", "UNKNOWN_TOPIC_OR_PART": ""}
    error = answer.exception() if verb == "create" else None
    if isinstance(error, KafkaException):
        refused = f"Kafka at {kafka.bootstrap} did not create topic {name}: {error.args[0].str().rstrip('.')}"
        by_hand = "or have the topics created from `quorum ops acl --print-topics` (docs/kafka.md)"
        limits = f"{refused}; set {ENVIRONMENT}MAX_MESSAGE_BYTES, _REPLICAS or _RETENTION_DAYS to what it allows"
        meanings |= {
            "TOPIC_AUTHORIZATION_FAILED": f"{denial}, {by_hand}",
            "INVALID_REPLICATION_FACTOR": f"{refused}; start all brokers, or choose fewer in {ENVIRONMENT}REPLICAS",
            **dict.fromkeys(("POLICY_VIOLATION", "INVALID_CONFIG"), f"{limits}, {by_hand}"),
        }
    return cluster.confirm(f"{verb} topic {name}", answer, **meanings)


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
    place = TopicPartition(kafka.name(topic), partition, offset)
    cluster = Cluster(kafka)
    for answer in cluster.admin.delete_records([place]).values():
        cluster.confirm(f"trim {place.topic}/{partition}", answer)


def _await_leaders(kafka: Kafka, existing: Container[str]) -> None:
    """Wait until every partition accepts records. Raises KafkaError if one does not in time.

    A new partition rejects records for a moment. If a producer has several in flight and a later one is accepted first,
    the broker treats the earlier ones as duplicates when they are retried: they are lost, but reported as delivered.
    """
    topics = [topic for topic in PARTITIONS_OF if kafka.name(topic) in existing]
    bounds_of(kafka, current_partitions(kafka, topics, CHANGE_TIMEOUT_S), CHANGE_TIMEOUT_S)


def _check_partitions(kafka: Kafka, existing: Mapping[str, int]) -> None:
    needed = {kafka.name(topic.name): topic.partitions for topic in TOPICS if not topic.is_spread}
    few = [
        f"{name} has {existing[name]} and needs {partitions}"
        for name, partitions in needed.items()
        if name in existing and existing[name] < partitions
    ]
    if few:
        raise KafkaError(
            f"topics have too few partitions ({'; '.join(few)}); add the others with "
            "`kafka-topics.sh --alter --topic NAME --partitions NUMBER`"
        )
