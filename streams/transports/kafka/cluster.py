"""Sends administrative requests to Kafka's brokers and waits for changes to take effect.

A failure is reported in one sentence that names the setting to correct.
"""

import re
import time
from collections.abc import Callable, Collection, Container, Iterable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from confluent_kafka import KafkaError as ClientError
from confluent_kafka import KafkaException, TopicCollection
from confluent_kafka.admin import AdminClient, ClusterMetadata, TopicDescription

from quorum.schemas.errors import KafkaError, RecreatedError
from quorum.schemas.topics import TOPICS, Topic
from quorum.streams.transports.kafka.failover import ATTEMPT_S, STALE_S, persist
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from quorum.streams.transports.kafka.tokens import new_client

REQUEST_TIMEOUT_S = 15.0
DESCRIBE_TIMEOUT_S = 10.0
ABSENT_TIMEOUT_S = 2.0
"""Seconds to wait when asking whether topics exist.

It is short, because it delays the restart of a failed role when no broker answers.
"""
CHANGE_TIMEOUT_S = 60.0
PAUSE_S = 0.1
WATCH_EVERY_S = 2.0
NO_TOPIC = (ClientError.UNKNOWN_TOPIC_OR_PART, ClientError._UNKNOWN_TOPIC, ClientError._UNKNOWN_PARTITION)  # noqa: SLF001
"""Errors by which a consumer or a producer reports a topic that does not exist."""
HIDDEN = ClientError.TOPIC_AUTHORIZATION_FAILED
"""Error for a topic that this user may not see, whether or not it exists."""
ABSENT = ClientError.UNKNOWN_TOPIC_OR_PART
_WATCHING = WeakValueDictionary[Kafka, AdminClient]()
_CAUSES: tuple[tuple[re.Pattern[str], str], ...] = (
    (
        re.compile("Unsupported SASL mechanism"),
        f"does not support {{mechanism}}; set {ENVIRONMENT}SASL_MECHANISM to one that it supports",
    ),
    (
        re.compile("SASL.*(invalid_token|insufficient_scope|mechanism OAUTHBEARER)|OAUTHBEARER authentication failed"),
        f"rejects the token; check which issuer and audience it expects, and {ENVIRONMENT}OAUTH_SCOPE and _EXTENSIONS",
    ),
    (
        re.compile("SASL authentication error.*Access denied"),
        f"rejects the AWS identity; allow it kafka-cluster:Connect, and check {ENVIRONMENT}AWS_REGION",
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
        self.admin = self._connect()

    def _connect(self) -> AdminClient:
        settings: dict[str, Any] = {"log_level": 0, "error_cb": partial(_remember, self._errors)}
        try:
            return new_client(AdminClient, self._kafka.client() | settings)
        except KafkaException as error:
            raise KafkaError(f"invalid Kafka settings: {error.args[0].str()}") from None

    def _reconnect(self, timeout_s: float) -> int:
        """Replace the client, which clings to its broker and to the leaders that it knows. Count the brokers."""
        self.admin.poll(0)  # delivers its errors
        self.admin = self._connect()
        return len(self.admin.list_topics(timeout=timeout_s).brokers)

    def ask[T](self, request: Callable[[float], T], timeout_s: float) -> T:
        """Return the answer to a request to `admin`, even if a broker fails. Raises KafkaException.

        `request` takes a timeout in seconds, and must be safe to repeat. See `persist`.
        """
        return persist(request, self._reconnect, timeout_s)

    def verified[T](self, request: Callable[[], T], is_expected: Callable[[T], bool]) -> T:
        """Call `request` and return its answer.

        On a cluster with several brokers, an answer that fails `is_expected` may come from a broker that lags, so the
        request is repeated for up to `STALE_S`.
        """
        answer = request()
        until = time.monotonic() + STALE_S
        while not is_expected(answer) and time.monotonic() < until:
            with suppress(KafkaException):
                if self._reconnect(ATTEMPT_S) == 1:
                    break
            time.sleep(PAUSE_S)
            answer = request()
        return answer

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

    def describe(self, topics: Collection[str], timeout_s: float) -> dict[str, Future[TopicDescription]]:
        """Ask for the descriptions of topics, which are named without the namespace."""
        names = TopicCollection([*map(self._kafka.name, topics)])
        answers = self.admin.describe_topics(names, request_timeout=timeout_s) if topics else {}
        return {topic: answers[self._kafka.name(topic)] for topic in topics}

    def absent(self, topics: Iterable[str]) -> list[str]:
        """Return the cluster's names of those topics that do not exist; none if no broker answers."""
        request = partial(self.refused, [*map(self._kafka.name, topics)], ABSENT_TIMEOUT_S)
        refused = self.verified(request, lambda codes: ABSENT not in codes.values())
        return [name for name, code in refused.items() if code == ABSENT]

    def partitions(self) -> tuple[dict[str, int], int]:
        """Return the number of partitions of each topic, and the number of brokers."""
        found = self.metadata()
        return {name: len(topic.partitions) for name, topic in found.topics.items()}, len(found.brokers)

    def metadata(self) -> ClusterMetadata:
        """Return the cluster's metadata. Raises KafkaError if the cluster does not answer or refuses."""
        try:
            return self.ask(lambda wait_s: self.admin.list_topics(timeout=wait_s), REQUEST_TIMEOUT_S)
        except KafkaException as error:
            if refusal := self.refusal():
                raise KafkaError(refusal) from None
            reason = self._errors[0] if self._errors else error.args[0].str()  # the first explains more than the last
            raise KafkaError(
                f"no Kafka broker answers at {self._kafka.bootstrap} ({reason}); start one (docs/tutorials/kafka.md), "
                "or check QUORUM_KAFKA_BOOTSTRAP and QUORUM_KAFKA_SECURITY"
            ) from None

    def missing(self, existing: Container[str]) -> list[Topic]:
        """Return Quorum's topics whose cluster names are not in `existing`, except those that this user may not see."""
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
    """Detects that topics have gained partitions, or have been deleted and created again, which changes their ids.

    A consumer may not notice the latter: if the old topic ever changed its leader, it gets neither records nor an error
    from the new one. The watch connects after `WATCH_EVERY_S`, so a short read costs nothing.
    """

    def __init__(self, kafka: Kafka) -> None:
        self._kafka = kafka
        self._due_at = time.monotonic() + WATCH_EVERY_S
        self._admin: AdminClient | None = None
        self._answers: dict[str, Future[TopicDescription]] = {}
        self.topics: set[str] = set()
        """The topics to watch, without the namespace."""
        self.ids: dict[str, str] = {}
        """The first id seen under each name on the cluster; empty if the topic was already gone."""
        self.partitions: dict[str, int] = {}
        """Number of partitions of each of `topics` at the last look."""

    def check(self) -> None:
        """Raise RecreatedError once a topic has a new id. Never waits."""
        if self._answers:
            if all(each.done() for each in self._answers.values()):
                self._compare()
                self._answers = {}
        elif self.topics and time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + WATCH_EVERY_S
            if self._admin is None:
                self._admin = _shared_admin(self._kafka)
            self._admin.poll(0)  # drops connection errors, which the consumer reports
            names = TopicCollection([*map(self._kafka.name, self.topics)])
            self._answers = self._admin.describe_topics(names, request_timeout=DESCRIBE_TIMEOUT_S)

    def _compare(self) -> None:
        for name, answer in self._answers.items():
            if (error := answer.exception()) is None:
                found = str(answer.result().topic_id)
                self.partitions[name.removeprefix(self._kafka.namespace)] = len(answer.result().partitions)
                if self.ids.setdefault(name, found) != found:
                    raise RecreatedError(f"topic {name} was deleted and created again; see docs/runbook.md#lost-topic")
            elif isinstance(error, KafkaException) and error.args[0].code() == ABSENT:
                self.ids.setdefault(name, "")

    def close(self) -> None:
        """Let go of the client in this thread, before a traceback can tie it into a cycle (see `Cluster`)."""
        self._admin = None


def topic_ids(kafka: Kafka, topics: Collection[str]) -> dict[str, str]:
    """Return the present id of each topic, by its name without the namespace.

    A topic is left out if it does not exist, or if no broker answers within `ABSENT_TIMEOUT_S`.
    """
    if not topics:
        return {}
    admin = _shared_admin(kafka)
    names = {kafka.name(topic): topic for topic in topics}
    answers = admin.describe_topics(TopicCollection([*names]), request_timeout=ABSENT_TIMEOUT_S)
    return {names[name]: str(each.result().topic_id) for name, each in answers.items() if each.exception() is None}


def _shared_admin(kafka: Kafka) -> AdminClient:
    """Return the one client with which this process watches a cluster's topics. It lives while a watch uses it."""
    admin = _WATCHING.get(kafka)
    if admin is None:
        admin = new_client(AdminClient, kafka.client() | {"log_level": 0})
        _WATCHING[kafka] = admin
    return admin


def no_topic(kafka: Kafka, names: Iterable[str]) -> str:
    """Return the error message for missing topics. `names` include the namespace."""
    return (
        f"Kafka at {kafka.bootstrap} has no topic {', '.join(names)}; if it was lost and you have a lake, stop all"
        " workers and run `quorum ops lake restore` first (docs/runbook.md#lost-topic), because a worker that starts"
        " creates it empty and writes to it"
    )


def _remember(errors: list[str], error: ClientError) -> None:
    if error.code() != ClientError._ALL_BROKERS_DOWN:  # noqa: SLF001 - the binding's own name for it
        errors.append(error.str())


def wait_until(is_done: Callable[[], bool], timeout_s: float, pause_s: float = PAUSE_S) -> bool:
    """Call `is_done` every `pause_s` seconds until it is true. Return False if `timeout_s` passes first."""
    until = time.monotonic() + timeout_s
    while not is_done():
        if time.monotonic() > until:
            return False
        time.sleep(pause_s)
    return True
