"""Explains in one sentence why a client cannot reach its cluster, and names the setting to correct."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial
from typing import Any

from confluent_kafka import KafkaError as ClientError
from confluent_kafka import KafkaException, TopicCollection
from confluent_kafka.admin import AdminClient

from quorum.schemas.errors import KafkaError
from quorum.streams.kafka.settings import ENVIRONMENT, Kafka

REQUEST_TIMEOUT_S = 10.0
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


class AdminConnection:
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

    def hidden(self, topics: Iterable[str]) -> list[str]:
        """Return the topics that this user may not see, whether or not they exist."""
        answers = self.admin.describe_topics(TopicCollection(sorted(set(topics))), request_timeout=REQUEST_TIMEOUT_S)
        errors = {name: answer.exception() for name, answer in answers.items()}
        return [
            name
            for name, error in errors.items()
            if isinstance(error, KafkaException) and error.args[0].code() == ClientError.TOPIC_AUTHORIZATION_FAILED
        ]

    def first_error(self) -> str:
        """Return the first connection error, which explains more than the final one."""
        self.admin.poll(0)
        return self._errors[0] if self._errors else ""


def _remember(errors: list[str], error: ClientError) -> None:
    if error.code() != ClientError._ALL_BROKERS_DOWN:  # noqa: SLF001 - the binding's own name for it
        errors.append(error.str())
