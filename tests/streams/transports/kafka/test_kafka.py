"""Kafka settings from the environment, and no secret in any message."""

import gc
import re
import weakref
from collections.abc import Iterator
from pathlib import Path

import boto3
import pytest
from botocore.stub import Stubber
from confluent_kafka import Producer
from hypothesis import given
from hypothesis import strategies as st

from deploy.kafka.broker import free_port
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import PARTITIONS
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka, kafka_from, partition_of
from tests.support.cli.commands import quorum

SECRET = "hunter2-Zq9"
MANUAL = (Path(__file__).parents[4] / "docs" / "kafka.md").read_text("utf-8")


def test_the_manual_and_the_help_name_every_setting() -> None:
    settings = {f"{ENVIRONMENT}{name.upper()}" for name in (*Kafka.__struct_fields__, "password_secret")}
    assert set(re.findall(r"^\| `(\w+)`", MANUAL, re.MULTILINE)) == settings
    assert set(re.findall(rf"{ENVIRONMENT}\w+", quorum("live", "--help").out)) == settings


def test_defaults_to_a_local_broker() -> None:
    assert kafka_from({"PATH": "/bin"}) == Kafka(bootstrap="127.0.0.1:9092", namespace="", security="plaintext")


def test_reads_settings_from_the_environment(tmp_path: Path) -> None:
    authority = tmp_path / "ca.pem"
    authority.touch()
    environment = {
        "QUORUM_KAFKA_BOOTSTRAP": "a:1,b:2",
        "QUORUM_KAFKA_NAMESPACE": "rehearsal.",
        "QUORUM_KAFKA_SECURITY": "sasl_ssl",
        "QUORUM_KAFKA_USERNAME": "desk",
        "QUORUM_KAFKA_PASSWORD": SECRET,
        "QUORUM_KAFKA_CA_FILE": str(authority),
    }
    kafka = kafka_from(environment)
    assert kafka.client(client_id="x") == {
        "bootstrap.servers": "a:1,b:2",
        "security.protocol": "sasl_ssl",
        "topic.metadata.refresh.interval.ms": 2_000,
        "metadata.max.age.ms": 30_000,
        "reconnect.backoff.max.ms": 1_000,
        "ssl.ca.location": str(authority),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "desk",
        "sasl.password": SECRET,
        "client.id": "x",
    }
    assert kafka.name("orders") == "rehearsal.orders"
    assert kafka.consumer("g")["group.id"] == "rehearsal.g"


def test_passes_the_password_only_if_sasl_is_used() -> None:
    assert "sasl.password" not in Kafka(security="ssl", username="desk", password=SECRET).client()


def test_text_representations_hide_the_password() -> None:
    kafka = Kafka(security="sasl_ssl", username="desk", password=SECRET)
    assert not any(SECRET in text for text in (repr(kafka), str(kafka), f"{kafka}", str(kafka.__rich_repr__())))


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("QUORUM_KAFKA_BOOTSTRAPS", "x", "BOOTSTRAPS is not a setting; the settings are QUORUM_KAFKA_BOOTSTRAP,"),
        ("QUORUM_KAFKA_SECURITY", "tls", "security"),
        ("QUORUM_KAFKA_SASL_MECHANISM", "GSSAPI", "sasl_mechanism"),
    ],
)
def test_rejects_unknown_settings_and_values(name: str, value: str, message: str) -> None:
    with pytest.raises(KafkaError, match=message) as refused:
        kafka_from({name: value, "QUORUM_KAFKA_PASSWORD": SECRET})
    assert SECRET not in str(refused.value)


@pytest.fixture
def vault(monkeypatch: pytest.MonkeyPatch) -> Iterator[Stubber]:
    """Stub AWS Secrets Manager."""
    client = boto3.client("secretsmanager", region_name="eu-west-1", aws_access_key_id="x", aws_secret_access_key="x")
    monkeypatch.setattr(boto3.Session, "client", lambda _, service: {"secretsmanager": client}[service])
    with Stubber(client) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


