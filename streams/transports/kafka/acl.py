"""Compares the access rules (ACLs) of a cluster with those that the roles need, and corrects them.

Only rules limited to this namespace's own topics, groups and transactional ids are ever deleted. Wider rules may serve
others on the same cluster, so they are only reported.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from shlex import join
from typing import Any, cast

import msgspec
from confluent_kafka import KafkaException
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ConfigResource,
    ResourcePatternType,
    ResourceType,
)

from quorum.schemas.errors import KafkaError, QuorumError
from quorum.schemas.topics import TOPICS, Role
from quorum.streams.transports.kafka.cluster import REQUEST_TIMEOUT_S, Cluster
from quorum.streams.transports.kafka.permissions import (
    GROUPS,
    ROLES,
    TRANSACTIONS,
    Right,
    kind_name,
    operation_name,
    read_by,
    rights_of,
    written_by,
)
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_rules import CLUSTER_HINT

EVERYONE = "User:*"
OPEN_BY_DEFAULT = "allow.everyone.if.no.acl.found"
_HARMLESS = {AclOperation.DESCRIBE, AclOperation.DESCRIBE_CONFIGS, AclOperation.IDEMPOTENT_WRITE}
"""Operations on the cluster itself that give a user no other right."""
_ANY: Any = None  # the client accepts None, although its types do not
_ALL_RULES = AclBindingFilter(
    ResourceType.ANY, _ANY, ResourcePatternType.ANY, _ANY, _ANY, AclOperation.ANY, AclPermissionType.ANY
)
Users = Mapping[Role, Sequence[str]]


class Differences(msgspec.Struct, frozen=True):
    """Differences between a Kafka cluster's access rules (ACLs) and those that Quorum's roles need."""

    missing: list[AclBinding]
    extra: list[AclBinding]
    """Unneeded rules limited to this namespace; they can be deleted."""
    wide: list[AclBinding]
    """Rules that grant too much but reach beyond this namespace."""
    is_open: bool = False
    """Whether the cluster appears to allow anyone any operation that no ACL covers, including changing the ACLs."""


def rules(kafka: Kafka, users: Users) -> list[AclBinding]:
    """Return the Kafka ACLs that give each user the permissions that its roles need."""
    return sorted(
        {rule_of(kafka, right, user) for role, names in users.items() for user in names for right in rights_of(role)}
    )


def rule_of(kafka: Kafka, right: Right, user: str) -> AclBinding:
    """Return the rule that gives a user a right."""
    pattern = ResourcePatternType.PREFIXED if right.is_prefix else ResourcePatternType.LITERAL
    name = kafka.name(right.name)
    allow = AclPermissionType.ALLOW
    return AclBinding(right.kind, name, pattern, f"User:{user}", "*", right.operation, allow)


def compare(kafka: Kafka, users: Users) -> Differences:
    """Compare the cluster's ACLs with those that `users` need. Raises KafkaError if they cannot be read."""
    current = _current_rules(kafka)
    required = rules(kafka, users)
    namespace = _Namespace(kafka)
    principals = {EVERYONE, *(rule.principal for rule in required)}
    # Administrators, and brokers that need rules to replicate from each other. They could grant themselves any right.
    admins = {rule.principal for rule in current if _grants_admin(rule)} - principals
    unwanted = [rule for rule in current if rule not in required and rule.principal not in admins]
    extra = [rule for rule in unwanted if namespace.contains(rule)]
    wide = [rule for rule in unwanted if rule not in extra and (namespace.overlaps(rule) or _grants_admin(rule))]
    default = _settings(kafka).get(OPEN_BY_DEFAULT)  # brokers may hide the value
    is_open = default is not None and default.value != "false" and not admins
    return Differences([rule for rule in required if rule not in current], extra, wide, is_open)


