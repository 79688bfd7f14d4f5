"""Compares the topics on a cluster with their rules, at the start and while workers run.

Unsafe settings keep a book from beginning, but never from continuing. A worker that refused to restart would save no
record, and would leave open positions without their exits and the kill switch.
"""

from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from logging import getLogger
from typing import NamedTuple

from confluent_kafka import KafkaException
from confluent_kafka.admin import AclOperation, ConfigEntry, ConfigResource, ResourceType

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import JOURNAL, TOPICS
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.kafka.cluster import DESCRIBE_TIMEOUT_S, TOPIC_ABSENT, TOPIC_NOT_AUTHORIZED, Cluster
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.permissions import TOPIC, Right, missing_rights_message
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_rules import (
    REPLICAS,
    UnsafeSetting,
    explain_unsafe_settings,
    too_few_replicas,
    unsafe_settings,
)
from quorum.streams.transports.kafka.wire import partitions_of

EVERY_S = 30.0
"""Seconds between checks. By default, brokers apply retention every five minutes."""
log = getLogger("quorum.topics")


class TopicFindings(NamedTuple):
    """The result of checking the settings of the topics that this user can see."""

    unsafe: Sequence[UnsafeSetting] = ()
    unchecked: str = ""
    """Why some settings could not be read; empty if all were."""

    def lines(self) -> list[str]:
        """Return a sentence for each problem, with its remedy."""
        return [*map("; ".join, explain_unsafe_settings(self.unsafe)), *filter(None, [self.unchecked])]

    def refuse(self, what: str) -> None:
        """Raise KafkaError if a topic setting can lose records. `what` names what cannot start, such as "workers"."""
        if self.unsafe:
            reasons = ". Also, ".join(self.lines())
            raise KafkaError(f"{what} cannot start on topics that can lose records (docs/kafka.md): {reasons}")


def wanted_replicas(kafka: Kafka, live_broker_count: int) -> int:
    """Return the number of replicas that topics should have: as configured, or else one on a lone broker, or three."""
    if kafka.replicas:
        return kafka.replicas
    is_single_broker = live_broker_count == 1 and len(kafka.brokers) == 1
    return 1 if is_single_broker else REPLICAS


def check_topics(kafka: Kafka) -> TopicFindings:
    """Return the settings of existing topics that can lose records. Raises KafkaError if no broker answers."""
    cluster = Cluster(kafka)
    metadata = cluster.metadata()
    wanted_count = wanted_replicas(kafka, len(metadata.brokers))
    topics = {kafka.name(topic.name): topic for topic in TOPICS}
    existing_names = [name for name in topics if name in metadata.topics]

    unsafe: list[UnsafeSetting] = []
    missing_rights = []
    failure = ""
    for resource, answer in _describe_settings(cluster, existing_names).items():
        name = resource.name

        # A topic is only as safe as its least replicated partition.
        partitions = metadata.topics[name].partitions.values()
        replica_count = min((len(partition.replicas) for partition in partitions), default=wanted_count)
        if replica_count < wanted_count:
            unsafe.append(too_few_replicas(name, replica_count, wanted_count))

        try:
            settings = answer.result()
        except KafkaException as error:
            if error.args[0].code() == TOPIC_NOT_AUTHORIZED:
                missing_rights.append(Right(TOPIC, name, AclOperation.DESCRIBE_CONFIGS))
            elif error.args[0].code() != TOPIC_ABSENT:
                failure = f"Kafka at {kafka.bootstrap} does not describe {name} ({error.args[0].str()})"
            continue
        values = {key: setting.value for key, setting in settings.items() if setting.value is not None}
        unsafe += unsafe_settings(kafka, topics[name], replica_count, values)

    why_unchecked = missing_rights_message(kafka, missing_rights) if missing_rights else failure
    if not why_unchecked:
        return TopicFindings(unsafe)
    return TopicFindings(unsafe, f"topic settings are not checked, so records could be lost unnoticed: {why_unchecked}")


def _describe_settings(cluster: Cluster, names: Sequence[str]) -> dict[ConfigResource, Future[dict[str, ConfigEntry]]]:
    """Ask the brokers for the settings of some topics, and return each topic's answer, which may be an error."""
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in names]
    answers: dict[ConfigResource, Future[dict[str, ConfigEntry]]] = {}

    def request(wait_s: float) -> None:
        answers.update(cluster.admin.describe_configs(resources, request_timeout=wait_s))
        answers[resources[0]].result()  # all fail together if the broker has died, and raising causes a retry

    if resources:
        with suppress(KafkaException):  # each answer keeps its error
            cluster.request_with_failover(request, DESCRIBE_TIMEOUT_S)
    return answers


def refuse_first_start(kafka: Kafka) -> None:
    """Raise KafkaError if a setting is unsafe and the journal shows that no book has ever run here."""
    findings = check_topics(kafka)
    if findings.unsafe and _is_unused(kafka):
        findings.refuse("workers")


def _is_unused(kafka: Kafka) -> bool:
    """Return whether the journal is known to be empty, so that no book has ever run here."""
    try:
        return not any(end for _, end in bounds_of(kafka, partitions_of([JOURNAL])).values())
    except KafkaError:
        # A feed's user may lack the right to see the journal. The feed must start anyway: stops depend on its prices.
        return False


class TopicSettingsWatch(WorkerService):
    """Checks the topics' settings regularly, and reports unsafe ones in the log and as metrics.

    The worker stays ready regardless, so that a rolling update does not stall.
    """

    def __init__(self, kafka: Kafka) -> None:
        self._kafka = kafka
        self._findings = TopicFindings()

    def turns(self) -> Turns:
        """Check now, and then regularly."""
        while True:
            try:
                self._report(check_topics(self._kafka))
            except KafkaError:  # the roles report a cluster that does not answer
                metrics.UNCHECKED_TOPICS.set(1)
            yield EVERY_S

    def _report(self, findings: TopicFindings) -> None:
        """Update the metrics on topic settings, and log each problem that the previous check did not have."""
        metrics.UNCHECKED_TOPICS.set(bool(findings.unchecked))
        metrics.UNSAFE_SETTINGS.set(len(findings.unsafe))

        previous_problems = self._findings.lines()
        problems = findings.lines()
        for problem in problems:
            if problem in previous_problems:
                continue
            if problem == findings.unchecked:  # the settings may well be safe
                log.warning(problem)
            else:
                log.error(problem)
        if previous_problems and not problems:
            log.info("the settings of all topics are safe now")
        self._findings = findings
