"""Reports missing rights and topics in one sentence: in the log, on the health page, and before the roles start.

Kafka's clients do not report them clearly: some retry forever, others fail with a code that names no topic. This module
therefore asks the brokers.
"""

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
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Probe, Threads
from quorum.streams.transports.kafka.cluster import DESCRIBE_TIMEOUT_S, Cluster, missing_topics_message
from quorum.streams.transports.kafka.permissions import (
    TOPIC,
    Right,
    missing_rights_message,
    rights_of,
)
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_check import TopicSettingsWatch

RETRY_S = 5.0
"""Seconds between checks while a right is missing."""
EVERY_S = 30.0
"""Seconds between checks once all rights are granted."""
log = getLogger("quorum.rights")


def await_rights(kafka: Kafka, roles: Collection[Role], health: Health, stopping: threading.Event) -> bool:
    """Wait until this Kafka user has the rights and topics that its roles need, then keep checking in the background.

    Return False if `stopping` was set first. While a right or a topic is missing, the health page reports "not ready"
    and the reason. After the wait, the topics' settings are watched too.
    """
    topics = {right.name for role in roles for right in rights_of(role) if right.kind == TOPIC}

    def why_not_ready() -> str:
        try:
            lacking_rights = missing_rights(kafka, roles)
            absent_topics = Cluster(kafka).absent(topics)
        except KafkaError, KafkaException:
            return probe.reason  # unchanged, because the roles report a cluster that does not answer

        reason = ""
        if lacking_rights:
            reason = missing_rights_message(
                kafka, [right._replace(name=kafka.name(right.name)) for right in lacking_rights]
            )
        elif absent_topics:
            reason = missing_topics_message(kafka, absent_topics)

        # The check repeats every few seconds, so only changes are logged.
        if reason and reason != probe.reason:
            log.error(reason)
        elif probe.reason and not reason:
            log.info("all required topics exist, and all required rights are granted now")
        return reason

    probe = Probe(why_not_ready, EVERY_S)
    health.probe("rights", lambda: probe.reason)
    probe.reason = why_not_ready()
    while probe.reason and not stopping.wait(RETRY_S):
        probe.reason = why_not_ready()

    Threads().start("rights", probe.run, stopping)
    Threads().start("topic settings", TopicSettingsWatch(kafka).run, stopping)
    return not stopping.is_set()


def missing_rights(kafka: Kafka, roles: Iterable[Role]) -> list[Right]:
    """Return the topic rights that this Kafka user lacks for some roles.

    Rights on groups and transactional ids are not checked, because looking up a group can be slow on a new cluster.
    Missing ones are reported when they are used. Raises KafkaError or KafkaException if no broker answers.
    """
    topic_rights = dict.fromkeys(right for role in roles for right in rights_of(role) if right.kind == TOPIC)
    # A role works without reading the topics' settings, so it does not wait for that right.
    needed_rights = [right for right in topic_rights if right.operation != AclOperation.DESCRIBE_CONFIGS]

    admin = Cluster(kafka).admin
    topics = TopicCollection(sorted({kafka.name(right.name) for right in needed_rights}))
    answers = admin.describe_topics(topics, include_authorized_operations=True, request_timeout=DESCRIBE_TIMEOUT_S)
    allowed_by_topic = {name: _allowed_operations(answer) for name, answer in answers.items()}

    missing = []
    for right in needed_rights:
        allowed = allowed_by_topic[kafka.name(right.name)]
        if allowed is not None and right.operation not in allowed:  # None means that the brokers do not say
            missing.append(right)
    return missing


def _allowed_operations(answer: Future[TopicDescription]) -> Collection[Enum] | None:
    """Return what this user may do with a described topic; None if there is no such topic or the brokers do not say."""
    try:
        return answer.result().authorized_operations
    except KafkaException as error:
        if error.args[0].code() == Code.TOPIC_AUTHORIZATION_FAILED:
            return ()
        if error.args[0].code() == Code.UNKNOWN_TOPIC_OR_PART:
            return None
        raise
