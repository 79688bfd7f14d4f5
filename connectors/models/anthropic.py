"""Anthropic's Messages API. The answer is the input of one tool, which the model is forced to call if possible."""

from __future__ import annotations

import weakref
from typing import Any

import msgspec

from quorum.connectors.models.answers import ANSWER_SCHEMA, TOOL, TOOL_TEXT
from quorum.connectors.models.dialect import Dialect, Wording
from quorum.connectors.models.http import exchange, http_client
from quorum.connectors.models.keys import address_of
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import (
    UNKNOWN,
    Reply,
    Response,
    corrected,
    extra_body_of,
    name_of,
    reply_of,
    supports_forced_tool_call,
    tokens_of,
)
from quorum.schemas.book.book import ModelSettings

_PROMPT_TOKENS = ("input_tokens", "cache_creation_input_tokens", "cache_read_input_tokens")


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


_decode = msgspec.json.Decoder(_Message).decode


class Messages:
    """A model called through Anthropic's API."""

    name = "anthropic"

    def __init__(self, settings: ModelSettings) -> None:
        """Raises BookError or SecretError as `address_of` does."""
        import anthropic  # noqa: PLC0415 - slow to import

        address = address_of(settings)
        self._sdk, self._secret = anthropic, address.secret
        client = anthropic.Anthropic(
            api_key=address.key,
            base_url=address.url,
            max_retries=0,
            open_telemetry=False,
            http_client=http_client(anthropic, address),
        )
        weakref.finalize(self, client.close)  # it keeps connections open
        self._send = client.messages.with_streaming_response.create
        self._model_id, self._extra = settings.model_id, extra_body_of(settings)
        fields: dict[str, Any] = {
            "tools": [{"name": TOOL, "description": TOOL_TEXT, "input_schema": ANSWER_SCHEMA}],
            "tool_choice": {**_choice(settings.model_id), "disable_parallel_tool_use": True},
        }
        if settings.temperature is not None:
            fields["temperature"] = settings.temperature
        self._dialect = Dialect(settings.model_id, Wording(fields, has_system_role=False))

    def call(self, rendered: Rendered, correction: str, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once. Raises CallError."""
        system, user = corrected(rendered, correction)
        with self._dialect.wording() as wording:
            message = exchange(
                self._sdk,
                self._send,
                _decode,
                within_s,
                self._secret,
                model=self._model_id,
                max_tokens=reply_tokens,
                system=system,
                messages=[{"role": "user", "content": user}],
                extra_body=self._extra | wording.fields,
            )
        return reply_of(_response_of(message))


def _choice(model_id: str) -> dict[str, str]:
    return {"type": "tool", "name": TOOL} if supports_forced_tool_call(model_id) else {"type": "auto"}


def _response_of(message: _Message) -> Response:
    usage = message.usage if isinstance(message.usage, dict) else {}
    prompt = [tokens_of(usage.get(name) or 0) for name in _PROMPT_TOKENS if name == "input_tokens" or usage.get(name)]
    return Response(
        texts=tuple(block.text for block in message.content if block.type == "text"),
        calls=tuple((block.name, bytes(block.input).decode()) for block in message.content if block.type == "tool_use"),
        stop=name_of(message.stop_reason),
        model_version=name_of(message.model),
        prompt_tokens=UNKNOWN if UNKNOWN in prompt or "input_tokens" not in usage else sum(prompt),
        reply_tokens=tokens_of(usage.get("output_tokens")),
    )
