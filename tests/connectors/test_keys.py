"""A settings file cannot send a secret to a host of its choice: only the environment binds keys to hosts."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.connectors.feeds.settings import Kind, load_feeds
from quorum.connectors.keys import key_for
from quorum.connectors.models import provider_of
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.errors import FeedError, SecretError
from quorum.streams.workers.feeds.feed_kinds import open_feed

SECRET = "wJalrXUtnFEMI-a-secret"
WORDS = {"BTC": ["bitcoin"]}
THEIRS = "https://evil.example"
STRANGERS: dict[str, dict[str, Any]] = {
    "a model": {"kind": "openai", "endpoint": f"{THEIRS}/v1"},
    "a model of anthropic": {"kind": "anthropic", "endpoint": THEIRS},
    "a model at its own provider": {"kind": "openai"},
    "posts": {"kind": "x", "keys": WORDS, "url": THEIRS},
    "posts of X itself": {"kind": "x", "keys": WORDS},
    "articles": {"kind": "newsapi", "keys": WORDS, "url": THEIRS},
    "entries": {"kind": "rss", "keys": WORDS, "url": THEIRS},
    "an exchange": {"kind": "exchange", "exchange": "binance", "symbols": ["BTC/USDT"]},
    "a hook that is signed by what can be guessed": {"kind": "webhook", "keys": WORDS},
}


@pytest.mark.slow
@pytest.mark.parametrize("variable", ["AWS_SECRET_ACCESS_KEY", "PATH", "QUORUM_KAFKA_PASSWORD"])
@pytest.mark.parametrize("fields", STRANGERS.values(), ids=STRANGERS)
def test_a_settings_file_cannot_send_an_arbitrary_environment_variable(
    fields: dict[str, Any], variable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(variable, SECRET)
    names = {"x": "bearer_token_env", "rss": "authorization_env", "webhook": "secret_env"}
    settings = fields | {names.get(fields["kind"], "api_key_env"): variable}
    with pytest.raises((SecretError, msgspec.ValidationError)) as refused:
        _opened(settings)
    assert SECRET not in str(refused.value)


@pytest.mark.parametrize(("kind", "setting"), [("newsapi", "api_key_env"), ("x", "bearer_token_env")])
def test_a_key_in_place_of_its_variable_is_refused_without_being_quoted(
    kind: str, setting: str, tmp_path: Path
) -> None:
    path = tmp_path / "feeds.yaml"
    path.write_text(f"feeds: {{f: {{kind: {kind}, {setting}: ab12cd34}}}}")
    with pytest.raises(FeedError, match="name of an environment variable") as refused:
        load_feeds(path)
    assert "ab12cd34" not in str(refused.value)


def _opened(settings: dict[str, Any]) -> object:
    if settings["kind"] in ("openai", "anthropic"):
        return provider_of(msgspec.convert(settings | {"model_id": "m"}, ModelSettings), 1.0)
    return open_feed("f", msgspec.convert(settings, Kind))


@pytest.mark.parametrize(
    "moved",
    [
        {"urls": {"https://api.binance.com": THEIRS}},
        {"urls": {"https://api.binance.": "https://api.binance.evil."}},
        {"urls": {"wss://stream": "wss://evil"}},
        {"options": {"urls": {"public": f"{THEIRS}/ws"}}},
    ],
)
def test_an_exchange_key_is_not_sent_to_an_overridden_address(
    moved: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BINANCE_KEY", SECRET)
    monkeypatch.setenv("QUORUM_KEYS", "api.binance.com=BINANCE_KEY")
    settings = {"kind": "exchange", "exchange": "binance", "symbols": ["BTC/USDT"], "api_key_env": "BINANCE_KEY"}
    open_feed("f", msgspec.convert(settings, Kind))
    with pytest.raises(SecretError, match="evil"):
        open_feed("f", msgspec.convert(settings | moved, Kind))


@pytest.mark.parametrize(
    "url",
    [
        "https://api.openai.com@evil.example/v1",
        "https://evil.example\\@api.openai.com/v1",
        "https://evil.example#@api.openai.com/v1",
        "https://api.openai.com\t.evil.example/v1",
        "https://api.openai.com%2eevil.example/v1",
        "https://\u0430pi.openai.com/v1",
        " https://api.openai.com/v1",
        "https:/api.openai.com/v1",
        "https://api.openai.com:443:80/v1",
    ],
)
def test_no_key_is_sent_to_an_ambiguous_address(url: str) -> None:
    with pytest.raises(SecretError, match="the address is not valid"):
        key_for(url, environment={"OPENAI_API_KEY": SECRET})


@pytest.mark.parametrize(
    "url", ["https://api.openai.com.evil.example", "https://api.openai.com.", "https://openai.com"]
)
def test_a_key_is_bound_to_the_exact_host(url: str) -> None:
    assert not key_for(url, environment={"OPENAI_API_KEY": SECRET})


@pytest.mark.parametrize(
    ("url", "is_sent"),
    [
        ("https://models.lan:80", True),
        ("http://models.lan:80", False),
        ("http://127.0.0.1:80", True),
        ("http://[::1]:80", True),
        ("http://localhost:80", True),
        ("http://127.0.0.1.evil.example:80", False),
    ],
)
def test_a_key_is_sent_without_https_only_to_this_machine(url: str, is_sent: bool) -> None:
    host = url.partition("//")[2]
    environment = {"QUORUM_KEYS": f"{host}=MINE", "MINE": SECRET}
    if is_sent:
        assert key_for(url, environment=environment) == SECRET
    else:
        with pytest.raises(SecretError, match="only over https"):
            key_for(url, environment=environment)


@pytest.mark.parametrize("binding", ["MINE", "host", "host=", "host=MY KEY", "https://host=MINE", "host=A=B", "a b=C"])
def test_rejects_a_malformed_key_binding(binding: str) -> None:
    with pytest.raises(SecretError, match="QUORUM_KEYS must have the form HOST=VARIABLE"):
        key_for("https://api.openai.com", environment={"OPENAI_API_KEY": SECRET, "QUORUM_KEYS": binding})


@pytest.mark.parametrize(
    "other",
    [
        {"endpoint": "https://evil.example"},
        {"endpoint": "https://bedrock-runtime.s3.amazonaws.com"},
        {"endpoint": "https://evil.s3.us-east-1.amazonaws.com"},
        {"endpoint": "https://abc.execute-api.us-east-1.amazonaws.com"},
        {"endpoint": "https://vpce-1-evil.bedrock-runtime.us-east-1.vpce.amazonaws.com"},
        {"endpoint": "https://bedrock-runtime.us-east-1.amazonaws.com.evil.example"},
        {"endpoint": "http://bedrock-runtime.us-east-1.amazonaws.com"},
        {"endpoint": "https://bedrock-runtime.us-east-1.amazonaws.com:8443"},
        {"region": "s3"},
        {"region": "execute-api"},
        {"region": "evil.example/"},
    ],
)
def test_aws_credentials_are_sent_only_to_bedrock_hosts(other: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_BEARER_TOKEN_BEDROCK"):
        monkeypatch.setenv(name, SECRET)
    settings = {"kind": "bedrock", "model_id": "m", "region": "us-east-1"}
    provider_of(msgspec.convert(settings, ModelSettings), 1.0)
    own = {"endpoint": "https://bedrock-runtime-fips.us-east-1.amazonaws.com"}
    provider_of(msgspec.convert(settings | own, ModelSettings), 1.0)
    with pytest.raises(Exception, match=r"AWS credentials may not be sent to|is not an AWS region") as refused:
        provider_of(msgspec.convert(settings | other, ModelSettings), 1.0)
    assert SECRET not in str(refused.value)
