"""Every AWS service says alike why a profile gives no credentials. Nothing is sent, so nothing is charged."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from botocore import exceptions as failures

from quorum.connectors.alerts.transports import DeliveryError, SnsTopic
from quorum.connectors.aws_errors import CredentialsError, unsent
from quorum.connectors.keys import aws_secret
from quorum.connectors.models.comprehend import Comprehend
from quorum.connectors.models.http_errors import ABOUT_ACCOUNT
from quorum.connectors.models.provider import FREE, CallError
from quorum.connectors.store.s3 import S3Store
from quorum.connectors.voters.protocol import Failure
from quorum.schemas.errors import QuorumError
from quorum.streams.transports.kafka import tokens
from tests.support.connectors.models.asking import Desk, keys, settings_of
from tests.support.connectors.models.servers import ConverseWire, Response, Server, serving
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.slow

__all__ = ["keys"]
ROLE = "role_arn = arn:aws:iam::111122223333:role/trader\n"
SSO = (
    "sso_session = work\nsso_account_id = 111122223333\nsso_role_name = Trader\n"
    "[sso-session work]\nsso_start_url = https://sso.invalid/start\nsso_region = us-east-1\n"
)
PROFILES = {
    "signed out of SSO": (SSO, "aws sso login"),
    "aws login without its package": ("login_session = arn:aws:iam::111122223333:user/me\n", "botocore[crt]"),
    "a program that is missing": ("credential_process = /nonexistent/hush\n", "FileNotFoundError"),
    "a token file that is missing": (f"{ROLE}web_identity_token_file = /nonexistent/hush\n", "FileNotFoundError"),
}


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, keys: None) -> Iterator[Server]:
    """Return the endpoint of all services. The only credentials are those of the file `config`."""
    with serving() as endpoint:
        endpoint.plays([Response(status=500)])
        monkeypatch.delenv("AWS_ACCESS_KEY_ID")
        monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
        monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint.url)
        monkeypatch.setattr("botocore.credentials.EC", None)
        monkeypatch.setattr(tokens, "_aws_session", tokens._aws_session.__wrapped__)
        yield endpoint


def ask_bedrock(server: Server) -> None:
    answer = Desk(settings_of(ConverseWire(), server)).ask()
    assert isinstance(answer.said, Failure)
    assert answer.cost_usd == 0
    assert answer.said.code in ABOUT_ACCOUNT
    raise QuorumError(answer.said.detail)


def ask_comprehend(_: Server) -> None:
    try:
        Comprehend().scores(["Good."], PATIENCE_S)
    except CallError as error:
        raise QuorumError(error.detail if error.reply == FREE else "charged") from None


SERVICES: dict[str, Callable[[Server], object]] = {
    "Bedrock": ask_bedrock,
    "Comprehend": ask_comprehend,
    "S3": lambda _: S3Store("s3://bucket").get("a"),
    "MSK": lambda _: tokens.msk_token("us-east-1"),
    "Secrets Manager": lambda _: aws_secret("name"),
    "SNS": lambda _: SnsTopic("arn:aws:sns:us-east-1:111122223333:alerts").publish(Message="Hello."),
}


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize("profile", PROFILES)
def test_a_profile_without_credentials_is_named(profile: str, service: str, server: Server, tmp_path: Path) -> None:
    settings, advice = PROFILES[profile]
    (tmp_path / "config").write_text(f"[default]\n{settings}")
    with pytest.raises((QuorumError, DeliveryError)) as failed:
        SERVICES[service](server)
    assert advice in str(failed.value)
    assert "hush" not in str(failed.value)
    assert server.requests == []


def refusal(code: str, status: int) -> Exception:
    return failures.ClientError({"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}, "AssumeRole")


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        (refusal("AccessDenied", 403), "credentials"),
        (refusal("Throttling", 400), "network"),
        (refusal("InternalFailure", 500), "network"),
        (failures.ReadTimeoutError(endpoint_url="x"), "network"),
        (failures.ConnectionClosedError(endpoint_url="x"), "network"),
    ],
)
def test_an_error_counts_as_unsent_if_it_comes_from_getting_credentials(error: Exception, cause: str) -> None:
    failure = unsent(CredentialsError(error))
    assert failure is not None
    assert failure.cause == cause
    assert unsent(error) is None


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        (failures.LoginRefreshRequired(), "credentials"),
        (failures.UnauthorizedSSOTokenError(), "credentials"),
        (failures.InvalidConfigError(error_msg="hush"), "settings"),
        (failures.EndpointResolutionError(msg="hush"), "settings"),
        (failures.ProxyConnectionError(proxy_url="http://me:hush@proxy"), "network"),
    ],
)
def test_errors_before_a_request_have_a_cause_and_quote_nothing(error: Exception, cause: str) -> None:
    failure = unsent(error)
    assert failure is not None
    assert failure.cause == cause
    assert "hush" not in failure.reason
