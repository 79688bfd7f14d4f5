"""Requests to each provider: the answer schema, the settings and the key, and nothing that the book does not set."""

from collections.abc import Iterator
from typing import Any

import pytest

from quorum.connectors.models import provider_of
from quorum.connectors.models.answers import ANSWER_SCHEMA, FORM, grammar_schema
from quorum.connectors.models.prompts import render
from quorum.connectors.models.provider import LOST, CallError, parameters_sha256
from quorum.schemas.book.book import ModelSettings
from tests.support.connectors.models.asking import KEY, keys, question, settings_of
from tests.support.connectors.models.faults import GOOD
from tests.support.connectors.models.servers import WIRES, Request, Server, Wire, made, serving
from tests.support.connectors.models.streaming import STREAMING, label_of

pytestmark = pytest.mark.slow

__all__ = ["keys"]
BEDROCK, OPENAI, ANTHROPIC = WIRES
SYSTEM, USER, _ = render(question())


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with serving() as made_server:
        yield made_server


def sent(wire: Wire, server: Server, **settings: Any) -> Request:
    server.plays([wire.votes(GOOD)])
    provider_of(settings_of(wire, server, **settings), 3.0).call(render(question()), None, 3.0, 300)
    [request] = server.requests
    assert request.path == wire.path
    return request


def test_openai_requests_have_the_form_in_the_prompt_and_as_a_schema(server: Server) -> None:
    request = sent(OPENAI, server, temperature=0.2, max_reply_tokens=300)
    assert request.headers["authorization"] == f"Bearer {KEY}"
    assert request.body == {
        "model": "claude-3-test",
        "messages": [{"role": "system", "content": f"{SYSTEM}\n\n{FORM}"}, {"role": "user", "content": USER}],
        "temperature": 0.2,
        "max_tokens": 300,
        "response_format": {
            "type": "json_schema",
            "json_schema": {"name": "vote", "strict": True, "schema": grammar_schema()},
        },
    }


def test_anthropic_requests_force_a_call_of_the_vote_tool(server: Server) -> None:
    request = sent(ANTHROPIC, server, temperature=0.2, max_reply_tokens=300)
    assert KEY in (request.headers.get("x-api-key"), request.headers.get("authorization", "").removeprefix("Bearer "))
    tools = request.body.pop("tools")
    assert [(tool["name"], tool["input_schema"]) for tool in tools] == [("vote", ANSWER_SCHEMA)]
    assert request.body == {
        "model": "claude-3-test",
        "system": SYSTEM,
        "messages": [{"role": "user", "content": USER}],
        "temperature": 0.2,
        "max_tokens": 300,
        "tool_choice": {"type": "tool", "name": "vote", "disable_parallel_tool_use": True},
    }


def test_bedrock_requests_force_the_vote_tool(server: Server) -> None:
    request = sent(BEDROCK, server, temperature=0.2, max_reply_tokens=300)
    assert request.headers["authorization"].startswith("AWS4-HMAC-SHA256 Credential=AKIA")
    [tool] = request.body["toolConfig"].pop("tools")
    assert tool["toolSpec"]["inputSchema"]["json"].keys() == {"type", "properties", "required"}
    assert request.body == {
        "system": [{"text": SYSTEM}],
        "messages": [{"role": "user", "content": [{"text": USER}]}],
        "inferenceConfig": {"maxTokens": 300, "temperature": 0.2},
        "toolConfig": {"toolChoice": {"tool": {"name": "vote"}}},
    }


