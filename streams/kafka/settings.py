"""Connection settings for Kafka: address, namespace and credentials.

Secrets come from the environment or AWS Secrets Manager, and no text that this module produces contains one.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal
from zlib import crc32

import msgspec

from quorum.connectors.environment import VARIABLES
from quorum.connectors.keys import aws_secret
from quorum.schemas.errors import KafkaError, SecretError
from quorum.schemas.topics import PARTITIONS
from quorum.streams.monitoring.logs import CLIENT_LOG

ENVIRONMENT = "QUORUM_KAFKA_"
SESSION_MS = 8_000
"""Milliseconds of silence after which a worker loses its partitions."""
FETCH_WAIT_MS = 100
"""Milliseconds for which a broker holds a fetch that finds no records."""
METADATA_MS = 10_000
"""Interval in ms at which clients refresh the leaders of their partitions.

After a broker restarts, librdkafka may consider a partition leaderless, and by default checks again after five minutes.
It would take as long to find a topic that exists again.
"""
MAX_MESSAGE_BYTES = 16_000_000
"""Maximum size of a record that workers send. Snapshots are the largest."""


class Kafka(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster and a namespace in it. Topics, groups and transactions of two namespaces never mix."""

    bootstrap: str = "127.0.0.1:9092"
    namespace: str = ""
    """Prefix of every name, as in `rehearsal.`; empty for the live namespace."""
    security: Literal["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"] = "plaintext"
    ca_file: str = ""
    certificate_file: str = ""
    key_file: str = ""
    sasl_mechanism: Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] = "SCRAM-SHA-512"
    username: str = ""
    password: str = ""

    def __rich_repr__(self) -> list[tuple[str, str]]:
        """Return the fields to show, without secrets."""
        return [("bootstrap", self.bootstrap), ("namespace", self.namespace), ("security", self.security)]

    def __repr__(self) -> str:
        """Return a representation without secrets."""
        return f"Kafka({self.bootstrap!r}, namespace={self.namespace!r}, security={self.security!r})"

    @property
    def brokers(self) -> list[str]:
        """The addresses in `bootstrap`, read as librdkafka does: it allows spaces, and a prefix such as `SSL://`."""
        return [address.rpartition("://")[2] for address in self.bootstrap.replace(",", " ").split()]

    def name(self, name: str) -> str:
        """Return the name of a topic, group or transaction in this namespace."""
        return f"{self.namespace}{name}"

    def client(self, **settings: Any) -> dict[str, Any]:  # noqa: ANN401 - librdkafka's own values
        """Return the settings of a librdkafka client."""
        config: dict[str, Any] = {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": self.security,
            "topic.metadata.refresh.interval.ms": METADATA_MS,
        }
        files = {
            "ssl.ca.location": self.ca_file,
            "ssl.certificate.location": self.certificate_file,
            "ssl.key.location": self.key_file,
        }
        config |= {name: path for name, path in files.items() if path}
        if self.security.startswith("sasl"):
            config |= {
                "sasl.mechanism": self.sasl_mechanism,
                "sasl.username": self.username,
                "sasl.password": self.password,
            }
        return config | {name.replace("_", "."): value for name, value in settings.items()}

    def consumer(self, group: str, **settings: Any) -> dict[str, Any]:  # noqa: ANN401
        """Return the settings of a consumer that manages its own offsets and reads only committed records."""
        return self.client(
            group_id=self.name(group),
            enable_auto_commit=False,
            isolation_level="read_committed",
            auto_offset_reset="error",
            fetch_wait_max_ms=FETCH_WAIT_MS,
            fetch_queue_backoff_ms=5,
            queued_max_messages_kbytes=65_536,
            logger=CLIENT_LOG,
            **settings,
        )

    def member(self, group: str, worker: str, reset: str) -> dict[str, Any]:
        """Return the settings of a consumer that shares partitions with its group.

        With a fixed `worker` name, the consumer keeps its partitions across a restart. `reset` is where a partition
        without an offset begins: earliest or latest.
        """
        return self.consumer(
            group,
            session_timeout_ms=SESSION_MS,
            heartbeat_interval_ms=SESSION_MS // 4,
            metadata_max_age_ms=900_000,  # the default, which would otherwise shrink with the interval
            partition_assignment_strategy="cooperative-sticky",
            **({"group_instance_id": f"{self.name(group)}-{worker}"} if worker else {}),
        ) | {"auto.offset.reset": reset}

    def producer(self, **settings: Any) -> dict[str, Any]:  # noqa: ANN401
        """Return the settings of an idempotent producer that sends immediately.

        Compression is off by default: programs in any language read these records, and not every client supports lz4
        (kafkajs supports only gzip).
        """
        return self.client(
            enable_idempotence=True,
            linger_ms=0,
            message_max_bytes=MAX_MESSAGE_BYTES,
            logger=CLIENT_LOG,
            **settings,
        )


def kafka_from(environment: Mapping[str, str] = VARIABLES) -> Kafka:
    """Read the settings from `QUORUM_KAFKA_BOOTSTRAP`, `_NAMESPACE`, `_SECURITY` and so on.

    `QUORUM_KAFKA_PASSWORD_SECRET` names a secret in AWS Secrets Manager that contains the password, either by itself or
    with the username, as Amazon MSK stores them. Raises KafkaError for unknown settings, invalid values and secrets
    that cannot be read.
    """
    values = {
        name.removeprefix(ENVIRONMENT).lower(): value
        for name, value in environment.items()
        if name.startswith(ENVIRONMENT)
    }
    secret = values.pop("password_secret", "")
    if secret:
        if "password" in values:
            raise KafkaError(f"{ENVIRONMENT}PASSWORD and {ENVIRONMENT}PASSWORD_SECRET are both set; keep one")
        values = _read_secret(secret) | values
    unknown = sorted(set(values) - set(Kafka.__struct_fields__))
    if unknown:
        known = ", ".join(f"{ENVIRONMENT}{name.upper()}" for name in (*Kafka.__struct_fields__, "password_secret"))
        raise KafkaError(f"{ENVIRONMENT}{unknown[0].upper()} is not a setting; the settings are {known}")
    for name in ("ca_file", "certificate_file", "key_file"):
        if values.get(name) and not Path(values[name]).is_file():
            raise KafkaError(f"{ENVIRONMENT}{name.upper()}: no file at {values[name]}")
    try:
        return msgspec.convert(values, Kafka)
    except msgspec.ValidationError as error:
        raise KafkaError(f"invalid {ENVIRONMENT}* setting in the environment: {error}") from None


class _Login(msgspec.Struct):
    password: str
    username: str = ""


def _read_secret(name: str) -> dict[str, str]:
    """Return the password, and the username if the secret contains one. Errors never quote the secret."""
    try:
        text = aws_secret(name)
    except SecretError as error:
        raise KafkaError(f"{ENVIRONMENT}PASSWORD_SECRET: {error}") from None
    try:
        login = msgspec.json.decode(text, type=_Login)
    except msgspec.DecodeError as error:
        if isinstance(error, msgspec.ValidationError) and text.lstrip().startswith("{"):
            raise KafkaError(
                f'{ENVIRONMENT}PASSWORD_SECRET: the secret {name} is a JSON object without a string "password"'
            ) from None
        return {"password": text}
    return {"password": login.password} | ({"username": login.username} if login.username else {})


def partition_of(book: str) -> int:
    """Return a book's partition in the journal, orders, snapshots and all other topics that are partitioned by book."""
    return crc32(book.encode()) % PARTITIONS
