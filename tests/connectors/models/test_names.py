"""A short name brings its key and its price, and a model's settings tell whether it searches the web."""

from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from quorum.books.model_option import model_named
from quorum.connectors.keys import MODEL_SERVICES
from quorum.connectors.models.keys import address_of
from quorum.connectors.models.prices import price_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.book.web_search import web_searches
from quorum.schemas.errors import SecretError


def book_of(option: str, **settings: Any) -> Book:
    voting = {"analysts": {"models": ["m"]}, "consensus": {"agree": 1}}
    model = model_named(option, Path())[1] | settings
    return parse_book({"name": "b", "instruments": [{"id": "X@m"}], "models": {"m": model}, **voting})


@pytest.mark.parametrize("name", MODEL_SERVICES)
def test_a_service_gets_its_own_key_and_only_at_its_own_address(name: str) -> None:
    environment = {f"{each.upper()}_API_KEY": each for each in MODEL_SERVICES}
    own, moved = (book_of(f"{name}:x{place}").models["m"] for place in ("", "@https://else.example"))
    assert (address_of(own, environment).secret, address_of(moved, environment).secret) == (name, "")
    with pytest.raises(SecretError, match=f"set the environment variable {name.upper()}_API_KEY"):
        address_of(own, {})


@pytest.mark.parametrize(
    ("option", "reply_usd"),
    [
        ("gemini:gemini-2.5-flash", "2.5"),
        ("openai-responses:gpt-5-mini", "2"),
        ("groq:llama-3.3-70b-versatile", "0.79"),
        ("openrouter:anthropic/claude-haiku-4.5", "5"),
        ("mistral:codestral-2501", "0.9"),
        ("xai:grok-3-mini", "0.5"),
        ("ollama:qwen3:8b", "0"),
    ],
)
def test_a_short_name_has_its_seller_s_price(option: str, reply_usd: str) -> None:
    assert price_of(book_of(option).models["m"]).reply_usd_per_million == Decimal(reply_usd)


@pytest.mark.parametrize(
    ("model", "extra", "setting"),
    [
        *((x, {}, "model_id") for x in ("a/b:online", "gpt-4o-search-preview", "sonar-pro", "groq/compound")),
        ("x", {"web_search_options": {}}, "extra_body.web_search_options"),
        ("x", {"parameters": {"enable_search": True}}, "extra_body.parameters.enable_search"),
        ("x", {"plugins": [{"id": "web"}]}, "extra_body.plugins.id"),
        ("x", {"search_parameters": {"mode": "auto"}}, "extra_body.search_parameters"),
        ("x", {"search_parameters": {"mode": "off", "max_search_results": 3}}, None),
        ("x", {"plugins": [{"id": "web", "enabled": False}, {"id": "response-healing"}]}, None),
        ("nousresearch/hermes-4", {"enable_search": False, "use_beam_search": True}, None),
        ("sonar", {"disable_search": True}, None),
    ],
)
def test_a_web_search_is_recognized(model: str, extra: object, setting: str | None) -> None:
    assert web_searches(book_of(f"openai:{model}", extra_body=extra)).get("m") == setting
