"""Any service with OpenAI's chat completions API: OpenAI, Azure, DeepSeek, Gemini, vLLM, Ollama and others.

The answer's form is in the prompt, and also a schema if the server takes one. A refusal has its own field or finish
reason.
"""

from collections.abc import Mapping
from decimal import Decimal
from http import HTTPStatus
from itertools import takewhile
from typing import Any

import msgspec
from msgspec.structs import replace

from quorum.connectors.models.answer_extraction import is_only_json
from quorum.connectors.models.answers import FORM, TOOL, grammar_schema, strict_schema
from quorum.connectors.models.chat import Chat, Json
from quorum.connectors.models.dialect import Wording, chosen_fields
from quorum.connectors.models.http import HttpProvider
from quorum.connectors.models.http_errors import broken_off, refusal_in, unanswered, unfinished, unreadable
from quorum.connectors.models.keys import Address
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import (
    OTHERS,
    UNKNOWN,
    CallError,
    Reply,
    as_dict,
    is_malformed,
    reply_of,
    tokens_of,
)
from quorum.schemas.book.book import ModelSettings

_PATH = "/v1/chat/completions"
ROUTER = tuple(f"https://{region}openrouter.ai/" for region in ("", "eu.", "us."))
"""The addresses of OpenRouter, the only service whose reported `cost` is used.

Its price depends on the provider that it picks for a call. Other gateways may report a cost in any currency.
"""
_MAX_CHARGE_USD = 1_000
_BROKEN_OFF = frozenset({"error", "abort", "network_error", "insufficient_system_resource"})
"""Finish reasons that mean that the service failed, not the model."""


class _Part(msgspec.Struct, frozen=True):
    type: str = "text"
    text: Any = None
    thought: Any = False


class _Function(msgspec.Struct, frozen=True):
    name: str = ""
    arguments: Any = ""
    """Some servers send the object instead of its JSON."""


class _ToolCall(msgspec.Struct, frozen=True):
    function: _Function = _Function()


class _Message(msgspec.Struct, frozen=True):
    content: str | tuple[_Part, ...] | None = None
    refusal: str | None = None
    tool_calls: tuple[_ToolCall, ...] | None = None
    reasoning_content: Any = None
    reasoning: Any = None

    @property
    def calls(self) -> list[tuple[str, str]]:
        """Name and input of each tool call."""
        given = ((each.function.name, each.function.arguments) for each in self.tool_calls or ())
        return [(name, text if isinstance(text, str) else msgspec.json.encode(text).decode()) for name, text in given]

    @property
    def text(self) -> str:
        """The content, without parts that are not text, such as thinking."""
        if isinstance(self.content, tuple):
            said = (part.text for part in self.content if part.type == "text" and not part.thought)
            return "".join(text for text in said if isinstance(text, str))
        # A schema keeps a model from closing its thinking, so LM Studio and vLLM may take the answer for thinking.
        misfiled = None if self.tool_calls else self.reasoning_content or self.reasoning
        return self.content or (misfiled if isinstance(misfiled, str) and is_only_json(misfiled) else "")


class _Choice(msgspec.Struct, frozen=True):
    message: _Message = _Message()
    finish_reason: str | None = None
    native_finish_reason: Any = None
    error: Any = None


class _Completion(msgspec.Struct, frozen=True):
    choices: tuple[_Choice, ...]
    model: Any = None
    usage: Any = None


class _Response(msgspec.Struct, frozen=True):
    status_code: int
    body: msgspec.Raw = msgspec.Raw(b"null")


class _Line(msgspec.Struct, frozen=True):
    custom_id: str
    response: _Response | None = None
    error: Any = None


