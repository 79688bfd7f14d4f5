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
from quorum.streams.transports.kafka.failover import ATTEMPT_S, STALE_S, retry_during_failover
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
TOPIC_ABSENT_ERRORS = (ClientError.UNKNOWN_TOPIC_OR_PART, ClientError._UNKNOWN_TOPIC, ClientError._UNKNOWN_PARTITION)  # noqa: SLF001
"""Errors by which a consumer or a producer reports a topic that does not exist."""
TOPIC_NOT_AUTHORIZED = ClientError.TOPIC_AUTHORIZATION_FAILED
"""Error for a topic that this user may not see, whether or not it exists."""
TOPIC_ABSENT = ClientError.UNKNOWN_TOPIC_OR_PART
_SHARED_ADMINS = WeakValueDictionary[Kafka, AdminClient]()
_LOGIN_ERRORS: tuple[tuple[re.Pattern[str], str], ...] = (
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
        self._client_errors: list[str] = []
        self.admin = self._connect()

    def _connect(self) -> AdminClient:
        """Return a new admin client that records its connection errors. Raises KafkaError for invalid settings."""
        settings: dict[str, Any] = {"log_level": 0, "error_cb": partial(_record_client_error, self._client_errors)}
        try:
            return new_client(AdminClient, self._kafka.client() | settings)
        except KafkaException as error:
            raise KafkaError(f"invalid Kafka settings: {error.args[0].str()}") from None

    def _reconnect(self, timeout_s: float) -> int:
        """Replace the admin client, which would keep using its broker and stale leaders. Return the broker count."""
        self.admin.poll(0)  # delivers the old client's pending errors
        self.admin = self._connect()
        return len(self.admin.list_topics(timeout=timeout_s).brokers)

    def request_with_failover[T](self, request: Callable[[float], T], timeout_s: float) -> T:
        """Return the answer to a request to `admin`, even if a broker fails. Raises KafkaException.

        `request` takes a timeout in seconds, and must be safe to repeat. See `retry_during_failover`.
        """
        return retry_during_failover(request, self._reconnect, timeout_s)

    def repeat_until_expected[T](self, request: Callable[[], T], is_expected: Callable[[T], bool]) -> T:
        """Call `request` and return its answer.

        On a cluster with several brokers, an answer that fails `is_expected` may come from a broker that lags, so the
        request is repeated for up to `STALE_S`.
        """
        answer = request()
        give_up_at = time.monotonic() + STALE_S
        while not is_expected(answer) and time.monotonic() < give_up_at:
            with suppress(KafkaException):
                broker_count = self._reconnect(ATTEMPT_S)
                if broker_count == 1:  # a single broker cannot lag behind others
                    break
            time.sleep(PAUSE_S)
            answer = request()
        return answer

    def drop_errors(self) -> None:
        """Forget the connection errors so far, which would pile up in a client that lives long."""
        self.admin.poll(0)
        self._client_errors.clear()

    def why_login_refused(self) -> str:
        """Return why the cluster has refused this client's login or TLS, and which setting to correct; empty if not."""
        self.admin.poll(0)  # delivers the client's pending errors
        login = {"mechanism": self._kafka.sasl_mechanism, "username": self._kafka.username}
        for message in self._client_errors:
            for pattern, meaning in _LOGIN_ERRORS:
                if pattern.search(message):
                    return f"Kafka at {self._kafka.bootstrap} {meaning.format(**login)}"
        return ""

    def topic_errors(self, topics: Iterable[str], timeout_s: float = DESCRIBE_TIMEOUT_S) -> dict[str, int]:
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
        request = partial(self.topic_errors, [*map(self._kafka.name, topics)], ABSENT_TIMEOUT_S)
        error_codes = self.repeat_until_expected(request, lambda codes: TOPIC_ABSENT not in codes.values())
        return [name for name, code in error_codes.items() if code == TOPIC_ABSENT]

    def partition_counts(self) -> dict[str, int]:
        """Return the number of partitions of each existing topic, by its name on the cluster. Raises KafkaError."""
        return {name: len(topic.partitions) for name, topic in self.metadata().topics.items()}

    def metadata(self) -> ClusterMetadata:
        """Return the cluster's metadata. Raises KafkaError if the cluster does not answer or refuses."""
        try:
            return self.request_with_failover(lambda wait_s: self.admin.list_topics(timeout=wait_s), REQUEST_TIMEOUT_S)
        except KafkaException as error:
            if refusal := self.why_login_refused():
                raise KafkaError(refusal) from None
            # The client's first error explains more than its last.
            reason = self._client_errors[0] if self._client_errors else error.args[0].str()
            raise KafkaError(
                f"no Kafka broker answers at {self._kafka.bootstrap} ({reason}); start one (docs/tutorials/kafka.md), "
                "or check QUORUM_KAFKA_BOOTSTRAP and QUORUM_KAFKA_SECURITY"
            ) from None

    def topics_to_create(self, existing: Container[str]) -> list[Topic]:
        """Return Quorum's topics whose cluster names are not in `existing`, except those that this user may not see."""
        unlisted = {self._kafka.name(topic.name): topic for topic in TOPICS}
        unlisted = {name: topic for name, topic in unlisted.items() if name not in existing}
        error_codes = self.topic_errors(unlisted) if unlisted else {}
        return [topic for name, topic in unlisted.items() if error_codes.get(name) != TOPIC_NOT_AUTHORIZED]

    def confirm(self, change: str, answer: Future[Any], **message_by_error: str) -> bool:
        """Wait for the brokers' answer to a change, and return whether it was made. Raises KafkaError if it is refused.

        `change` describes it, as in "create topic orders". `message_by_error` has the message to raise for some of
        Kafka's errors, by name. An empty message marks an error as harmless, and then the result is False.
        """
        try:
            answer.result()
        except KafkaException as error:
            default_message = f"Kafka at {self._kafka.bootstrap} did not {change}: {error.args[0].str()}"
            if message := message_by_error.get(error.args[0].name(), default_message):
                raise KafkaError(message) from None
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
        self._next_request_at = time.monotonic() + WATCH_EVERY_S
        self._admin: AdminClient | None = None
        self._descriptions: dict[str, Future[TopicDescription]] = {}
        self.topics: set[str] = set()
        """The topics to watch, without the namespace."""
        self.ids: dict[str, str] = {}
        """The first id of each topic, by its name on the cluster; empty if the topic was already gone."""
        self.partitions: dict[str, int] = {}
        """Number of partitions of each of `topics` at the last check."""

    def check(self) -> None:
        """Raise RecreatedError once a watched topic has a new id. Call it often; it never waits.

        One call sends the request for the topics' descriptions, and a later one reads the answers.
        """
        if self._descriptions:
            if all(description.done() for description in self._descriptions.values()):
                self._apply_descriptions()
                self._descriptions = {}
        elif self.topics and time.monotonic() >= self._next_request_at:
            self._next_request_at = time.monotonic() + WATCH_EVERY_S
            if self._admin is None:
                self._admin = _shared_admin(self._kafka)
            self._admin.poll(0)  # drops connection errors, which the consumer reports
            names = TopicCollection([*map(self._kafka.name, self.topics)])
            self._descriptions = self._admin.describe_topics(names, request_timeout=DESCRIBE_TIMEOUT_S)

    def _apply_descriptions(self) -> None:
        """Store each described topic's number of partitions, and raise RecreatedError if its id has changed."""
        for name, answer in self._descriptions.items():
            error = answer.exception()
            if error is None:
                description = answer.result()
                self.partitions[name.removeprefix(self._kafka.namespace)] = len(description.partitions)
                topic_id = str(description.topic_id)
                first_id = self.ids.setdefault(name, topic_id)
                if topic_id != first_id:
                    raise RecreatedError(f"topic {name} was deleted and created again; see docs/runbook.md#lost-topic")
            elif isinstance(error, KafkaException) and error.args[0].code() == TOPIC_ABSENT:
                self.ids.setdefault(name, "")  # so that any later id counts as a change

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
    topic_by_name = {kafka.name(topic): topic for topic in topics}
    answers = admin.describe_topics(TopicCollection([*topic_by_name]), request_timeout=ABSENT_TIMEOUT_S)
    return {
        topic_by_name[name]: str(answer.result().topic_id)
        for name, answer in answers.items()
        if answer.exception() is None
    }


def _shared_admin(kafka: Kafka) -> AdminClient:
    """Return the one client with which this process watches a cluster's topics. It lives while a watch uses it."""
    admin = _SHARED_ADMINS.get(kafka)
    if admin is None:
        admin = new_client(AdminClient, kafka.client() | {"log_level": 0})
        _SHARED_ADMINS[kafka] = admin
    return admin


def missing_topics_error(kafka: Kafka, names: list[str]) -> KafkaError:
    """Return the error for missing topics. `names` include the namespace."""
    return KafkaError(missing_topics_message(kafka, names), code="missing_topics", topics=names)


def missing_topics_message(kafka: Kafka, names: Iterable[str]) -> str:
    """Return the error message for missing topics. `names` include the namespace."""
    return (
        f"Kafka at {kafka.bootstrap} has no topic {', '.join(names)}; if it was lost and you have a lake, stop all"
        " workers and run `quorum ops lake restore` first (docs/runbook.md#lost-topic), because a worker that starts"
        " creates it empty and writes to it"
    )


def _record_client_error(errors: list[str], error: ClientError) -> None:
    """Add a client's error to `errors`, unless it only says that all brokers are down, which names no cause."""
    if error.code() != ClientError._ALL_BROKERS_DOWN:  # noqa: SLF001 - the binding's own name for it
        errors.append(error.str())


def wait_until(is_done: Callable[[], bool], timeout_s: float, pause_s: float = PAUSE_S) -> bool:
    """Call `is_done` every `pause_s` seconds until it is true. Return False if `timeout_s` passes first."""
    give_up_at = time.monotonic() + timeout_s
    while not is_done():
        if time.monotonic() > give_up_at:
            return False
        time.sleep(pause_s)
    return True
