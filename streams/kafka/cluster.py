"""Requests to the brokers: their failures in one sentence that names the setting to correct, and waits for changes."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Container, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

from confluent_kafka import KafkaError as ClientError
from confluent_kafka import KafkaException, TopicCollection
from confluent_kafka.admin import AdminClient, ClusterMetadata, TopicDescription

from quorum.schemas.errors import KafkaError, RecreatedError
from quorum.schemas.topics import TOPICS, Topic
from quorum.streams.kafka.settings import ENVIRONMENT, Kafka

REQUEST_TIMEOUT_S = 15.0
DESCRIBE_TIMEOUT_S = 10.0
ABSENT_TIMEOUT_S = 2.0
"""Short, because a failed part waits this long for its restart if no broker answers."""
CHANGE_TIMEOUT_S = 60.0
PAUSE_S = 0.1
WATCH_EVERY_S = 2.0
NO_TOPIC = (ClientError.UNKNOWN_TOPIC_OR_PART, ClientError._UNKNOWN_TOPIC, ClientError._UNKNOWN_PARTITION)  # noqa: SLF001
"""Errors by which a consumer or a producer reports a topic that does not exist."""
HIDDEN = ClientError.TOPIC_AUTHORIZATION_FAILED
"""Error for a topic that this user may not see, whether or not it exists."""
ABSENT = ClientError.UNKNOWN_TOPIC_OR_PART
T = TypeVar("T")
_NO_LEADER = frozenset("LEADER_NOT_AVAILABLE NOT_LEADER_FOR_PARTITION FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH".split())
"""Errors that brokers return while a partition gets a leader: after its creation, or when another broker takes over."""
_CAUSES: tuple[tuple[re.Pattern[str], str], ...] = (
    (
        re.compile("Unsupported SASL mechanism"),
        f"does not support {{mechanism}}; set {ENVIRONMENT}SASL_MECHANISM to one that it supports",
    ),
    (
        re.compile("SASL authentication error"),
        f"rejects the login of user {{username!r}}; check {ENVIRONMENT}USERNAME and {ENVIRONMENT}PASSWORD",
    ),
    (
        re.compile("certificate verify failed"),
        f"has a certificate that cannot be verified; set {ENVIRONMENT}CA_FILE to its CA, and use its host name",
    ),
    (
        re.compile("alert (bad certificate|certificate required|unknown ca)"),
        f"rejects the client's certificate, or requires one; check {ENVIRONMENT}CERTIFICATE_FILE and _KEY_FILE",
    ),
)
"""Patterns of librdkafka's errors, each with what it means for the settings."""


class Cluster:
    """An admin client that remembers its connection errors.

    The client must not be part of a reference cycle. The garbage collector would destroy it in whichever thread
    happens to run, and librdkafka aborts the process if that is the client's own.
    """

    def __init__(self, kafka: Kafka) -> None:
        """Create the client. Raises KafkaError if the settings contradict each other."""
        self._kafka = kafka
        self._errors: list[str] = []
        settings: dict[str, Any] = {"log_level": 0, "error_cb": partial(_remember, self._errors)}
        try:
            self.admin = AdminClient(kafka.client() | settings)
        except KafkaException as error:
            raise KafkaError(f"invalid Kafka settings: {error.args[0].str()}") from None

    def refusal(self) -> str:
        """Return what the cluster refuses and which setting to correct; empty if it has refused nothing."""
        self.admin.poll(0)  # delivers the client's pending errors
        login = {"mechanism": self._kafka.sasl_mechanism, "username": self._kafka.username}
        for message in self._errors:
            for pattern, meaning in _CAUSES:
                if pattern.search(message):
                    return f"Kafka at {self._kafka.bootstrap} {meaning.format(**login)}"
        return ""

    def refused(self, topics: Iterable[str], timeout_s: float = DESCRIBE_TIMEOUT_S) -> dict[str, int]:
        """Return the topics that the brokers do not describe, each with its error code."""
        answers = self.admin.describe_topics(TopicCollection(sorted(set(topics))), request_timeout=timeout_s)
        errors = {name: answer.exception() for name, answer in answers.items()}
        return {name: error.args[0].code() for name, error in errors.items() if isinstance(error, KafkaException)}

    def absent(self, topics: Iterable[str]) -> list[str]:
        """Return the cluster's names of those topics that do not exist; none if no broker answers."""
        refused = self.refused(map(self._kafka.name, topics), ABSENT_TIMEOUT_S)
        return [name for name, code in refused.items() if code == ABSENT]

    def partitions(self) -> tuple[dict[str, int], int]:
        """Return the number of partitions of each topic, and the number of brokers."""
        found = self.metadata()
        return {name: len(topic.partitions) for name, topic in found.topics.items()}, len(found.brokers)

    def metadata(self) -> ClusterMetadata:
        """Return the cluster's metadata. Raises KafkaError if the cluster does not answer or refuses."""
        try:
            return self.admin.list_topics(timeout=REQUEST_TIMEOUT_S)
        except KafkaException as error:
            if refusal := self.refusal():
                raise KafkaError(refusal) from None
            reason = self._errors[0] if self._errors else error.args[0].str()  # the first explains more than the last
            raise KafkaError(
                f"no Kafka broker answers at {self._kafka.bootstrap} ({reason}); start one (`make kafka`), or check "
                "QUORUM_KAFKA_BOOTSTRAP and QUORUM_KAFKA_SECURITY"
            ) from None

    def missing(self, existing: Container[str]) -> list[Topic]:
        """Return the topics of the table that are not in `existing`, except those that this user may not see."""
        absent = {name: topic for topic in TOPICS if (name := self._kafka.name(topic.name)) not in existing}
        refused = self.refused(absent) if absent else {}
        return [topic for name, topic in absent.items() if refused.get(name) != HIDDEN]

    def confirm(self, change: str, answer: Future[Any], **meanings: str) -> bool:
        """Wait until a change is confirmed, and return whether it was made. Raises KafkaError if it is refused.

        `meanings` has the sentence to raise for some of Kafka's errors, by name; an empty one for a harmless error.
        """
        try:
            answer.result()
        except KafkaException as error:
            usual = f"Kafka at {self._kafka.bootstrap} did not {change}: {error.args[0].str()}"
            if sentence := meanings.get(error.args[0].name(), usual):
                raise KafkaError(sentence) from None
            return False
        return True

    def await_change(self, what: str, is_done: Callable[[], bool]) -> None:
        """Wait until the brokers show what the controller has confirmed. Raises KafkaError if they do not in time."""
        if not wait_until(is_done, CHANGE_TIMEOUT_S, PAUSE_S / 2):
            where = f"Kafka at {self._kafka.bootstrap}"
            raise KafkaError(f"{where} did not finish changing {what} in {CHANGE_TIMEOUT_S:g} s")


