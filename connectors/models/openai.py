"""Any service with OpenAI's chat completions API: OpenAI, Azure, DeepSeek, Gemini, vLLM, Ollama and others.

The answer's form is in the prompt, and also a schema if the server takes one. A refusal has its own field or finish
reason.
"""

from __future__ import annotations

from typing import Any

import msgspec

from quorum.connectors.models.answers import FORM, TOOL, grammar_schema, strict_schema
from quorum.connectors.models.dialect import Wording
from quorum.connectors.models.http import HttpProvider
from quorum.connectors.models.keys import Address
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import UNKNOWN, CallError, Reply, as_dict, reply_of, tokens_of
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


class ChatCompletions(HttpProvider):
    """A model called through the chat completions API."""

    name = "openai"

    def _endpoint(self, address: Address, options: dict[str, Any]) -> object:
        query = {"api-version": address.api_version} if address.api_version else None
        headers = {"api-key": address.secret} if address.api_version and address.secret else None
        return self._sdk.OpenAI(**options, default_query=query, default_headers=headers).chat.completions

    def _first_wording(self, settings: ModelSettings, address: Address) -> Wording:
        chosen = {name: getattr(settings, name) for name in ("temperature", "seed", "reasoning_effort")}
        fields = {name: value for name, value in chosen.items() if value is not None}
        strict, bounded = _format_of(strict_schema()), _format_of(grammar_schema())
        if address.is_own:  # many other servers ignore this name for the limit
            return Wording(fields | {"response_format": strict}, limit="max_completion_tokens")
        return Wording(fields | {"response_format": bounded}, plainer_format=strict)

    def _request(self, prompt: Rendered, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        system = f"{prompt.system}\n\n{FORM}"
        turns = (
            {"system": system, "user": prompt.user}
            if wording.has_system_role
            else {"user": f"{system}\n\n{prompt.user}"}
        )
        messages = [{"role": role, "content": content} for role, content in turns.items()]
        return {"messages": messages, "extra_body": wording.fields | self._extra | {wording.limit: reply_tokens}}

    def _reply(self, body: bytes) -> Reply:
        completion = msgspec.json.decode(body, type=_Completion)
        if not completion.choices:
            raise unreadable()
        first, tokens = completion.choices[0], _tokens(as_dict(completion.usage))
        never_ran = not (first.message.text or first.message.refusal or any(tokens))
        if first.error or first.finish_reason in _BROKEN_OFF or (never_ran and first.finish_reason in (None, "stop")):
            error, billed = (
                refusal_in(first.error, 200, secret=self._secret),
                Reply(prompt_tokens=tokens[0], reply_tokens=tokens[1]),
            )
            raise CallError(error.outcome, error.detail, billed, may_retry=error.may_retry)
        texts = (choice.message.refusal or choice.message.text for choice in completion.choices)
        return reply_of(texts, (), first.finish_reason, completion.model, tokens, refused=bool(first.message.refusal))


def _format_of(schema: dict[str, Any]) -> dict[str, Any]:
    return {"type": "json_schema", "json_schema": {"name": TOOL, "strict": True, "schema": schema}}


def _tokens(usage: dict[str, Any]) -> tuple[int, int]:
    """Return the tokens of prompt and reply. Some services count thinking only in the total, or only on its own."""
    prompt, reply, total = (tokens_of(usage, f"{name}_tokens") for name in ("prompt", "completion", "total"))
    thinking = max(tokens_of(each, "reasoning_tokens") for each in (usage, usage.get("completion_tokens_details")))
    if thinking > reply != UNKNOWN:  # so the reply's count cannot include it
        reply += thinking
    return prompt, reply if UNKNOWN in (prompt, total) else max(reply, total - prompt)
