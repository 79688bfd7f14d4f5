"""The settings that each topic needs in order to lose no record, and the commands that set them. Needs no connection.

One table of rules serves to create topics, to print them for an administrator, and to judge existing ones.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from shlex import join, quote
from typing import NamedTuple

import msgspec

from quorum.schemas.topics import ACCOUNTS, JOURNAL, SNAPSHOTS, STRATEGY_STATES, TOPICS, Topic
from quorum.streams.transports.kafka.settings import ENVIRONMENT, MIN_MESSAGE_BYTES, Kafka

MS_PER_HOUR = 3_600_000
MS_PER_DAY = 86_400_000
ANY_AGE_MS = 50 * 365 * MS_PER_DAY
"""An age limit of at least this many milliseconds (50 years) counts as unlimited."""
NO_LIMIT = 2**63 - 1
REPLICAS = 3
MIN_COMPACTION_LAG_MS = MS_PER_HOUR
"""Minimum age in ms before compaction may delete a record, because a restarted desk may need an older snapshot."""
COMPACTED_SEGMENT_BYTES = 64 << 20
"""Segment size of compacted topics. It is far below the default 1 GiB, as compaction skips the newest segment."""
_LARGE_RECORD_TOPICS = frozenset({JOURNAL, SNAPSHOTS, STRATEGY_STATES, ACCOUNTS})
"""Topics whose records may be larger than one event from outside."""
CLUSTER_HINT = "# Set $CLUSTER to your connection options: --bootstrap-server HOST:PORT --command-config FILE"


class TopicRule(NamedTuple):
    """The rule for one topic setting: the value to set, a test for safe values, and the harm of an unsafe value."""

    setting: str
    wanted: int | str
    is_safe: Callable[[str], bool]
    harm: str


class PlannedTopic(msgspec.Struct, frozen=True):
    """A topic to create, under its name on the cluster."""

    name: str
    partitions: int
    replication_factor: int
    config: dict[str, str]


class UnsafeSetting(NamedTuple):
    """A setting that can lose a topic's records. `topic` is the name on the cluster."""

    topic: str
    setting: str
    actual: str
    wanted: str
    harm: str


def _at_least(setting: str, minimum: int, harm: str, wanted: int | None = None) -> TopicRule:
    """Return the rule that a topic setting must be at least `minimum`. It is set to `wanted`, or else to `minimum`."""
    return TopicRule(setting, wanted or minimum, lambda value: int(value) >= minimum, harm)


def _exactly(setting: str, wanted: str, harm: str) -> TopicRule:
    """Return the rule that a topic setting must equal `wanted`. `harm` says what another value does."""
    return TopicRule(setting, wanted, lambda value: value == wanted, harm)


_TIMESTAMP_LIMITS = (
    _at_least("message.timestamp.before.max.ms", ANY_AGE_MS, "refuses late and restored records", NO_LIMIT),
    _at_least("message.timestamp.difference.max.ms", ANY_AGE_MS, "refuses late and restored records", NO_LIMIT),
    _at_least("message.timestamp.after.max.ms", MS_PER_HOUR, "refuses the records of a clock that is ahead"),
)
"""Only checked, never set: Kafka's defaults are safe, and each version refuses some of these names."""


def _rules(kafka: Kafka, topic: Topic, replicas: int) -> Iterator[TopicRule]:
    """Yield a rule for each setting that a topic with so many replicas needs in order to lose no record."""
    # The broker must not delete records early. For both limits, a negative value means none.
    days = kafka.retention_days_of(topic)
    if days > 0:
        min_retention_ms = days * MS_PER_DAY
        wanted_retention_ms = min_retention_ms
        harm = f"deletes records before day {days} ends (see {ENVIRONMENT}RETENTION_DAYS)"
    else:
        min_retention_ms = ANY_AGE_MS
        wanted_retention_ms = -1
        harm = "deletes records that a book needs for its whole life"
    yield TopicRule("retention.ms", wanted_retention_ms, lambda value: not 0 <= int(value) < min_retention_ms, harm)
    yield TopicRule("retention.bytes", -1, lambda value: int(value) < 0, "deletes records whatever their age")
    if topic.compacted:
        yield _at_least("min.compaction.lag.ms", MIN_COMPACTION_LAG_MS, "deletes states that a restart may need")
    else:
        yield TopicRule("cleanup.policy", "delete", lambda value: "compact" not in value, "keeps one record per key")

    # A confirmed record must survive the loss of a broker. With fewer than three replicas, waiting for two of them
    # would let that loss stop all writing.
    yield _exactly("unclean.leader.election.enable", "false", "lets a broker take over without the newest records")
    min_in_sync = 2 if replicas >= REPLICAS else 1
    harm = f"with {replicas} replicas either confirms what only one broker has, or can never be met"
    yield TopicRule("min.insync.replicas", min_in_sync, lambda value: min_in_sync <= int(value) <= replicas, harm)

    # The broker must accept each record as it was sent.
    yield _exactly("message.timestamp.type", "CreateTime", "replaces the times of records, also in a restore")
    if topic.name in _LARGE_RECORD_TOPICS:
        harm = f"refuses records that workers send (see {ENVIRONMENT}MAX_MESSAGE_BYTES)"
        yield _at_least("max.message.bytes", kafka.max_message_bytes, harm)
    else:
        yield _at_least("max.message.bytes", MIN_MESSAGE_BYTES, "refuses the largest events")


