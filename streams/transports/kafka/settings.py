"""Settings for Kafka: address, namespace, credentials, and what the cluster allows its topics.

Secrets come from the environment or AWS Secrets Manager, and no text that this module produces contains one.
"""

import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal
from zlib import crc32

import msgspec

from quorum.connectors.keys import aws_secret, origin_of
from quorum.runtime.environment import VARIABLES
from quorum.schemas.errors import KafkaError, SecretError
from quorum.schemas.topics import PARTITIONS, TOPICS, Topic
from quorum.streams.supervisor.monitoring.logs import CLIENT_LOG
from quorum.streams.transports.kafka.tokens import Tokens, msk_token, oauth_token, shared_tokens

ENVIRONMENT = "QUORUM_KAFKA_"
SESSION_MS = 8_000
"""Milliseconds of silence after which a worker loses its partitions."""
FETCH_WAIT_MS = 100
"""Milliseconds for which a broker holds a fetch that finds no records."""
METADATA_MS = 2_000
"""Interval in ms at which clients refresh the leaders of their partitions.

Nothing else tells a client that a dead leader has a successor, or that a topic exists again.
The default is five minutes.
"""
SILENT_MS = 10_000
"""Milliseconds after which a consumer or producer repeats an unanswered request.

A frozen broker has lost its partitions by then.
"""
FETCH_BYTES = 8 << 20
"""Size of a fetch, so that it arrives within `SILENT_MS` on a slow link too. A larger record still gets through."""
MAX_MESSAGE_BYTES = 16_000_000
"""Default and upper bound of `Kafka.max_message_bytes`."""
MIN_MESSAGE_BYTES = 1 << 20
"""Lower bound of `Kafka.max_message_bytes`, just below Kafka's default. Larger snapshots are split to fit."""
FOREVER = "forever"
_EXPIRING_TOPICS = [topic.name for topic in TOPICS if topic.retention_days > 0]
_RETENTION = re.compile(rf"(?:([a-z-]+)=)?([1-9][0-9]{{0,4}}|{FOREVER})")
_EXTENSION = re.compile(r"(?!auth=)([A-Za-z]+)=([!-~]+)")  # RFC 7628
_MSK_REGION = re.compile(r"\.kafka(?:-serverless)?\.([a-z0-9-]+)\.amazonaws\.com")


