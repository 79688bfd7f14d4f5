"""A broker that verifies signed tokens, and ends each session when its token expires."""

import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from deploy.kafka.broker import Broker, free_port
from quorum.schemas.errors import KafkaError
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.cli.commands import quorum
from tests.support.integration.session import Session, settings_of, write_live_book
from tests.support.patience import PATIENCE_S
from tests.support.token_server import SECRET, token_server

JAVA = "org.apache.kafka.common.security.oauthbearer"
LIFE_S = 20


def listener(address: str, keys: Path) -> dict[str, str]:
    own = "listener.name.oauth.oauthbearer"
    return {
        "listeners": f"PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$controller_port,OAUTH://{address}",
        "advertised.listeners": f"PLAINTEXT://127.0.0.1:$port,OAUTH://{address}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OAUTH:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        f"{own}.sasl.jaas.config": f"{JAVA}.OAuthBearerLoginModule required;",
        f"{own}.sasl.server.callback.handler.class": f"{JAVA}.OAuthBearerValidatorCallbackHandler",
        "sasl.oauthbearer.jwt.validator.class": f"{JAVA}.BrokerJwtValidator",  # the default accepts any audience
        "sasl.oauthbearer.jwks.endpoint.url": keys.as_uri(),
        "sasl.oauthbearer.expected.audience": "kafka",
        "sasl.oauthbearer.clock.skew.seconds": "1",
        "connections.max.reauth.ms": "3600000",
    }


@pytest.mark.nightly
def test_all_roles_outlive_their_tokens(
    make_broker: Callable[..., Broker], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = f"127.0.0.1:{free_port()}"
    keys = tmp_path / "keys.json"
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={keys.as_uri()}")
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    with token_server(LIFE_S) as server:
        keys.write_text(json.dumps({"keys": [server.key.as_dict(private=False)]}))
        make_broker(settings=listener(address, keys))
        kafka = Kafka(bootstrap=address, security="sasl_plaintext", sasl_mechanism="OAUTHBEARER")
        kafka = replace(kafka, oauth_url=server.url, oauth_scope="kafka", username="desk", password=SECRET)
        create_topics(kafka)
        for name, value in settings_of(kafka).items():
            monkeypatch.setenv(name, value)
        with closing(Session(kafka, tmp_path, "pass")) as session:
            session.books = [tmp_path / "alpha.yaml"]
            worker = session.start("live")
            session.wait_for_clocks(book)
            assert quorum("control", "pause", "alpha", "--wait", str(PATIENCE_S)).code == 0
            with pytest.raises(KafkaError, match="rejects the token; check which issuer and audience"):
                create_topics(replace(kafka, oauth_scope="another"))
            granted = len(server.granted)
            session.wait_for("the first tokens have expired", lambda: len(server.granted) >= granted + 4)
            assert quorum("control", "resume", "alpha", "--wait", str(PATIENCE_S)).code == 0
            session.stop(worker)
            log = session.log_of(worker)
    assert "restarting after a failure" not in log
    assert not [secret for secret in (SECRET, *server.granted) if secret in log]
