"""Kafka permissions: one table defines them, and the rules, commands and manual follow from it."""

import shlex
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace

import pytest
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from quorum.schemas.topics import READERS, TOPICS, Role
from quorum.streams.transports.kafka import acl
from quorum.streams.transports.kafka.acl import compare, describe_rule, rule_of, rules, users_of
from quorum.streams.transports.kafka.permissions import GROUP, ROLES, TOPIC, TRANSACTION, Right, written_by
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.cli.commands import quorum, refusal

MANUAL = (Path(__file__).parents[4] / "docs" / "kafka.md").read_text("utf-8")
LIVE = Kafka()
REHEARSAL = Kafka(namespace="rehearsal.")
ALL = AclOperation.ALL


def test_the_manual_contains_the_current_permission_table() -> None:
    assert quorum("ops", "acl", "--print", "--table").out in MANUAL


@pytest.mark.parametrize(
    ("topic", "writers"),
    [
        ("journal", ["sequencer"]),
        ("orders", ["desk"]),
        ("control", ["operator"]),
        ("books", ["desk"]),
        ("targets", ["strategy"]),
    ],
)
def test_each_trading_topic_has_one_writer(topic: str, writers: list[Role]) -> None:
    assert [role for role in ROLES if topic in written_by(role)] == writers


def test_readers_write_nothing_except_an_operators_commands_and_targets() -> None:
    assert {role: written_by(role) for role in READERS} == {
        "archiver": [],
        "operator": ["external-targets", "control"],
        "viewer": [],
    }


@pytest.mark.parametrize("kafka", [LIVE, REHEARSAL], ids=["live", "rehearsal"])
def test_printed_commands_create_the_same_rules(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", kafka.namespace)
    printed = quorum("ops", "acl", "--print", "--user", "executor=CN=svc exec").out.splitlines()
    found = {rule for line in printed if not line.startswith("#") for rule in rules_in(line)}
    assert found == set(rules(kafka, users_of(["executor=CN=svc exec"])))


def rules_in(command: str) -> list[AclBinding]:
    """Parse a command like kafka-acls.sh."""
    tool, cluster, add, *words = shlex.split(command)
    assert (tool, cluster, add) == ("kafka-acls.sh", "$CLUSTER", "--add")
    options = [(name.removeprefix("--"), value) for name, value in zip(words[::2], words[1::2], strict=True)]
    options_given = dict(options)
    kinds = {"topic": TOPIC, "group": GROUP, "transactional-id": TRANSACTION}
    pattern = ResourcePatternType[options_given.get("resource-pattern-type", "literal").upper()]
    user = options_given["allow-principal"]
    may = AclOperation[options_given["operation"].replace("Configs", "_Configs").upper()]
    return [
        AclBinding(kinds[kind], name, pattern, user, "*", may, AclPermissionType.ALLOW)
        for kind, name in options
        if kind in kinds
    ]


def cluster(monkeypatch: pytest.MonkeyPatch, existing: list[AclBinding], **settings: str | None) -> None:
    """Simulate a cluster with these rules and settings."""
    found: Mapping[str, object] = {name: SimpleNamespace(value=value) for name, value in settings.items()}
    monkeypatch.setattr(acl, "_current_rules", lambda _: existing)
    monkeypatch.setattr(acl, "_settings", lambda _: {name.replace("_", "."): each for name, each in found.items()})


def rule(user: str, kind: ResourceType, name: str, *, begins: bool = False, may: AclOperation = ALL) -> AclBinding:
    pattern = ResourcePatternType.PREFIXED if begins else ResourcePatternType.LITERAL
    return AclBinding(kind, name, pattern, f"User:{user}", "*", may, AclPermissionType.ALLOW)


OTHERS = [
    rule("etl", TOPIC, "warehouse"),
    rule("etl", TOPIC, "journal-of-etl"),
    rule("etl", GROUP, "deskside"),
    rule("etl", ResourceType.BROKER, "kafka-cluster", may=AclOperation.DESCRIBE),
]
"""Rules of other applications on the same cluster."""
WIDE = [
    rule("mallory", TOPIC, "*"),
    rule("mallory", TOPIC, "o", begins=True),
    rule("desk", ResourceType.BROKER, "kafka-cluster"),
]
OURS = [
    rule("mallory", TOPIC, "orders"),
    rule("mallory", GROUP, "desk"),
    rule("mallory", TRANSACTION, "sequencer-0-0"),
    rule("mallory", TRANSACTION, "sequencer-0", begins=True),
]


def test_deletes_only_rules_on_quorum_resources(monkeypatch: pytest.MonkeyPatch) -> None:
    users = users_of([])
    cluster(monkeypatch, [*rules(LIVE, users), *rules(REHEARSAL, users), *OTHERS, *WIDE, *OURS])
    found = compare(LIVE, users)
    assert (found.missing, found.extra, found.wide, found.is_open) == ([], OURS, WIDE, False)
    in_rehearsal = compare(REHEARSAL, users)
    assert (in_rehearsal.missing, in_rehearsal.extra) == ([], [])
    assert in_rehearsal.wide == [WIDE[0], WIDE[2]]


def test_a_namespace_owns_every_name_with_its_prefix(monkeypatch: pytest.MonkeyPatch) -> None:
    stray = rule("mallory", TOPIC, "rehearsal.something")
    cluster(monkeypatch, [stray])
    assert compare(REHEARSAL, users_of([])).extra == [stray]
    assert compare(LIVE, users_of([])).extra == []


@pytest.mark.parametrize(("value", "is_open"), [("true", True), (None, True), ("false", False)])
def test_reports_a_cluster_that_allows_everyone_by_default(
    value: str | None, is_open: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster(monkeypatch, [], allow_everyone_if_no_acl_found=value)
    assert compare(LIVE, users_of([])).is_open == is_open
    administrator = [rule("admin", ResourceType.BROKER, "kafka-cluster"), rule("admin", TOPIC, "*"), OURS[0]]
    cluster(monkeypatch, administrator, allow_everyone_if_no_acl_found=value)
    found = compare(LIVE, users_of([]))
    assert (found.extra, found.wide, found.is_open) == ([OURS[0]], [], False)


def test_assigns_users_to_roles() -> None:
    users = users_of(["operator=ann", "operator=bob", "venue="])
    assert (users["operator"], users["venue"], users["desk"]) == (["ann", "bob"], [], ["desk"])
    assert {each.principal for each in rules(LIVE, users)} >= {"User:ann", "User:bob", "User:desk"}
    assert "is not of the form ROLE=USER, as in executor=svc-exec" in refusal(
        "ops", "acl", "--print", "--user", "boss=ann"
    )


def test_describes_a_rule_in_one_line() -> None:
    assert (
        describe_rule(rule_of(REHEARSAL, Right.to_write("orders"), "desk"))
        == "User:desk: Write on topic rehearsal.orders"
    )
    denied = rule("x", TRANSACTION, "a-", begins=True)
    assert describe_rule(denied) == "User:x: All on transactional id a-*"


def test_every_topic_has_a_writer() -> None:
    assert {name for role in ROLES for name in written_by(role)} == {topic.name for topic in TOPICS}
