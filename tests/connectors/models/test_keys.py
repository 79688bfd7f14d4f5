"""Which API key is sent to which endpoint. Missing settings are one-line errors at startup that reveal no key."""

from typing import Any

import msgspec
import pytest

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import model_clients, provider_of
from quorum.connectors.models.keys import NO_KEY, address_of
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.book.parse import parse_book
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.errors import BookError, QuorumError
from tests.support.connectors.models.asking import KEY, keys

__all__ = ["keys"]
ENVIRONMENT = {
    "OPENAI_API_KEY": "sk-o",
    "ANTHROPIC_API_KEY": "sk-a",
    "MINE": "sk-m",
    "CUT": "sk-\nm",
    "EMPTY": " ",
    "QUORUM_KEYS": "api.openai.com=MINE, api.openai.com=CUT, api.openai.com=EMPTY, Else.Where=MINE, 127.0.0.1:80=MINE",
}


def settings(kind: str, **other: Any) -> ModelSettings:
    return msgspec.convert({"kind": kind, "model_id": "x", **other}, ModelSettings)


@pytest.mark.parametrize(
    ("kind", "other", "url", "key"),
    [
        ("openai", {}, "https://api.openai.com/v1", "sk-m"),
        ("anthropic", {}, "https://api.anthropic.com", "sk-a"),
        ("openai", {"api_key_env": "OPENAI_API_KEY"}, "https://api.openai.com/v1", "sk-o"),
        ("openai", {"endpoint": "https://api.anthropic.com/v1"}, "https://api.anthropic.com/v1", "sk-a"),
        ("openai", {"endpoint": "http://vllm:8000/v1"}, "http://vllm:8000/v1", NO_KEY),
        ("openai", {"endpoint": "http://api.openai.com/v1"}, "http://api.openai.com/v1", NO_KEY),
        ("anthropic", {"endpoint": "https://else.where:444"}, "https://else.where:444", NO_KEY),
        ("openai", {"endpoint": "https://else.where"}, "https://else.where", "sk-m"),
        ("openai", {"endpoint": "http://127.0.0.1/v1"}, "http://127.0.0.1/v1", "sk-m"),
    ],
)
def test_an_endpoint_gets_only_the_key_bound_to_its_host_and_port(
    kind: str, other: dict[str, str], url: str, key: str
) -> None:
    assert address_of(settings(kind, **other), ENVIRONMENT)[:2] == (url, key)


@pytest.mark.parametrize(
    ("other", "message"),
    [
        ({"api_key_env": "EMPTY"}, "set the environment variable EMPTY"),
        ({"api_key_env": "CUT"}, "check for quotes and truncation"),
        ({"endpoint": "https://me:hunter2@else.where"}, "must not contain a user, password or query"),
        ({"endpoint": "https://else.where?key=hunter2"}, "must not contain a user, password or query"),
        ({"endpoint": "else.where"}, "write https://HOST/PATH"),
        ({"endpoint": "ftp://else.where"}, "write https://HOST/PATH"),
        ({"endpoint": "http://else.where:port"}, "write https://HOST/PATH"),
        ({"endpoint": "http://[else"}, "write https://HOST/PATH"),
    ],
)
def test_rejects_an_invalid_key_or_endpoint_without_revealing_secrets(other: dict[str, str], message: str) -> None:
    with pytest.raises(QuorumError, match=message) as refused:
        address_of(settings("openai", **other), ENVIRONMENT)
    assert not any(secret in str(refused.value) for secret in ("hunter2", "sk-"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "gone", "message"),
    [
        ("openai", ["OPENAI_API_KEY"], "OPENAI_API_KEY"),
        ("anthropic", ["ANTHROPIC_API_KEY"], "ANTHROPIC_API_KEY"),
        ("bedrock", ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], "AWS_ACCESS_KEY_ID"),
        ("bedrock", ["AWS_DEFAULT_REGION"], "AWS_REGION"),
    ],
)
def test_a_missing_key_or_region_is_a_one_line_error_that_names_the_model(
    kind: str, gone: list[str], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in gone:
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(BookError, match=rf"book b: models\.it: .*{message}") as refused:
        model_clients(_book(kind), CappedBudget(BudgetSettings()), lambda _: None, lambda: 0)
    assert KEY not in str(refused.value)
    assert "\n" not in str(refused.value)


def test_bedrock_rejects_api_key_env() -> None:
    with pytest.raises(BookError, match="remove api_key_env"):
        provider_of(settings("bedrock", api_key_env="MINE"), 30.0)


def test_an_offline_voter_gets_no_model_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OPENAI_API_KEY", KEY)
    book = _book("openai", other={"kind": "vader"})
    assert list(model_clients(book, CappedBudget(BudgetSettings()), lambda _: None, lambda: 0)) == ["it"]
    with pytest.raises(BookError, match="kind vader"):
        provider_of(book.models["other"], 30.0)


def test_rejects_a_model_without_a_known_price(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OPENAI_API_KEY", KEY)
    with pytest.raises(BookError, match=r"models\.it: the price"):
        model_clients(_book("openai", model_id="unheard-of"), CappedBudget(BudgetSettings()), lambda _: None, lambda: 0)


def _book(kind: str, model_id: str = "gpt-5-mini", **others: Any) -> Book:
    return parse_book(
        {
            "name": "b",
            "instruments": [{"id": "BTC/USDT@x"}],
            "strategy": {"mode": "advisory"},
            "analysts": {"models": ["it", *others]},
            "consensus": {"agree": 1},
            "models": {"it": {"kind": kind, "model_id": model_id}} | others,
        }
    )
