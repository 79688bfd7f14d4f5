"""Responses of the real services, as pydantic-ai's authors have recorded them, are read and billed in full."""

import json
import re
from collections.abc import Iterator

import msgspec
import pytest
import yaml

from quorum.connectors.models import provider_of
from quorum.connectors.models.chat import Chat, Message, Turn
from quorum.connectors.models.provider import LOST, CallError, Reply
from tests.support.clones import recorded
from tests.support.connectors.models.asking import keys, settings_of
from tests.support.connectors.models.servers import Response, Server, made, serving
from tests.support.connectors.models.streaming import STREAMING
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.slow

__all__ = ["keys"]
GEMINI, RESPONSES, CHAT, MESSAGES = STREAMING
ENDINGS = {
    "anthropic/anthropic_model_thinking_part_stream": "stop",
    "anthropic/anthropic_model_thinking_part_redacted_stream": "stop",
    "deepseek/deepseek_model_thinking_stream": "stop",
    "google/google_model": "stop",
    "google/google_model_stream": "stop",
    "google/google_model_thinking_part_iter": "stop",
    "google/google_model_max_tokens": "length",
    "google/google_model_max_tokens_thinking_model_empty_response": "length",
    "google/google_model_safety_settings": "content_filter",
    "google/google_streaming_tool_call_thought_signature": "tool_calls",
    "groq/groq_model_thinking_part_iter": "stop",
    "mistral/mistral_model_thinking_part_iter": "stop",
    "openai/run_stream_sync_streams_real_model": "tool_calls",
    "openai_responses/openai_responses_model_simple_response": "stop",
    "openai_responses/openai_responses_model_simple_response_with_tool_call": "tool_calls",
    "openai_responses/openai_responses_stream": "tool_calls",
    "openai_responses/openai_responses_thinking_part_iter": "stop",
    "openai_responses/openai_responses_raw_cot_stream_openrouter": "stop",
    "openrouter/openrouter_stream_with_reasoning": "stop",
}


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with serving() as made_server:
        yield made_server


def replayed(name: str, server: Server) -> Reply:
    service, _, test = name.partition("/")
    text = recorded("pydantic/pydantic-ai", f"tests/models/cassettes/test_{service}/test_{test}.yaml")
    response = yaml.load(text, yaml.CSafeLoader)["interactions"][0]["response"]
    if is_stream := "parsed_body" not in response:
        server.plays([Response(response["body"]["string"].encode(), headers={"Content-Type": "text/event-stream"})])
    else:
        server.plays([made(response["parsed_body"])])
    wire = {"google": GEMINI, "openai_responses": RESPONSES, "anthropic": MESSAGES}.get(service, CHAT)
    provider = provider_of(settings_of(wire, server, stream=is_stream), PATIENCE_S)
    return provider.chat(Chat(model="m", messages=[Message("user", "Well?")]), PATIENCE_S, 1024)


def total_in(body: bytes) -> int:
    """Return the last total of tokens that a service states. Anthropic states only its parts."""
    counts = {name: int(count) for name, count in re.findall(r'"(\w+)": ?(\d+)', body.decode())}
    return (
        counts.get("totalTokenCount") or counts.get("total_tokens") or counts["input_tokens"] + counts["output_tokens"]
    )


@pytest.mark.parametrize("name", ENDINGS)
def test_a_reply_has_the_ending_and_the_tokens_that_its_service_states(name: str, server: Server) -> None:
    reply = replayed(name, server)
    turn = msgspec.json.decode(reply.text, type=Turn)
    assert (turn.finish_reason, reply.prompt_tokens + reply.reply_tokens) == (
        ENDINGS[name],
        total_in(server.script[0].body),
    )
    assert f'"{reply.model_version}"'.encode() in server.script[0].body
    assert turn.content or turn.finish_reason != "stop"
    assert all(call.name and isinstance(json.loads(call.arguments), dict) for call in turn.calls)


@pytest.mark.parametrize("name", ["groq/tool_use_failed_error_streaming", "openrouter/openrouter_stream_error"])
def test_an_error_in_a_stream_is_not_free(name: str, server: Server) -> None:
    with pytest.raises(CallError) as raised:
        replayed(name, server)
    assert raised.value.reply == LOST
