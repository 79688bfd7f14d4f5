"""A broker that requires certificates or passwords: valid clients connect, others learn which setting is wrong."""

import asyncio
import json
import logging
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import boto3
import pytest
from botocore.stub import Stubber
from confluent_kafka import Producer
from msgspec import structs

from deploy.kafka.broker import Broker, free_port
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import TOPICS
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.hosting.agent_services import DeskService
from quorum.streams.transports.kafka import cluster
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka, kafka_from
from tests.support.integration.commits import wait_for_commits
from tests.support.integration.session import ROOT
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.nightly

PASSWORD = "hunter2-Zq9"


def documented(number: int) -> dict[str, str]:
    """Return the settings of an example in the manual."""
    text = (ROOT / "docs" / "security.md").read_text("utf-8")
    block = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)[number]
    return dict(line.removeprefix("export ").split("=", 1) for line in block.splitlines())


class Secured:
    """A broker with secure listeners, and the files that a client needs."""

    def __init__(self, folder: Path) -> None:
        self.ca = folder / "ca.pem"
        self.certificate = folder / "client.pem"
        self.key = folder / "client.key"
        store = self._certify(folder)
        by_password = free_port()
        by_certificate = free_port()
        named = f"SAFE://127.0.0.1:{by_password},MUTUAL://127.0.0.1:{by_certificate}"
        self.broker = Broker(
            folder / "kafka",
            users={"admin": PASSWORD},
            settings={
                "listeners": f"PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$controller_port,{named}",
                "advertised.listeners": f"PLAINTEXT://127.0.0.1:$port,{named}",
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SAFE:SASL_SSL,MUTUAL:SSL",
                "listener.name.safe.scram-sha-512.sasl.jaas.config": (
                    "org.apache.kafka.common.security.scram.ScramLoginModule required;"
                ),
                "listener.name.mutual.ssl.client.auth": "required",
                "ssl.keystore.type": "PKCS12",
                "ssl.keystore.location": str(store),
                "ssl.keystore.password": PASSWORD,
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": str(self.certificate),
                "super.users": "User:ANONYMOUS;User:admin;User:CN=client",
            },
        )
        self.by_password = f"127.0.0.1:{by_password}"
        self.by_certificate = f"127.0.0.1:{by_certificate}"

    def _certify(self, folder: Path) -> Path:
        """Create self-signed certificates for the broker and a client; return the broker's keystore."""
        store = folder / "broker.p12"
        keytool = ["keytool", "-keystore", str(store), "-storetype", "PKCS12", "-storepass", PASSWORD]
        make = ["-genkeypair", "-keyalg", "RSA", "-dname", "CN=localhost", "-ext", "SAN=ip:127.0.0.1"]
        client = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=client"]
        for command in (
            [*keytool, *make, "-ext", "BC=ca:true"],
            [*keytool, "-exportcert", "-rfc", "-file", str(self.ca)],
            [*client, "-keyout", str(self.key), "-out", str(self.certificate)],
        ):
            subprocess.run(command, check=True, capture_output=True)
        return store

    def login(self, user: str) -> dict[str, str]:
        """Return a user's settings: the manual's example with this broker's address and the password."""
        example = documented(1)
        del example[f"{ENVIRONMENT}PASSWORD_SECRET"]
        connection = {"BOOTSTRAP": self.by_password, "CA_FILE": str(self.ca), "USERNAME": user, "PASSWORD": PASSWORD}
        return example | {ENVIRONMENT + name: value for name, value in connection.items()}


