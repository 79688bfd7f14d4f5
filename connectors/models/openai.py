"""Any service with OpenAI's chat completions API: OpenAI, Azure, DeepSeek, Gemini, vLLM, Ollama and others.

The answer's form is in the prompt, and also a schema if the server takes one. A refusal has its own field or finish
reason.
"""

from __future__ import annotations

import weakref
from typing import Any

import msgspec

from quorum.connectors.models.answers import FORM, TOOL, grammar_schema, strict_schema
from quorum.connectors.models.dialect import Dialect, Wording
from quorum.connectors.models.http import exchange, http_client
from quorum.connectors.models.keys import address_of
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import (
    UNKNOWN,
    CallError,
    Reply,
    Response,
    corrected,
    extra_body_of,
    name_of,
    reply_of,
    tokens_of,
)
from quorum.connectors.models.refusals import refusal_in, unreadable
from quorum.schemas.book.book import ModelSettings

_BROKEN_OFF = frozenset({"error", "abort", "network_error", "insufficient_system_resource"})
"""Finish reasons that mean that the service failed, not the model."""


class _Part(msgspec.Struct, frozen=True):
    type: str = "text"
    text: Any = None
    thought: Any = False


class _Message(msgspec.Struct, frozen=True):
    content: str | tuple[_Part, ...] | None = None
    refusal: str | None = None

    @property
    def text(self) -> str:
        """The content, without parts that are not text, such as thinking."""
        if isinstance(self.content, tuple):
            said = (part.text for part in self.content if part.type == "text" and not part.thought)
            return "".join(text for text in said if isinstance(text, str))
        return self.content or ""


class _Choice(msgspec.Struct, frozen=True):
    message: _Message = _Message()
    finish_reason: str | None = None
    error: Any = None


class _Completion(msgspec.Struct, frozen=True):
    choices: tuple[_Choice, ...]
    model: Any = None
    usage: Any = None


_decode = msgspec.json.Decoder(_Completion).decode


class ChatCompletions:
    """A model called through the chat completions API."""

    name = "openai"

    def __init__(self, settings: ModelSettings) -> None:
        """Raises BookError or SecretError as `address_of` does."""
        import openai  # noqa: PLC0415 - slow to import

        address = address_of(settings)
        self._sdk, self._secret = openai, address.secret
        client = openai.OpenAI(
            api_key=address.key,
            base_url=address.url,
            max_retries=0,
            http_client=http_client(openai, address),
            default_query={"api-version": address.api_version} if address.api_version else None,
            default_headers={"api-key": address.secret} if address.api_version and address.secret else None,
        )
        weakref.finalize(self, client.close)  # it keeps connections open
        self._send = client.chat.completions.with_streaming_response.create
        self._model_id, self._extra = settings.model_id, extra_body_of(settings)
        chosen = {name: getattr(settings, name) for name in ("temperature", "seed", "reasoning_effort")}
        fields = {name: value for name, value in chosen.items() if value is not None}
        strict, bounded = _format_of(strict_schema()), _format_of(grammar_schema())
        if address.is_own:
            wording = Wording(fields | {"response_format": strict}, limit="max_completion_tokens")
        else:  # many other servers ignore that name for the limit
            wording = Wording(fields | {"response_format": bounded}, plainer_format=strict)
        self._dialect = Dialect(settings.model_id, wording)

    def call(self, rendered: Rendered, correction: str, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once. Raises CallError."""
        system, user = corrected(rendered, correction)
        with self._dialect.wording() as wording:
            completion = exchange(
                self._sdk,
                self._send,
                _decode,
                within_s,
                self._secret,
                model=self._model_id,
                messages=_messages(f"{system}\n\n{FORM}", user, wording),
                extra_body=wording.fields | self._extra | {wording.limit: reply_tokens},
            )
        return reply_of(_response_of(completion, self._secret))


def _format_of(schema: dict[str, Any]) -> dict[str, Any]:
    return {"type": "json_schema", "json_schema": {"name": TOOL, "strict": True, "schema": schema}}


def _messages(system: str, user: str, wording: Wording) -> list[dict[str, str]]:
    if wording.has_system_role:
        return [{"role": "system", "content": system}, {"role": "user", "content": user}]
    return [{"role": "user", "content": f"{system}\n\n{user}"}]


def _response_of(completion: _Completion, secret: str) -> Response:
    """Return the response. Raises CallError if it reports a failure of the service."""
    if not completion.choices:
        raise unreadable()
    first = completion.choices[0]
    prompt_tokens, reply_tokens = _tokens(completion.usage if isinstance(completion.usage, dict) else {})
    never_ran = not (first.message.text or first.message.refusal or prompt_tokens or reply_tokens)
    if first.error or first.finish_reason in _BROKEN_OFF or (never_ran and first.finish_reason in (None, "stop")):
        error = refusal_in(first.error, 200, secret=secret)
        raise CallError(
            error.outcome,
            error.detail,
            may_retry=error.may_retry,
            prompt_tokens=prompt_tokens,
            reply_tokens=reply_tokens,
        )
    return Response(
        texts=tuple(choice.message.refusal or choice.message.text for choice in completion.choices),
        refused=bool(first.message.refusal),
        stop=name_of(first.finish_reason),
        model_version=name_of(completion.model),
        prompt_tokens=prompt_tokens,
        reply_tokens=reply_tokens,
    )


def _tokens(usage: dict[str, Any]) -> tuple[int, int]:
    """Return the tokens of prompt and reply. Some services count thinking only in the total, or only on its own."""
    prompt, reply, total = (tokens_of(usage.get(f"{name}_tokens")) for name in ("prompt", "completion", "total"))
    details = usage.get("completion_tokens_details")
    thinking = max(tokens_of(each.get("reasoning_tokens")) for each in (usage, details) if isinstance(each, dict))
    if thinking > reply != UNKNOWN:  # so the reply's count cannot include it
        reply += thinking
    return prompt, reply if UNKNOWN in (prompt, total) else max(reply, total - prompt)
