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
from quorum.streams.transports.kafka.permissions import TOPIC, Right, missing_rights_message
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from quorum.streams.transports.kafka.topic_check import wanted_replicas
from quorum.streams.transports.kafka.topic_rules import REPLICAS, plan_topic
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, PartitionId

log = getLogger("quorum.topics")


def create_topics(kafka: Kafka) -> list[str]:
    """Create the missing topics and return their names once all of them are usable.

    Raises KafkaError if no broker answers, if one refuses, or if a topic lacks partitions that books are
    assigned to.
    """
    cluster = Cluster(kafka)
    metadata = cluster.metadata()
    broker_count = len(metadata.brokers)
    partition_counts = {name: len(topic.partitions) for name, topic in metadata.topics.items()}
    _require_enough_partitions(kafka, partition_counts)

    created: list[str] = []
    if missing_topics := cluster.topics_to_create(partition_counts):
        replicas = _choose_replica_count(kafka, cluster, broker_count, kafka.name(missing_topics[0].name))
        plans = [plan_topic(kafka, topic, replicas) for topic in missing_topics]
        requests = [NewTopic(plan.name, plan.partitions, replicas, config=plan.config) for plan in plans]
        answers = cluster.admin.create_topics(requests, operation_timeout=CHANGE_TIMEOUT_S)
        for name, answer in answers.items():
            if _confirm_topic_change(kafka, cluster, "create", name, answer):
                created.append(name)

        # A new topic takes a moment to appear, with its partitions, in the brokers' metadata.
        requested_names = list(answers)
        cluster.await_change("topics", lambda: all(map(cluster.partition_counts().get, requested_names)))

        # Another worker may have created some of them meanwhile.
        partition_counts = cluster.partition_counts()
        _require_enough_partitions(kafka, partition_counts)

    _await_leaders(kafka, partition_counts)
    return created


def _choose_replica_count(kafka: Kafka, cluster: Cluster, live_broker_count: int, missing_topic: str) -> int:
    """Return the number of replicas for new topics. Brokers that are down count, and get their copies later."""
    replicas = wanted_replicas(kafka, live_broker_count)
    if kafka.replicas or replicas > 1:
        return replicas

    # Clients see only the brokers that are up. A dry run that asks for two replicas shows whether there are others.
    dry_run = cluster.admin.create_topics([NewTopic(missing_topic, 1, 2)], validate_only=True)
    if dry_run[missing_topic].exception() is None:
        return REPLICAS

    is_local = kafka.brokers[0].startswith(("127.", "localhost:"))  # where a single broker is to be expected
    level = INFO if is_local else WARNING
    log.log(level, "the cluster has a single broker, so new topics get one replica, and are lost with its disk")
    return 1


def add_partitions(kafka: Kafka, partition_ids: Iterable[PartitionId]) -> None:
    """Enlarge existing topics until they have these partitions. Raises KafkaError if the brokers refuse."""
    cluster = Cluster(kafka)
    current_counts = cluster.partition_counts()
    new_counts: dict[str, int] = {}
    for topic, partition in sorted(partition_ids):
        if partition >= current_counts[kafka.name(topic)]:
            new_counts[topic] = partition + 1
    if not new_counts:
        return

    count_by_name = {kafka.name(topic): count for topic, count in new_counts.items()}
    requests = [NewPartitions(name, count) for name, count in count_by_name.items()]
    for name, answer in cluster.admin.create_partitions(requests, operation_timeout=CHANGE_TIMEOUT_S).items():
        cluster.confirm(f"raise topic {name} to {count_by_name[name]} partitions", answer)
    cluster.await_change("topics", lambda: count_by_name.items() <= cluster.partition_counts().items())

    # Only a leader answers a request for offsets, so this waits until each partition has one.
    all_partitions = [(topic, partition) for topic, count in new_counts.items() for partition in range(count)]
    bounds_of(kafka, all_partitions, CHANGE_TIMEOUT_S)


