"""Reports missing Kafka permissions in one sentence: in the log, on the health page, and before the roles start.

Kafka's clients do not report them clearly: some retry forever, others fail with a code that names no topic. This module
therefore asks the brokers.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Collection, Iterable
from concurrent.futures import Future
from enum import Enum
from logging import getLogger

from confluent_kafka import KafkaError as Code
from confluent_kafka import KafkaException, TopicCollection
from confluent_kafka.admin import AclOperation, TopicDescription

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import Role
from quorum.streams.kafka.permissions import GROUP, GROUPS, ROLES, TOPIC, Right, kind_name, operation_name, rights_of
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka.unreachable import AdminConnection
from quorum.streams.monitoring.health import Health

REQUEST_TIMEOUT_S = 10.0
RETRY_S = 5.0
"""Seconds between checks while a right is missing."""
EVERY_S = 30.0
"""Seconds between checks once all rights are granted."""
log = getLogger("quorum.rights")


def await_rights(kafka: Kafka, roles: Collection[Role], health: Health, stopping: threading.Event) -> bool:
    """Wait until this user has the rights that its roles need, then keep checking in the background.

    Return False if `stopping` was set first. While a right is missing, the health page reports "not ready" and the
    reason.
    """
    monitor = _RightsMonitor(kafka, roles)
    health.probe("rights", lambda: monitor.reason)
    monitor.refresh()
    while monitor.reason and not stopping.wait(RETRY_S):
        monitor.refresh()
    threading.Thread(target=monitor.run, args=(stopping,), name="rights", daemon=True).start()
    return not stopping.is_set()


class _RightsMonitor:
    def __init__(self, kafka: Kafka, roles: Collection[Role]) -> None:
        self._kafka, self._roles = kafka, roles
        self.reason = ""
        """What is missing; any thread may read it."""

    def run(self, stopping: threading.Event) -> None:
        while not stopping.wait(EVERY_S):
            self.refresh()

    def refresh(self) -> None:
        """Ask the brokers. If they do not answer, keep the last result; the roles report connection failures."""
        try:
            missing = missing_rights(self._kafka, self._roles)
        except (KafkaError, KafkaException):
            return
        rights = [right._replace(name=self._kafka.name(right.name)) for right in missing]
        reason = denied(self._kafka, rights) if rights else ""
        if reason and reason != self.reason:
            log.error(reason)
        elif self.reason and not reason:
            log.info("all required rights are granted now")
        self.reason = reason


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


def missing_rights(kafka: Kafka, roles: Iterable[Role]) -> list[Right]:
    """Return the topic rights that this user lacks for some roles.

    Rights on groups and transactional ids are not checked, because looking up a group can be slow on a new cluster.
    Missing ones are reported when they are used. Raises KafkaError or KafkaException if no broker answers.
    """
    needed = dict.fromkeys(right for role in roles for right in rights_of(role) if right.kind == TOPIC)
    admin = AdminConnection(kafka).admin
    topics = TopicCollection(sorted({kafka.name(right.name) for right in needed}))
    answers = admin.describe_topics(topics, include_authorized_operations=True, request_timeout=REQUEST_TIMEOUT_S)
    allowed = {name: _allowed(answer) for name, answer in answers.items()}
    return [
        right
        for right in needed
        if (operations := allowed[kafka.name(right.name)]) is not None and right.operation not in operations
    ]


def _allowed(answer: Future[TopicDescription]) -> Collection[Enum] | None:
    """Return the allowed operations; None if there is no such topic or the brokers do not reveal them."""
    try:
        return answer.result().authorized_operations
    except KafkaException as error:
        if error.args[0].code() == Code.TOPIC_AUTHORIZATION_FAILED:
            return ()
        if error.args[0].code() == Code.UNKNOWN_TOPIC_OR_PART:
            return None
        raise


def explain_failure(kafka: Kafka, role: str, error: Exception) -> str:
    """Return why a role ended. If it may not join its consumer group, name the missing right."""
    text = str(error)
    if role in ROLES and re.search("group_?authorization_?failed", text, re.IGNORECASE):
        return denied(kafka, [Right(GROUP, kafka.name(name), AclOperation.READ) for name in GROUPS[role]])
    return text