@pytest.mark.parametrize(
    ("model_id", "fields"),
    [
        ("openai.gpt-oss-120b-1:0", {"reasoning_effort": "high"}),
        ("deepseek.v3.2", {"reasoning_effort": "high"}),
        ("us.openai.gpt-6.2-sol", {"reasoning": {"effort": "high"}}),
        ("qwen.qwen3-32b-v1:0", {"reasoning_config": "high"}),
    ],
)
def test_bedrock_sends_the_effort_as_the_model_takes_it(model_id: str, fields: dict[str, Any], server: Server) -> None:
    server.plays([BEDROCK.votes(GOOD)])
    settings = settings_of(BEDROCK, server, model_id=model_id, reasoning_effort="high", extra_body={"top_k": 5})
    provider_of(settings, 3.0).call(render(question()), None, 3.0, 300)
    assert server.requests[0].body["additionalModelRequestFields"] == fields | {"top_k": 5}


@pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.kind)
def test_sends_no_temperature_unless_the_book_sets_one(wire: Wire, server: Server) -> None:
    assert "temperature" not in str(sent(wire, server).body)


@pytest.mark.parametrize(
    ("model_id", "choice"),
    [
        ("us.anthropic.claude-sonnet-4-5-20250929-v1:0", {"tool": {"name": "vote"}}),
        ("amazon.nova-lite-v1:0", {"tool": {"name": "vote"}}),
        ("mistral.mistral-large-2407-v1:0", {"any": {}}),
        ("meta.llama3-3-70b-instruct-v1:0", {"auto": {}}),
        ("anthropic.claude-opus-5-5", {"auto": {}}),
        ("arn:aws:bedrock:us-east-1:1:application-inference-profile/abc", {"auto": {}}),
    ],
)
def test_bedrock_uses_the_strictest_tool_choice_that_a_model_supports(
    model_id: str, choice: object, server: Server
) -> None:
    server.plays([BEDROCK.votes(GOOD)])
    provider_of(settings_of(BEDROCK, server, model_id=model_id), 3.0).call(render(question()), None, 3.0, 300)
    assert server.requests[0].body["toolConfig"]["toolChoice"] == choice


def test_an_anthropic_model_that_always_thinks_is_not_forced_to_call_the_tool(server: Server) -> None:
    choice = sent(ANTHROPIC, server, model_id="claude-opus-5-5").body["tool_choice"]
    assert choice == {"type": "auto", "disable_parallel_tool_use": True}


