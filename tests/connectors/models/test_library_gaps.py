"""Why two protocols do not go through pydantic-ai. If one of these fails, revisit decision 0026."""

import asyncio
import json

import httpx2
import pytest
from pydantic_ai.direct import model_request
from pydantic_ai.messages import ModelRequest, ModelResponse
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider

from tests.support.connectors.models.servers import ChatWire, MessagesWire, Response, made

pytestmark = pytest.mark.nightly
COMPLETION = json.loads(ChatWire().votes("{}").body)


def read(response: Response, *, is_anthropic: bool = False) -> ModelResponse:
    transport = httpx2.MockTransport(lambda _: httpx2.Response(200, content=response.body, headers=response.headers))
    client = httpx2.AsyncClient(transport=transport, timeout=600)
    model = (
        AnthropicModel("m", provider=AnthropicProvider(api_key="k", base_url="http://x", http_client=client))
        if is_anthropic
        else OpenAIChatModel("m", provider=OpenAIProvider(api_key="k", base_url="http://x", http_client=client))
    )
    return asyncio.run(model_request(model, [ModelRequest.user_text_prompt("?")], model_settings={"max_tokens": 99}))


def test_it_loses_thinking_that_is_only_in_the_total() -> None:
    usage = {"prompt_tokens": 500, "completion_tokens": 100, "total_tokens": 1500}
    assert read(made(COMPLETION | {"usage": usage})).usage.output_tokens == 100


def test_it_rejects_a_sparse_reply() -> None:
    with pytest.raises(RuntimeError, match="validation error"):
        read(made({"choices": [{"finish_reason": "stop", "message": {"content": "{}"}}]}))


def test_it_misses_a_filter_in_a_server_s_own_words() -> None:
    response = read(ChatWire().votes("{}", stop="content_filter: RECITATION"))
    assert (response.text, response.finish_reason) == ("{}", None)


def test_it_takes_the_last_of_two_actions() -> None:
    [call] = read(MessagesWire().votes('{"action": "BUY", "action": "SELL"}'), is_anthropic=True).tool_calls
    assert call.args == {"action": "SELL"}