class Kafka(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster and a namespace in it. Topics, groups and transactions of two namespaces never mix."""

    bootstrap: str = "127.0.0.1:9092"
    namespace: str = ""
    """Prefix of every name, as in `rehearsal.`; empty for the live namespace."""
    security: Literal["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"] = "plaintext"
    ca_file: str = ""
    certificate_file: str = ""
    key_file: str = ""
    sasl_mechanism: Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "AWS_MSK_IAM"] = "SCRAM-SHA-512"
    username: str = ""
    """With OAUTHBEARER, the client's id. `password` is then its secret."""
    password: str = ""
    oauth_url: str = ""
    oauth_scope: str = ""
    oauth_extensions: str = ""
    """SASL extensions, as in `logicalCluster=lkc-1,identityPoolId=pool-1`."""
    aws_region: str = ""
    """For AWS_MSK_IAM; by default the region in the brokers' names."""
    replicas: Annotated[int, msgspec.Meta(ge=0, le=100)] = 0
    """Brokers that store each record. 0 means three, or one if the cluster consists of a single broker."""
    retention_days: str = ""
    """Days of retention for the topics whose records expire.

    `14,ticks=3,news=forever` keeps `ticks` for 3 days, `news` forever and the others for 14 days. Empty keeps each
    topic's default.
    """
    max_message_bytes: Annotated[int, msgspec.Meta(ge=MIN_MESSAGE_BYTES, le=MAX_MESSAGE_BYTES)] = MAX_MESSAGE_BYTES
    """Maximum size of a record that workers send. Snapshots are the largest."""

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

    @property
    def address(self) -> str:
        """The brokers and the namespace, as `--log` takes them."""
        return f"kafka:{','.join(self.brokers)}{self.namespace and f'/{self.namespace}'}"

    def name(self, name: str) -> str:
        """Return the name of a topic, group or transaction in this namespace."""
        return f"{self.namespace}{name}"

    def retention_days_of(self, topic: Topic) -> int:
        """Return a topic's retention in days, or -1 for ever. Raises KafkaError if `retention_days` is invalid."""
        days_by_topic = _parse_retention(self.retention_days) if topic.name in _EXPIRING_TOPICS else {}
        default_days = days_by_topic.get("", topic.retention_days)
        return days_by_topic.get(topic.name, default_days)

    def extensions(self) -> dict[str, str]:
        """Return the SASL extensions that go with a token. Raises KafkaError if they are invalid."""
        return _parse_pairs(
            "OAUTH_EXTENSIONS", self.oauth_extensions, _EXTENSION, "logicalCluster=lkc-1,identityPoolId=p-1"
        )

    def tokens(self) -> Tokens | None:
        """Return the source of login tokens for SASL OAUTHBEARER or AWS_MSK_IAM; None for other mechanisms.

        Raises KafkaError if a setting that it needs is missing or unsafe.
        """
        if self.sasl_mechanism not in ("OAUTHBEARER", "AWS_MSK_IAM"):
            return None
        if not self.security.startswith("sasl"):
            raise KafkaError(f"{self.sasl_mechanism} needs {ENVIRONMENT}SECURITY=sasl_ssl")

        # An MSK token is signed for a region, which the brokers' host names usually contain.
        if self.sasl_mechanism == "AWS_MSK_IAM":
            region = self.aws_region or next(iter(_MSK_REGION.findall(self.bootstrap)), "")
            if not region:
                raise KafkaError(f"the brokers' names show no AWS region; set {ENVIRONMENT}AWS_REGION")
            return shared_tokens(msk_token, region)

        # An OAuth server receives the client's secret, so the connection to it must be private.
        if not (self.oauth_url and self.username and self.password):
            raise KafkaError(f"OAUTHBEARER needs {ENVIRONMENT}OAUTH_URL, _USERNAME (the client's id) and _PASSWORD")
        try:
            is_private = origin_of(self.oauth_url).is_private
        except SecretError as error:
            raise KafkaError(f"{ENVIRONMENT}OAUTH_URL: {error}") from None
        if not is_private:
            raise KafkaError(f"{ENVIRONMENT}OAUTH_URL must begin with https://, because it receives the secret")
        return shared_tokens(oauth_token, self.oauth_url, self.username, self.password, self.oauth_scope)

    def _token_for_client(self, tokens: Tokens, _options: str) -> tuple[str, float, str, dict[str, str]]:
        """Return a valid token in the form that librdkafka's callback `oauth_cb` needs."""
        token = tokens.current()
        return token.value, token.expires_at, self.username, self.extensions()

    def client(self, **settings: Any) -> dict[str, Any]:  # noqa: ANN401 - librdkafka's own values
        """Return the settings of a librdkafka client, for `new_client`: address, TLS and login.

        `settings` add to them or override them, with underscores for the dots in librdkafka's names.
        """
        config: dict[str, Any] = {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": self.security,
            "topic.metadata.refresh.interval.ms": METADATA_MS,
            "metadata.max.age.ms": 30_000,  # it would otherwise shrink with the interval
            "reconnect.backoff.max.ms": 1_000,
        }
        tls_files = {
            "ssl.ca.location": self.ca_file,
            "ssl.certificate.location": self.certificate_file,
            "ssl.key.location": self.key_file or self.certificate_file,  # one file may hold both, as for aiokafka
        }
        config |= {name: path for name, path in tls_files.items() if path}

        if tokens := self.tokens():
            config |= {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": partial(self._token_for_client, tokens)}
        elif self.security.startswith("sasl"):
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
            fetch_max_bytes=FETCH_BYTES,
            socket_timeout_ms=SILENT_MS,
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
            metadata_max_age_ms=900_000,  # librdkafka's default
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
            socket_timeout_ms=SILENT_MS,
            message_max_bytes=self.max_message_bytes,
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

    secret_name = values.pop("password_secret", "")
    if secret_name:
        if "password" in values:
            raise KafkaError(f"{ENVIRONMENT}PASSWORD and {ENVIRONMENT}PASSWORD_SECRET are both set; keep one")
        values = _read_secret(secret_name) | values

    # A misspelled variable would otherwise be ignored, and its default used.
    unknown_names = sorted(set(values) - set(Kafka.__struct_fields__))
    if unknown_names:
        valid_names = ", ".join(
            f"{ENVIRONMENT}{name.upper()}" for name in (*Kafka.__struct_fields__, "password_secret")
        )
        raise KafkaError(f"{ENVIRONMENT}{unknown_names[0].upper()} is not a setting; the settings are {valid_names}")
    for name in ("ca_file", "certificate_file", "key_file"):
        if values.get(name) and not Path(values[name]).is_file():
            raise KafkaError(f"{ENVIRONMENT}{name.upper()}: no file at {values[name]}")
    try:
        kafka = msgspec.convert(values, Kafka, strict=False)
    except msgspec.ValidationError as error:
        raise KafkaError(f"invalid {ENVIRONMENT}* setting in the environment: {error}") from None

    # These calls only validate, so that a wrong value fails now and not at its first use.
    _parse_retention(kafka.retention_days)
    if kafka.tokens():
        kafka.extensions()
    elif kafka.oauth_url:
        raise KafkaError(f"{ENVIRONMENT}OAUTH_URL needs {ENVIRONMENT}SASL_MECHANISM=OAUTHBEARER")
    return kafka


def _parse_pairs(setting: str, text: str, pattern: re.Pattern[str], example: str) -> dict[str, str]:
    """Parse a setting's `text`, a comma-separated list of `NAME=VALUE`. A value without a name gets the name "".

    `pattern` has a group for the name and one for the value. Raises KafkaError unless every item matches it.
    """
    pairs: dict[str, str] = {}
    for item in text.split(",") if text else ():
        match = pattern.fullmatch(item.strip())
        if not match:
            raise KafkaError(f"{ENVIRONMENT}{setting} is not a list such as {example}")
        name, value = match.groups()
        pairs[name or ""] = value
    return pairs


def _parse_retention(text: str) -> dict[str, int]:
    """Parse a value such as `14,ticks=3,news=forever` into days by topic. Raises KafkaError.

    The key "" stands for all other topics, and -1 days for ever.
    """
    days_by_topic = _parse_pairs("RETENTION_DAYS", text, _RETENTION, f"14,ticks=3,news={FOREVER}")
    if permanent_topics := [name for name in days_by_topic if name and name not in _EXPIRING_TOPICS]:
        raise KafkaError(
            f"{ENVIRONMENT}RETENTION_DAYS names {permanent_topics[0]}, but records may expire only in "
            f"{', '.join(_EXPIRING_TOPICS)}"
        )
    return {name: -1 if days == FOREVER else int(days) for name, days in days_by_topic.items()}


class _Login(msgspec.Struct):
    password: str
    username: str = ""


def _read_secret(name: str) -> dict[str, str]:
    """Return the password, and the username if there is one, from a secret in AWS Secrets Manager.

    The secret is a JSON object as Amazon MSK stores it, or else the bare password. Errors never quote it.
    """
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
