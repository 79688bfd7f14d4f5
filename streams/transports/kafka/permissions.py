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
from quorum.streams.supervisor.restart_loop import why_failed
from quorum.streams.transports.kafka.cluster import Cluster, no_topic
from quorum.streams.transports.kafka.settings import Kafka

ROLES: tuple[Role, ...] = get_args(Role)
TOPIC = ResourceType.TOPIC
GROUP = ResourceType.GROUP
TRANSACTION = ResourceType.TRANSACTIONAL_ID
SHARED_GROUPS = ("reader", "registry", "watcher")
"""Groups without members. A client must name a group to read at all, and needs only the right to describe it."""
ARCHIVER_GROUP = "archiver"
GROUPS: dict[Role, tuple[str, ...]] = {
    "sequencer": ("sequencer", "sequencer-inputs", "sequencer-commands"),
    "desk": ("desk",),
    "strategy": ("strategy",),
    "external": ("external-",),
    "gateway": ("gateway",),
    "executor": ("executor", "executor-inputs"),
    "archiver": (ARCHIVER_GROUP,),
    "alerts": ("alerts",),
    "bars": ("bars-positions",),
    "sentiment": ("sentiment-positions", "sentiment-comprehend"),
    "venue": ("execute-orders-",),
    "operator": ("operator",),
}
"""Consumer groups by role. A name that ends with a hyphen is a prefix, here and below."""
WATCHED_GROUPS = ("gateway", "executor", ARCHIVER_GROUP)
"""Groups that the alerts worker describes, to notice that their last member is gone."""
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
    """Return the rights that a role needs, with names without the namespace."""
    measured = [topic.name for topic in TOPICS if role == "alerts" and role not in topic.read_by]  # for the lake's lag
    checked = dict.fromkeys([*measured, *read_by(role), *written_by(role)] if role != "external" else [])
    return [
        *(Right(TOPIC, name, AclOperation.DESCRIBE) for name in measured),
        *(Right(TOPIC, name, AclOperation.DESCRIBE_CONFIGS) for name in checked),
        *map(Right.to_read, read_by(role)),
        *map(Right.to_write, written_by(role)),
        *(Right(GROUP, name, AclOperation.READ) for name in GROUPS.get(role, ())),
        *(Right(GROUP, name, AclOperation.DESCRIBE) for name in SHARED_GROUPS),
        *(Right(GROUP, name, AclOperation.DESCRIBE) for name in WATCHED_GROUPS if role == "alerts"),
        *(Right(TRANSACTION, name, AclOperation.WRITE) for name in TRANSACTIONS.get(role, ())),
    ]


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


def denied(kafka: Kafka, rights: Iterable[Right]) -> str:
    """Return a sentence that names the missing rights and the command that grants them.

    `rights` use the cluster's names.
    """
    user = f"user {kafka.username!r}" if kafka.username else "this user"
    kinds: dict[tuple[str, str], list[str]] = {}
    for right in rights:
        kinds.setdefault((operation_name(right.operation), kind_name(right.kind)), []).append(right.name)
    missing = [
        f"{operation} on {kind}{'s' * (len(names) > 1)} {', '.join(names)}"
        for (operation, kind), names in kinds.items()
    ]
    return f"{user} lacks {' and '.join(missing)}; run `quorum ops acl --apply` as the cluster's administrator"


def explain_failure(kafka: Kafka, role: str, error: BaseException) -> str:
    """Return a message that explains why a role failed, or an empty string for an unexpected crash.

    The message names a missing topic or consumer group permission, which Kafka's clients do not.
    """
    text = str(error) if isinstance(error, KafkaException) else why_failed(role, error)
    if role in ROLES and re.search("group_?authorization_?failed", text, re.IGNORECASE):
        return denied(kafka, [Right(GROUP, kafka.name(name), AclOperation.READ) for name in GROUPS[role]])
    if isinstance(error, KafkaException | LogError):
        with suppress(KafkaError):  # invalid settings, which `text` reports
            absent = Cluster(kafka).absent(topic.name for topic in TOPICS)
            if absent and (missing := no_topic(kafka, absent)) not in text:
                return f"{missing} (the failure: {text})"
    return text