def change(kafka: Kafka, differences: Differences) -> None:
    """Create missing rules, delete extra ones, and wait until the brokers apply the changes. Raises KafkaError."""
    cluster = Cluster(kafka)
    missing = differences.missing
    extra = differences.extra
    # Create first, so that no role temporarily loses a right that it keeps.
    steps: Any = (cluster.admin.create_acls, missing), (cluster.admin.delete_acls, [*map(_filter_for, extra)])
    for request, bindings in steps:
        for answer in request(bindings).values() if bindings else ():
            cluster.confirm("change an access rule", answer, CLUSTER_AUTHORIZATION_FAILED=_not_administrator(kafka))
    cluster.await_change("access rules", lambda: set(_current_rules(kafka)) & {*missing, *extra} == set(missing))


def describe_rule(rule: AclBinding) -> str:
    """Return a rule as one line, as in `User:desk: Write on topic orders`."""
    name = "*" if rule.name == "*" else rule.name + "*" * (rule.resource_pattern_type == ResourcePatternType.PREFIXED)
    denies = "denied " if rule.permission_type == AclPermissionType.DENY else ""
    host = "" if rule.host == "*" else f" from {rule.host}"
    right = right_of(rule)
    return f"{rule.principal}: {denies}{operation_name(right.operation)} on {kind_name(right.kind)} {name}{host}"


def right_of(rule: AclBinding) -> Right:
    """Return the resource and operation of an ACL as a `Right`. The resource's name keeps its namespace."""
    return Right(cast("ResourceType", rule.restype), rule.name, cast("AclOperation", rule.operation))


class _Namespace:
    """The resource names of a namespace. The live one has no prefix, so its names are those that the roles use."""

    def __init__(self, kafka: Kafka) -> None:
        rights = {right for role in ROLES for right in rights_of(role)}
        self._names = {(right.kind, kafka.name(right.name), right.is_prefix) for right in rights}
        self._kinds = {kind for kind, _, _ in self._names}
        self._prefix = kafka.namespace

    def contains(self, rule: AclBinding) -> bool:
        """Return whether a rule covers only names of this namespace."""
        if self._prefix:
            return rule.restype in self._kinds and rule.name.startswith(self._prefix)
        is_prefix = rule.resource_pattern_type == ResourcePatternType.PREFIXED
        return any(
            kind == rule.restype
            and (rule.name.startswith(name) if is_name_prefix else rule.name == name and not is_prefix)
            for kind, name, is_name_prefix in self._names
        )

    def overlaps(self, rule: AclBinding) -> bool:
        """Return whether a rule covers any name of this namespace."""
        is_prefix = rule.resource_pattern_type == ResourcePatternType.PREFIXED
        return self.contains(rule) or any(
            kind == rule.restype and (rule.name == "*" or (is_prefix and name.startswith(rule.name)))
            for kind, name, _ in self._names
        )


def _grants_admin(rule: AclBinding) -> bool:
    """Return whether a rule lets its user change the cluster itself, and thereby obtain any right."""
    allows = rule.permission_type == AclPermissionType.ALLOW
    return allows and rule.restype == ResourceType.BROKER and rule.operation not in _HARMLESS


def _current_rules(kafka: Kafka) -> list[AclBinding]:
    """Return all rules of the cluster. Raises KafkaError if it has no authorizer or this user may not read them."""
    cluster = Cluster(kafka)
    cluster.partitions()  # raises a readable error if the connection fails
    try:
        described = cluster.admin.describe_cluster(
            include_authorized_operations=True, request_timeout=REQUEST_TIMEOUT_S
        )
        # The client returns an empty list if the brokers refuse to answer.
        if AclOperation.DESCRIBE not in (described.result().authorized_operations or ()):
            raise KafkaError(_not_administrator(kafka))
        if not _settings(kafka)["authorizer.class.name"].value:
            raise KafkaError(f"Kafka at {kafka.bootstrap} has no authorizer; set authorizer.class.name on its brokers")
        return list(cluster.admin.describe_acls(_ALL_RULES, request_timeout=REQUEST_TIMEOUT_S).result())
    except KafkaException as error:
        raise KafkaError(f"Kafka at {kafka.bootstrap} does not list its access rules: {error.args[0].str()}") from None