class TopicWatch:
    """Notices by their ids that topics were deleted and created again.

    A consumer may not: if the old topic ever changed its leader, it gets neither records nor an error from the new one.
    The watch connects after `WATCH_EVERY_S`, so a short read costs nothing.
    """

    def __init__(self, kafka: Kafka) -> None:
        self._kafka, self._due_at = kafka, time.monotonic() + WATCH_EVERY_S
        self._admin: AdminClient | None = None
        self._answers: dict[str, Future[TopicDescription]] = {}
        self.topics: set[str] = set()
        """The topics to watch, without the namespace."""
        self.ids: dict[str, str] = {}
        """The first id seen under each name on the cluster; empty if the topic was already gone."""

    def check(self) -> None:
        """Raise RecreatedError once a topic has a new id. Never waits."""
        if self._answers:
            if all(each.done() for each in self._answers.values()):
                self._compare()
                self._answers = {}
        elif self.topics and time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + WATCH_EVERY_S
            if self._admin is None:
                self._admin = AdminClient(self._kafka.client() | {"log_level": 0})
            self._admin.poll(0)  # drops connection errors, which the consumer reports
            names = TopicCollection([*map(self._kafka.name, self.topics)])
            self._answers = self._admin.describe_topics(names, request_timeout=DESCRIBE_TIMEOUT_S)

    def _compare(self) -> None:
        for name, answer in self._answers.items():
            if (error := answer.exception()) is None:
                found = str(answer.result().topic_id)
                if self.ids.setdefault(name, found) != found:
                    raise RecreatedError(f"topic {name} was deleted and created again; see docs/runbook/lost-topic.md")
            elif isinstance(error, KafkaException) and error.args[0].code() == ABSENT:
                self.ids.setdefault(name, "")

    def close(self) -> None:
        """Destroy the client in this thread, before a traceback can tie it into a cycle (see `Cluster`)."""
        self._admin = None


def no_topic(kafka: Kafka, names: Iterable[str]) -> str:
    """Return the sentence about topics that do not exist. `names` are those on the cluster."""
    return (
        f"Kafka at {kafka.bootstrap} has no topic {', '.join(names)}; if it was lost and you have a lake, stop all"
        " workers and run `quorum ops lake restore` first (docs/runbook/lost-topic.md), because a worker that starts"
        " creates it empty and writes to it"
    )


def _remember(errors: list[str], error: ClientError) -> None:
    if error.code() != ClientError._ALL_BROKERS_DOWN:  # noqa: SLF001 - the binding's own name for it
        errors.append(error.str())


def wait_until(is_done: Callable[[], bool], timeout_s: float, pause_s: float = PAUSE_S) -> bool:
    """Ask until something is done. Return False if it is not done in time."""
    until = time.monotonic() + timeout_s
    while not is_done():
        if time.monotonic() > until:
            return False
        time.sleep(pause_s)
    return True


def once_led(request: Callable[[], T], timeout_s: float, *also: str) -> T:
    """Repeat a request while its partition has no leader, as in a new topic, or while it fails with one of `also`."""
    until = time.monotonic() + timeout_s
    while True:
        try:
            return request()
        except KafkaException as error:
            if error.args[0].name() not in _NO_LEADER.union(also) or time.monotonic() > until:
                raise
        time.sleep(PAUSE_S)
