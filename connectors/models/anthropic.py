"""Anthropic's Messages API. The answer is the input of one tool, which the model is forced to call if possible."""

from __future__ import annotations

from typing import Any

import msgspec

from quorum.connectors.models.answers import ANSWER_SCHEMA, TOOL, TOOL_TEXT
from quorum.connectors.models.dialect import Wording
from quorum.connectors.models.http import HttpProvider
from quorum.connectors.models.keys import Address
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import UNKNOWN, Reply, as_dict, reply_of, supports_forced_tool_call, tokens_of
from quorum.schemas.book.book import ModelSettings

_CACHED_TOKENS = ("cache_creation_input_tokens", "cache_read_input_tokens")


class _Block(msgspec.Struct, frozen=True):
    type: str
    text: str = ""
    name: str = ""
    input: msgspec.Raw = msgspec.Raw(b"")
    """The exact bytes of the tool's input."""


class _Message(msgspec.Struct, frozen=True):
    content: tuple[_Block, ...]
    stop_reason: str | None = None
    model: Any = None
    usage: Any = None


class Messages(HttpProvider):
    """A model called through Anthropic's API."""

    name = "anthropic"

    def _endpoint(self, address: Address, options: dict[str, Any]) -> object:
        return self._sdk.Anthropic(**options, open_telemetry=False).messages

    def _first_wording(self, settings: ModelSettings, address: Address) -> Wording:
        choice = {"type": "tool", "name": TOOL} if supports_forced_tool_call(settings.model_id) else {"type": "auto"}
        fields: dict[str, Any] = {
            "tools": [{"name": TOOL, "description": TOOL_TEXT, "input_schema": ANSWER_SCHEMA}],
            "tool_choice": {**choice, "disable_parallel_tool_use": True},
        }
        if settings.temperature is not None:
            fields["temperature"] = settings.temperature
        return Wording(fields, has_system_role=False)

    def _request(self, prompt: Rendered, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        messages, extra = [{"role": "user", "content": prompt.user}], self._extra | wording.fields
        return {"max_tokens": reply_tokens, "system": prompt.system, "messages": messages, "extra_body": extra}

    def _reply(self, body: bytes) -> Reply:
        message = msgspec.json.decode(body, type=_Message)
        usage = as_dict(message.usage)
        prompt = [tokens_of(usage, name) for name in ("input_tokens", *filter(usage.get, _CACHED_TOKENS))]
        return reply_of(
            (block.text for block in message.content if block.type == "text"),
            [(block.name, bytes(block.input).decode()) for block in message.content if block.type == "tool_use"],
            message.stop_reason,
            message.model,
            (UNKNOWN if UNKNOWN in prompt else sum(prompt), tokens_of(usage, "output_tokens")),
        )
