"""The Kafka permissions of each role, limited to what it needs.

The topic table defines who reads and writes which topic. This module adds consumer groups and transactional ids.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple, Self, get_args

from confluent_kafka import KafkaException
from confluent_kafka.admin import AclOperation, ResourceType

from quorum.schemas.errors import KafkaError, LogError
from quorum.schemas.topics import READERS, TOPICS, Role
from quorum.streams.supervisor.restart_loop import explain_expected_error
from quorum.streams.transports.kafka.cluster import Cluster, missing_topics_message
from quorum.streams.transports.kafka.settings import Kafka

ROLES: tuple[Role, ...] = get_args(Role)
TOPIC = ResourceType.TOPIC
GROUP = ResourceType.GROUP
TRANSACTION = ResourceType.TRANSACTIONAL_ID
SHARED_GROUPS = ("reader", "registry", "watcher")
"""Groups without members. A client must name a group to read at all, and needs only the right to describe it."""
ARCHIVER_GROUP = "archiver"
"""A lake's group has this name, or one that begins with the prefix."""
LAKE_GROUP_PREFIX = "archiver-"
GROUPS: dict[Role, tuple[str, ...]] = {
    "sequencer": ("sequencer", "sequencer-inputs", "sequencer-commands"),
    "desk": ("desk",),
    "strategy": ("strategy",),
    "external": ("external-",),
    "gateway": ("gateway",),
    "executor": ("executor", "executor-inputs"),
    "archiver": (ARCHIVER_GROUP, LAKE_GROUP_PREFIX),
    "alerts": ("alerts",),
    "bars": ("bars-positions",),
    "sentiment": ("sentiment-positions", "sentiment-comprehend"),
    "venue": ("execute-orders-",),
    "operator": ("operator",),
}
"""Consumer groups by role. A name that ends with a hyphen is a prefix, here and below."""
WATCHED_GROUPS = ("gateway", "executor")
"""Groups that the alerts worker describes, besides the archivers', to notice that their last member is gone."""
TRANSACTIONS: dict[Role, tuple[str, ...]] = {
    "sequencer": ("sequencer-",),
    "gateway": ("model-calls-",),
    "executor": ("executor-",),
    "venue": ("execute-orders-",),
    "alerts": ("alerts-",),
}


class Right(NamedTuple):
    """A Kafka permission: one operation on one resource, such as reading a topic."""

    kind: ResourceType
    name: str
    operation: AclOperation

    @classmethod
    def to_read(cls, topic: str) -> Self:
        """Return the right to read a topic."""
        return cls(TOPIC, topic, AclOperation.READ)

    @classmethod
    def to_write(cls, topic: str) -> Self:
        """Return the right to write to a topic."""
        return cls(TOPIC, topic, AclOperation.WRITE)

    @property
    def is_prefix(self) -> bool:
        """Whether the permission covers all resources whose names start with `name`, which then ends in a hyphen."""
        return self.name.endswith("-")

    def __str__(self) -> str:
        """Return the right as text, as in `Write on topic orders`."""
        return f"{operation_name(self.operation)} on {kind_name(self.kind)} {self.name}{'*' * self.is_prefix}"


def rights_of(role: Role) -> list[Right]:
    """Return the Kafka permissions that a role needs, with names without the namespace."""
    # The alerts worker measures how far the lake lags, for which it needs the end offsets of all topics.
    measured_topics = [topic.name for topic in TOPICS if role not in topic.read_by] if role == "alerts" else []
    rights = [Right(TOPIC, name, AclOperation.DESCRIBE) for name in measured_topics]

    # Quorum's workers check that the settings of their topics lose no records. A user's external program does not.
    if role != "external":
        checked_topics = dict.fromkeys([*measured_topics, *read_by(role), *written_by(role)])
        rights += (Right(TOPIC, name, AclOperation.DESCRIBE_CONFIGS) for name in checked_topics)

    rights += map(Right.to_read, read_by(role))
    rights += map(Right.to_write, written_by(role))

    # A client must name a group to read at all. The alerts worker also notices when a group's last member is gone.
    rights += (Right(GROUP, name, AclOperation.READ) for name in GROUPS.get(role, ()))
    rights += (Right(GROUP, name, AclOperation.DESCRIBE) for name in SHARED_GROUPS)
    if role == "alerts":
        rights += (Right(GROUP, name, AclOperation.DESCRIBE) for name in (*WATCHED_GROUPS, *GROUPS["archiver"]))

    rights += (Right(TRANSACTION, name, AclOperation.WRITE) for name in TRANSACTIONS.get(role, ()))
    return rights


def read_by(role: Role) -> list[str]:
    """Return the topics that a role reads."""
    return [topic.name for topic in TOPICS if role in READERS or role in topic.read_by]


def written_by(role: Role) -> list[str]:
    """Return the topics that a role writes."""
    return [topic.name for topic in TOPICS if role in topic.written_by]


def feed_roles(topics: Iterable[str]) -> list[Role]:
    """Return the roles of a feed that writes to these topics."""
    names = set(topics)
    sources: tuple[Role, ...] = ("prices", "texts")
    return [role for role in sources if names.intersection(written_by(role))]


def kind_name(kind: ResourceType) -> str:
    """Return the common name of a kind of resource."""
    return {TRANSACTION: "transactional id", ResourceType.BROKER: "cluster"}.get(kind, kind.name.lower())


def operation_name(operation: AclOperation) -> str:
    """Return an operation's name in Kafka's own tools, as in `DescribeConfigs`."""
    return operation.name.title().replace("_", "")


def missing_rights_message(kafka: Kafka, rights: Iterable[Right]) -> str:
    """Return an error message that names missing Kafka permissions and the command that grants them.

    The names in `rights` include the namespace.
    """
    names_by_permission: dict[tuple[str, str], list[str]] = {}
    for right in rights:
        permission = operation_name(right.operation), kind_name(right.kind)
        names_by_permission.setdefault(permission, []).append(right.name)

    phrases = []  # such as "Read on topics orders, fills"
    for (operation, kind), names in names_by_permission.items():
        plural = "s" if len(names) > 1 else ""
        phrases.append(f"{operation} on {kind}{plural} {', '.join(names)}")

    user = f"user {kafka.username!r}" if kafka.username else "this user"
    return f"{user} lacks {' and '.join(phrases)}; run `quorum ops acl --apply` as the cluster's administrator"


def explain_failure(kafka: Kafka, role: str, error: BaseException) -> str:
    """Return a message that explains why a role failed, or an empty string for an unexpected crash.

    The message names a missing topic or consumer group permission, which Kafka's clients do not.
    """
    reason = str(error) if isinstance(error, KafkaException) else explain_expected_error(role, error)
    if role in ROLES and re.search("group_?authorization_?failed", reason, re.IGNORECASE):
        return missing_rights_message(
            kafka, [Right(GROUP, kafka.name(name), AclOperation.READ) for name in GROUPS[role]]
        )

    # A lost topic causes many different errors, so the brokers are asked after any error of Kafka or of the log.
    if isinstance(error, KafkaException | LogError):
        with suppress(KafkaError):  # invalid settings, which `reason` reports
            if absent_topics := Cluster(kafka).absent(topic.name for topic in TOPICS):
                is_said = isinstance(error, LogError) and error.facts.get("topics") == absent_topics
                if not is_said:
                    return f"{missing_topics_message(kafka, absent_topics)} (the failure: {reason})"
    return reason
