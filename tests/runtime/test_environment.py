"""Withheld keys leave the environment, and Quorum's own connectors still find them."""

import os
from pathlib import Path
from typing import Any

import pytest

from quorum.connectors.boto import new_session
from quorum.connectors.keys import key_for
from quorum.connectors.models import aws
from quorum.runtime.environment import WITHHELD, withhold_keys
from quorum.streams.transports.kafka.settings import kafka_from

SECRETS = """
    OPENAI_API_KEY OPENAI_API_KEY_FILE ANTHROPIC_AUTH_TOKEN APCA_API_KEY_ID X_BEARER_TOKEN NEWSAPI_KEY HF_TOKEN
    PGPASSWORD QUORUM_VENUE_BINANCE_KEY QUORUM_VENUE_OKX_PASSWORD QUORUM_VENUE_IB_SECRET_ID QUORUM_KAFKA_PASSWORD
    QUORUM_KAFKA_KEY_FILE QUORUM_ALERT_SLACK_URL QUORUM_WEBHOOK_PRICES QUORUM_TOKEN QUORUM_OPERATOR_KEY
    AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_BEARER_TOKEN_BEDROCK
    AWS_CONTAINER_CREDENTIALS_RELATIVE_URI kraken_secret BOUND NAMED
    """.split()


def withhold(monkeypatch: pytest.MonkeyPatch, **variables: str) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    withhold_keys(["NAMED"])


def test_secrets_leave_and_settings_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    secrets = dict.fromkeys(SECRETS, "s") | {"DATABASE_URL": "postgresql://ann:s@host/db"}
    settings = {"QUORUM_KEYS": "a.example=BOUND", "TOKENIZERS_PARALLELISM": "1", "VOTER_URL": "http://host:1/@a"}
    withhold(monkeypatch, **secrets, **settings)
    assert secrets == WITHHELD
    assert not secrets.keys() & os.environ.keys()
    assert key_for("https://a.example") == key_for("https://api.openai.com") == "s"


def test_kafka_keeps_its_login(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"SECURITY": "sasl_ssl", "USERNAME": "desk", "PASSWORD": "s"}.items():
        monkeypatch.setenv(f"QUORUM_KAFKA_{name}", value)
    before = kafka_from()
    withhold_keys()
    assert kafka_from() == before


@pytest.mark.parametrize(
    ("method", "variables"),
    [
        ("env", {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "s"}),
        ("shared-credentials-file", {"AWS_SHARED_CREDENTIALS_FILE": "keys"}),
        ("assume-role-with-web-identity", {"AWS_WEB_IDENTITY_TOKEN_FILE": "keys", "AWS_ROLE_ARN": "arn"}),
        ("container-role", {"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/task"}),
        ("assume-role", {"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/task", "AWS_CONFIG_FILE": "role"}),
    ],
)
def test_aws_keeps_its_credentials(
    method: str, variables: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("keys").write_text("[default]\naws_access_key_id = a\naws_secret_access_key = s\n")
    Path("role").write_text("[default]\nrole_arn = arn\ncredential_source = EcsContainer\n")
    of_task = {"AccessKeyId": "a", "SecretAccessKey": "s", "Token": "t", "Expiration": "2100-01-01T00:00:00Z"}
    monkeypatch.setattr("botocore.utils.ContainerMetadataFetcher.retrieve_full_uri", lambda *_, **__: of_task)
    withhold(monkeypatch, HOME=str(tmp_path), AWS_EC2_METADATA_DISABLED="true", **variables)
    assert WITHHELD
    assert new_session("us-east-1").get_credentials().method == method


def test_bedrock_keeps_its_api_key(monkeypatch: pytest.MonkeyPatch) -> None:
    def intercept(request: Any, **_: object) -> None:
        raise LookupError(request.headers["Authorization"])

    name = "AWS_BEARER_TOKEN_BEDROCK"
    withhold(monkeypatch, AWS_EC2_METADATA_DISABLED="true", **{name: "planted"})
    client = aws.client("bedrock-runtime", "Bedrock", 1.0, region="us-east-1", bearer=name)
    client.meta.events.register("before-send", intercept)
    with pytest.raises(LookupError, match="Bearer planted"):
        client.converse(modelId="m")
