"""The rotation of Kafka's passwords, against moto. tests/integration tries its login on a broker."""

import json
import uuid
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from moto import mock_aws

from deploy.terraform.rotation import rotate

LOGIN = "quorum/kafka/desk"
STEPS = ("createSecret", "setSecret", "testSecret", "finishSecret")


class Cluster:
    """MSK, which accepts what its users' secrets contain, and the logins with which workers were restarted."""

    def __init__(self) -> None:
        self.manager: Any = boto3.client("secretsmanager")
        self.restarts: list[tuple[list[str], tuple[str, str]]] = []
        self.manager.create_secret(Name=LOGIN)
        for user in ("desk-a", "desk-b"):
            self.manager.create_secret(Name=f"AmazonMSK_quorum_{user}", SecretString="{}")

    def accepts(self, _broker: str, user: str, password: str) -> bool:
        stored = self.manager.get_secret_value(SecretId=f"AmazonMSK_quorum_{user}")["SecretString"]
        return bool(json.loads(stored) == {"username": user, "password": password})

    def login(self) -> tuple[str, str]:
        """Return what a worker that starts now would read."""
        login = json.loads(self.manager.get_secret_value(SecretId=LOGIN, VersionStage="AWSCURRENT")["SecretString"])
        return login["username"], login["password"]

    def restart(self, services: list[str]) -> None:
        self.restarts.append((services, self.login()))


def steps() -> Iterator[None]:
    """Rotate once, with every step repeated as after a failure."""
    token = str(uuid.uuid4())
    for step in STEPS:
        for _ in range(2):
            rotate.handle({"SecretId": LOGIN, "ClientRequestToken": token, "Step": step}, None)
            yield


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    services = json.dumps({"desk": ["desk-1"], "gateway": ["gateway-1"]})
    settings = {"NAME": "quorum", "BROKERS": "a:1,b:1", "SERVICES": services, "AWS_DEFAULT_REGION": "eu-west-1"}
    for name, value in settings.items():
        monkeypatch.setenv(name, value)
    with mock_aws():
        cluster = Cluster()
        monkeypatch.setattr(boto3, "client", lambda _: cluster.manager)  # a client per step is slow
        monkeypatch.setattr(rotate, "accepts", cluster.accepts)
        monkeypatch.setattr(rotate, "restart", cluster.restart)
        list(steps())
        yield cluster


@pytest.mark.slow
def test_the_login_of_running_workers_stays_valid_throughout(cluster: Cluster) -> None:
    logins = [cluster.login()]
    for _ in range(2):
        for _ in steps():
            assert cluster.accepts("", *logins[-1])
            assert cluster.accepts("", *cluster.login())
        logins.append(cluster.login())
        assert cluster.restarts[-1] == (["desk-1"], cluster.login())
    assert [user for user, _ in logins] == ["desk-a", "desk-b", "desk-a"]
    assert not cluster.accepts("", *logins[0])


def test_nothing_switches_unless_every_broker_accepts(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    before = cluster.login()
    restarts = len(cluster.restarts)
    monkeypatch.setattr(rotate, "accepts", lambda broker, *_: broker == "a:1")
    monkeypatch.setattr(rotate, "PATIENCE_S", 0)
    with pytest.raises(TimeoutError, match="b:1 does not accept the new password of desk-b"):
        list(steps())
    assert (cluster.login(), len(cluster.restarts)) == (before, restarts)