NAMED = {"QUORUM_KAFKA_PASSWORD_SECRET": "kafka/desk", "QUORUM_KAFKA_USERNAME": "desk"}


@pytest.mark.parametrize(
    "text", [SECRET, f'{{"username": "other", "password": "{SECRET}"}}', f'{{"password":"{SECRET}"}}']
)
def test_reads_the_password_from_a_named_secret(vault: Stubber, text: str) -> None:
    vault.add_response("get_secret_value", {"SecretString": text}, {"SecretId": "kafka/desk"})
    kafka = kafka_from(NAMED)
    assert (kafka.username, kafka.password) == ("desk", SECRET)


def test_reads_the_username_from_the_secret(vault: Stubber) -> None:
    vault.add_response("get_secret_value", {"SecretString": f'{{"username": "msk", "password": "{SECRET}"}}'})
    assert kafka_from({"QUORUM_KAFKA_PASSWORD_SECRET": "AmazonMSK_desk"}).username == "msk"


def test_reports_an_unreadable_secret(vault: Stubber) -> None:
    vault.add_client_error("get_secret_value", "ResourceNotFoundException", "Secrets Manager can't find it.")
    with pytest.raises(KafkaError, match=r"^QUORUM_KAFKA_PASSWORD_SECRET: the secret kafka/desk .*ResourceNotFound"):
        kafka_from(NAMED)


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        ({"SecretBinary": SECRET.encode()}, "contains no text"),
        ({"SecretString": f'{{"key": "{SECRET}"}}'}, 'without a string "password"'),
        ({"SecretString": f'{{"password": ["{SECRET}"]}}'}, 'without a string "password"'),
    ],
)
def test_rejects_a_secret_without_a_password(vault: Stubber, answer: dict[str, object], message: str) -> None:
    vault.add_response("get_secret_value", answer)
    with pytest.raises(KafkaError, match=message) as refused:
        kafka_from(NAMED)
    assert SECRET not in str(refused.value)


def test_rejects_a_password_together_with_a_secret() -> None:
    with pytest.raises(KafkaError, match="keep one") as refused:
        kafka_from(NAMED | {"QUORUM_KAFKA_PASSWORD": SECRET})
    assert SECRET not in str(refused.value)


def test_the_kafka_client_accepts_every_setting() -> None:
    kafka = Kafka(security="sasl_ssl", username="desk", password=SECRET)
    Producer(kafka.producer(transactional_id="x"))


def test_reports_an_unreachable_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.streams.transports.kafka.cluster.REQUEST_TIMEOUT_S", 0.5)
    port = free_port()
    with pytest.raises(KafkaError, match=rf"^no Kafka broker answers at 127.0.0.1:{port} .*; start one .*BOOTSTRAP"):
        create_topics(Kafka(bootstrap=f"127.0.0.1:{port}"))


def test_reports_settings_that_the_client_rejects() -> None:
    with pytest.raises(KafkaError, match=r"^invalid Kafka settings: .*ssl[.]ca[.]location"):
        create_topics(Kafka(security="ssl", ca_file="/nowhere/ca.pem"))


def test_refuses_to_delete_the_live_topics() -> None:
    with pytest.raises(KafkaError, match="namespace"):
        delete_topics(Kafka())


# A book's partition is part of the format: if it changed, the book's journal would continue elsewhere.
@pytest.mark.parametrize(("book", "partition"), [("btc", 4), ("pair", 1), ("main", 4), ("", 0)])
def test_the_partition_of_a_book_never_changes(book: str, partition: int) -> None:
    assert partition_of(book) == partition


@given(st.text())
def test_every_book_name_has_a_valid_partition(book: str) -> None:
    assert 0 <= partition_of(book) < PARTITIONS


def test_an_admin_client_ends_with_its_last_use_and_not_in_the_garbage_collector() -> None:
    gc.disable()
    try:
        client = weakref.ref(Cluster(Kafka(bootstrap=f"127.0.0.1:{free_port()}")).admin)
        assert client() is None
    finally:
        gc.enable()
