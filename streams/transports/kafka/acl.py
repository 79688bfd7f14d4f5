"""Compares the access rules (ACLs) of a cluster with those that the roles need, and corrects them.

Only rules limited to this namespace's own topics, groups and transactional ids are ever deleted. Wider rules may serve
others on the same cluster, so they are only reported.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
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
_HARMLESS_OPERATIONS = {AclOperation.DESCRIBE, AclOperation.DESCRIBE_CONFIGS, AclOperation.IDEMPOTENT_WRITE}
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
    """Return the Kafka ACLs that give each user the permissions that its roles need, sorted and without repeats."""
    required: set[AclBinding] = set()
    for role, user_names in users.items():
        for user in user_names:
            required.update(rule_of(kafka, right, user) for right in rights_of(role))
    return sorted(required)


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
    missing = [rule for rule in required if rule not in current]

    # The rules of administrators and brokers are left alone: they could grant themselves any right, and brokers need
    # rules to replicate from each other. No user of a role counts as an administrator.
    role_principals = {EVERYONE, *(rule.principal for rule in required)}
    admins = {rule.principal for rule in current if _grants_admin(rule)} - role_principals
    unwanted = [rule for rule in current if rule not in required and rule.principal not in admins]

    # A rule that reaches beyond this namespace may serve others on the cluster, so it is reported and not deleted.
    namespace = _Namespace(kafka)
    extra = [rule for rule in unwanted if namespace.contains(rule)]
    wide = [rule for rule in unwanted if rule not in extra and (namespace.overlaps(rule) or _grants_admin(rule))]

    # With this setting, anybody can change the ACLs unless one protects the cluster. Brokers may hide its value.
    open_by_default = _settings(kafka).get(OPEN_BY_DEFAULT)
    is_open = open_by_default is not None and open_by_default.value != "false" and not admins
    return Differences(missing, extra, wide, is_open)


def change(kafka: Kafka, differences: Differences) -> None:
    """Create missing ACLs, delete extra ones, and wait until the brokers apply the changes. Raises KafkaError."""
    cluster = Cluster(kafka)
    missing = differences.missing
    extra = differences.extra

    def confirm_all(answers: Iterable[Future[Any]]) -> None:
        for answer in answers:
            cluster.confirm(
                "change an access rule", answer, CLUSTER_AUTHORIZATION_FAILED=_not_administrator_message(kafka)
            )

    def is_applied() -> bool:
        current = set(_current_rules(kafka))
        return current.issuperset(missing) and current.isdisjoint(extra)

    # Create first, so that no role temporarily loses a right that it keeps.
    if missing:
        confirm_all(cluster.admin.create_acls(missing).values())
    if extra:
        confirm_all(cluster.admin.delete_acls([*map(_filter_for, extra)]).values())
    cluster.await_change("access rules", is_applied)


def describe_rule(rule: AclBinding) -> str:
    """Return a rule as one line, as in `User:desk: Write on topic orders`."""
    is_prefix = rule.resource_pattern_type == ResourcePatternType.PREFIXED
    name = f"{rule.name}*" if is_prefix and rule.name != "*" else rule.name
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
        self._resources = {(right.kind, kafka.name(right.name), right.is_prefix) for right in rights}
        self._kinds = {kind for kind, _, _ in self._resources}
        self._prefix = kafka.namespace

    def contains(self, rule: AclBinding) -> bool:
        """Return whether an ACL covers only topics, groups or transactional ids of this namespace."""
        if self._prefix:
            return rule.restype in self._kinds and rule.name.startswith(self._prefix)

        # The live namespace has no prefix, so the rule must stay within one of the resources that the roles use.
        is_prefix_rule = rule.resource_pattern_type == ResourcePatternType.PREFIXED
        for kind, name, is_prefix_resource in self._resources:
            if kind != rule.restype:
                continue
            if is_prefix_resource and rule.name.startswith(name):
                return True
            if rule.name == name and not is_prefix_rule:
                return True
        return False

    def overlaps(self, rule: AclBinding) -> bool:
        """Return whether an ACL covers any topic, group or transactional id of this namespace, and perhaps others."""
        if self.contains(rule):
            return True
        names = [name for kind, name, _ in self._resources if kind == rule.restype]
        if rule.name == "*":
            return bool(names)
        is_prefix_rule = rule.resource_pattern_type == ResourcePatternType.PREFIXED
        return is_prefix_rule and any(name.startswith(rule.name) for name in names)


def _grants_admin(rule: AclBinding) -> bool:
    """Return whether a rule lets its user change the cluster itself, and thereby obtain any right."""
    allows = rule.permission_type == AclPermissionType.ALLOW
    return allows and rule.restype == ResourceType.BROKER and rule.operation not in _HARMLESS_OPERATIONS


def _current_rules(kafka: Kafka) -> list[AclBinding]:
    """Return all rules of the cluster. Raises KafkaError if it has no authorizer or this user may not read them."""
    cluster = Cluster(kafka)
    cluster.metadata()  # raises a readable error if the connection fails
    try:
        described = cluster.admin.describe_cluster(
            include_authorized_operations=True, request_timeout=REQUEST_TIMEOUT_S
        )
        # The client returns an empty list if the brokers refuse to answer.
        if AclOperation.DESCRIBE not in (described.result().authorized_operations or ()):
            raise KafkaError(_not_administrator_message(kafka))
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


def _not_administrator_message(kafka: Kafka) -> str:
    """Return the error message for a user who may not read or change the cluster's ACLs."""
    user = f"user {kafka.username!r}" if kafka.username else "this user"
    return f"{user} is not an administrator of Kafka at {kafka.bootstrap}; set QUORUM_KAFKA_USERNAME to one"


