"""Asks Kafka for the first and end offsets of partitions. Unless stated, an end is that of the committed records."""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from confluent_kafka import IsolationLevel, KafkaException, TopicPartition
from confluent_kafka.admin import OffsetSpec

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import BOOKS
from quorum.streams.transports.kafka.cluster import TOPIC_ABSENT, TOPIC_NOT_AUTHORIZED, Cluster, missing_topics_error
from quorum.streams.transports.kafka.failover import offset_in_answer
from quorum.streams.transports.kafka.permissions import Right, missing_rights_message
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import GROWABLE_TOPICS, PARTITIONS_OF, PartitionId

TIMEOUT_S = 10.0
PROBE_TIMEOUT_S = 5.0
QUICK_TIMEOUT_S = 2.0
"""Seconds to wait for offsets that are asked for again soon."""


def current_partitions(kafka: Kafka, topics: Iterable[str], timeout_s: float = TIMEOUT_S) -> list[PartitionId]:
    """Return every partition of some topics that may have records, including added ones. Raises KafkaError."""
    partition_counts = {topic: PARTITIONS_OF[topic] for topic in topics}

    # Only the cluster knows how many partitions an operator has added. Other topics never use added ones.
    growable_topics = [topic for topic in partition_counts if topic in GROWABLE_TOPICS]
    if growable_topics:
        cluster = Cluster(kafka)

        def count_partitions(wait_s: float) -> dict[str, int]:
            descriptions = cluster.describe(growable_topics, wait_s)
            return {topic: len(description.result().partitions) for topic, description in descriptions.items()}

        try:
            partition_counts |= cluster.request_with_failover(count_partitions, timeout_s)
        except KafkaException as error:
            full_names = set(map(kafka.name, partition_counts))
            raise _why_no_offsets(kafka, cluster, full_names, error) from None

    return [(topic, partition) for topic, count in partition_counts.items() for partition in range(count)]


def bounds_of(
    kafka: Kafka,
    partition_ids: Iterable[PartitionId],
    timeout_s: float = TIMEOUT_S,
    level: IsolationLevel = IsolationLevel.READ_COMMITTED,
    *,
    reached: Mapping[PartitionId, int] | None = None,
) -> dict[PartitionId, tuple[int, int]]:
    """Return each partition's first available offset and the next one to be written. Raises KafkaError.

    Pass the offsets that partitions have `reached` before, if an earlier end would mean that records are lost. Such an
    end is asked for again, because a leader that was replaced answers from its stale log until it hears of that.
    """
    queries = {(topic, partition): TopicPartition(kafka.name(topic), partition) for topic, partition in partition_ids}
    cluster = Cluster(kafka)

    def fetch_offsets(spec: OffsetSpec, wait_s: float) -> dict[TopicPartition, int]:
        specs = dict.fromkeys(queries.values(), spec)
        answers = cluster.admin.list_offsets(specs, isolation_level=level, request_timeout=wait_s)
        return {query: offset_in_answer(answer) for query, answer in answers.items()}

    def fetch_bounds(wait_s: float) -> dict[PartitionId, tuple[int, int]]:
        starts = fetch_offsets(OffsetSpec.earliest(), wait_s)  # type: ignore[no-untyped-call]
        ends = fetch_offsets(OffsetSpec.latest(), wait_s)  # type: ignore[no-untyped-call]
        return {partition_id: (starts[query], ends[query]) for partition_id, query in queries.items()}

    def has_lost_nothing(bounds: Mapping[PartitionId, tuple[int, int]]) -> bool:
        return not reached or all(end >= reached.get(partition_id, 0) for partition_id, (_, end) in bounds.items())

    try:
        return cluster.repeat_until_expected(
            lambda: cluster.request_with_failover(fetch_bounds, timeout_s), has_lost_nothing
        )
    except KafkaException as error:
        topics = {query.topic for query in queries.values()}
        raise _why_no_offsets(kafka, cluster, topics, error) from None


def _why_no_offsets(kafka: Kafka, cluster: Cluster, topics: set[str], error: KafkaException) -> KafkaError:
    """Return why a request for the offsets of `topics` failed: a missing right or topic, the login, or no answer."""
    address = f"{kafka.bootstrap} (namespace {kafka.namespace!r})" if kafka.namespace else kafka.bootstrap
    error_codes = cluster.topic_errors(topics)
    if missing_rights := [Right.to_read(name) for name, code in error_codes.items() if code == TOPIC_NOT_AUTHORIZED]:
        return KafkaError(missing_rights_message(kafka, missing_rights))
    if absent_topics := [name for name, code in error_codes.items() if code == TOPIC_ABSENT]:
        return missing_topics_error(kafka, absent_topics)
    no_answer = (
        f"Kafka at {address} does not answer ({error.args[0].str()}); check that the broker runs, and that "
        "QUORUM_KAFKA_SECURITY matches"
    )
    return KafkaError(cluster.why_login_refused() or no_answer)


def why_unreachable(kafka: Kafka, topics: Iterable[str] = (BOOKS,)) -> str:
    """Return why topics cannot be used, or an empty string if they answer.

    This tells within seconds what a consumer or a producer would not report for 30 s.
    """
    try:
        bounds_of(kafka, [(topic, 0) for topic in topics], PROBE_TIMEOUT_S)
    except KafkaError as error:
        return str(error)
    return ""


def answered_offsets(
    kafka: Kafka,
    cluster: Cluster,
    partition_ids: Iterable[PartitionId],
    spec: OffsetSpec,
    level: IsolationLevel = IsolationLevel.READ_COMMITTED,
) -> dict[PartitionId, int]:
    """Return the offset that `spec` names in each partition, from one request. Those that fail are left out."""
    specs = {TopicPartition(kafka.name(topic), partition): spec for topic, partition in partition_ids}
    answers = cluster.admin.list_offsets(specs, isolation_level=level, request_timeout=QUICK_TIMEOUT_S) if specs else {}
    offsets = {}
    for query, answer in answers.items():
        with suppress(KafkaException):
            offsets[query.topic.removeprefix(kafka.namespace), query.partition] = offset_in_answer(answer)
    return offsets


class OffsetLookup:
    """Asks for offsets again and again over one connection. Partitions that do not answer are left out."""

    def __init__(self, kafka: Kafka) -> None:
        self._kafka = kafka
        self._cluster: Cluster | None = None

    def starts(self, partition_ids: Collection[PartitionId]) -> dict[PartitionId, int]:
        """Return each partition's first available offset."""
        return self._ask(partition_ids, OffsetSpec.earliest())  # type: ignore[no-untyped-call]

    def ends(self, partition_ids: Collection[PartitionId]) -> dict[PartitionId, int]:
        """Return the offset after each partition's committed records."""
        return self._ask(partition_ids, OffsetSpec.latest())  # type: ignore[no-untyped-call]

    def _ask(self, partition_ids: Collection[PartitionId], spec: OffsetSpec) -> dict[PartitionId, int]:
        if not partition_ids:
            return {}
        self._cluster = self._cluster or Cluster(self._kafka)
        offsets = answered_offsets(self._kafka, self._cluster, sorted(partition_ids), spec)
        self._cluster.drop_errors()
        if len(offsets) < len(partition_ids):  # the client would keep asking a leader that has been replaced
            self.close()
        return offsets

    def close(self) -> None:
        """Disconnect. The next request connects again."""
        self._cluster = None