def delete_topics(kafka: Kafka, topics: Iterable[str] = PARTITIONS_OF) -> list[str]:
    """Delete the namespace's topics, or only `topics`, and return their names once they are gone.

    Raises KafkaError for the live namespace, and if the brokers do not answer or refuse.
    """
    if not kafka.namespace:
        raise KafkaError("live topics, which have no namespace, are never deleted; set a namespace")
    cluster = Cluster(kafka)
    existing = cluster.partition_counts()
    deleted = [name for name in map(kafka.name, topics) if name in existing]
    if deleted:
        for name, answer in cluster.admin.delete_topics(deleted, operation_timeout=CHANGE_TIMEOUT_S).items():
            _confirm_topic_change(kafka, cluster, "delete", name, answer)
        cluster.await_change("topics", lambda: cluster.partition_counts().keys().isdisjoint(deleted))
    return deleted


def _confirm_topic_change(kafka: Kafka, cluster: Cluster, verb: str, name: str, answer: Future[None]) -> bool:
    """Wait for the answer to a request to create or delete (`verb`) a topic, and return whether that request did it.

    Another worker that starts at the same time may have been first, which is no error. For any other failure, raise
    KafkaError with its remedy.
    """
    not_permitted = missing_rights_message(kafka, [Right(TOPIC, name, AclOperation[verb.upper()])])
    message_by_error = {  # an empty message marks an error as harmless
        "TOPIC_AUTHORIZATION_FAILED": not_permitted,
        "TOPIC_ALREADY_EXISTS": "",
        "UNKNOWN_TOPIC_OR_PART": "",
    }

    # A cluster may limit who creates topics, and with which settings. Each such refusal gets its own advice.
    error = answer.exception() if verb == "create" else None
    if isinstance(error, KafkaException):
        not_created = f"Kafka at {kafka.bootstrap} did not create topic {name}: {error.args[0].str().rstrip('.')}"
        manual_remedy = "or have the topics created from `quorum ops acl --print-topics` (docs/kafka.md)"
        over_limits = (
            f"{not_created}; set {ENVIRONMENT}MAX_MESSAGE_BYTES, _REPLICAS or _RETENTION_DAYS to what it allows"
        )
        message_by_error |= {
            "TOPIC_AUTHORIZATION_FAILED": f"{not_permitted}, {manual_remedy}",
            "INVALID_REPLICATION_FACTOR": f"{not_created}; start all brokers, or choose fewer in {ENVIRONMENT}REPLICAS",
            **dict.fromkeys(("POLICY_VIOLATION", "INVALID_CONFIG"), f"{over_limits}, {manual_remedy}"),
        }
    return cluster.confirm(f"{verb} topic {name}", answer, **message_by_error)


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
    first_kept = TopicPartition(kafka.name(topic), partition, offset)
    cluster = Cluster(kafka)
    for answer in cluster.admin.delete_records([first_kept]).values():
        cluster.confirm(f"trim {first_kept.topic}/{partition}", answer)


def _await_leaders(kafka: Kafka, existing: Container[str]) -> None:
    """Wait until every partition accepts records. Raises KafkaError if one does not in time.

    A new partition rejects records for a moment. If a producer has several in flight and a later one is accepted first,
    the broker treats the earlier ones as duplicates when they are retried: they are lost, but reported as delivered.
    """
    topics = [topic for topic in PARTITIONS_OF if kafka.name(topic) in existing]

    # The offsets are not needed. Only a partition's leader answers this request, which is retried until each does.
    bounds_of(kafka, current_partitions(kafka, topics, CHANGE_TIMEOUT_S), CHANGE_TIMEOUT_S)


def _require_enough_partitions(kafka: Kafka, partition_counts: Mapping[str, int]) -> None:
    """Raise KafkaError if an existing topic lacks partitions to which books or keys are assigned.

    `partition_counts` has the existing topics by their names on the cluster. A topic whose records are spread over
    however many partitions it has, such as one of market data, works with any number.
    """
    needed_counts = {kafka.name(topic.name): topic.partitions for topic in TOPICS if not topic.is_spread}
    shortfalls = [
        f"{name} has {partition_counts[name]} and needs {needed_count}"
        for name, needed_count in needed_counts.items()
        if name in partition_counts and partition_counts[name] < needed_count
    ]
    if shortfalls:
        raise KafkaError(
            f"topics have too few partitions ({'; '.join(shortfalls)}); add the others with "
            "`kafka-topics.sh --alter --topic NAME --partitions NUMBER`"
        )