class ChatCompletions(HttpProvider):
    """A model called through the chat completions API."""

    name = "openai"

    def _endpoint(self, address: Address, options: dict[str, Any]) -> object:
        query = {"api-version": address.api_version} if address.api_version else None
        headers = {"api-key": address.secret} if address.api_version and address.secret else None
        self._client = self._sdk.OpenAI(**options, default_query=query, default_headers=headers)
        self._is_router = address.url.startswith(ROUTER)
        return self._client.chat.completions

    def _first_wording(self, settings: ModelSettings, address: Address) -> Wording:
        fields = chosen_fields(settings) | ({"stream_options": {"include_usage": True}} if settings.stream else {})
        strict = _format_of(strict_schema())
        bounded = _format_of(grammar_schema())
        if address.is_own:  # many other servers ignore this name for the limit
            return Wording(fields | {"response_format": strict}, limit="max_completion_tokens")
        return Wording(fields | {"response_format": bounded}, plainer_format=strict)

    def _request(self, prompt: Rendered, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        system = prompt.system if prompt.symbols else f"{prompt.system}\n\n{FORM}"
        fields = wording.fields
        if prompt.symbols and "json_schema" in fields.get("response_format", ()):
            schema_of = grammar_schema if wording.plainer_format else strict_schema
            fields = fields | {"response_format": _format_of(schema_of(prompt.symbols))}
        turns = (
            {"system": system, "user": prompt.user}
            if wording.has_system_role
            else {"user": f"{system}\n\n{prompt.user}"}
        )
        messages = [{"role": role, "content": content} for role, content in turns.items()]
        return {"messages": messages, "extra_body": fields | self._extra | {wording.limit: reply_tokens}}

    def _chat_request(self, chat: Chat, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        own = msgspec.to_builtins(replace(chat, model=self._model_id, max_tokens=None, max_completion_tokens=None))
        for message in own["messages"]:  # thinking is not recorded, so a placeholder stands in for it
            if wording.thinking_field == "reasoning_content" and message["role"] == "assistant":
                message["reasoning_content"] = " "  # DeepSeek refuses an empty one
            for call in message.get("tool_calls", ()) if wording.thinking_field == "thought_signature" else ():
                call["extra_content"] = {"google": {"thought_signature": "skip_thought_signature_validator"}}
        return {"messages": [], "extra_body": own | wording.fields | self._extra | {wording.limit: reply_tokens}}

    def _joined(self, events: list[Json]) -> object:
        deltas: list[Json] = []
        stop = ""
        model = ""
        usage = Json()
        for event in events:
            for choice in event.get("choices") or ():
                deltas.append(choice.get("delta") or {})
                stop = _stop_of(choice.get("finish_reason"), choice.get("native_finish_reason")) or stop
                if (choice.get("error") or stop in _BROKEN_OFF) and not is_malformed(stop):
                    raise broken_off(refusal_in(choice.get("error"), HTTPStatus.OK, secret=self._secret))
            model = event.get("model") or model
            if stop:  # earlier counts are only those so far
                usage = event.get("usage") or as_dict(event.get("x_groq")).get("usage") or usage
        if not stop:
            raise unfinished()
        return {"model": model, "usage": usage, "choices": [{"message": _message_of(deltas), "finish_reason": stop}]}

    def _reply(self, body: bytes, *, in_chat: bool = False) -> Reply:
        completion = msgspec.json.decode(body, type=_Completion)
        if not completion.choices:
            raise unreadable()
        first = completion.choices[0]
        tokens = _tokens(as_dict(completion.usage))
        charged = _charged(as_dict(completion.usage) if self._is_router else {})
        calls = first.message.calls if in_chat else []
        never_ran = not (calls or first.message.text or first.message.refusal or any(tokens))
        stop = _stop_of(first.finish_reason, first.native_finish_reason)
        has_failed = first.error or stop in _BROKEN_OFF or (never_ran and stop in ("", "stop"))
        if has_failed and not is_malformed(stop):
            error = refusal_in(first.error, 200, secret=self._secret)
            billed = Reply(prompt_tokens=tokens[0], reply_tokens=tokens[1], charged_usd=charged)
            raise CallError(
                error.outcome,
                error.detail,
                billed,
                may_retry=error.may_retry,
                code=error.code,
                http_status=error.http_status,
            )
        texts = (choice.message.refusal or choice.message.text for choice in completion.choices)
        details = as_dict(completion.usage).get("prompt_tokens_details")
        refused = bool(first.message.refusal)
        cached = tokens_of(details, "cached_tokens"), tokens_of(details, "cache_write_tokens")
        return reply_of(
            texts,
            calls,
            stop,
            completion.model,
            tokens,
            refused=refused,
            cached=cached,
            charged_usd=charged,
            in_chat=in_chat,
        )

    def submit(self, name: str, bodies: Mapping[str, object]) -> str:
        lines = [{"custom_id": key, "method": "POST", "url": _PATH, "body": body} for key, body in bodies.items()]
        content = msgspec.json.Encoder().encode_lines(lines)
        with self._as_call_errors():
            file = self._client.files.create(file=(f"{name}.jsonl", content), purpose="batch")
            terms = {"endpoint": _PATH, "completion_window": "24h", "metadata": {"quorum": name}}
            return msgspec.convert(self._client.batches.create(input_file_id=file.id, **terms).id, str)

    def find(self, name: str, count: int, since_s: float) -> list[str]:
        with self._as_call_errors():
            batches = self._client.batches.list(limit=100)
            msgspec.convert(batches.data, list)  # the SDK takes a missing list for an empty one
            recent = takewhile(lambda each: each.created_at >= since_s, batches)
            return [each.id for each in recent if as_dict(each.metadata).get("quorum") == name]

    def results(self, batch_id: str) -> dict[str, Reply | CallError] | None:
        with self._as_call_errors():
            batch = self._client.batches.retrieve(batch_id)
            if msgspec.convert(batch.status, str) not in ("completed", "expired", "cancelled", "failed"):
                return None
            files = [each for each in (batch.error_file_id, batch.output_file_id) if each]
            if batch.status == "failed" and not files:
                return {OTHERS: unanswered(as_dict(batch.to_dict().get("errors")).get("data"), self._secret)}
            if batch.status == "completed" and not files:
                raise unreadable()
            content = b"\n".join(self._client.files.content(each).content for each in files)
            return {line.custom_id: self._result(line) for line in msgspec.json.Decoder(_Line).decode_lines(content)}

    def _result(self, line: _Line) -> Reply | CallError:
        if line.response is None:
            return unanswered(line.error, self._secret)
        if line.response.status_code != HTTPStatus.OK:
            return refusal_in(msgspec.json.decode(line.response.body), line.response.status_code, secret=self._secret)
        return self._reply_or_error(bytes(line.response.body))


def _stop_of(reason: str | None, native_reason: object) -> str:
    """Return why a reply has ended. OpenRouter calls a malformed tool call an error, and keeps the seller's word."""
    return str(native_reason) if is_malformed(native_reason) else reason or ""


def _message_of(deltas: list[Json]) -> Json:
    """Return the message that was streamed in these pieces."""
    calls: dict[object, list[Json]] = {}
    for call in (call for delta in deltas for call in delta.get("tool_calls") or ()):
        calls.setdefault(call.get("index", len(calls)), []).append(call.get("function") or {})  # Gemini has no index
    return _concatenated(deltas, "refusal", "reasoning", "reasoning_content") | {
        "content": "".join(msgspec.convert({"content": each.get("content")}, _Message).text for each in deltas),
        "tool_calls": [{"function": _concatenated(pieces, "name", "arguments")} for pieces in calls.values()],
    }


def _concatenated(pieces: list[Json], *names: str) -> Json:
    return {name: "".join(each.get(name) or "" for each in pieces) for name in names}


def _format_of(schema: dict[str, Any]) -> dict[str, Any]:
    return {"type": "json_schema", "json_schema": {"name": TOOL, "strict": True, "schema": schema}}


def _charged(usage: dict[str, Any]) -> Decimal:
    """Return what OpenRouter reports for a call, in USD. With the user's own key at a seller, `cost` is only a fee."""
    upstream = as_dict(usage.get("cost_details")).get("upstream_inference_cost") if usage.get("is_byok") else 0
    usd = sum(x for x in (usage.get("cost"), upstream) if isinstance(x, int | float) and 0 < x < _MAX_CHARGE_USD)
    return Decimal(str(round(usd, 12)))


def _tokens(usage: dict[str, Any]) -> tuple[int, int]:
    """Return the tokens of prompt and reply. Some services count thinking only in the total, or only on its own."""
    prompt, reply, total = (tokens_of(usage, f"{name}_tokens") for name in ("prompt", "completion", "total"))
    thinking = max(tokens_of(each, "reasoning_tokens") for each in (usage, usage.get("completion_tokens_details")))
    if thinking > reply != UNKNOWN:  # so the reply's count cannot include it
        reply += thinking
    return prompt, reply if UNKNOWN in (prompt, total) else max(reply, total - prompt)