@pytest.fixture(scope="module")
def secured(_jdk: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    secured = Secured(tmp_path_factory.mktemp("secured"))
    with secured.broker:
        yield secured


@pytest.fixture
def secret(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Stub AWS Secrets Manager with the secret that the manual names."""
    client = boto3.client("secretsmanager", region_name="eu-west-1", aws_access_key_id="x", aws_secret_access_key="x")
    monkeypatch.setattr(boto3.Session, "client", lambda *_: client)
    with Stubber(client) as stubber:
        text = json.dumps({"username": "admin", "password": PASSWORD})
        stubber.add_response("get_secret_value", {"SecretString": text}, {"SecretId": "AmazonMSK_quorum"})
        yield


async def first_record(kafka: Kafka, folder: Path, monkeypatch: pytest.MonkeyPatch) -> bytes:
    """Run the desk's application until it receives a journal record; return the record."""
    records: asyncio.Queue[bytes] = asyncio.Queue()
    loop = asyncio.get_running_loop()

    def process(_desk: object, _partition: int, fetched: Iterator[JournalFrame]) -> int:
        loop.call_soon_threadsafe(records.put_nowait, next(fetched).value)
        return 0

    monkeypatch.setattr(DeskRole, "handle_fetch", process)
    app = DeskService(kafka, "").create_app(data_dir=folder)
    app.in_worker = True
    app.loop = loop
    app.finalize()
    await app.start()
    try:
        return await asyncio.wait_for(records.get(), PATIENCE_S)
    finally:
        await app.stop()


@pytest.mark.usefixtures("secret")
@pytest.mark.parametrize("number", [0, 1])
def test_every_client_connects_with_the_documented_settings(
    secured: Secured, number: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    places = {
        "BOOTSTRAP": (secured.by_certificate, secured.by_password)[number],
        "CA_FILE": str(secured.ca),
        "NAMESPACE": f"example-{number}.",
    }
    if number == 0:
        places |= {"CERTIFICATE_FILE": str(secured.certificate), "KEY_FILE": str(secured.key)}
    kafka = kafka_from(documented(number) | {ENVIRONMENT + name: value for name, value in places.items()})
    assert len(create_topics(kafka)) == len(TOPICS)

    producer = Producer(kafka.producer(transactional_id="safe"))
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    producer.produce(kafka.name("journal"), partition=3, value=b"entry")
    producer.commit_transaction(PATIENCE_S)
    wait_for_commits(kafka, "journal")

    assert [message.value() for message in read_partition(kafka, "journal", 3, 0)] == [b"entry"]
    assert asyncio.run(first_record(kafka, tmp_path / "faust", monkeypatch)) == b"entry"
    assert PASSWORD not in caplog.text


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"password": "wrong"}, "rejects the login of user 'admin'; check QUORUM_KAFKA_USERNAME and"),
        ({"ca_file": ""}, "has a certificate that cannot be verified; set QUORUM_KAFKA_CA_FILE"),
        ({"sasl_mechanism": "PLAIN"}, "does not support PLAIN; set QUORUM_KAFKA_SASL_MECHANISM"),
        ({"security": "plaintext"}, "QUORUM_KAFKA_SECURITY"),
        ({"security": "ssl", "bootstrap": ""}, "rejects the client's certificate, or requires one; check"),
    ],
)
def test_a_rejected_client_learns_which_setting_is_wrong(
    secured: Secured, changes: dict[str, str], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    kafka = structs.replace(kafka_from(secured.login("admin")), **changes)
    if not kafka.bootstrap:
        kafka = structs.replace(kafka, bootstrap=secured.by_certificate)
    for ask in (create_topics, lambda kafka: bounds_of(kafka, [("journal", 0)], cluster.REQUEST_TIMEOUT_S)):
        for timeout_s in (1.0, 4.0, 16.0, 64.0):  # a client waits it out, and a busy broker may not have refused yet
            for name in ("REQUEST_TIMEOUT_S", "DESCRIBE_TIMEOUT_S"):
                monkeypatch.setattr(cluster, name, timeout_s)
            with pytest.raises(KafkaError) as refused:
                ask(kafka)
            if message in str(refused.value):
                break
        assert message in str(refused.value)
        assert PASSWORD not in str(refused.value)