@pytest.mark.parametrize("wire", STREAMING, ids=label_of)
def test_base_url_variables_do_not_redirect_calls(wire: Wire, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("OPENAI_BASE_URL", "ANTHROPIC_BASE_URL", "GOOGLE_GEMINI_BASE_URL"):
        monkeypatch.setenv(name, "http://127.0.0.1:9")
    sent(wire, server)
    assert len(server.requests) == 1


@pytest.mark.parametrize("wire", STREAMING, ids=label_of)
def test_an_endpoint_without_a_bound_key_is_sent_no_key(
    wire: Wire, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OPENAI_API_KEY", KEY)
    monkeypatch.setenv("ANTHROPIC_API_KEY", KEY)
    monkeypatch.setenv("GEMINI_API_KEY", KEY)
    settings = settings_of(wire, server)
    monkeypatch.setenv("QUORUM_KEYS", "")
    server.plays([wire.votes(GOOD)])
    provider_of(settings, 3.0).call(render(question()), None, 3.0, 300)
    assert KEY not in str(server.requests[-1].headers)


@pytest.mark.parametrize("wire", STREAMING, ids=label_of)
def test_headers_contain_no_other_sdk_settings_from_the_environment(
    wire: Wire, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("OPENAI_ORG_ID", "OPENAI_PROJECT_ID", "OPENAI_ADMIN_KEY", "ANTHROPIC_AUTH_TOKEN", "GOOGLE_API_KEY"):
        monkeypatch.setenv(name, "a-secret")
    for name in ("OPENAI_CUSTOM_HEADERS", "ANTHROPIC_CUSTOM_HEADERS"):
        monkeypatch.setenv(name, "X-Gateway: a-secret\nAuthorization: a-secret\nX-Api-Key: a-secret")
    assert "a-secret" not in str(sent(wire, server).headers)


@pytest.mark.parametrize("wire", STREAMING, ids=label_of)
def test_a_key_sent_over_plain_http_bypasses_proxies(
    wire: Wire, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NO_PROXY")
    for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY"):
        monkeypatch.setenv(name, "http://127.0.0.1:9")
    assert KEY in str(sent(wire, server).headers)


def test_an_http_400_message_is_quoted_without_the_key(server: Server) -> None:
    message = f"`temperature` is deprecated for this model; you sent {KEY}."
    server.plays([made({"error": {"message": message, "code": "unsupported_parameter"}}, 400)])
    with pytest.raises(CallError) as refused:
        provider_of(settings_of(OPENAI, server), 3.0).call(render(question()), None, 3.0, 300)
    assert refused.value.detail == (
        "the provider does not take the request (HTTP 400, unsupported_parameter):"
        " `temperature` is deprecated for this model; you sent (hidden)."
    )


def test_an_http_404_message_is_quoted_in_full(server: Server) -> None:
    server.plays([made({"object": "error", "message": "none of the models is `x`", "code": 404}, 404)])
    with pytest.raises(CallError, match=r"no such model or address.* \(HTTP 404\): none of the models is `x`"):
        provider_of(settings_of(OPENAI, server), 3.0).call(render(question()), None, 3.0, 300)


def test_an_exhausted_quota_is_not_retried(server: Server) -> None:
    server.plays([made({"error": {"message": "You exceeded your quota.", "code": "insufficient_quota"}}, 429)])
    with pytest.raises(CallError) as refused:
        provider_of(settings_of(OPENAI, server), 3.0).call(render(question()), None, 3.0, 300)
    assert (refused.value.outcome, refused.value.may_retry) == ("throttled", False)


def test_a_prompt_blocked_by_a_content_filter_is_refused_and_paid(server: Server) -> None:
    server.plays([made({"error": {"message": "Filtered.", "code": "content_filter"}}, 400)])
    with pytest.raises(CallError) as refused:
        provider_of(settings_of(OPENAI, server), 3.0).call(render(question()), None, 3.0, 300)
    assert (refused.value.outcome, refused.value.may_retry, refused.value.reply) == ("refused", False, LOST)


def test_implausible_token_usage_counts_as_unknown(server: Server) -> None:
    usages: tuple[Any, ...] = (None, [], {}, {"prompt_tokens": -1}, {"prompt_tokens": "9"}, {"prompt_tokens": 10**12})
    for usage in usages:
        body = {"choices": [{"message": {"content": GOOD}, "finish_reason": "stop"}], "usage": usage}
        server.plays([made(body)])
        reply = provider_of(settings_of(OPENAI, server), 3.0).call(render(question()), None, 3.0, 300)
        assert (reply.prompt_tokens, reply.reply_tokens) == (-1, -1)


def test_the_parameter_digest_covers_only_settings_that_affect_answers(server: Server) -> None:
    same: dict[str, Any] = {
        "endpoint": "http://x",
        "region": "eu-west-1",
        "max_concurrent": 3,
        "usd_per_million_prompt_tokens": "9",
    }
    other: dict[str, Any] = {
        "model_id": "y",
        "temperature": 0.5,
        "max_reply_tokens": 99,
        "guardrail": "abc",
        "guardrail_version": "2",
        "reasoning_effort": "high",
    }

    def digest(**changes: Any) -> str:
        return parameters_sha256(settings_of(BEDROCK, server, **changes))

    assert all(digest(**{name: value}) == digest() for name, value in same.items())
    assert len({digest(), *(digest(**{name: value}) for name, value in other.items())}) == 7
    assert digest(temperature=0.0) != digest()


def test_the_parameter_digest_stays_the_same_so_recorded_answers_are_found() -> None:
    settings = ModelSettings(kind="anthropic", model_id="claude-3-test")
    assert parameters_sha256(settings) == "09d61dcee6e1a1d9ee677598976d22ed79ad9b44e84890cd51b48ed9ad54248f"