def _settings(kafka: Kafka) -> Mapping[str, Any]:
    """Return the settings of one broker. Raises KafkaException."""
    admin = Cluster(kafka).admin
    (broker, *_) = admin.list_topics(timeout=REQUEST_TIMEOUT_S).brokers
    futures = admin.describe_configs(
        [ConfigResource(ResourceType.BROKER, str(broker))], request_timeout=REQUEST_TIMEOUT_S
    )
    (future,) = futures.values()
    settings: Mapping[str, Any] = future.result()
    return settings


def _filter_for(rule: AclBinding) -> AclBindingFilter:
    """Return a filter that matches one rule."""
    resource = rule.restype, rule.name, rule.resource_pattern_type
    return AclBindingFilter(*resource, rule.principal, rule.host, rule.operation, rule.permission_type)


def _not_administrator(kafka: Kafka) -> str:
    user = f"user {kafka.username!r}" if kafka.username else "this user"
    return f"{user} is not an administrator of Kafka at {kafka.bootstrap}; set QUORUM_KAFKA_USERNAME to one"


def users_of(options: Iterable[str]) -> Users:
    """Read `ROLE=USER` options. A role without an option has a user of the same name. Raises QuorumError."""
    users: dict[Role, list[str]] = {}
    known = {str(role): role for role in ROLES}
    for option in options:
        role, equals, user = option.partition("=")
        if role not in known or not equals:
            raise QuorumError(
                f"{option!r} is not of the form ROLE=USER, as in executor=svc-exec; roles are {', '.join(ROLES)}"
            )
        users.setdefault(known[role], []).extend([user] if user else [])
    return {role: users.get(role, [role]) for role in ROLES}


def difference_lines(topics: list[str], found: Differences) -> Iterator[str]:
    """Yield a line for each missing topic and each ACL that differs, and a warning if the cluster may be open."""
    yield from (f"+ topic {name}" for name in topics)
    yield from (f"+ {describe_rule(rule)}" for rule in found.missing)
    yield from (f"- {describe_rule(rule)}" for rule in found.extra)
    for rule in found.wide:
        yield f"surplus, but also covers other resources; delete it yourself: {describe_rule(rule)}"
    if not (topics or found.missing or found.extra or found.wide):
        yield "each role has exactly the ACLs it needs"
    if found.is_open:
        yield (
            f"warning: no ACL protects the cluster itself; if {OPEN_BY_DEFAULT} is true on the brokers, "
            "anyone can change these ACLs; see docs/security.md, Amazon MSK"
        )


def command_lines(rules: list[AclBinding]) -> Iterator[str]:
    """Yield kafka-acls.sh commands that add these ACLs, one per user, operation and resource type."""

    def group_key(rule: AclBinding) -> tuple[str, ...]:
        right = right_of(rule)
        pattern = ["--resource-pattern-type", "prefixed"]
        return (
            "--allow-principal",
            rule.principal,
            "--operation",
            operation_name(right.operation),
            *(pattern if rule.resource_pattern_type == ResourcePatternType.PREFIXED else []),
            f"--{kind_name(right.kind).replace(' ', '-')}",
        )

    yield CLUSTER_HINT
    for (*options, kind), group in groupby(sorted(rules, key=group_key), key=group_key):
        names = [part for rule in group for part in (kind, rule.name)]
        yield f"kafka-acls.sh $CLUSTER --add {join([*options, *names])}"


def table_lines() -> Iterator[str]:
    """Yield the lines of the Markdown table of roles."""

    def cell(names: Sequence[str]) -> str:
        return "all" if len(names) == len(TOPICS) else ", ".join(f"`{name}`" for name in names)

    yield "| role | reads | writes | consumer groups | transactional ids |"
    yield "|---|---|---|---|---|"
    for role in ROLES:
        cells = read_by(role), written_by(role), GROUPS.get(role, ()), TRANSACTIONS.get(role, ())
        yield f"| {role} | {' | '.join(map(cell, cells))} |".replace("  ", " ")
