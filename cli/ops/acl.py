"""`quorum ops acl`: verifies, applies and prints the Kafka ACLs of each role."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from shlex import join
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.cluster import cluster
from quorum.cli.options import refuse_options
from quorum.cli.printing import confirm, fail, say

if TYPE_CHECKING:
    from confluent_kafka.admin import AclBinding

    from quorum.streams.kafka.acl import Differences

USER = typer.Option(
    "--user",
    metavar="ROLE=USER",
    help="Kafka user of a role; default: the role's name. ROLE= skips the role. Repeatable.",
)


def acl(
    ctx: typer.Context,
    user: Annotated[list[str] | None, USER] = None,
    apply: Annotated[bool, typer.Option("--apply", help="Remove the differences, after asking.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="With --apply: don't ask.")] = False,
    as_commands: Annotated[bool, typer.Option("--print", help="Print all ACLs as kafka-acls.sh commands.")] = False,
    table: Annotated[bool, typer.Option("--table", help="Print them as a table of roles.")] = False,
) -> None:
    """Check or set the Kafka rights of each role.

    Shows the topics and ACLs that are missing (+) and the ACLs that are surplus (-). Run --apply as the cluster's
    administrator; it never touches an ACL that reaches beyond Quorum's own topics, groups and transactional IDs.
    --print and --table need no connection, and are for clusters that are managed elsewhere.

    Exit codes: 0 no differences, or applied; 1 differences; 3 the cluster does not reveal its ACLs.

    Example: quorum ops acl --apply --user executor=svc-exec
    """
    from quorum.streams.kafka.acl import change, compare, rules, users_of
    from quorum.streams.kafka.admin import create_topics
    from quorum.streams.kafka.cluster import Cluster

    users, kafka = users_of(user or []), cluster()
    if table or as_commands:
        refuse_options(ctx, "--table" if table else "--print", "apply", "yes", *(["user"] if table else []))
        say(*(table_lines() if table else command_lines(rules(kafka, users))))
        return
    if not apply:
        refuse_options(ctx, "a check without --apply", "yes")
    brokers = Cluster(kafka)
    topics = [kafka.name(topic.name) for topic in brokers.missing(brokers.partitions()[0])]
    found = compare(kafka, users)
    say(*_difference_lines(topics, found))
    has_changes = bool(topics or found.missing or found.extra)
    if not apply and (has_changes or found.wide):
        fail()
    if not has_changes:
        return
    confirm("Apply?", "changing ACLs", yes=yes)
    create_topics(kafka)
    change(kafka, found)


def _difference_lines(topics: list[str], found: Differences) -> Iterator[str]:
    """Yield a line for each missing topic and each ACL that differs, and a warning if the cluster may be open."""
    from quorum.streams.kafka.acl import OPEN_BY_DEFAULT, describe_rule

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
    from confluent_kafka.admin import ResourcePatternType

    from quorum.streams.kafka.acl import right_of
    from quorum.streams.kafka.permissions import kind_name, operation_name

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

    yield "# Set $CLUSTER to your connection options: --bootstrap-server HOST:PORT --command-config FILE"
    for (*options, kind), group in groupby(sorted(rules, key=group_key), key=group_key):
        names = [part for rule in group for part in (kind, rule.name)]
        yield f"kafka-acls.sh $CLUSTER --add {join([*options, *names])}"


def table_lines() -> Iterator[str]:
    """Yield the lines of the Markdown table of roles."""
    from quorum.schemas.topics import TOPICS
    from quorum.streams.kafka.permissions import GROUPS, ROLES, TRANSACTIONS, read_by, written_by

    def cell(names: Sequence[str]) -> str:
        return "all" if len(names) == len(TOPICS) else ", ".join(f"`{name}`" for name in names)

    yield "| role | reads | writes | consumer groups | transactional ids |"
    yield "|---|---|---|---|---|"
    for role in ROLES:
        cells = read_by(role), written_by(role), GROUPS.get(role, ()), TRANSACTIONS.get(role, ())
        yield f"| {role} | {' | '.join(map(cell, cells))} |".replace("  ", " ")