def users_of(options: Iterable[str]) -> Users:
    """Read `ROLE=USER` options. A role without an option has a user of the same name. Raises QuorumError."""
    users: dict[Role, list[str]] = {}
    role_by_name = {str(role): role for role in ROLES}
    for option in options:
        role, equals, user = option.partition("=")
        if role not in role_by_name or not equals:
            raise QuorumError(
                f"{option!r} is not of the form ROLE=USER, as in executor=svc-exec; roles are {', '.join(ROLES)}"
            )
        role_users = users.setdefault(role_by_name[role], [])
        if user:  # `ROLE=` gives the role no user
            role_users.append(user)
    return {role: users.get(role, [role]) for role in ROLES}


def difference_lines(missing_topics: list[str], differences: Differences) -> Iterator[str]:
    """Yield a line for each missing topic and each ACL that differs, and a warning if the cluster may be open."""
    yield from (f"+ topic {name}" for name in missing_topics)
    yield from (f"+ {describe_rule(rule)}" for rule in differences.missing)
    yield from (f"- {describe_rule(rule)}" for rule in differences.extra)
    for rule in differences.wide:
        yield f"surplus, but also covers other resources; delete it yourself: {describe_rule(rule)}"
    if not (missing_topics or differences.missing or differences.extra or differences.wide):
        yield "each role has exactly the ACLs it needs"
    if differences.is_open:
        yield (
            f"warning: no ACL protects the cluster itself; if {OPEN_BY_DEFAULT} is true on the brokers, "
            "anyone can change these ACLs; see docs/security.md, Amazon MSK"
        )


def command_lines(rules: list[AclBinding]) -> Iterator[str]:
    """Yield kafka-acls.sh commands that add these ACLs, one per user, operation and resource type."""

    def shared_options(rule: AclBinding) -> tuple[str, ...]:
        """Return the options that rules must have in common to fit into one command.

        The last one, such as `--topic`, is the kind of resource. The command repeats it before each resource's name.
        """
        right = right_of(rule)
        options = ["--allow-principal", rule.principal, "--operation", operation_name(right.operation)]
        if rule.resource_pattern_type == ResourcePatternType.PREFIXED:
            options += ["--resource-pattern-type", "prefixed"]
        return (*options, f"--{kind_name(right.kind).replace(' ', '-')}")

    yield CLUSTER_HINT
    for (*arguments, resource_option), similar_rules in groupby(sorted(rules, key=shared_options), key=shared_options):
        for rule in similar_rules:
            arguments += [resource_option, rule.name]
        yield f"kafka-acls.sh $CLUSTER --add {join(arguments)}"


def table_lines() -> Iterator[str]:
    """Yield the lines of a Markdown table with each role's topics, consumer groups and transactional ids."""

    def cell(names: Sequence[str]) -> str:
        return "all" if len(names) == len(TOPICS) else ", ".join(f"`{name}`" for name in names)

    yield "| role | reads | writes | consumer groups | transactional ids |"
    yield "|---|---|---|---|---|"
    for role in ROLES:
        cells = read_by(role), written_by(role), GROUPS.get(role, ()), TRANSACTIONS.get(role, ())
        yield f"| {role} | {' | '.join(map(cell, cells))} |".replace("  ", " ")
