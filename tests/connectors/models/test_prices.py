"""Model prices are exact and never guessed, and no call costs more than its worst case."""

import json
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.connectors.models.answers import TOOL, TOOL_TEXT, strict_schema
from quorum.connectors.models.prices import (
    MARGIN_TOKENS,
    Cached,
    Price,
    likely_reply_tokens,
    price_of,
    worst_cost,
    worst_tokens,
)
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.voters import Provider
from quorum.schemas.errors import BookError

D = Decimal


def settings(
    kind: Provider = "openai",
    model_id: str = "gpt-4o-mini",
    prompt: Decimal | None = None,
    reply: Decimal | None = None,
) -> ModelSettings:
    return ModelSettings(
        kind=kind, model_id=model_id, usd_per_million_prompt_tokens=prompt, usd_per_million_reply_tokens=reply
    )


def test_a_known_model_costs_its_listed_price_and_half_in_a_batch() -> None:
    assert price_of(settings())[:2] == (D("0.15"), D("0.60"))
    assert price_of(settings(), in_batch=True)[:2] == (D("0.075"), D("0.30"))
    assert price_of(settings("bedrock", "eu.anthropic.claude-haiku-4-5-20251001-v1:0"))[:2] == (D("1.1"), D("5.5"))


def test_the_price_follows_the_host_and_the_service_tier() -> None:
    assert price_of(replace(settings(model_id="deepseek-chat"), endpoint="https://api.deepseek.com/v1")).cost(1, 1)
    usual = settings(model_id="gpt-5")
    assert price_of(replace(usual, extra_body={"service_tier": "priority"})).cost(1, 1) > price_of(usual).cost(1, 1)


@given(st.integers(0, 400_000), st.tuples(*[st.integers(0, 500_000)] * 3))
def test_no_report_of_cached_tokens_costs_more_than_the_worst_case(tokens: int, cached: tuple[int, ...]) -> None:
    price = price_of(settings("anthropic", "claude-sonnet-4-5"))
    assert 0 < price.cost(tokens, 100, Cached(*cached)) <= worst_cost(price, tokens, 100)


def test_rejects_a_bedrock_profile_without_a_listed_price() -> None:
    assert price_of(settings("bedrock", "us.amazon.nova-lite-v1:0"))[:2] == (D("0.06"), D("0.24"))
    with pytest.raises(BookError, match="is unknown"):
        price_of(settings("bedrock", "eu.amazon.nova-lite-v1:0"))


@pytest.mark.parametrize(("kind", "model_id"), [("openai", "llama-of-mine"), ("anthropic", "gpt-4o-mini")])
def test_an_unknown_model_is_an_error_that_names_the_price_settings(kind: Provider, model_id: str) -> None:
    with pytest.raises(BookError) as error:
        price_of(settings(kind, model_id))
    assert f"{kind} model {model_id!r}" in str(error.value)
    assert "usd_per_million_prompt_tokens and usd_per_million_reply_tokens" in str(error.value)


def test_a_price_in_the_book_overrides_the_table_and_may_be_zero() -> None:
    own = settings(prompt=D(1), reply=D(2))
    assert price_of(own) == Price(D(1), D(2))
    free = settings(model_id="mine", prompt=D(0), reply=D(0))
    assert worst_cost(price_of(free), 10_000, 1024) == 0


@pytest.mark.parametrize("half", [settings(prompt=D(1)), settings(reply=D(1))])
def test_rejects_a_book_with_only_one_of_two_prices(half: ModelSettings) -> None:
    with pytest.raises(BookError, match="only one of two prices"):
        price_of(half)


def test_costs_are_exact() -> None:
    assert Price(D("0.15"), D("0.60")).cost(1_000_000, 1) == D("0.1500006")
    assert Price(D("0.15"), D("0.60")).cost(1, 0) == D("0.00000015")


@given(st.text(), st.integers(0, MARGIN_TOKENS), st.integers(64, 16_384), st.data())
def test_a_call_never_costs_more_than_its_worst_case(text: str, added: int, most: int, data: st.DataObject) -> None:
    """A byte-level tokenizer never produces more tokens than bytes."""
    size = len(text.encode())
    tokens = data.draw(st.integers(0, size))
    price = Price(D("3"), D("15"))
    assert tokens + added <= worst_tokens(size)
    assert price.cost(tokens + added, data.draw(st.integers(0, most))) <= worst_cost(price, size, most)


def test_the_token_margin_covers_the_answer_schema_and_its_wrapping() -> None:
    form = json.dumps([strict_schema(), TOOL, TOOL_TEXT])
    assert len(form.encode()) + 1024 <= MARGIN_TOKENS


def test_the_likely_reply_includes_thinking_up_to_its_limit() -> None:
    plain = likely_reply_tokens(ModelSettings(kind="openai", model_id="gpt-4o-mini"))
    low = likely_reply_tokens(ModelSettings(kind="openai", model_id="gpt-5-mini", reasoning_effort="low"))
    usual = likely_reply_tokens(ModelSettings(kind="openai", model_id="gpt-5-mini"))
    cut = likely_reply_tokens(ModelSettings(kind="openai", model_id="o3", max_reply_tokens=300))
    assert plain < cut == 300 < low < usual