def plan_topic(kafka: Kafka, topic: Topic, replicas: int) -> PlannedTopic:
    """Return the name, partitions, replicas and settings with which to create a topic.

    Even settings that equal Kafka's defaults are included, because the brokers may have other defaults.
    """
    config = {rule.setting: str(rule.wanted) for rule in _rules(kafka, topic, replicas)}

    # A producer could send a compressed batch that our clients cannot unpack, which would block its partition for good.
    # With a fixed codec, the broker repacks batches in any other codec, and applies its size limit to the result.
    config["compression.type"] = "lz4" if topic.name == JOURNAL else "uncompressed"
    if topic.compacted:
        config |= {"cleanup.policy": "compact", "segment.bytes": str(COMPACTED_SEGMENT_BYTES)}
    return PlannedTopic(kafka.name(topic.name), topic.partitions, replicas, dict(sorted(config.items())))


def plan_all_topics(kafka: Kafka) -> list[PlannedTopic]:
    """Return all topics of a namespace, for an administrator to create."""
    return [plan_topic(kafka, topic, kafka.replicas or REPLICAS) for topic in TOPICS]


def creation_commands(topics: Iterable[PlannedTopic]) -> Iterator[str]:
    """Yield the lines of a shell script that creates topics."""
    yield CLUSTER_HINT
    for topic in topics:
        sizes = f"--partitions {topic.partitions} --replication-factor {topic.replication_factor}"
        config = " ".join(f"--config {name}={value}" for name, value in topic.config.items())
        yield f"kafka-topics.sh $CLUSTER --create --if-not-exists --topic {quote(topic.name)} {sizes} {config}"


def unsafe_settings(kafka: Kafka, topic: Topic, replicas: int, config: Mapping[str, str]) -> Iterator[UnsafeSetting]:
    """Yield each setting in `config` that can lose a topic's records, be it set on the topic or a broker's default."""
    # Retention has no effect on a topic that is only compacted, nor the compaction lag on one that never is.
    ignored_by_policy = {"compact": ("retention.ms", "retention.bytes"), "delete": ("min.compaction.lag.ms",)}
    ignored = ignored_by_policy.get(config.get("cleanup.policy", ""), ()) if topic.compacted else ()

    for setting, wanted, is_safe, harm in (*_rules(kafka, topic, replicas), *_TIMESTAMP_LIMITS):
        if setting in config and setting not in ignored and not is_safe(config[setting]):
            yield UnsafeSetting(kafka.name(topic.name), setting, config[setting], str(wanted), harm)


def too_few_replicas(topic: str, actual: int, wanted: int) -> UnsafeSetting:
    """Return the finding for a topic with fewer replicas than it should have."""
    return UnsafeSetting(topic, "replicas", str(actual), str(wanted), "survives the loss of fewer brokers than planned")


def explain_unsafe_settings(findings: Iterable[UnsafeSetting]) -> Iterator[tuple[str, str]]:
    """Yield, for each unsafe topic setting, a sentence on what is wrong and one on how to correct it.

    Topics with the same fault share their sentences.
    """
    topics_by_fault: dict[UnsafeSetting, list[str]] = defaultdict(list)
    for finding in findings:
        topics_by_fault[finding._replace(topic="")].append(finding.topic)

    for (_, setting, actual, wanted, harm), (first_topic, *other_topics) in topics_by_fault.items():
        alter_command = (
            f"kafka-configs.sh $CLUSTER --alter --entity-type topics --add-config {setting}={wanted} --entity-name"
        )
        if setting == "replicas":
            remedy = f"raise them to {wanted} with kafka-reassign-partitions.sh, or set {ENVIRONMENT}REPLICAS={actual}"
        elif other_topics:
            remedy = f"run `for topic in {join([first_topic, *other_topics])}; do {alter_command} $topic; done`"
        else:
            remedy = f"run `{alter_command} {quote(first_topic)}`"
        subject = (
            f"topic {first_topic} and {len(other_topics)} more have" if other_topics else f"topic {first_topic} has"
        )
        yield f"{subject} {setting}={actual}, which {harm}", remedy
