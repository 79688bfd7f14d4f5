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
from quorum.streams.transports.kafka.cluster import ABSENT, DESCRIBE_TIMEOUT_S, HIDDEN, Cluster
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.permissions import TOPIC, Right, denied
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_rules import REPLICAS, Unsafe, explained, too_few_replicas, unsafe_settings
from quorum.streams.transports.kafka.wire import partitions_of

EVERY_S = 30.0
"""Seconds between checks. By default, brokers apply retention every five minutes."""
log = getLogger("quorum.topics")


class TopicFindings(NamedTuple):
    """What a check has found in the topics that this user can see."""

    unsafe: Sequence[Unsafe] = ()
    unchecked: str = ""
    """Why some settings could not be read; empty if all were."""

    def lines(self) -> list[str]:
        """Return a sentence for each problem, with its remedy."""
        return [*map("; ".join, explained(self.unsafe)), *filter(None, [self.unchecked])]

    def refuse(self, what: str) -> None:
        """Raise KafkaError if a topic setting can lose records. `what` names what cannot start, such as "workers"."""
        if self.unsafe:
            reasons = ". Also, ".join(self.lines())
            raise KafkaError(f"{what} cannot start on topics that can lose records (docs/kafka.md): {reasons}")


def wanted_replicas(kafka: Kafka, brokers: int) -> int:
    """Return the number of replicas that topics should have on a cluster in which so many brokers are up."""
    return kafka.replicas or (1 if brokers == len(kafka.brokers) == 1 else REPLICAS)


def check_topics(kafka: Kafka) -> TopicFindings:
    """Read and judge the settings of the existing topics. Raises KafkaError if no broker answers."""
    cluster = Cluster(kafka)
    metadata = cluster.metadata()
    wanted = wanted_replicas(kafka, len(metadata.brokers))
    topics = {name: topic for topic in TOPICS if (name := kafka.name(topic.name)) in metadata.topics}
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in topics]
    answers: dict[ConfigResource, Future[dict[str, ConfigEntry]]] = {}

    def describe(wait_s: float) -> None:
        answers.update(cluster.admin.describe_configs(resources, request_timeout=wait_s))
        answers[resources[0]].result()  # all fail together if the broker that was asked has died

    if resources:
        with suppress(KafkaException):  # each answer has its own error
            cluster.ask(describe, DESCRIBE_TIMEOUT_S)
    unsafe: list[Unsafe] = []
    lacking = []
    failure = ""
    for resource, answer in answers.items():
        name = resource.name
        replicas = min((len(each.replicas) for each in metadata.topics[name].partitions.values()), default=wanted)
        if replicas < wanted:
            unsafe.append(too_few_replicas(name, replicas, wanted))
        try:
            config = {setting: each.value for setting, each in answer.result().items() if each.value is not None}
        except KafkaException as error:
            if error.args[0].code() == HIDDEN:
                lacking.append(Right(TOPIC, name, AclOperation.DESCRIBE_CONFIGS))
            elif error.args[0].code() != ABSENT:
                failure = f"Kafka at {kafka.bootstrap} does not describe {name} ({error.args[0].str()})"
        else:
            unsafe += unsafe_settings(kafka, topics[name], replicas, config)
    reason = denied(kafka, lacking) if lacking else failure
    return TopicFindings(
        unsafe, reason and f"topic settings are not checked, so records could be lost unnoticed: {reason}"
    )


def refuse_first_start(kafka: Kafka) -> None:
    """Raise KafkaError if a setting is unsafe and the journal shows that no book has ever run here."""
    findings = check_topics(kafka)
    if findings.unsafe and _is_unused(kafka):
        findings.refuse("workers")


def _is_unused(kafka: Kafka) -> bool:
    try:
        return not any(end for _, end in bounds_of(kafka, partitions_of([JOURNAL])).values())
    except KafkaError:  # a feed may not see the journal, and stops need its prices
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
        metrics.UNCHECKED_TOPICS.set(bool(findings.unchecked))
        metrics.UNSAFE_SETTINGS.set(len(findings.unsafe))
        known = self._findings.lines()
        lines = findings.lines()
        for line in (each for each in lines if each not in known):
            (log.warning if line == findings.unchecked else log.error)(line)
        if known and not lines:
            log.info("the settings of all topics are safe now")
        self._findings = findings
