"""`quorum ops acl`: verifies, applies and prints the Kafka ACLs of each role."""

from typing import Annotated

import typer

from quorum.cli.live_connection import cluster
from quorum.cli.options import ignore_options, refuse_options
from quorum.cli.printing import confirm, fail, print_json, say

USER = typer.Option(
    "--user",
    metavar="ROLE=USER",
    help="The Kafka user of a role, as ROLE=USER. `ROLE=` skips the role. Repeatable. Default: the role's name.",
)


def acl(
    ctx: typer.Context,
    user: Annotated[list[str] | None, USER] = None,
    apply: Annotated[
        bool, typer.Option("--apply", help="Create what is missing and delete unneeded ACLs, after you confirm.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="With --apply: don't ask.")] = False,
    as_commands: Annotated[bool, typer.Option("--print", help="Print all ACLs as kafka-acls.sh commands.")] = False,
    table: Annotated[bool, typer.Option("--table", help="Print all ACLs as a table by role.")] = False,
    print_topics: Annotated[
        bool, typer.Option("--print-topics", help="Print all topics as kafka-topics.sh commands.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="With --print-topics: print JSON instead.")] = False,
) -> None:
    """Check or set the Kafka permissions (ACLs) that each of Quorum's roles needs.

    The command lists missing topics and ACLs with +, and unneeded ACLs with -. To correct them, run it with --apply as
    the cluster's administrator. It never changes an ACL that covers more than Quorum's own topics, groups and
    transactional ids.

    If someone else manages the cluster, give them the output of --print, --table or --print-topics. These options need
    no connection. See docs/kafka.md.

    The exit code is 0 if everything is correct or has been corrected, 1 if there are differences, and 3 if the cluster
    does not reveal its ACLs.

    Example: quorum ops acl --apply --user executor=svc-exec
    """
    from msgspec import to_builtins

    from quorum.streams.transports.kafka.acl import (
        change,
        command_lines,
        compare,
        difference_lines,
        rules,
        table_lines,
        users_of,
    )
    from quorum.streams.transports.kafka.admin import create_topics
    from quorum.streams.transports.kafka.cluster import Cluster
    from quorum.streams.transports.kafka.topic_rules import creation_commands, plan_all_topics

    users = users_of(user or [])
    kafka = cluster()
    if print_topics:
        refuse_options(ctx, "--print-topics", "apply")
        ignore_options(ctx, "--print-topics", "yes", "user", "table", "as_commands")
        if as_json:
            print_json({"topics": to_builtins(plan_all_topics(kafka))})
        else:
            say(*creation_commands(plan_all_topics(kafka)))
        return
    ignore_options(ctx, "a call without --print-topics", "as_json")
    if table or as_commands:
        mode = "--table" if table else "--print"
        refuse_options(ctx, mode, "apply")
        ignore_options(ctx, mode, "yes", *(["user"] if table else []))
        say(*(table_lines() if table else command_lines(rules(kafka, users))))
        return
    if not apply:
        ignore_options(ctx, "a check without --apply", "yes")
    brokers = Cluster(kafka)
    topics = [kafka.name(topic.name) for topic in brokers.topics_to_create(brokers.partition_counts())]
    found = compare(kafka, users)
    say(*difference_lines(topics, found))
    has_changes = bool(topics or found.missing or found.extra)
    if not apply and (has_changes or found.wide):
        fail()
    if not has_changes:
        return
    confirm("Apply?", "changing ACLs", yes=yes)
    create_topics(kafka)
    change(kafka, found)
